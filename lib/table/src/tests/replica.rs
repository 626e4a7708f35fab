//! The table's part in replication.

use super::{Fixture, ROOT, Table, chunk, file_commit};
use holdfast_common::InodeId;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, CopyRange, Kind, Unlink};
use holdfast_proto::security::Limits;
use holdfast_proto::snapshots::tagged;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{
    Account, ChangeKind, Diff, Freshness, Mode, Policy, Query, Quota, Replica, Replication, Report, Schedule,
    SettingsPart, Snapshot, SnapshotHold,
};

fn snapshot(origin: &str) -> Change {
    Change::TakeSnapshot(Snapshot {
        directory: ROOT,
        name: origin.into(),
        origin: origin.into(),
        ..Snapshot::default()
    })
}

fn set(fixture: &mut Fixture, replica: Replica) {
    fixture.set_policy(Policy { mode: Mode::Replica.into(), replica: Some(Box::new(replica)), ..Policy::default() });
}

/// Makes the volume a replica at rest, with the fixture's session as its receiver.
fn follow(fixture: &mut Fixture) -> Replica {
    let (shown, freshness) =
        (fixture.manage(snapshot("replication:")), Freshness { synced_ns: 1, ..Freshness::default() });
    let replica = Replica { receiver: fixture.session, shown, freshness: Some(freshness), ..Replica::default() };
    set(fixture, replica.clone());
    replica
}

fn report(fixture: &Fixture, subject: Subject) -> Report {
    fixture.table.query(&Query { subject: Some(subject), ..Query::default() }).unwrap()
}

#[test]
fn a_snapshot_waits_for_the_end_of_a_round() {
    for (level, count, code) in [(18, 1, Code::NotPermitted), (19, 2, Code::Ok)] {
        let mut fixture = Fixture::at_level(level, 0);
        let resting = Replica { receiver: 99, ..follow(&mut fixture) };
        set(&mut fixture, Replica { receiving: "round".into(), ..resting.clone() });
        let schedule = Schedule { directory: ROOT, name: "daily".into(), period_s: 86_400, keep_count: 2 };
        fixture.manage(Change::SetSchedule(schedule));
        fixture.refused(Op::Manage(snapshot("manual").into()), Code::NotPermitted);
        assert!(!fixture.table.volume.follows_schedules());
        for _ in 0..2 {
            set(&mut fixture, resting.clone());
            assert_eq!(fixture.table.snapshots().count(), count);
        }
        assert_eq!(fixture.run(Op::Manage(snapshot("manual").into())).code(), code);
    }
}

#[test]
fn settings_change_with_the_policy_and_survive_an_older_command() {
    let mut fixture = Fixture::new();
    let replica = follow(&mut fixture);
    let part = |id, index| Change::StoreSettings(SettingsPart { id, index, data: "data".into() });
    let ids =
        |it: &Fixture| Vec::from_iter(report(it, Subject::SourceSettings(true)).source_settings.iter().map(|it| it.id));
    fixture.manage(part(7, 0));
    fixture.refused(Op::Manage(part(7, 2).into()), Code::Invalid);
    fixture.manage(part(7, 1));
    set(&mut fixture, Replica { settings: 7, ..replica.clone() });
    set(&mut fixture, replica.clone());
    fixture.manage(part(8, 0));
    assert_eq!(ids(&fixture), [7, 7]);
    set(&mut fixture, Replica { settings: 8, receiver: 99, ..replica });
    assert_eq!((ids(&fixture), fixture.table.volume.source_settings.len()), (vec![8], 1));
    fixture.refused(Op::Manage(part(9, 0).into()), Code::NotPermitted);
}

