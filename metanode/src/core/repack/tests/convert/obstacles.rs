//! Conversions that wait or fail, and how they are reported.

use super::*;

type Cause = fn(&mut HeartbeatResponse);
const CAUSES: [(Cause, Obstacle); 3] = [
    (|heard| heard.healing_paused = true, Obstacle::Paused),
    (|heard| heard.nodes[5].alive = false, Obstacle::TooFewDisks),
    (|heard| heard.tables[0].layouts_available_bytes = vec![1 << 40, 1 << 40, 1 << 20], Obstacle::NoSpace),
];

#[test]
fn a_failure_ends_when_the_conversion_waits_for_another_reason() {
    for (cause, obstacle) in CAUSES {
        let mut world = World { carries: |_| None, ..World::with_stripes(2) };
        world.set_class(world.inode, ZONED);
        world.run(700_000);
        assert_eq!(world.rig.standing_of("conversion"), (None, true));
        world.hear(cause);
        world.assert_held_back(obstacle);
        assert_eq!(world.rig.standing_of("conversion"), (None, false));
    }
}

#[test]
fn a_destination_that_waits_does_not_hide_the_failures_of_another() {
    let mut world = World { carries: |_| None, ..World::with_stripes(2) };
    let other = world.copy(4 << 20..8 << 20);
    world.punch(4 << 20, 4 << 20);
    world.hear(|heard| heard.tables[0].layouts_available_bytes = vec![1 << 40, 0]);
    world.set_class(world.inode, COLD);
    world.set_class(other, ZONED);
    world.run(700_000);
    assert_eq!(world.rig.standing_of("conversion"), (None, true));
}

#[test]
fn a_failure_of_repacking_ends_when_healing_is_paused() {
    let mut world = World { carries: |_| None, ..World::with_stripes(4) };
    (0..4).for_each(|stripe| world.punch(stripe << 22, 3 << 20));
    world.run(1_500_000);
    assert_eq!(world.rig.standing_of("repack"), (None, true));
    world.hear(|heard| heard.healing_paused = true);
    world.run(10_000);
    assert_eq!(world.rig.standing_of("repack"), (None, false));
}

#[test]
fn conversion_waits_with_a_reason_and_then_resumes() {
    for (cause, obstacle) in CAUSES {
        let mut world = World::with_stripes(2);
        world.hear(cause);
        world.set_class(world.inode, ZONED);
        world.assert_held_back(obstacle);
        assert_eq!((world.orders.len(), world.repacker.conversion().pending_bytes), (0, 8 << 20));
        world.hear(|_| {});
        assert_eq!(world.convert(), [0, 0, 8, 0]);
    }
}

#[test]
fn a_full_destination_stops_neither_another_nor_the_repacking_of_the_source() {
    let mut world = World::with_stripes(5);
    let other = world.copy(16 << 20..20 << 20);
    world.punch(16 << 20, 4 << 20);
    (0..4).for_each(|stripe| world.punch(stripe << 22, 3 << 20));
    world.hear(|heard| heard.tables[0].layouts_available_bytes = vec![1 << 40, 0]);
    world.set_class(other, ZONED);
    world.change(|storage| storage.classes[0].layout = COLD);
    world.assert_held_back(Obstacle::NoSpace);
    assert_eq!(world.spread(), [4, 0, 4, 0]);
    assert!(world.rig.table.fill_in(0).stored_bytes <= 6 << 20);
}

#[test]
fn held_chunks_are_converted_only_while_there_is_space_for_both_copies() {
    let mut world = World::with_stripes(20);
    world.change_hold(change_hold::Change::OpenMs(u64::MAX));
    world.hear(|heard| heard.tables[0].available_bytes = 60 << 20);
    world.set_class(world.inode, COLD);
    world.assert_held_back(Obstacle::Held);
    assert!((6 << 20..=60 << 20).contains(&world.rig.table.retained_bytes()));
    world.change_hold(change_hold::Change::Release(true));
    assert_eq!(world.convert(), [0, 80, 0, 0]);
}

#[test]
fn failed_orders_move_nothing_and_are_repeated_after_pauses() {
    let no_space: Carries = |request| Some(RepackResponse { status: Status::NoSpace.into(), ..rewritten(request)? });
    for (carries, frees) in [(no_space, true), (done, false), (|_| None, false)] {
        let mut world = World { carries, ..World::with_stripes(1) };
        world.set_class(world.inode, COLD);
        world.assert_held_back(Obstacle::Failed);
        assert!(world.repacked.is_empty() && world.orders.len() < 10);
        let freed_count = world.rig.table.freed_chunks((0, ChunkId(0)), usize::MAX).len();
        assert_eq!(freed_count, if frees { world.orders.len() } else { 0 });
        world.carries = rewritten;
        world.run(60_000);
        assert_eq!(world.convert(), [0, 4, 0, 0]);
    }
}

#[test]
fn an_unreadable_chunk_is_reported_and_holds_up_no_other() {
    let mut world = World::with_classes(false);
    overwrite(&mut world, 0..4, MIB);
    world.carries = |request| match request.rewrite.as_ref()?.chunks[0].header.as_ref()?.chunk {
        1 => Some(RepackResponse { status: Status::NotFound.into(), unreadable: vec![1], ..RepackResponse::default() }),
        _ => rewritten(request),
    };
    world.set_class(world.inode, COLD);
    world.assert_held_back(Obstacle::Unreadable);
    assert_eq!((world.spread(), world.orders.len()), ([1, 3, 0, 0], 3));
    world.carries = rewritten;
    world.run(60_000);
    assert_eq!(world.convert(), [0, 4, 0, 0]);
}
