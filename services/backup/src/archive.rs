//! The [archive format](../../../docs/internals/formats/backup.md). It needs no cluster.

mod checksum;
mod layout;
mod reader;
mod records;
mod rules;
#[cfg(test)]
pub(crate) mod tests;
mod writer;

pub(crate) use checksum::Position;
pub use reader::{Item, Reader};
pub use records::{Detach, Identity, Link, Node, Place, Record, STAGING, Start, VERSION, Xattr};
pub use writer::Writer;
