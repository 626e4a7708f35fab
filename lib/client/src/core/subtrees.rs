//! The mount's state that a batched listing or removal bypasses (decision 27).

use super::Core;
use super::time::Moment;
use crate::kernel::Invalidation;
use holdfast_common::InodeId;
use holdfast_proto::volume::RemovedName;
use std::collections::BTreeSet;

impl Core {
    /// Files whose size the table does not know yet.
    pub(crate) fn uncommitted_files(&self) -> Vec<InodeId> {
        self.files.ids().filter(|inode| self.is_unflushed(*inode)).collect()
    }

    /// The loans that these removals have made wrong. The leader recalls nothing from the session that makes a change.
    pub(crate) fn outdated_loans(&self, removed: &[RemovedName], now: Moment) -> Vec<Invalidation> {
        let loans = &self.cache.loans;
        let names = removed.iter().filter_map(|it| {
            let directory = InodeId(it.parent);
            let digested_in = loans.of_name(directory, &it.name, now)?.digested.since(now);
            // The name is gone, so that of a directory may be dropped too.
            Some(Invalidation::Name { directory, name: it.name.clone(), names_directory: false, digested_in })
        });
        let inodes: BTreeSet<_> = removed.iter().flat_map(|it| [it.parent, it.inode]).map(InodeId).collect();
        let attributes = inodes.into_iter().filter_map(|inode| {
            Some(Invalidation::Attributes { inode, digested_in: loans.of_inode(inode, now)?.digested.since(now) })
        });
        attributes.chain(names).collect()
    }
}
