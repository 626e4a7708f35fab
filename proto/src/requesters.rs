//! Requests that a mount makes for one of its users (decision 27).

use crate::meta::Unlink;
use crate::meta::mutation::Op;
use crate::volume::manage::Change;
use crate::volume::query::Subject;
use crate::volume::{Manage, Query, Removal, Requester, Usage};

impl Subject {
    /// Whether the answer has only what the requester may see. Any user of a mount may ask for it.
    #[must_use]
    pub fn is_personal(self) -> bool {
        matches!(self, Self::OwnSummary(_) | Self::OwnTrash(_) | Self::OwnQuotas(_) | Self::Inspect(_))
            || matches!(self, Self::OwnSnapshots(_))
            || self.is_tree()
    }

    /// Whether the answer lists directories.
    #[must_use]
    pub fn is_tree(self) -> bool {
        matches!(self, Self::TreeNames(_) | Self::TreeUsage(_) | Self::TreeSearch(_) | Self::TreeGroups(_))
    }
}

impl Query {
    /// The user whose permissions limit the answer.
    #[must_use]
    pub fn limited_to(&self) -> Option<&Requester> {
        self.requester.as_ref().filter(|_| self.subject.is_some_and(Subject::is_personal))
    }
}

impl Manage {
    /// The user whose permissions limit the change.
    #[must_use]
    pub fn limited_to(&self) -> Option<&Requester> {
        match self.change.as_ref()? {
            Change::Restore(op) => op.requester.as_ref(),
            Change::RemoveNames(op) => op.requester.as_ref(),
            _ => None,
        }
    }
}

impl Removal {
    /// Bounds the time for which one entry keeps the table busy.
    pub const NAMES_MAX: usize = 256;

    /// The ordinary operation for each name.
    pub fn ops(&self) -> impl Iterator<Item = Op> {
        self.names.iter().map(|it| {
            let (name, remover) = (it.name.clone(), self.remover.clone());
            Op::Unlink(Unlink { parent: it.parent, name, directory: it.is_directory, remover })
        })
    }
}

impl Usage {
    /// The usage of one inode.
    #[must_use]
    pub fn of(is_directory: bool, allocated_bytes: u64, size_bytes: u64) -> Self {
        let apparent_bytes = if is_directory { 0 } else { size_bytes };
        Self { allocated_bytes, apparent_bytes, inodes_count: 1, store_bytes: 0 }
    }

    /// Saturates, because a few sparse files can exceed any sum.
    pub fn include(&mut self, other: Self) {
        self.allocated_bytes = self.allocated_bytes.saturating_add(other.allocated_bytes);
        self.apparent_bytes = self.apparent_bytes.saturating_add(other.apparent_bytes);
        self.inodes_count = self.inodes_count.saturating_add(other.inodes_count);
        self.store_bytes = self.store_bytes.saturating_add(other.store_bytes);
    }
}
