//! Lookups under shared access, and the lanes of requests that wait.

use super::*;

/// The rights that a look under shared access gets, unless it needs exclusive access.
fn look_shared(rig: &Rig, session: u64, inode: u64) -> Option<Rights> {
    let (session, inode) = (SessionId(session), InodeId(inode));
    let mut leases = rig.attendance.shared_lessor(&rig.table, rig.now_ms);
    leases.begin_grants(session).unwrap();
    let grant = leases.may_look(session, inode).then(|| leases.grant(session, inode, Rights::empty()));
    (!leases.needs_exclusive).then(|| Rights::from_bits_truncate(grant.unwrap().rights))
}

#[test]
fn leases_granted_under_shared_access_are_recalled() {
    let (mut rig, [writer, one, other]) = with_sessions();
    let file = rig.mutate(writer, create(b"f", false)).attr.unwrap().inode;
    assert_eq!([one, other].map(|it| look_shared(&rig, it, file)), [Some(Rights::CACHE | Rights::READ); 2]);
    assert!(rig.try_mutate(writer, unlink(b"f")).is_none());
    assert_eq!([one, other].map(|it| obey(&mut rig, it)), [[RecallKind::Cache]; 2]);
}

#[test]
fn a_look_at_buffered_data_needs_exclusive_access_except_for_its_writer() {
    let (mut rig, [writer, reader]) = with_sessions();
    let file = rig.mutate(writer, create(b"f", true)).attr.unwrap().inode;
    assert_eq!([writer, reader].map(|it| look_shared(&rig, it, file)), [Some(Rights::EXCLUSIVE), None]);
    assert_eq!(rig.attendance.leases.leases.rights(SessionId(reader), InodeId(file)), Rights::empty());
}

#[test]
fn a_blocked_request_is_woken_by_its_own_inode_and_not_by_another() {
    let (mut rig, [writer, reader]) = with_sessions();
    let file = InodeId(rig.mutate(writer, create(b"f", true)).attr.unwrap().inode);
    let is_woken = |rig: &mut Rig| rig.attendance.leases.take_wakeups() & (1 << lane_of_inode(file)) != 0;
    is_woken(&mut rig);
    assert_eq!((look(&mut rig, reader, file.0), rig.attendance.leases.take_obstacle()), (None, Some(file)));
    rig.mutate(writer, create(b"g", false));
    assert!(!is_woken(&mut rig));
    obey(&mut rig, writer);
    assert!(is_woken(&mut rig));
}
