//! Classes of operations.

use holdfast_proto::leader_only;
use holdfast_proto::meta::FallocateMode;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::volume::manage::Change;

/// Whether only the leader itself may propose this: a client that sends it is refused.
#[must_use]
pub fn is_leader_only(op: &Op) -> bool {
    matches!(op, leader_only!())
}

/// Whether this is taken although a metanode's disk is nearly full, because it does not make the table larger by much: it deletes
/// or changes what is there, or ends what was begun. Commits are bounded by the chunk ids that sessions reserved before, unless they are inline.
/// Batches are bounded by reserved inode numbers, with the same exception. A session is what deleting begins with.
#[must_use]
pub fn frees(op: &Op) -> bool {
    match op {
        Op::OpenSession(_)
        | Op::CloseSession(_)
        | Op::Unlink(_)
        | Op::SetAttr(_)
        | Op::RemoveXattr(_)
        | Op::Protect(_)
        | Op::SetStorage(_)
        | Op::NoteAccesses(_)
        | Op::ChangeHold(_)
        | Op::Refuse(_) => true,
        Op::Manage(op) | Op::Maintain(op) => match &op.change {
            Some(Change::Dedupe(op)) => op.redirects().is_empty(),
            other => !matches!(other, Some(Change::TakeSnapshot(_) | Change::CopyNames(_))),
        },
        Op::Rename(op) => op.whiteout.is_none(),
        Op::Transact(op) => op.ops().all(|op| frees(&op)),
        Op::Batch(op) => op.files.is_empty(),
        Op::Commit(op) => op.files.iter().all(|file| file.inline.is_none()),
        Op::Fallocate(op) => op.mode() == FallocateMode::PunchHole,
        Op::ReserveQuota(op) => op.bytes == 0,
        Op::SetAcl(op) => op.value.is_empty(),
        Op::AddGroups(_)
        | Op::Configure(_)
        | Op::Import(_)
        | Op::Create(_)
        | Op::Link(_)
        | Op::SetXattr(_)
        | Op::CopyRange(_)
        | Op::ReserveInodes(_)
        | Op::ReserveChunks(_) => false,
        #[allow(unreachable_patterns, reason = "three of them are matched above")]
        leader_only!() => true,
    }
}
