//! The extent maps of files. Extents of one tree and file never overlap.

mod intervals;
mod maps;
mod runs;

pub use maps::ExtentMaps;
pub(crate) use maps::Layer;
pub(crate) use maps::{Editor, Effect};
pub use runs::{Fragmented, RANGE_BYTES};
pub(crate) use runs::{PAGE, Runs, extent_record, intersecting, run, split_off};

/// Most pieces of files that one entry takes away: some milliseconds of apply. Of the build, not of the contents.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PiecesMax(pub(crate) usize);

impl Default for PiecesMax {
    fn default() -> Self {
        Self(4096)
    }
}

impl PartialEq for PiecesMax {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for PiecesMax {}
