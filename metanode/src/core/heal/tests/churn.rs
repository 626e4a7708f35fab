//! A rebuild while a file is rewritten and leaders change.

use super::*;

/// Replaces the data of the file's chunk with this number, on the slots that have members.
fn rewrite(world: &mut World, former: u64) {
    let chunk = world.rig.mutate(world.session, Op::ReserveChunks(ReserveChunks { count: 1 })).first_chunk;
    let mut commit = commit_of(world.inode, chunk, former * 9);
    commit.chunks[0].slots = vec![0, 1, 5].into();
    assert_eq!(world.rig.mutate(world.session, Op::Commit(commit)).commits[0].code, 0);
}

#[test]
fn a_rebuild_completes_under_steady_writes_and_across_new_leaders() {
    let mut world = World::new(Sabotage::None);
    let chunks = world.write(1000);
    world.loses(MEMBER);
    for (steps_count, former) in (1..200).zip(chunks.iter().rev().step_by(3)) {
        rewrite(&mut world, *former);
        world.step();
        world.rig.now_ms += 100;
        if [8, 16, 24].contains(&steps_count) {
            assert_ne!(world.member(), SPARE.1);
            world.rig.term = Term(world.rig.term.0 + 1);
            world.healer = Healer::new(Patience::default(), Sabotage::None);
            world.healer.follow(world.rig.term);
        }
    }
    assert_eq!(world.member(), SPARE.1);
    assert!(world.rig.table.chunks().shards_of(SLOT).all(|shard| world.shards[&SPARE.1].contains(&shard.chunk.0)));
    assert!(matches!(world.rig.standing_of("rebuild"), (Some(_), false)));
}
