//! Reads that span several owners. The caller has passed a read barrier.

pub(crate) mod bucket;
pub(crate) mod check;
pub(crate) mod chunks;
pub(crate) mod facts;
pub(crate) mod inspect;
pub(crate) mod keys;
mod loads;
pub(crate) mod memory;
pub(crate) mod needs;
pub(crate) mod personal;
pub(crate) mod rates;
pub(crate) mod read;
pub(crate) mod reports;
pub(crate) mod shown;
pub(crate) mod snapshots;
mod stores;
pub(crate) mod subtrees;
