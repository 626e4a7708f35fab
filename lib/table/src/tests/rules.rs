//! Modes, quotas, the trash and the feed.

use super::{Fixture, ROOT, chunk, create, file_commit};
use bytes::Bytes;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, FileCommit, Kind, Link, Rename, ReserveQuota, SetAttr, Unlink};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Account, ChangeKind, Mode, Policy, Quota, Remover, Replica, Restore};

const PAGE: u64 = 4096;

fn write(fixture: &mut Fixture, inode: u64, page: u64, payer: Option<Bytes>) -> Code {
    let id = fixture.reserve_chunk();
    fixture.commit_one(
        chunk(id, 4096),
        FileCommit { payer, quota_bytes: PAGE, ..file_commit(inode, page * PAGE, PAGE, id) },
    )
}

fn limit(fixture: &mut Fixture, id: u64, pages: u64, limit_inodes: u64) {
    let account = Some(Account { id, ..Account::default() });
    let barrier = fixture.manage(Change::SetQuota(Quota {
        account,
        limit_bytes: pages * PAGE,
        limit_inodes,
        ..Quota::default()
    }));
    fixture.manage(Change::PassBarrier(barrier));
    fixture.settle();
}

fn usage(fixture: &Fixture) -> Vec<(u64, u64)> {
    fixture.table.quotas.accounts_from(0).map(|(_, it)| (it.used_bytes / PAGE, it.used_inodes)).collect()
}

fn rename(parent: u64, name: &'static str, new_parent: u64) -> Op {
    Op::Rename(Rename { parent, name: name.into(), new_parent, new_name: "moved".into(), ..Rename::default() })
}

fn unlink(parent: u64, name: &'static str) -> Op {
    Op::Unlink(Unlink { parent, name: name.into(), directory: false, remover: None })
}

#[test]
fn a_mode_binds_commits_only_after_its_barrier() {
    let mut fixture = Fixture::new();
    let inode = fixture.create(ROOT, b"f", Kind::File);
    let first = fixture.set_policy(Policy { mode: Mode::AppendOnly.into(), ..Policy::default() });
    assert_eq!([0, 0].map(|page| write(&mut fixture, inode, page, None)), [Code::Ok; 2]);
    for op in [
        unlink(ROOT, "f"),
        rename(ROOT, "f", ROOT),
        Op::SetAttr(SetAttr { inode, size_bytes: Some(1), ..SetAttr::default() }),
    ] {
        fixture.refused(op, Code::NotPermitted);
    }
    fixture.manage(Change::PassBarrier(first));
    fixture.create(ROOT, b"g", Kind::File);
    let second = fixture.set_policy(Policy { mode: Mode::ReadOnly.into(), ..Policy::default() });
    fixture.refused(create(ROOT, b"h", Kind::File), Code::NotPermitted);
    fixture.manage(Change::PassBarrier(first));
    assert_eq!([0, 1].map(|page| write(&mut fixture, inode, page, None)), [Code::NotPermitted, Code::Ok]);
    fixture.manage(Change::PassBarrier(second));
    assert_eq!(write(&mut fixture, inode, 2, None), Code::NotPermitted);
    fixture.set_policy(Policy::default());
    assert_eq!(write(&mut fixture, inode, 0, None), Code::Ok);
}

#[test]
fn a_new_quota_of_the_volume_binds_commits_only_after_its_barrier() {
    let mut fixture = Fixture::new();
    let inode = fixture.create(ROOT, b"f", Kind::File);
    fixture.lead(super::configure(PAGE));
    assert_eq!([0, 1].map(|page| write(&mut fixture, inode, page, Some(Bytes::new()))), [Code::Ok; 2]);
    fixture.manage(Change::PassBarrier(fixture.table.barrier()));
    assert_eq!(write(&mut fixture, inode, 2, Some(Bytes::new())), Code::Quota);
}

