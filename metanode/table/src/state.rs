//! The owners of the table's state. Each has private fields, and changes them only through methods that keep its indexes and totals right.
//!
//! An owner gets what it needs from others as arguments. None of them sees the table.

pub(crate) mod check;
pub(crate) mod chunks;
pub(crate) mod events;
pub(crate) mod extents;
pub(crate) mod inventory;
pub(crate) mod journal;
pub(crate) mod locks;
pub(crate) mod namespace;
pub(crate) mod quotas;
pub(crate) mod sessions;
pub(crate) mod snapshots;
pub(crate) mod trash;
pub(crate) mod view;
pub(crate) mod volume;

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
