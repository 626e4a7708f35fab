//! What is taken on a full disk.

use crate::frees;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{
    AddGroups, CloseSession, CreateNode, Fallocate, FallocateMode, OpenSession, OwnerIds, Rename, ReserveChunks,
    ReserveQuota, SetAcl, SetAttr, SetXattr, Unlink,
};

#[test]
fn who_mounts_to_delete_may_and_what_grows_may_not() {
    let punch = Fallocate { mode: FallocateMode::PunchHole.into(), ..Fallocate::default() };
    let truncate = SetAttr { size_bytes: Some(0), ..SetAttr::default() };
    let taken = [
        Op::OpenSession(OpenSession::default()),
        Op::Unlink(Unlink::default()),
        Op::Rename(Rename::default()),
        Op::SetAttr(truncate),
        Op::SetAcl(SetAcl::default()),
        Op::Fallocate(punch),
        Op::ReserveQuota(ReserveQuota { bytes: 0, ..Default::default() }),
        Op::CloseSession(CloseSession::default()),
    ];
    assert!(taken.iter().all(frees));
    let refused = [
        Op::Create(CreateNode::default()),
        Op::SetXattr(SetXattr::default()),
        Op::Rename(Rename { whiteout: Some(OwnerIds::default()), ..Rename::default() }),
        Op::SetAcl(SetAcl { value: vec![2, 0, 0, 0].into(), ..SetAcl::default() }),
        Op::Fallocate(Fallocate::default()),
        Op::ReserveChunks(ReserveChunks { count: 1 }),
        Op::ReserveQuota(ReserveQuota { bytes: 1, ..Default::default() }),
        Op::AddGroups(AddGroups::default()),
    ];
    assert!(!refused.iter().any(frees));
}
