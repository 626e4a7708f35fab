//! The needs of an operation are a list that is kept by hand. Whatever a command of these tests changes must be on it, or a cache
//! would stay stale.

use crate::{Need, Table, needs_of};
use holdfast_common::InodeId;
use holdfast_proto::meta::MutateResponse;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::record::TableCommand;

/// Applies a command. Nobody has a lease on an inode that is new, or on an orphan that is reaped.
pub(super) fn apply_claimed(table: &mut Table, command: &TableCommand) -> MutateResponse {
    let op = command.mutation.as_ref().and_then(|mutation| mutation.op.as_ref()).unwrap();
    let (before, needs) = (table.clone(), needs_of(op, table));
    let response = table.apply(command).unwrap();
    let has = |inode: InodeId, is_enough: &dyn Fn(&Need) -> bool| {
        let is_reaped = matches!(op, Op::ReapOrphans(_)) && before.is_orphan(inode);
        is_reaped
            || !before.namespace.inodes().contains(&inode)
            || needs.iter().any(|(its, need)| *its == inode && is_enough(need))
    };
    for (inode, former) in before
        .namespace
        .inodes()
        .iter()
        .filter(|(inode, former)| table.namespace.inodes().get(inode).as_ref() != Some(former))
    {
        let is_resized = table.namespace.inodes().get(&inode).is_some_and(|now| now.size_bytes != former.size_bytes);
        let is_enough = |need: &Need| match need {
            Need::Look => false,
            Need::Touch | Need::Attributes => !is_resized,
            Need::Content | Need::Write(_) | Need::Name(_) => true,
        };
        assert!(has(inode, &is_enough), "{inode} is changed unclaimed by {op:?}");
    }
    for (key, _) in before.namespace.dentries().iter().chain(table.namespace.dentries().iter()) {
        // A batch changes only directories of which no other kernel has a name.
        let is_its_name =
            |need: &Need| matches!(op, Op::Batch(_)) || matches!(need, Need::Name(name) if name == key.name());
        let is_same = before.namespace.dentries().get(&key) == table.namespace.dentries().get(&key);
        assert!(is_same || has(key.inode(), &is_its_name), "a name is changed unclaimed by {op:?}");
    }
    response
}
