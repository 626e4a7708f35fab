//! Pages of a disk's list, and what the disk lacks.

use super::*;

#[test]
fn pages_that_make_no_sense_and_unknown_statuses_end_the_visit() {
    let range = |chunks: &[u64], end| {
        let shards = chunks.iter().map(|chunk| ShardSummary { chunk: *chunk, ..Default::default() }).collect();
        let page = visit::page(ChunkId(9), ChunkId(5), ListShardsResponse { status: 0, shards, end, damaged: None })?;
        Some((page.range.0.0, page.range.1.0, page.is_last))
    };
    assert_eq!([range(&[5], false), range(&[], false)], [None, None]);
    assert_eq!([range(&[], true), range(&[6, 9], false)], [Some((5, 8, true)), Some((5, 8, false))]);
    assert_eq!(range(&[6, 7], false), Some((5, 7, false)));
    assert!((1..100).all(|status| !is_ok(status)));
}

#[test]
fn what_a_member_lacks_or_has_damaged_is_rebuilt_there_and_compared_again() {
    let committed = |sabotage| {
        let mut world = World::at_level(HEALING_LEVEL, sabotage);
        world.reserve(200);
        for chunk in 1..=100 {
            world.put(chunk, 1);
            assert_eq!(world.commit(chunk), 0);
        }
        world.run(2 * RIPE_MS);
        world.asked();
        world
    };
    let mut world = committed(Sabotage::None);
    world.run(2 * RIPE_MS);
    assert_eq!(world.asked(), [], "all is there");
    world.damaged.extend([(11, 3), (14, 70)]);
    world.shards.get_mut(&14).unwrap().retain(|(chunk, ..)| *chunk > 69);
    world.run(2 * RIPE_MS);
    assert_eq!(world.asked(), [], "nobody said so");
    let doubt = |disk, damage_count| DiskDoubt { disk, damage_count, generation: 1 };
    world.hear(104, vec![doubt(14, 1)]);
    world.run(Patience::default().raise_interval_ms / 2);
    let asked = world.asked();
    assert!(asked.iter().all(|(disk, _)| *disk == 14));
    assert_eq!(asked.iter().filter(|(_, what)| *what == "rebuild").count(), 2, "of 70 shards 64 go in one order");
    assert_eq!((world.chunks_on(14).len(), world.damaged.len()), (100, 1));
    world.run(2 * Patience::default().raise_interval_ms);
    assert_eq!(world.asked().iter().filter(|(_, what)| *what == "floor").count(), 1, "compared again, once");
    world.hear(101, vec![doubt(11, 1)]);
    world.run(RIPE_MS);
    assert!(world.damaged.is_empty());
    // The next start of its node counts anew.
    world.damaged.insert((11, 5));
    world.hear(101, vec![DiskDoubt { generation: 2, ..doubt(11, 1) }]);
    world.run(2 * MARK_INTERVAL_MS);
    assert!(world.damaged.is_empty());

    let mut world = committed(Sabotage::LostShardsLeft);
    world.damaged.insert((11, 3));
    world.hear(101, vec![doubt(11, 1)]);
    world.run(RIPE_MS);
    assert_eq!(world.damaged.len(), 1);
}

/// A disk that was given a slot since refuses it: the shards may be wanted again (decision 15).
#[test]
fn a_deletion_says_by_which_state_of_the_groups_its_shards_were_orphans() {
    let looked_up = |level, sabotage| {
        let mut world = World::at_level(level, sabotage);
        world.reserve(10);
        world.put(3, 33);
        world.run(2 * RIPE_MS);
        assert!(world.chunks_on(11).is_empty());
        (world.looked_up, world.rig.table.groups_version())
    };
    let (said, version) = looked_up(HEALING_LEVEL, Sabotage::None);
    assert_eq!(said, [version].into());
    assert_eq!(looked_up(HEALING_LEVEL, Sabotage::LookUpsUndated).0, [0].into());
    assert_eq!(looked_up(HEALING_LEVEL - 1, Sabotage::None).0, [0].into());
}

/// Ten chunks of one data shard on the disks 11, 14 and 16, below the floor.
fn ten_chunks() -> World {
    let mut world = World::at_level(HEALING_LEVEL, Sabotage::None);
    world.reserve(10);
    for chunk in 1..=10 {
        world.put(chunk, 1);
        assert_eq!(world.commit(chunk), 0);
    }
    world.run(2 * RIPE_MS);
    world
}

impl World {
    /// The shards of these chunks are damaged on a disk, and its node says so.
    fn damage(&mut self, disk: u64, chunks: &[u64]) {
        self.damaged.extend(chunks.iter().map(|chunk| (disk, *chunk)));
        self.hear(disk + 90, vec![DiskDoubt { disk, damage_count: 1, generation: 1 }]);
    }

    fn pause_healing(&mut self, healing_paused: bool) {
        self.rig.known.learn(&HeartbeatResponse { healing_paused, ..Default::default() }, 0);
    }

    /// Chunks with 0 to 3 shards that can be read, and how many are damaged.
    fn census(&self) -> ([u64; 4], u64) {
        let serves = |(node, disk)| self.rig.known.is_well(node, disk);
        let census = self.rig.table.chunks().census(serves, self.collector.wanting());
        assert!(census.chunks.keys().all(|(wanted, _)| *wanted == (3, 2)), "{census:?}");
        (
            [0, 1, 2, 3].map(|there| census.chunks.get(&((3, 2), there)).copied().unwrap_or(0)),
            census.damaged.values().sum(),
        )
    }
}

#[test]
fn chunks_are_counted_by_disks_that_serve_and_by_shards_that_are_wanting() {
    let mut world = ten_chunks();
    assert_eq!(world.census(), ([0, 0, 0, 10], 0));
    world.heard(102, false);
    assert_eq!(world.census(), ([0, 0, 0, 10], 0), "no chunk has a shard there");
    world.damage(11, &[1, 2, 9]);
    world.damage(14, &[2, 9]);
    world.shards.get_mut(&16).unwrap().retain(|(chunk, ..)| *chunk != 9);
    world.damage(16, &[]);
    world.pause_healing(true);
    world.run(RIPE_MS);
    assert_eq!(world.census(), ([1, 1, 1, 7], 3));
    world.heard(101, false);
    assert_eq!(world.census(), ([1, 1, 8, 0], 2), "a shard is missing once");
    world.heard(101, true);
    world.run(RIPE_MS);
    assert_eq!(world.census(), ([0, 0, 0, 10], 0), "the disks of this test rebuild anything");
    world.truncate();
    assert_eq!(world.census(), ([0; 4], 0));
}

#[test]
fn an_order_is_urgent_if_a_chunk_has_no_shard_to_spare() {
    let mut world = ten_chunks();
    world.damage(11, &[2]);
    world.run(2 * MARK_INTERVAL_MS);
    world.heard(106, false);
    world.damage(14, &[2]);
    world.run(2 * MARK_INTERVAL_MS);
    assert_eq!(world.ordered, [(11, false), (14, true)]);
}

#[test]
fn a_finding_stays_while_the_slot_leaves_its_disk() {
    let mut world = ten_chunks();
    world.damage(11, &[2]);
    world.pause_healing(true);
    world.run(RIPE_MS);
    world.rig.apply_own(Op::VacateSlot(holdfast_proto::meta::VacateSlot { group: 1, epoch: 1, slot: 0 }));
    world.asked();
    world.run(RIPE_MS);
    assert!(world.asked().contains(&(11, "list")));
    assert_eq!(world.census(), ([0, 0, 1, 9], 1));
}
