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
        // A new field that the replicas share belongs in `Table::digest`.
        let Self { next, version, index, changes, departed, storage: _, slot_versions: _ } = self;
        Raw { next_group: &mut next.0, groups_version: version, groups: index, group_changes: changes, departed }
    }
}
