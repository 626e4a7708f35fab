//! The owners of the table's state. Each has private fields, and changes them only through methods that keep its indexes and totals right.
//!
//! An owner gets what it needs from others as arguments. None of them sees the table.

pub(crate) mod ages;
mod check;
pub(crate) mod chunks;
pub(crate) mod events;
mod extents;
mod inventory;
mod journal;
mod locks;
mod namespace;
mod quotas;
mod sessions;
mod snapshots;
mod trash;
mod view;
mod volume;

pub use ages::{Ages, FileAge};
pub use check::CheckProgress;
pub(crate) use check::{Check, CheckError, STEPS_COUNT, ensure};
pub(crate) use chunks::{Capacity, InlineChunk, Set, Taken, detached, stored_inline, weight};
pub use chunks::{
    Cause, Census, Chunks, ExposedStripe, Fill, Groups, Health, Lacks, PageLimits, Placed, SlotKey, SlotPage,
    SparseCursor, TAKEN_CHUNKS, Wanting, Wound, stripe_bytes,
};
pub(crate) use events::{EVENT_BYTES_MAX, Events};
pub(crate) use extents::{Editor, Effect, Layer, PAGE, PiecesMax, intersecting};
pub use extents::{ExtentMaps, Fragmented, RANGE_BYTES};
pub use inventory::Inventory;
pub(crate) use journal::Journal;
pub use journal::{ChangeLog, LogPosition};
pub(crate) use locks::Locks;
pub(crate) use namespace::{Ancestry, Namespace, missing_inode};
pub(crate) use quotas::{COUNTED, Footprint, Quotas, directory_of};
pub(crate) use sessions::{Sessions, accounts, is_valid_payer};
pub use snapshots::Catalog;
pub(crate) use snapshots::{STEPS_MAX, Snapshots};
pub use trash::{PURGED_MAX, Trash};
pub(crate) use view::{DirectoryPage, PATH_BYTES_MAX, View, absolute, is_upload};
pub use volume::{Configuration, Present, Volume};
pub(crate) use volume::{MILLISECOND_NS, hold_key, hold_owner, is_tenure_refusal};

/// The next id of a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Next<const FIRST: u64 = 1>(u64);

impl<const FIRST: u64> Default for Next<FIRST> {
    fn default() -> Self {
        Self(FIRST)
    }
}

/// Defines a method for each of these fields that lends it for reading.
macro_rules! getters {
    ($($field:ident: $type:ty),+ $(,)?) => {
        $(pub(crate) fn $field(&self) -> &$type {
            &self.$field
        })+
    };
}

pub(crate) use getters;