#[test]
fn undoing_a_round_gives_a_removed_directory_its_identity_back() {
    for (level, is_restoring, is_same) in [(19, true, true), (19, false, false), (18, true, false)] {
        let mut fixture = Fixture::at_level(level, 0);
        let directory = fixture.create(ROOT, b"d", Kind::Directory);
        let (before, replica) = (fixture.attr(directory), follow(&mut fixture));
        fixture.ok(Op::Unlink(Unlink { parent: ROOT, name: "d".into(), directory: true, ..Unlink::default() }));
        let without = fixture.take_snapshot(ROOT);
        set(&mut fixture, Replica { is_restoring, ..replica });
        let made = fixture.create(ROOT, b"d", Kind::Directory);
        assert_eq!((made, fixture.attr(made).btime_ns) == (directory, before.btime_ns), is_same);
        assert_eq!(fixture.table.get_attr(tagged(without, InodeId(directory))), Err(Code::Stale));
        fixture.table.check().unwrap();
    }
}

#[test]
fn a_credential_reaches_its_directory_in_the_shown_snapshot_only() {
    let mut fixture = Fixture::new();
    let directory = fixture.create(ROOT, b"d", Kind::Directory);
    let inodes = [directory, fixture.create(directory, b"f", Kind::File), fixture.create(ROOT, b"f", Kind::File), ROOT];
    let limits = Limits { directory, directory_btime_ns: fixture.attr(directory).btime_ns, root_squash: false };
    let (other, shown) = (fixture.take_snapshot(ROOT), follow(&mut fixture).shown);
    let reached = |id| inodes.map(|inode| fixture.table.access(limits).reaches(tagged(id, InodeId(inode))));
    assert_eq!([reached(shown), reached(other)], [[true, true, false, false], [false; 4]]);
}

#[test]
fn a_source_lists_the_files_that_were_cloned_apart_from_its_changes() {
    let mut fixture = Fixture::new();
    let (from_inode, id) = (fixture.create(ROOT, b"original", Kind::File), fixture.reserve_chunk());
    fixture.commit_one(chunk(id, 4096), file_commit(from_inode, 0, 4096, id));
    fixture.set_policy(Policy { replications: vec![Replication::default()], ..Policy::default() });
    let [from, between] = ["from", "between"].map(|name| fixture.manage(snapshot(name)));
    let inode = fixture.create(ROOT, b"clone", Kind::File);
    fixture.ok(Op::CopyRange(CopyRange { inode, from_inode, length_bytes: 4096, ..CopyRange::default() }));
    fixture.manage(Change::DeleteSnapshot(between));
    fixture.settle();
    let diff = Diff { from, to: fixture.manage(snapshot("to")), inode: 0 };
    let lists = |subject| report(&fixture, subject).differences.iter().any(|it| it.inode == from_inode);
    assert!(lists(Subject::Lenders(diff)) && !lists(Subject::Diff(diff)));
    fixture.table.check().unwrap();
}

#[test]
fn snapshots_during_a_round_have_the_shown_state_and_outlast_it() {
    let mut fixture = Fixture::new();
    let (resting, old) = (follow(&mut fixture), fixture.create(ROOT, b"old", Kind::File));
    let shown = fixture.manage(snapshot("replication:second"));
    let new = fixture.create(ROOT, b"new", Kind::File);
    fixture.ok(Op::Unlink(Unlink { parent: ROOT, name: "old".into(), ..Unlink::default() }));
    set(&mut fixture, Replica { receiver: 99, shown, receiving: "round".into(), ..resting.clone() });
    let ids = Vec::from_iter((0..16).map(|number| fixture.manage(snapshot(&number.to_string()))));
    fixture.refused(Op::Manage(snapshot("surplus").into()), Code::NotPermitted);
    fixture.manage(Change::RetireSnapshot(shown));
    assert_eq!(fixture.table.retired_snapshots().count(), 0);
    set(&mut fixture, resting);
    assert!(fixture.table.retired_snapshots().eq([shown]));
    fixture.manage(Change::DeleteSnapshot(shown));
    fixture.settle();
    for id in ids {
        assert_eq!([old, new].map(|it| fixture.table.get_attr(tagged(id, InodeId(it))).is_ok()), [true, false]);
    }
    fixture.table.check().unwrap();
}

