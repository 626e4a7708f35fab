//! Calls that have returned on any mount, which every later call must see (D5).

use std::collections::{BTreeMap, BTreeSet};

use holdfast_common::{InodeId, LogIndex};

/// A number that one client raises: an owner, or the first word of a page.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Register {
    /// The last one whose write has returned. It is lost with its session, unless it was shown.
    pub(crate) returned: u64,
    pub(crate) session: u64,
    /// The highest of them that another mount has seen.
    pub(crate) shown: u64,
}

#[derive(Default)]
pub(crate) struct Sharing {
    last_number: u32,
    /// By inode and page.
    pub(crate) registers: BTreeMap<(InodeId, u64), Register>,
    /// Entry of the last change of the shared name that has returned.
    pub(crate) renamed: LogIndex,
    /// Session that holds the lock.
    pub(crate) locker: u64,
    /// Records that were appended and synced.
    pub(crate) appended: BTreeSet<u32>,
    pub(crate) cached_count: u64,
    pub(crate) locks_count: u64,
    pub(crate) resizes_count: u64,
    /// See [`crate::plan::Plan::presses_leases`].
    pub(crate) is_pressed: bool,
}

impl Sharing {
    /// Higher than all before.
    pub(crate) fn number(&mut self) -> u32 {
        self.last_number += 1;
        self.last_number
    }

    pub(crate) fn register(&mut self, inode: InodeId, page: u64) -> &mut Register {
        self.registers.entry((inode, page)).or_default()
    }
}
