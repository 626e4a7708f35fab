//! Requests at the limits of names, quotas, allocations and inode numbers. The fuzz target `table` combines them at random.

use super::{Fixture, ROOT, create};
use crate::Table;
use holdfast_common::InodeId;
use holdfast_common::limits::{FILE_BYTES_MAX, NAME_BYTES_MAX};
use holdfast_common::meter::records_read;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, Fallocate, Kind, OwnerIds, Rename, ReserveInodes, ReserveQuota, SetXattr, Unlink};
use holdfast_proto::snapshot::VersionRecord;
use holdfast_proto::snapshot::snapshot_record::Record;
use holdfast_proto::snapshots::tagged;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Account, Policy, Quota, Snapshot};

const LONG: &[u8] = &[0xFF; NAME_BYTES_MAX];
const INODES_END: u64 = 1 << 44;

#[test]
fn the_longest_names_of_the_highest_inodes_change_behind_a_snapshot() {
    let mut fixture = Fixture::new();
    fixture.table.skip_inodes(InodeId(INODES_END - 3));
    let parent = fixture.create(ROOT, LONG, Kind::Directory);
    let (inode, snapshot) = (fixture.create(parent, LONG, Kind::File), fixture.take_snapshot(ROOT));
    fixture.ok(Op::SetXattr(SetXattr { inode, name: LONG.into(), ..SetXattr::default() }));
    fixture.ok(Op::Unlink(Unlink { parent, name: LONG.into(), ..Unlink::default() }));
    fixture.create(parent, &[0x7F; NAME_BYTES_MAX], Kind::File);
    let past = |inode| tagged(snapshot, InodeId(inode));
    let entries = fixture.table.read_directory(past(parent), 0, 10, false).unwrap().entries;
    assert_eq!(Vec::from_iter(entries.iter().map(|it| (&it.name[..], it.inode))), [(LONG, past(inode).0)]);
    assert!(fixture.table.list_xattr(past(inode)).unwrap().is_empty());
    fixture.table.assert_paged_reloads();
    fixture.manage(Change::DeleteSnapshot(snapshot));
    fixture.settle();
    assert_eq!(fixture.table.snapshots.versions().bytes(), 0);
}

#[test]
fn a_file_below_the_most_quotas_reserves_space() {
    let (mut fixture, mut id) = (Fixture::new(), ROOT);
    for _ in 0..65 {
        id = fixture.create(id, b"d", Kind::Directory);
        let account = Some(Account { id, ..Account::default() });
        fixture.manage(Change::SetQuota(Quota { account, limit_bytes: 1 << 20, ..Quota::default() }));
    }
    let file = fixture.create(id, b"f", Kind::File);
    let reserve = |payer| Op::ReserveQuota(ReserveQuota { bytes: 4096, payer, ..ReserveQuota::default() });
    let payer = fixture.table.payer_of(InodeId(file));
    assert_eq!((payer.len(), fixture.ok(reserve(payer.clone())).reserved_bytes), (512, 4096));
    fixture.refused(reserve([&payer[..], &[0xFF; 8]].concat().into()), Code::Invalid);
}

#[test]
fn allocations_end_before_the_size_of_the_volume_overflows() {
    let mut fixture = Fixture::new();
    let files = [b"a", b"b"].map(|name| fixture.create(ROOT, name, Kind::File));
    let allocate = |inode, length_bytes| {
        Op::Fallocate(Fallocate { inode, length_bytes, available_bytes: Some(u64::MAX), ..Fallocate::default() })
    };
    fixture.ok(allocate(files[0], FILE_BYTES_MAX));
    fixture.refused(allocate(files[1], 4097), Code::NoSpace);
    fixture.ok(allocate(files[1], 4096));
    assert_eq!(fixture.table.stat_fs().used_bytes, 1 << 63);
}

#[test]
fn requests_for_more_inode_numbers_than_are_left_change_nothing() {
    let mut fixture = Fixture::new();
    fixture.create(ROOT, b"a", Kind::File);
    fixture.table.skip_inodes(InodeId(INODES_END - 2));
    fixture.refused(Op::ReserveInodes(ReserveInodes { count: 3 }), Code::NoSpace);
    fixture.ok(Op::ReserveInodes(ReserveInodes { count: 2 }));
    fixture.refused(create(ROOT, b"b", Kind::File), Code::NoSpace);
    let rename = Rename { parent: ROOT, name: "a".into(), new_parent: ROOT, new_name: "b".into(), ..Rename::default() };
    fixture.refused(Op::Rename(Rename { whiteout: Some(OwnerIds::default()), ..rename.clone() }), Code::NoSpace);
    fixture.ok(Op::Rename(rename));
}

#[test]
fn stored_records_with_overlong_keys_are_refused() {
    let mut fixture = Fixture::new();
    let (snapshot, long) = (fixture.take_snapshot(ROOT), "x".repeat(NAME_BYTES_MAX + 1));
    for record in [
        Record::Version(VersionRecord { inode: ROOT, part: 1, key: long.clone().into(), snapshot, value: None }),
        Record::Snapshot(Snapshot { id: 2, name: long.clone(), ..Snapshot::default() }),
        Record::Snapshot(Snapshot { id: 2, origin: long, ..Snapshot::default() }),
    ] {
        let mut table: Table = fixture.table.clone();
        assert!(table.restore_record(record).is_err() && table == fixture.table);
    }
}

#[test]
fn the_trash_and_the_feed_follow_a_path_only_as_far_as_they_store_it() {
    let (mut fixture, mut chain) = (Fixture::new(), vec![ROOT]);
    for _ in 0..200 {
        chain.push(fixture.create(chain[chain.len() - 1], LONG, Kind::Directory));
    }
    fixture.set_policy(Policy { trash_s: 100, has_feed: true, ..Policy::default() });
    let mut remove = |parent: u64, name: &'static [u8]| {
        fixture.create(parent, name, Kind::File);
        let command = fixture.next_command(Op::Unlink(Unlink { parent, name: name.into(), ..Unlink::default() }));
        let (before, trashed) = (records_read(), fixture.table.trash().count());
        fixture.table.apply(&command).unwrap();
        let cost = records_read() - before;
        let path = fixture.table.events_after(0).last().unwrap().change.map(|it| it.path.len());
        (path, fixture.table.trash().count() - trashed, cost)
    };
    let (longest, longer) = (remove(chain[15], &[b'f'; 255]), remove(chain[16], b"f"));
    assert_eq!([(longest.0, longest.1), (longer.0, longer.1)], [(Some(4095), 1), (None, 0)]);
    assert_eq!(remove(chain[200], b"f"), remove(chain[20], b"f"));
}
