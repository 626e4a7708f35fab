//! Access for the tests of the table.

use super::*;

/// For tests that damage the state.
pub(crate) struct Raw<'a> {
    pub(crate) next_group: &'a mut u64,
    pub(crate) groups_version: &'a mut u64,
    pub(crate) groups: &'a mut Index,
    pub(crate) group_changes: &'a mut PackedTree<(u64, GroupId), ()>,
    pub(crate) departed: &'a mut Tree<DiskId, NodeId>,
}

impl Groups {
    pub(crate) fn raw(&mut self) -> Raw<'_> {
        Raw {
            next_group: &mut self.next.0,
            groups_version: &mut self.version,
            groups: &mut self.index,
            group_changes: &mut self.changes,
            departed: &mut self.departed,
        }
    }
}
