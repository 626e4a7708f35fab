//! The size of the trash, its limits, and who loses entries to them.

use super::persistence::image;
use super::*;
use holdfast_common::Random;
use holdfast_proto::meta::{Fallocate, Link, SetAttr, Unlink};
use holdfast_proto::volume::{Account, AccountKind, ChargePurged, Quota};

const MIB: u64 = 1 << 20;

fn with_trash(quota_mib: u64, limit_mib: u64) -> Fixture {
    let mut fixture = Fixture::with_quota(quota_mib * MIB);
    fixture.set_policy(Policy { trash_s: 3600, trash_limit_bytes: limit_mib * MIB, ..Policy::default() });
    fixture
}

fn grow(inode: u64, mib: u64) -> Op {
    Op::Fallocate(Fallocate { inode, length_bytes: mib * MIB, ..Fallocate::default() })
}

fn unlink(name: &'static str) -> Op {
    Op::Unlink(Unlink { parent: ROOT, name: name.into(), ..Unlink::default() })
}

/// Creates a file and deletes it.
fn discard(fixture: &mut Fixture, uid: u32, mib: u64) -> u64 {
    let inode = fixture.create(ROOT, b"f", Kind::File);
    fixture.ok(Op::SetAttr(SetAttr { inode, uid: Some(uid), ..SetAttr::default() }));
    fixture.ok(grow(inode, mib));
    fixture.ok(unlink("f"));
    inode
}

fn limit(fixture: &mut Fixture, kind: AccountKind, id: u64, mib: u64) {
    let account = Some(Account { kind: kind.into(), id });
    fixture.manage(Change::SetQuota(Quota { account, limit_bytes: mib * MIB, ..Quota::default() }));
    fixture.settle();
}

fn kept(fixture: &mut Fixture) -> Vec<u64> {
    fixture.settle();
    fixture.table.assert_paged_reloads();
    assert!(Table::restore(&mut image(&fixture.table).as_slice()).unwrap() == fixture.table);
    fixture.table.trash.entries_from(0).map(|it| it.id).collect()
}

#[test]
fn the_limit_purges_what_a_plain_list_predicts() {
    const LIMIT_MIB: u64 = 18;
    for seed in 0..8 {
        let (mut fixture, mut random) = (with_trash(0, LIMIT_MIB), Random::new(seed));
        let mut model: Vec<(u64, u32, u64)> = Vec::new();
        for id in 1..=40 {
            let (uid, mib) = ([1, 2, 3, 3][random.index(4)], [1, 1, 2, 3, 7, 19][random.index(6)]);
            discard(&mut fixture, uid, mib);
            model.extend((mib <= LIMIT_MIB).then_some((id, uid, mib)));
            while model.iter().map(|it| it.2).sum::<u64>() > LIMIT_MIB {
                let held = |uid| model.iter().filter(|it| it.1 == uid).map(|it| it.2).sum::<u64>();
                let largest = (1..=3).max_by_key(|uid| held(*uid)).unwrap();
                model.remove(model.iter().position(|it| it.1 == largest).unwrap());
            }
            assert_eq!(kept(&mut fixture), Vec::from_iter(model.iter().map(|it| it.0)), "seed {seed}");
            assert_eq!(fixture.table.trash.size_bytes(), model.iter().map(|it| it.2 * MIB).sum::<u64>());
        }
    }
}

#[test]
fn a_quota_bounds_what_was_deleted_under_it_unless_the_trash_has_a_limit() {
    for (kind, id, limit_mib, expected) in [
        (AccountKind::User, 7, 0, vec![1, 2, 5, 6]),
        (AccountKind::Directory, ROOT, 0, vec![1, 2, 6]),
        (AccountKind::User, 7, 99, vec![1, 2, 3, 4, 5, 6]),
    ] {
        let mut fixture = with_trash(0, limit_mib);
        discard(&mut fixture, 7, 50);
        limit(&mut fixture, kind, id, 2);
        discard(&mut fixture, 8, 1);
        (0..4).for_each(|_| _ = discard(&mut fixture, 7, 2));
        assert_eq!(kept(&mut fixture), expected);
        let marked = Vec::from_iter(fixture.table.trash.entries_from(0).filter(|it| it.follows_purged).map(|it| it.id));
        assert_eq!(marked, Vec::from_iter((limit_mib == 0).then_some(expected[2])));
    }
}

#[test]
fn a_request_purges_what_it_needs_and_nothing_in_vain() {
    let mut fixture = with_trash(100, 0);
    let inode = fixture.create(ROOT, b"f", Kind::File);
    fixture.ok(grow(inode, 10));
    fixture.ok(Op::Link(Link { inode, parent: ROOT, name: "link".into() }));
    for (name, mib) in [("f", 0), ("link", 10)] {
        fixture.ok(unlink(name));
        assert_eq!(fixture.table.trash.size_bytes(), mib * MIB);
    }
    discard(&mut fixture, 0, 10);
    let purged = [0, 10, 11, 21].map(|mib| fixture.table.purge_for(mib * MIB).map(|it| it.ids));
    assert_eq!(purged, [None, Some(vec![1, 2]), Some(vec![1, 2, 3]), None]);
}

#[test]
fn a_deleted_file_that_keeps_growing_returns_to_its_quota() {
    let mut fixture = with_trash(0, 0);
    limit(&mut fixture, AccountKind::User, 7, 2);
    let inode = discard(&mut fixture, 7, 1);
    fixture.ok(grow(inode, 5));
    let purge = fixture.table.due_purge(fixture.time_ns.into()).unwrap();
    for change in [Change::Purge(purge), Change::ChargePurged(ChargePurged { inodes: vec![inode, inode, ROOT, 99] })] {
        fixture.lead(Op::Maintain(change.into()));
    }
    fixture.refused(grow(inode, 6), Code::Quota);
    fixture.settle();
    discard(&mut fixture, 7, 2);
}

#[test]
fn earlier_releases_neither_receive_the_limits_nor_remove_them() {
    let mut fixture = with_trash(0, 5);
    fixture.set_policy(Policy { trash_s: 60, ..Policy::default() });
    let policy = fixture.table.policy().clone();
    assert_eq!((policy.trash_s, policy.trash_limit_bytes), (60, 5 * MIB));
    let op = Op::Manage(Change::SetPolicy(policy.clone()).into());
    assert_eq!(Fixture::at_level(18, 0).table.check_level(&op), Err(Code::NotSupported));
    fixture.set_policy(Policy { trash_limit_bytes: 0, ..policy });
    assert_eq!(fixture.table.policy().trash_limit_bytes, 0);
}