#[test]
fn an_object_takes_over_the_charge_of_its_parts_or_nothing_changes() {
    use holdfast_proto::meta::{CopyRange, CreateNode, Step, Transact, step};
    let mut fixture = Fixture::with_quota(PAGE);
    limit(&mut fixture, ROOT, 2, 0);
    let part = fixture.create(ROOT, b"part", Kind::File);
    assert_eq!(write(&mut fixture, part, 0, None), Code::Ok);
    let unnamed = CreateNode { parent: ROOT, kind: Kind::File.into(), unnamed: true, ..CreateNode::default() };
    let inode = fixture.ok(Op::Create(unnamed)).attr.unwrap().inode;
    let copy = |offset| {
        Op::CopyRange(CopyRange { inode, offset, from_inode: part, length_bytes: PAGE, ..CopyRange::default() })
    };
    fixture.refused(copy(0), Code::Quota);
    fixture.ok(Op::Transact(Transact { uncharged: vec![inode], ..Transact::default() }));
    fixture.ok(copy(0));
    fixture.refused(copy(PAGE), Code::Quota);
    let link = Step { change: Some(step::Change::Link(Link { inode, parent: ROOT, name: "object".into() })) };
    let publish = |uncharged| Op::Transact(Transact { steps: vec![link.clone()], uncharged, ..Transact::default() });
    fixture.refused(publish(Vec::new()), Code::Quota);
    fixture.ok(publish(vec![part, 999]));
    assert_eq!((fixture.table.stat_fs().used_bytes, usage(&fixture)), (PAGE, vec![(1, 2)]));
    fixture.ok(unlink(ROOT, "part"));
    fixture.settle();
    assert_eq!((fixture.table.stat_fs().used_bytes, usage(&fixture)), (PAGE, vec![(1, 1)]));
}

#[test]
fn a_new_receiver_fences_the_former_one_at_once() {
    let mut fixture = Fixture::new();
    let (inode, shown) = (fixture.create(ROOT, b"f", Kind::File), fixture.take_snapshot(ROOT));
    for (receiver, code) in [(fixture.session, Code::Ok), (99, Code::NotPermitted)] {
        let mut replica = Replica::default();
        (replica.receiver, replica.shown) = (receiver, shown);
        let barrier = fixture.set_policy(Policy {
            mode: Mode::Replica.into(),
            replica: Some(Box::new(replica)),
            ..Policy::default()
        });
        assert_eq!(write(&mut fixture, inode, 0, None), code);
        fixture.manage(Change::PassBarrier(barrier));
    }
    fixture.refused(Op::Manage(Change::DeleteSnapshot(shown).into()), Code::NotPermitted);
}

#[test]
fn nested_quotas_follow_links_and_moves_and_count_an_open_orphan() {
    let mut fixture = Fixture::new();
    let outer = fixture.create(ROOT, b"outer", Kind::Directory);
    let (inner, inode) = (fixture.create(outer, b"inner", Kind::Directory), fixture.create(outer, b"f", Kind::File));
    write(&mut fixture, inode, 0, None);
    limit(&mut fixture, outer, 0, 2);
    limit(&mut fixture, inner, 1, 0);
    assert_eq!(usage(&fixture), [(1, 2), (0, 0)]);
    fixture.refused(create(inner, b"g", Kind::File), Code::Quota);
    fixture.refused(rename(outer, "inner", ROOT), Code::NotSupported);
    fixture.ok(Op::Link(Link { inode, parent: inner, name: "link".into() }));
    assert_eq!(write(&mut fixture, inode, 1, None), Code::Quota);
    for op in [unlink(outer, "f"), unlink(inner, "link")] {
        fixture.ok(op);
        assert_eq!(usage(&fixture), [(1, 2), (1, 1)]);
    }
    fixture.settle();
    assert_eq!(usage(&fixture), [(0, 1), (0, 0)]);
}

#[test]
fn a_reservation_keeps_others_out_and_outlasts_a_lower_limit() {
    let mut fixture = Fixture::new();
    limit(&mut fixture, ROOT, 18, 0);
    let (inode, first) = (fixture.create(ROOT, b"f", Kind::File), fixture.session);
    let payer = fixture.table.payer_of(inode.into());
    let reserve = |pages| {
        Op::ReserveQuota(ReserveQuota {
            bytes: pages * PAGE,
            payer: payer.clone(),
            slack_bytes: u64::MAX,
            needed_for: 0,
        })
    };
    assert_eq!(fixture.ok(reserve(2)).reserved_bytes, 3 * PAGE);
    fixture.session = fixture.open_session(b"other");
    fixture.refused(reserve(16), Code::Quota);
    fixture.ok(reserve(15));
    fixture.ok(Op::CloseSession(Default::default()));
    fixture.session = first;
    limit(&mut fixture, ROOT, 1, 0);
    assert_eq!([0, 1, 2].map(|page| write(&mut fixture, inode, page, Some(payer.clone()))), [Code::Ok; 3]);
    fixture.refused(reserve(1), Code::Quota);
    assert_eq!(fixture.table.sessions.reservations().records().count(), 0);
}

