//! The extent maps of files. Extents of one tree and file never overlap.

mod intervals;
mod maps;
mod runs;

pub use maps::ExtentMaps;
pub(crate) use maps::Layer;
pub(crate) use maps::{Editor, Effect};
pub use runs::{Fragmented, RANGE_BYTES};
pub(crate) use runs::{PAGE, Runs, extent_record, intersecting, run, split_off};
