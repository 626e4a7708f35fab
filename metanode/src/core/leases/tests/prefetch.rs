//! Directories that are sent ahead of a walk.

use super::*;
use holdfast_common::limits::{NAME_BYTES_MAX, PREFETCHED_NAMES_MAX};
use holdfast_proto::Wire as _;
use holdfast_proto::lease::{Acquire, Place};
use holdfast_proto::meta::{BindSession, CreateNode, Grant, Prefetch, ReserveInodes, SessionOwner};
use holdfast_proto::security::Limits;

fn make(rig: &mut Rig, session: u64, node: CreateNode) -> u64 {
    rig.mutate(session, mutation::Op::Create(node)).attr.unwrap().inode
}

fn mkdir(rig: &mut Rig, session: u64, parent: u64, name: &'static str, mode: u32) -> u64 {
    let kind = Kind::Directory.into();
    make(rig, session, CreateNode { parent, name: name.into(), kind, mode, ..CreateNode::default() })
}

fn listing(inode: u64) -> read_request::Op {
    read_request::Op::ReadDirectory(ReadDirectory { inode, max_entries: u32::MAX, ..ReadDirectory::default() })
}

fn walk(rig: &mut Rig, session: u64, op: read_request::Op, directories: &[u64], names_max: u32) -> Vec<Grant> {
    let prefetch = Some(Box::new(Prefetch { directories: directories.to_vec(), names_max }));
    let (op, list_after) = (Some(op), Some(0));
    let request = ReadRequest { incarnation: 1, session, op, list_after, prefetch, caches: true, ..Default::default() };
    let reply = reading::attempt(&mut rig.view(), &request, Default::default(), Ok(()), Waited::default()).unwrap();
    assert!(reply.encoded_len() < holdfast_transport::HEADER_BYTES_MAX as usize);
    reply.grants.unwrap().grants
}

fn prefetched(grants: &[Grant]) -> Vec<u64> {
    grants.iter().filter(|grant| grant.is_prefetched).map(|grant| grant.inode).collect()
}

#[test]
fn directories_come_depth_first_and_once_until_the_names_are_used_up() {
    let (mut rig, [session]) = with_sessions();
    let [top, next] = ["top", "next"].map(|name| mkdir(&mut rig, session, 1, name, 0o755));
    let [a, b] = ["a", "b"].map(|name| mkdir(&mut rig, session, top, name, 0o755));
    let below = mkdir(&mut rig, session, a, "below", 0o755);
    let file = rig.mutate(session, create(b"f", false)).attr.unwrap().inode;
    for (names_max, expected) in [(0, &[][..]), (4, &[a, below]), (u32::MAX, &[a, below, b, next])] {
        let grants = walk(&mut rig, session, listing(top), &[0, file, top, b, next, u64::MAX], names_max);
        assert_eq!(prefetched(&grants), expected);
    }
    let grants = walk(&mut rig, session, listing(next), &[top], 2);
    assert!(grants.iter().all(|grant| grant.names.is_empty()), "a short part of a directory is not sent");
}

#[test]
fn a_reply_with_the_longest_names_and_targets_fits_a_frame() {
    let (mut rig, [session]) = with_sessions();
    let directories = ["a", "b", "c"].map(|name| mkdir(&mut rig, session, 1, name, 0o755));
    for (parent, number) in directories.into_iter().flat_map(|it| (0..LISTED_MAX).map(move |number| (it, number))) {
        let (name, target) = (format!("{number:0NAME_BYTES_MAX$}").into(), vec![b'x'; 768].into());
        make(&mut rig, session, CreateNode { parent, name, kind: Kind::Symlink.into(), target, ..Default::default() });
    }
    let grants = walk(&mut rig, session, listing(directories[0]), &directories, u32::MAX);
    assert!((LISTED_MAX + 2..=LISTED_MAX + PREFETCHED_NAMES_MAX).contains(&grants.len()));
    assert_eq!(grants[0].target.len(), 768);
}

#[test]
fn nothing_is_prefetched_that_the_credential_may_not_list() {
    let (mut rig, [owner, session]) = with_sessions();
    let [top, outside] = ["top", "outside"].map(|name| mkdir(&mut rig, owner, 1, name, 0o755));
    let [open, closed] =
        [("open", 0o755), ("closed", 0o711)].map(|(name, mode)| mkdir(&mut rig, owner, top, name, mode));
    let hidden = mkdir(&mut rig, owner, closed, "hidden", 0o755);
    let directory_btime_ns = rig.table.get_attr(InodeId(top)).unwrap().btime_ns;
    let limits = Some(Limits { directory: top, directory_btime_ns, root_squash: true });
    let owner = Some(SessionOwner { credential: 1, limits, ..SessionOwner::default() });
    rig.apply_own(mutation::Op::BindSession(BindSession { session, owner }));
    let grants = walk(&mut rig, session, listing(top), &[outside, 1, closed], u32::MAX);
    assert_eq!(prefetched(&grants), [open]);
    assert!(grants.iter().all(|grant| ![outside, 1, closed, hidden].contains(&grant.inode)));
}

#[test]
fn a_removal_acquires_only_what_no_other_session_caches_and_a_walk_recalls_none_of_it() {
    let (mut rig, [remover, other]) = with_sessions();
    let top = mkdir(&mut rig, remover, 1, "top", 0o755);
    let [own, shared] = ["own", "shared"].map(|name| mkdir(&mut rig, remover, top, name, 0o755));
    rig.mutate(remover, mutation::Op::ReserveInodes(ReserveInodes { count: 1 }));
    assert_eq!(look(&mut rig, other, shared), Some(true));
    let acquire = read_request::Op::Acquire(Acquire { places: vec![Place { inode: top, name: "own".into() }] });
    assert_eq!(prefetched(&walk(&mut rig, remover, acquire, &[], u32::MAX)), [own]);
    assert_eq!(prefetched(&walk(&mut rig, other, listing(shared), &[top, own], u32::MAX)), [0; 0]);
    assert_eq!([remover, other].map(|session| obey(&mut rig, session)), [[], []]);
}

#[test]
fn a_recall_says_whether_it_only_repeats_a_release_that_has_crossed_a_grant() {
    for is_crossed in [true, false] {
        let (mut rig, [remover, other]) = with_sessions();
        let inode = mkdir(&mut rig, remover, 1, "top", 0o755);
        rig.mutate(remover, mutation::Op::ReserveInodes(ReserveInodes { count: 1 }));
        let acquire = read_request::Op::Acquire(Acquire { places: vec![Place { inode, ..Place::default() }] });
        let [stamp, _] = [(); 2].map(|()| ask(&mut rig, remover, acquire.clone()).unwrap().stamp);
        let release = Kept { inode, rights: Rights::CACHE.bits(), stamp, range: None };
        assert!(is_crossed || look(&mut rig, other, inode).is_none());
        let recalls = watch(&mut rig, remover, Watch { kept: vec![release], ..Watch::default() });
        let told = Vec::from_iter(recalls.iter().map(|recall| (recall.kind(), recall.repeats_release)));
        assert_eq!(told, [(RecallKind::Deferred, is_crossed)]);
    }
}
