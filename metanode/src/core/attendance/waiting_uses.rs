//! The uses of files that clients have reported, until an entry records them. Clients repeat their latest reports to a new leader.

use holdfast_common::InodeId;
use holdfast_common::limits::{ACCESSES_MAX, REPORTED_USES_MAX};
use holdfast_proto::volume::Uses;
use std::collections::BTreeSet;

/// More files wait only while the log accepts no entry. They are not recorded.
const WAITING_MAX: usize = 16 * REPORTED_USES_MAX;

#[derive(Debug, Default)]
pub(crate) struct WaitingUses(BTreeSet<InodeId>);

impl WaitingUses {
    pub(crate) fn add(&mut self, inodes: &[u64]) {
        let room = WAITING_MAX.saturating_sub(self.0.len());
        self.0.extend(inodes.iter().take(room).copied().map(InodeId));
    }

    pub(crate) fn has(&self, inode: InodeId) -> bool {
        self.0.contains(&inode)
    }

    /// Those of the next entry.
    pub(crate) fn take(&mut self) -> Option<Uses> {
        let inodes = Vec::from_iter(std::iter::from_fn(|| self.0.pop_first()).take(ACCESSES_MAX).map(|it| it.0));
        (!inodes.is_empty()).then_some(Uses { inodes })
    }
}
