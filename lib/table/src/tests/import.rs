//! Tables that are restored from a copy, and disks that move.

use super::{Fixture, ROOT, Table, chunk, command, file_commit};
use crate::Inventory;
use holdfast_common::{ChunkId, DiskId, Incarnation, NodeId};
use holdfast_proto::control::{Group, GroupMember};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{
    Code, Import, Kind, MoveDisk, OpenSession, SetAttr, SetRecord, SetXattr, Step, Transact, step,
};
use holdfast_proto::object::{Record, Settings};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Account, Mode, Policy, Quota, Schedule, SnapshotHold};

const NEXT: Incarnation = Incarnation(2);

/// A table of several pieces, with a session and a file that has data.
fn used() -> Fixture {
    let mut fixture = Fixture::new();
    let (inode, id) = (fixture.create(ROOT, b"f", Kind::File), fixture.reserve_chunk());
    assert_eq!(fixture.commit_one(chunk(id, 100), file_commit(inode, 0, 100, id)), Code::Ok);
    for number in 0..10 {
        let (name, value) = (format!("user.{number}").into(), vec![number; 64 << 10].into());
        fixture.ok(Op::SetXattr(SetXattr { inode, name, value, ..SetXattr::default() }));
    }
    fixture
}

fn apply(table: &mut Table, op: Op) -> Code {
    table.apply(&command(op, 5, 0, 0)).unwrap().code()
}

#[test]
fn a_copy_takes_the_present_settings_and_names_changes_of_access() {
    let record = |policy: &str| Record {
        settings: Some(Settings { policy: policy.into(), ..Settings::default() }),
        ..Record::default()
    };
    let set_bucket = |inode, policy| {
        let change = Some(step::Change::Record(SetRecord { inode, record: record(policy).to_bytes() }));
        Op::Transact(Transact { steps: vec![Step { change }], ..Transact::default() })
    };
    let mut fixture = Fixture::new();
    let (home, snapshot) = (fixture.create(ROOT, b"home", Kind::Directory), fixture.take_snapshot(ROOT));
    let without_bucket = fixture.table.clone();
    let store = fixture.create(ROOT, b".s3", Kind::Directory);
    fixture.ok(set_bucket(store, "public"));
    let mut public = fixture.table.clone();
    assert!(public.keep_settings(Some(&fixture.table)).is_empty() && public == fixture.table);
    assert!(public.keep_settings(None)[0].ends_with("bucket settings: policy"));

    fixture.ok(set_bucket(store, "private"));
    fixture.ok(Op::SetAttr(SetAttr { inode: home, uid: Some(4321), ..SetAttr::default() }));
    let account = Some(Account { id: home, ..Account::default() });
    fixture.manage(Change::SetQuota(Quota { account, limit_inodes: 9, ..Quota::default() }));
    fixture.manage(Change::SetSchedule(Schedule { directory: home, name: "s".into(), period_s: 1, keep_count: 1 }));
    fixture.manage(Change::HoldSnapshot(SnapshotHold {
        snapshot,
        name: "h".into(),
        is_lasting: true,
        ..SnapshotHold::default()
    }));
    fixture.set_policy(Policy { mode: Mode::ReadOnly.into(), trash_s: 60, ..Policy::default() });
    for mut copy in [without_bucket, public] {
        let notes = copy.keep_settings(Some(&fixture.table));
        assert!(notes.len() == 6 && notes[0].contains("'/home'"), "{notes:?}");
        copy.reincarnate(NEXT, &[], &Inventory::default()).unwrap();
        let mut table = Table::new();
        copy.pieces().for_each(|piece| assert_eq!(apply(&mut table, Op::Import(piece.unwrap())), Code::Ok));
        table.check().unwrap();
        assert_eq!((table.policy().mode(), table.policy().trash_s), (Mode::ReadOnly, 60));
        assert!(table.quotas.limits_directory(home.into()) && table.volume.is_snapshot_held(snapshot, 0.into()));
        assert_eq!(table.snapshots().schedules().count(), 1);
        assert_eq!(Record::read(table.view().key_entry(store.into()).unwrap().record), record("private"));
    }
}

