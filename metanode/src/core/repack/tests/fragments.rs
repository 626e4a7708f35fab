//! Defragmentation, and the bounds of a pass.

use super::*;
use crate::core::repack::gather::{Gatherer, REFERENCES_MAX};
use crate::core::testing::group;
use holdfast_common::InodeId;
use holdfast_proto::meta::{AddGroups, BlockGroup, GroupSlot};
use holdfast_proto::snapshots::tagged;
use holdfast_proto::volume::Snapshot;
use holdfast_proto::volume::manage::Change;

#[test]
fn a_file_with_few_fragments_waits_until_it_is_cold() {
    let mut world = World::new();
    world.interleave(8, 32 << 10);
    for _ in 0..5 {
        world.touch();
        world.run(300_000);
    }
    assert!(world.orders.is_empty());
    assert_eq!((world.settle(), world.chunks().len()), (8 * MIB, 2));
}

#[test]
fn a_snapshot_follows_its_defragmented_file_without_a_second_copy() {
    let mut world = World::new();
    world.interleave(8, 4096);
    let snapshot = Snapshot { name: "s".into(), directory: InodeId::ROOT.0, ..Snapshot::default() };
    let id = world.rig.mutate(world.session, Op::Manage(Change::TakeSnapshot(snapshot).into())).number;
    assert_eq!((world.settle(), world.chunks().len()), (8 * MIB, 2));
    assert_eq!(world.extents(tagged(id, world.inode.into()).0), world.extents(world.inode));
}

#[test]
fn defragmenting_needs_little_free_space_and_leaves_the_last_to_clients() {
    for (left_bytes, orders_count) in [(32 << 20, 1), (16 << 20, 0)] {
        let mut world = World::new();
        overwrite(&mut world, 1..256, 4 * MIB);
        world.interleave(4, 4096);
        world.set_left(left_bytes);
        assert_eq!((world.settle(), world.orders.len()), (1024 * MIB, orders_count));
    }
}

#[test]
fn references_are_read_over_several_rounds_and_overwritten_ones_are_not_copied() {
    let mut world = World::new();
    world.interleave(2, 4096);
    let mut gatherer = Gatherer::new(&world.rig.table, world.chunks().into_iter().map(ChunkId));
    for _ in 0..5 {
        assert_eq!(gatherer.next_batch(&world.rig.table, &mut (REFERENCES_MAX - 100)), None);
    }
    world.punch(100, 8192);
    let batch = gatherer.next_batch(&world.rig.table, &mut 0).unwrap();
    assert_eq!((batch.moves.len(), batch.copied_bytes, gatherer.is_done()), (511, (2 << 20) - 8192, true));
}

#[test]
fn more_disks_get_more_orders_at_once() {
    let mut world = World::new();
    let slot = |id: u64, slot: GroupSlot| GroupSlot { disk: slot.disk + 10 * id, ..slot };
    let on_new_disks =
        |id| BlockGroup { slots: group(id).slots.into_iter().map(|it| slot(id, it)).collect(), ..group(id) };
    world.rig.apply_own(Op::AddGroups(AddGroups { groups: (3..7).map(on_new_disks).collect() }));
    overwrite(&mut world, 0..40, 4 * MIB);
    overwrite(&mut world, 0..40, 2 * MIB);
    assert_eq!(world.until_ordered(80_000).len(), 10, "of 30 disks");
}
