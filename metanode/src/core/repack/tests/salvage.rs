//! Chunks that lack more shards than they have parity shards.

use super::*;
use holdfast_common::DiskId;
use holdfast_proto::meta::VacateSlot;
use std::sync::Arc;

/// Two chunks whose four data shards take turns in the file, after the loss of these slots.
fn damaged(slots: &[u32]) -> (World, Vec<u64>) {
    with_extents(MIB / 4, slots)
}

fn with_extents(length_bytes: u32, slots: &[u32]) -> (World, Vec<u64>) {
    let mut world = World::new();
    world.interleave(2, length_bytes);
    world.run(1_000);
    let old = world.chunks();
    let group = world.rig.table.chunk_record(ChunkId(old[0])).unwrap().group;
    for &slot in slots {
        let epoch = world.rig.table.group(group.into()).unwrap().epoch;
        assert_eq!(world.rig.apply_own(Op::VacateSlot(VacateSlot { group, epoch, slot })).code(), Code::Ok);
    }
    (world, old)
}

/// Fails an order that reads the first shard of one of those chunks.
fn without_first_shard(request: &RepackRequest) -> Option<RepackResponse> {
    let headers = request.parts.iter().filter_map(|part| part.shard.as_ref()?.header.as_ref());
    let lost = headers.filter(|it| it.shard == 0 && it.chunk_length_bytes == MIB);
    let unreadable = Vec::from_iter(lost.map(|it| it.chunk));
    let status = if unreadable.is_empty() { Status::Ok } else { Status::NotFound };
    Some(RepackResponse { status: status.into(), unreadable, ..RepackResponse::default() })
}

#[test]
fn the_surviving_extents_of_a_chunk_beyond_repair_are_copied_even_after_a_failure() {
    let (mut world, old) = damaged(&[0, 4, 5]);
    world.carries = |_| None;
    world.run(15_000);
    assert!(!world.orders.is_empty() && world.chunks() == old);
    world.carries = without_first_shard;
    world.run(300_000);
    assert_eq!(world.chunks(), [old[0], old[1], *world.repacked.last().unwrap()]);
}

#[test]
fn a_chunk_that_can_be_rebuilt_is_left_to_the_healer() {
    let (mut world, _) = damaged(&[0, 4]);
    world.run(300_000);
    assert!(world.orders.is_empty());
}

impl World {
    /// The collector has found these shards of a chunk damaged.
    fn find_damage(&mut self, chunk: u64, shards: &[u64]) {
        let wanting = shards.iter().map(|shard| (DiskId(11 + shard), [ChunkId(chunk)].into()));
        self.repacker.note_wanting(&Arc::new(wanting.collect()));
    }

    /// The offsets in a chunk at which extents begin, in KiB.
    fn left_in(&self, chunk: u64) -> Vec<u32> {
        let references = self.rig.table.references(ChunkId(chunk), Default::default());
        references.map(|it| it.run.chunk_offset >> 10).collect()
    }
}

/// The first page of the first three shards of chunk 1 is lost. An order that also names the offline disk 15 is busy instead.
fn without_first_pages(request: &RepackRequest) -> Option<RepackResponse> {
    let mut parts = request.parts.iter().filter_map(|part| part.shard.as_ref());
    let lost = parts.find(|it| it.offset == 0 && it.header.as_ref().is_some_and(|it| it.chunk == 1 && it.shard < 3));
    let (status, unreadable) = match lost {
        Some(lost) if lost.sources.iter().any(|source| source.disk == 15) => (Status::Busy, vec![]),
        Some(_) => (Status::NotFound, vec![1]),
        None => (Status::Ok, vec![]),
    };
    Some(RepackResponse { status: status.into(), unreadable, ..RepackResponse::default() })
}

#[test]
fn all_readable_extents_are_copied_from_a_chunk_that_is_damaged_beyond_repair() {
    for (vacant, shards) in [(&[][..], &[0, 1, 2][..]), (&[0, 1], &[2])] {
        let (mut world, old) = with_extents(64 << 10, vacant);
        // It shares a lost extent, but not its lost page.
        let part = world.copy(8 << 10..16 << 10);
        world.hear(|heard| heard.nodes[4].alive = false);
        world.carries = without_first_pages;
        world.find_damage(old[0], shards);
        world.run(30_000);
        assert_eq!((world.left_in(old[0]), world.left_in(old[1]).len()), (vec![0, 256, 512], 16), "{vacant:?}");
        assert_ne!(world.extents(part)[0].chunk, old[0]);
        assert_eq!(world.rig.duties.borrow().error_of(&REPACK.into()), None);
    }
}

#[test]
fn lost_extents_are_tried_less_and_less_often() {
    let (mut world, old) = damaged(&[]);
    world.hear(|heard| heard.nodes[4].alive = false);
    world.carries = without_first_pages;
    world.find_damage(old[0], &[0, 1, 2]);
    world.run(3_600_000);
    let former_count = world.orders.len();
    world.run(3_600_000);
    assert!((1..=10).contains(&(world.orders.len() - former_count)), "{former_count}, {}", world.orders.len());
}

#[test]
fn damage_that_the_collector_can_repair_is_left_to_it() {
    let (mut world, old) = damaged(&[]);
    world.find_damage(old[0], &[0, 1]);
    world.run(60_000);
    // Three shards may be damaged in different pages.
    world.find_damage(old[0], &[0, 1, 2]);
    world.run(9_000);
    world.find_damage(old[0], &[]);
    world.run(300_000);
    assert!(world.orders.is_empty());
}