#[test]
fn the_trash_counts_only_against_the_volume_and_gives_up_its_oldest_entries_first() {
    let mut fixture = Fixture::with_quota(3 * PAGE);
    limit(&mut fixture, ROOT, 1, 0);
    fixture.set_policy(Policy { trash_s: 60, ..Policy::default() });
    for _ in 0..4 {
        let inode = fixture.create(ROOT, b"f", Kind::File);
        assert_eq!(write(&mut fixture, inode, 0, None), Code::Ok);
        fixture.ok(unlink(ROOT, "f"));
        fixture.settle();
    }
    let restore = |id: u64| {
        Op::Manage(Change::Restore(Restore { id, parent: ROOT, name: id.to_string().into(), requester: None }).into())
    };
    assert_eq!([2, 3, 4].map(|id| fixture.run(restore(id)).code()), [Code::NotFound, Code::Ok, Code::Quota]);
    fixture.time_ns += 60_000_000_000;
    fixture.settle();
    assert_eq!((fixture.table.trash.count(), fixture.table.live_count()), (0, 1));
}

#[test]
fn the_trash_records_causes_from_level_19_and_keeps_them_in_a_checkpoint() {
    let remover = |program: &'static str| Some(Remover { pid: 7, program: program.into() });
    for (level, expected) in
        [(18, [(None, false), (None, false)]), (19, [(None, true), (remover("longer than Lin"), false)])]
    {
        let mut fixture = Fixture::at_level(level, 0);
        fixture.set_policy(Policy { trash_s: 60, ..Policy::default() });
        fixture.create(ROOT, b"f", Kind::File);
        fixture.create(ROOT, b"moved", Kind::File);
        fixture.ok(rename(ROOT, "f", ROOT));
        let remover = remover("longer than Linux allows");
        fixture.ok(Op::Unlink(Unlink { parent: ROOT, name: "moved".into(), directory: false, remover }));
        fixture.table.assert_paged_reloads();
        let loaded = crate::Table::restore(&mut super::persistence::image(&fixture.table).as_slice()).unwrap();
        assert_eq!(Vec::from_iter(loaded.trash.entries_from(0).map(|it| (it.remover, it.was_replaced))), expected);
        fixture.set_policy(Policy::default());
        fixture.settle();
        assert_eq!(fixture.table.trash, Fixture::new().table.trash);
    }
}

#[test]
fn the_feed_reports_paths_and_marks_its_end() {
    let mut fixture = Fixture::new();
    let directory = fixture.create(ROOT, b"d", Kind::Directory);
    fixture.set_policy(Policy { has_feed: true, ..Policy::default() });
    let inode = fixture.create(directory, b"f", Kind::File);
    fixture.ok(rename(ROOT, "d", ROOT));
    write(&mut fixture, inode, 0, None);
    fixture.ok(unlink(directory, "f"));
    write(&mut fixture, inode, 0, None);
    fixture.set_policy(Policy::default());
    let events: Vec<_> = fixture.table.events_after(0).map(|it| it.change.map(|it| (it.kind(), it.path))).collect();
    let expected = [
        (ChangeKind::Create, "d/f"),
        (ChangeKind::Rename, "moved"),
        (ChangeKind::Write, "moved/f"),
        (ChangeKind::Delete, "moved/f"),
    ];
    assert_eq!(events, [&expected.map(|(kind, path)| Some((kind, Bytes::from(path))))[..], &[None]].concat());
}

#[test]
fn rate_limits_outlast_a_change_by_an_earlier_release_and_can_be_removed() {
    let (mut fixture, mut policy, rates) = (Fixture::new(), Policy::default(), [1, 2, 3].into());
    policy.set_client_rates("test", rates);
    fixture.set_policy(policy.clone());
    fixture.set_policy(Policy { trash_s: 60, ..Policy::default() });
    assert_eq!(fixture.table.session_infos()[0].rates, Some(rates));
    policy.set_client_rates("test", [0; 3].into());
    fixture.set_policy(policy);
    assert_eq!(fixture.table.policy().rates, None);
}