#[test]
fn a_round_detaches_snapshots_and_ends_schedules_and_quotas_unless_it_is_undone() {
    for is_undone in [false, true] {
        let mut fixture = Fixture::new();
        let directory = fixture.create(ROOT, b"d", Kind::Directory);
        let account = Some(Account { id: directory, ..Account::default() });
        fixture.manage(Change::SetQuota(Quota { account, limit_inodes: 9, ..Quota::default() }));
        let (id, resting) = (fixture.take_snapshot(directory), follow(&mut fixture));
        fixture.manage(Change::SetSchedule(Schedule {
            directory,
            name: "daily".into(),
            period_s: 86_400,
            keep_count: 2,
        }));
        set(&mut fixture, Replica { receiving: "round".into(), is_restoring: is_undone, ..resting.clone() });
        fixture.ok(Op::Unlink(Unlink { parent: ROOT, name: "d".into(), directory: true, ..Unlink::default() }));
        fixture.table.check().unwrap();
        fixture.create(ROOT, b"d", Kind::Directory);
        set(&mut fixture, resting);
        let catalog = fixture.table.snapshots();
        assert_eq!(catalog.get(id).unwrap().former_path, if is_undone { "" } else { "d" });
        assert_eq!(catalog.schedules().count(), usize::from(is_undone));
        assert_eq!(fixture.table.quotas.len(), usize::from(is_undone));
        fixture.table.check().unwrap();
    }
}

#[test]
fn a_limited_mount_holds_only_a_snapshot_that_it_reaches() {
    let mut fixture = Fixture::new();
    let directory = fixture.create(ROOT, b"d", Kind::Directory);
    let limits = Limits { directory, directory_btime_ns: fixture.attr(directory).btime_ns, root_squash: false };
    let ids = [fixture.take_snapshot(ROOT), fixture.take_snapshot(directory)];
    for (id, is_allowed) in ids.into_iter().zip([false, true]) {
        let op = Op::Manage(Change::HoldMounted(tagged(id, InodeId(directory)).0).into());
        assert_eq!(fixture.table.access(limits).check_change(&op).is_ok(), is_allowed);
        fixture.ok(op);
    }
    assert_eq!(ids.map(|id| fixture.table.volume.is_snapshot_held(id, 0.into())), [false, true]);
}

#[test]
fn the_feed_reports_a_directory_that_an_undone_round_recreates() {
    for (level, kind) in [(19, ChangeKind::Delete), (20, ChangeKind::Create)] {
        let mut fixture = Fixture::at_level(level, 0);
        fixture.create(ROOT, b"d", Kind::Directory);
        let replica = Replica { is_restoring: true, ..follow(&mut fixture) };
        fixture.set_policy(Policy { has_feed: true, replica: Some(replica.into()), ..fixture.table.policy().clone() });
        fixture.ok(Op::Unlink(Unlink { parent: ROOT, name: "d".into(), directory: true, ..Unlink::default() }));
        fixture.create(ROOT, b"d", Kind::Directory);
        assert_eq!(fixture.table.events_after(0).last().unwrap().change.unwrap().kind(), kind);
    }
}

#[test]
fn a_replica_with_long_settings_and_the_most_holds_is_imported_in_pieces_that_fit_a_frame() {
    let mut fixture = Fixture::new();
    let snapshot = follow(&mut fixture).shown;
    for index in 0..5 {
        fixture.manage(Change::StoreSettings(SettingsPart {
            id: 1,
            index,
            data: vec![1; SettingsPart::BYTES_MAX].into(),
        }));
    }
    let hold = SnapshotHold {
        snapshot,
        name: "x".repeat(100),
        session: u64::MAX,
        is_lasting: true,
        directory: u64::MAX,
        is_disturbed: true,
    };
    fixture.table.volume.raw().governance.snapshot_holds = vec![hold; 4096];
    fixture.table.volume.raw().governance.policy.as_mut().unwrap().replica.as_mut().unwrap().receiving =
        "x".repeat(64 << 10);
    let mut imported = Table::new();
    for piece in fixture.table.pieces().map(Result::unwrap) {
        // Other records may fill a piece before this one.
        assert!(piece.records.len() + (256 << 10) < holdfast_transport::HEADER_BYTES_MAX as usize);
        imported.import(&piece).unwrap();
    }
    assert!(imported == fixture.table);
}
