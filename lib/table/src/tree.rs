//! The ordered copy-on-write maps under the table ([decision 3](../../../docs/internals/decisions/0003-metadata-table.md)).
//!
//! A clone is O(1) and shares structure: changing one of the two copies the path to what changes, nothing else. Each map keeps
//! the sum of its records' hashes, for the digest.
//!
//! Records that grow in number with the files belong in a [`PackedTree`], which stores them encoded and returns copies. A [`Tree`]
//! lends its records, and suits the few that are large or nested, such as sessions.

mod btree;
mod codec;
mod counts;
mod hasher;
mod packed;
mod page;
mod pager;
mod plain;
mod stored;
#[cfg(test)]
mod tests;

pub(crate) use codec::{Bounded, FIELD_BYTES_MAX, NUMBER_BYTES_MAX, Pack, Reader, Unpack, Writer};
pub(crate) use counts::{Counts, adjust};
pub(crate) use hasher::{Digest, Hasher, fingerprint};
pub(crate) use packed::{PackedTree, Probe, Records, Unpacked};
pub use pager::PageIndex;
pub(crate) use pager::{Direction, Paged, Pager, paged};
pub(crate) use plain::{Changing, Tree};
pub use stored::{PageSink, PageSource, memory_source};
