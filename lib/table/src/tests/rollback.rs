//! Snapshot holds, and the rights of a session that rolls back.

use super::{Fixture, ROOT, Table, chunk, create, file_commit};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, CopyRange, Kind, Rename, SetAttr, Unlink};
use holdfast_proto::snapshots::{RESTORE_HOLD, ROLLBACK_HOLD};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Account, Quota, SnapshotHold};

fn reading(snapshot: u64) -> SnapshotHold {
    SnapshotHold { snapshot, name: "diff".into(), ..SnapshotHold::default() }
}

fn rollback(snapshot: u64, directory: u64) -> SnapshotHold {
    SnapshotHold { snapshot, name: ROLLBACK_HOLD.into(), is_lasting: true, directory, ..SnapshotHold::default() }
}

fn hold(hold: SnapshotHold) -> Op {
    Op::Manage(Change::HoldSnapshot(hold).into())
}

fn delete(id: u64) -> Op {
    Op::Manage(Change::DeleteSnapshot(id).into())
}

#[test]
fn a_hold_binds_others_until_its_session_ends_and_a_lasting_one_until_its_release() {
    let mut fixture = Fixture::new();
    let [own, read, kept] = [(); 3].map(|()| fixture.take_snapshot(ROOT));
    let lasting = SnapshotHold { is_lasting: true, ..reading(kept) };
    for it in [reading(own), reading(read), lasting.clone(), lasting.clone()] {
        fixture.ok(hold(it));
    }
    fixture.ok(delete(own));
    fixture.refused(hold(reading(own)), Code::NotFound);
    let mut checkpoint = Vec::new();
    fixture.table.save(&mut checkpoint).unwrap();
    fixture.table.assert_paged_reloads();
    fixture.table = Table::restore(&mut &checkpoint[..]).unwrap();

    fixture.session = fixture.open_session(b"other");
    fixture.manage(Change::ReleaseSnapshot(reading(read)));
    fixture.refused(delete(read), Code::NotEmpty);
    fixture.open_session(b"client");
    fixture.ok(delete(read));
    fixture.refused(delete(kept), Code::NotEmpty);
    fixture.manage(Change::ReleaseSnapshot(lasting));
    fixture.ok(delete(kept));
}

#[test]
fn holds_need_their_feature_level() {
    let mut fixture = Fixture::at_level(18, 0);
    let op = hold(reading(fixture.take_snapshot(ROOT)));
    assert_eq!(fixture.table.check_level(&op), Err(Code::NotSupported));
    fixture.refused(op, Code::NotSupported);
}

#[test]
fn rollbacks_do_not_overlap_and_replace_abandoned_ones_below_them() {
    let mut fixture = Fixture::new();
    let [one, other] = [b"a", b"b"].map(|name| fixture.create(ROOT, name, Kind::Directory));
    let (below, id) = (fixture.create(one, b"below", Kind::Directory), fixture.take_snapshot(ROOT));
    fixture.ok(hold(rollback(id, one)));
    fixture.session = fixture.open_session(b"other");
    for directory in [ROOT, one, below] {
        fixture.refused(hold(rollback(id, directory)), Code::Exists);
    }
    fixture.ok(hold(rollback(id, other)));
    assert!(fixture.table.unfinished_rewrite(ROLLBACK_HOLD).is_none());
    fixture.open_session(b"client");
    fixture.ok(hold(rollback(id, below)));
    assert_eq!(fixture.table.unfinished_rewrite(ROLLBACK_HOLD).unwrap().0, "a");
    fixture.ok(hold(rollback(id, ROOT)));
    fixture.manage(Change::ReleaseSnapshot(rollback(id, ROOT)));
    fixture.ok(delete(id));
}

#[test]
fn a_rollback_passes_and_crosses_quotas_whose_usage_stays_right() {
    let mut fixture = Fixture::with_quota(4096);
    let [limited, moved] = [b"a", b"b"].map(|name| fixture.create(ROOT, name, Kind::Directory));
    let (source, inode) = (fixture.create(moved, b"f", Kind::File), fixture.create(limited, b"f", Kind::File));
    let id = fixture.reserve_chunk();
    assert_eq!(fixture.commit_one(chunk(id, 4096), file_commit(source, 0, 4096, id)), Code::Ok);
    let account = Some(Account { id: limited, ..Account::default() });
    fixture.manage(Change::SetQuota(Quota { account, limit_inodes: 1, ..Quota::default() }));
    fixture.settle();
    let rename =
        Rename { parent: ROOT, name: "b".into(), new_parent: limited, new_name: "b".into(), ..Rename::default() };
    let copy = CopyRange { inode, from_inode: source, length_bytes: 4096, ..CopyRange::default() };
    let ops = [create(limited, b"g", Kind::File), Op::CopyRange(copy), Op::Rename(rename)];
    assert_eq!(ops.clone().map(|op| fixture.run(op).code()), [Code::Quota, Code::Quota, Code::NotSupported]);

    let mark = rollback(fixture.take_snapshot(ROOT), ROOT);
    fixture.ok(hold(mark.clone()));
    assert_eq!(ops.map(|op| fixture.run(op).code()), [Code::Ok; 3]);
    fixture.manage(Change::ReleaseSnapshot(mark));
    fixture.settle();
    let (_, quota) = fixture.table.quotas.accounts_from(0).next().unwrap();
    assert_eq!((quota.used_bytes, quota.used_inodes), (8192, 4));
    fixture.refused(create(limited, b"h", Kind::File), Code::Quota);
}

#[test]
fn the_hold_of_a_restore_records_changes_that_others_make_below_its_directory() {
    let mut fixture = Fixture::new();
    let top = fixture.create(ROOT, b"top", Kind::Directory);
    let (file, outside) = (fixture.create(top, b"file", Kind::File), fixture.create(ROOT, b"outside", Kind::File));
    let restore = SnapshotHold { name: RESTORE_HOLD.into(), ..rollback(fixture.take_snapshot(top), top) };
    let is_disturbed = |fixture: &Fixture| fixture.table.volume.rewrites().any(|it| it.is_disturbed);
    let chmod = |inode| Op::SetAttr(SetAttr { inode, mode: Some(0o700), ..SetAttr::default() });
    let rename = |parent, name: &'static str, new_parent| {
        Op::Rename(Rename { parent, name: name.into(), new_parent, new_name: "moved".into(), ..Rename::default() })
    };
    fixture.ok(hold(restore.clone()));
    fixture.ok(chmod(file));
    fixture.session = fixture.open_session(b"other");
    fixture.ok(chmod(top));
    fixture.ok(chmod(outside));
    assert!(!is_disturbed(&fixture));

    let unlink = Op::Unlink(Unlink { parent: top, name: "file".into(), ..Unlink::default() });
    let calm = fixture.table.clone();
    for change in [chmod(file), unlink, rename(top, "file", ROOT), rename(ROOT, "outside", top)] {
        fixture.table = calm.clone();
        fixture.ok(change);
        assert!(is_disturbed(&fixture));
    }
    // The next attempt takes the hold over.
    fixture.session = fixture.open_session(b"client");
    fixture.ok(hold(restore));
    assert!(is_disturbed(&fixture));
}
