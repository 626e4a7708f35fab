//! The disks of a restored table's slots, when the copy, the volume manager or both are older than a move.

use super::holds::inventory;
use super::repack::written;
use super::{Fixture, Table, chunk};
use crate::{Inventory, Placed};
use holdfast_common::proof::ShardName;
use holdfast_common::{ChunkId, DiskId, Incarnation, Nonce};
use holdfast_proto::control::{Group, GroupMember};

/// A copy whose slots have the disks 1 to 6, and its two chunks. Their shards are in slots 0, 3 and 5.
fn copy() -> (Table, [u64; 2]) {
    let mut fixture = Fixture::new();
    let chunks = [&b"a"[..], &b"b"[..]].map(|name| written(&mut fixture, name).1);
    (fixture.table, chunks)
}

/// The disks 1 to 9, but for those that are `silent`. Shards 0, 1 and 2 of the chunks are on the disks `holders`.
fn disks(chunks: &[u64], holders: [u64; 3], silent: &[u64]) -> Inventory {
    let on = |disk| {
        let shards = holders.into_iter().zip(0..).filter(move |(holder, _)| *holder == disk);
        shards.flat_map(|(_, shard)| chunks.iter().map(move |chunk| (*chunk, shard))).collect()
    };
    inventory((1..=9).filter(|disk| !silent.contains(disk)).map(|disk| (disk, on(disk))))
}

/// Restores a copy, and returns each slot's (member, former) disks.
fn restore(table: &mut Table, told: [u64; 6], inventory: &Inventory) -> Vec<(u64, u64)> {
    let members = told.map(|disk| GroupMember { disk, node: 100 + disk }).to_vec();
    table.reincarnate(Incarnation(2), &[Group { group: 1, members, capacity_bytes: 0, layout: 0 }], inventory).unwrap();
    table.check().unwrap();
    table.groups()[0].slots.iter().map(|slot| (slot.disk, slot.former_disk)).collect()
}

/// Whether the collector leaves the shards of a chunk on the disks that have them.
fn keeps(table: &Table, id: u64, holders: [u64; 3]) -> bool {
    let name = |shard| ShardName { chunk: ChunkId(id), shard, nonce: Nonce(chunk(id, 1).nonce) };
    (0..).zip(holders).all(|(shard, disk)| table.chunks.place(&name(shard), DiskId(disk)) != Placed::Nowhere)
}

#[test]
fn a_volume_manager_that_names_emptied_disks_does_not_make_the_real_shards_orphans() {
    for silent in [&[][..], &[1, 4, 6]] {
        let (mut table, chunks) = copy();
        let slots = restore(&mut table, [7, 2, 3, 8, 5, 9], &disks(&chunks, [1, 4, 6], silent));
        assert_eq!(slots, [(0, 1), (2, 0), (3, 0), (0, 4), (5, 0), (0, 6)], "silent disks: {silent:?}");
        assert!(keeps(&table, chunks[0], [1, 4, 6]));
    }
}

#[test]
fn shards_are_found_on_disks_that_neither_the_copy_nor_the_volume_manager_names() {
    let (mut table, chunks) = copy();
    let slots = restore(&mut table, [1, 2, 3, 4, 5, 6], &disks(&chunks, [7, 8, 6], &[]));
    assert_eq!(slots, [(0, 7), (2, 0), (3, 0), (0, 8), (5, 0), (6, 0)]);
    assert!(keeps(&table, chunks[0], [7, 8, 6]));
}

#[test]
fn a_new_member_that_has_all_shards_needs_no_healing_although_some_chunks_were_deleted() {
    let (mut table, chunks) = copy();
    let slots = restore(&mut table, [7, 2, 3, 4, 5, 6], &disks(&chunks[..1], [7, 4, 6], &[]));
    assert_eq!(slots, [7, 2, 3, 4, 5, 6].map(|disk| (disk, 0)));
}

#[test]
fn an_undisputed_member_stays_although_it_does_not_answer() {
    let (mut table, chunks) = copy();
    let slots = restore(&mut table, [1, 2, 3, 4, 5, 6], &disks(&chunks, [1, 4, 6], &[4]));
    assert_eq!(slots, [1, 2, 3, 4, 5, 6].map(|disk| (disk, 0)));
}

#[test]
fn no_disk_gets_two_slots_and_healing_can_read_from_one_that_has_shards_of_another_slot() {
    let (mut table, chunks) = copy();
    let slots = restore(&mut table, [1, 2, 3, 4, 5, 6], &disks(&chunks, [2, 4, 6], &[]));
    assert_eq!(slots[..2], [(0, 1), (2, 0)]);
    assert!(
        keeps(&table, chunks[0], [2, 4, 6])
            && table.chunks.groups().departed_disks().any(|(_, disk)| disk == DiskId(2))
    );
}
