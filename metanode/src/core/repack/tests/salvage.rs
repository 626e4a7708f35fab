//! Chunks that have lost more disks than they have parity shards.

use super::*;
use holdfast_proto::meta::VacateSlot;

/// Two chunks whose four data shards take turns in the file, after the loss of these slots.
fn damaged(slots: &[u32]) -> (World, Vec<u64>) {
    let mut world = World::new();
    world.interleave(2, MIB / 4);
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