#[test]
fn pieces_make_the_same_table_though_they_come_twice_early_or_altered_and_replicas_restart_between_them() {
    let mut copy = used().table;
    copy.reincarnate(NEXT, &[], &Inventory::default()).unwrap();
    let pieces: Vec<Import> = copy.pieces().map(Result::unwrap).collect();
    let [first, second, last] = &pieces[..] else { panic!("{} pieces", pieces.len()) };
    let mut table = Table::new();
    for piece in [first, second] {
        assert_eq!(apply(&mut table, Op::Import(last.clone())), Code::Changed);
        let altered = Import { records: last.records.clone(), ..piece.clone() };
        assert_eq!(apply(&mut table, Op::Import(altered)), Code::Invalid);
        assert_eq!([(); 2].map(|()| apply(&mut table, Op::Import(piece.clone()))), [Code::Ok; 2]);
        let open = OpenSession { client_key: b"early"[..].into(), ..OpenSession::default() };
        assert_eq!(apply(&mut table, Op::OpenSession(open)), Code::Unavailable);
        let mut snapshot = Vec::new();
        table.save(&mut snapshot).unwrap();
        table.assert_paged_reloads();
        assert!(
            table.chunks.raw().fills == copy.chunks.clone().raw().fills,
            "the last piece has nothing left to count"
        );
        table = Table::restore(&mut &snapshot[..]).unwrap();
    }
    assert_eq!(apply(&mut table, Op::Import(last.clone())), Code::Ok);
    assert_eq!(apply(&mut table, Op::Import(first.clone())), Code::Exists);
    assert!(table == copy);
    table.check().unwrap();
}

#[test]
fn the_next_incarnation_has_no_sessions_ids_of_its_own_and_the_disks_of_now() {
    let mut table = used().table;
    let before = table.groups().remove(0);
    let mut members: Vec<_> =
        before.slots.iter().map(|slot| GroupMember { disk: slot.disk, node: slot.node }).collect();
    members[2] = GroupMember { disk: 77, node: 177 };
    assert!(table.reincarnate(Incarnation::FIRST, &[], &Inventory::default()).is_err());
    table
        .reincarnate(
            NEXT,
            &[Group { group: before.group, members, capacity_bytes: 0, layout: 0 }],
            &Inventory::default(),
        )
        .unwrap();
    table.check().unwrap();
    assert!(table.sessions().is_empty());
    assert_eq!([table.floor(), table.next_chunk()], [ChunkId(1 << 52); 2]);
    let after = table.groups().remove(0);
    assert_eq!((after.slots[2].disk, after.slots[1]), (77, before.slots[1]));
    assert!(table.disks().iter().any(|(_, disk)| disk.0 == before.slots[2].disk), "it may have orphans");
}

#[test]
fn a_slot_that_was_being_healed_stays_vacant() {
    let mut fixture = used();
    let before = fixture.table.groups().remove(0);
    let members = before.slots.iter().map(|slot| GroupMember { disk: slot.disk, node: slot.node }).collect();
    let vacate = holdfast_proto::meta::VacateSlot { group: before.group, epoch: before.epoch, slot: 2 };
    assert_eq!(fixture.lead(Op::VacateSlot(vacate)).code(), Code::Ok);
    fixture
        .table
        .reincarnate(
            NEXT,
            &[Group { group: before.group, members, capacity_bytes: 0, layout: 0 }],
            &Inventory::default(),
        )
        .unwrap();
    fixture.table.check().unwrap();
    assert_eq!(fixture.table.groups()[0].slots[2].disk, 0);
}

#[test]
fn slots_follow_a_disk_to_another_datanode_and_take_chunks_that_were_on_their_way() {
    let mut fixture = Fixture::new();
    let (inode, id) = (fixture.create(ROOT, b"f", Kind::File), fixture.reserve_chunk());
    let (disk, version) = (fixture.table.groups()[0].slots[0].disk, fixture.table.groups_version());
    assert_eq!(Fixture::at_level(6, 0).lead(Op::MoveDisk(MoveDisk { disk, node: 99 })).code(), Code::Invalid);
    for _ in 0..2 {
        assert_eq!(fixture.lead(Op::MoveDisk(MoveDisk { disk, node: 99 })).code(), Code::Ok);
        assert_eq!(fixture.table.groups_version(), version + 1);
    }
    let places: Vec<_> = fixture.table.disks().into_iter().filter(|member| member.1.0 == disk).collect();
    assert_eq!(places, [(NodeId(99), DiskId(disk))]);
    assert_eq!(fixture.commit_one(chunk(id, 100), file_commit(inode, 0, 100, id)), Code::Ok);
}
