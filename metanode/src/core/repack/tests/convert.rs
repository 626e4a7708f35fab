//! Conversion, and repacking in several layouts.

mod ages;
mod lanes;
mod obstacles;
mod recalls;

use super::*;
use crate::core::repack::convert::Obstacle;
use crate::core::testing::{Ticking, assignment, group, unlink};
use holdfast_common::InodeId;
use holdfast_erasure::Geometry;
use holdfast_proto::Wire;
use holdfast_proto::control::TableAssignment;
use holdfast_proto::data::ShardHeader;
use holdfast_proto::dedupe::{self, Redirect, Remap};
use holdfast_proto::meta::{AddGroups, BlockGroup, Configure, change_hold};
use holdfast_proto::snapshots::tagged;
use holdfast_proto::storage::{Class, Compression, Encoding, Layout, Secret, SetStorage, Storage, Transition};
use holdfast_proto::volume::Snapshot;
use holdfast_proto::volume::manage::Change;

/// Layouts besides 4+2, each with a class of the same number.
const COLD: u32 = 1;
const ZONED: u32 = 2;
const WIDE: u32 = 3;
const DAY_NS: i64 = 86_400_000_000_000;

/// A datanode whose data compresses to a hundredth.
fn rewritten(request: &RepackRequest) -> Option<RepackResponse> {
    assert!(request.encoded_len() < 1 << 20 && request.parts.is_empty());
    let rewrite = request.rewrite.as_ref().unwrap();
    assert!(rewrite.chunks.iter().all(|chunk| chunk.key.is_some() == rewrite.key.is_some()));
    let (plain_bytes, is_compressed) = (rewrite.plain_bytes, rewrite.compression() != Compression::None);
    let frames =
        655_u16.to_le_bytes().repeat(plain_bytes.div_ceil(64 << 10) as usize * usize::from(is_compressed)).into();
    let encoding =
        Encoding { plain_bytes, compression: rewrite.compression, frames, salt: rewrite.salt.clone(), nonce: 0 };
    let length_bytes = holdfast_chunk::frames(&encoding, 0..plain_bytes).last()?.stored.end;
    let geometry = Geometry::new(holdfast_chunk::mode(rewrite.layout.as_ref()?)?, length_bytes, request.members.len())?;
    let header = ShardHeader {
        data_shards: geometry.data_shards().into(),
        parity_shards: geometry.parity_shards().into(),
        slots: request.members[..geometry.shards_count()].iter().map(|it| u8::try_from(it.shard).unwrap()).collect(),
        chunk_length_bytes: length_bytes,
        shard_length_bytes: geometry.shard_length_bytes(),
        ..request.header.clone()?
    };
    let encoding = (is_compressed || rewrite.key.is_some()).then_some(encoding);
    Some(RepackResponse { header: Some(Box::new(header)), encoding, ..spill::taken(request)? })
}

fn configure(storage: Storage) -> Op {
    let TableAssignment { volume, incarnation, data_shards, parity_shards, name, .. } = assignment();
    Op::Configure(Configure {
        volume,
        incarnation,
        data_shards,
        parity_shards,
        name,
        storage: Some(storage),
        quota_bytes: 0,
    })
}

impl World {
    /// Layout n has the block group n + 1.
    pub(super) fn with_classes(is_encrypted: bool) -> Self {
        let mut storage = Storage { version: 1, is_encrypted, ..Storage::plain(4, 2) };
        for (layout, data_shards, parity_shards, zones_count) in [(COLD, 1, 2, 0), (ZONED, 2, 4, 2), (WIDE, 16, 22, 2)]
        {
            storage.layouts.push(Layout { data_shards, parity_shards, zones_count, ..Layout::default() });
            storage.classes.push(Class { name: format!("c{layout}"), layout, ..Class::default() });
        }
        let groups = (0..).zip(&storage.layouts).map(|(layout, shape)| {
            let mut slots: Vec<_> = group(0).slots.into_iter().cycle().take(shape.width() as usize).collect();
            (1 << 63..).zip(&mut slots).for_each(|(disk, slot)| slot.disk = disk);
            BlockGroup { layout, slots, ..group(u64::from(layout) + 1) }
        });
        let (mut rig, groups) = (Rig::assigned(), groups.collect());
        for op in [configure(storage), Op::AddGroups(AddGroups { groups })] {
            assert_eq!(rig.apply_own(op).code(), Code::Ok);
        }
        Self { carries: rewritten, ..Self::on(rig) }
    }

    fn with_stripes(count: u64) -> Self {
        let mut world = Self::with_classes(false);
        overwrite(&mut world, 0..count, 4 * MIB);
        world
    }

    fn change(&mut self, change: impl FnOnce(&mut Storage)) {
        let mut storage = self.rig.table.storage().clone();
        storage.version += 1;
        change(&mut storage);
        assert_eq!(self.rig.apply_own(configure(storage)).code(), Code::Ok);
    }

    fn set_class(&mut self, inode: u64, class: u32) {
        let op = SetStorage { inodes: vec![inode], class: Some(class), compression: None };
        assert_eq!(self.rig.mutate(self.session, Op::SetStorage(op)).code(), Code::Ok);
    }

    pub(super) fn hear(&mut self, change: impl FnOnce(&mut HeartbeatResponse)) {
        let mut response = HeartbeatResponse { tables: vec![assignment()], ..Self::heard() };
        change(&mut response);
        self.rig.known.learn(&response, 0);
    }

    /// Appends a whole chunk of some shape to the file.
    fn append(
        &mut self,
        layout: u32,
        (data_shards, parity_shards): (u8, u8),
        length_bytes: u32,
        encoding: Option<Encoding>,
    ) {
        let chunk = self.rig.mutate(self.session, Op::ReserveChunks(ReserveChunks { count: 1 })).first_chunk;
        let attr = self.rig.table.get_attr(self.inode.into()).unwrap();
        let mut commit = commit_of(self.inode, chunk, attr.size_bytes);
        commit.files[0].truncate_generation = attr.truncate_generation;
        let record = &mut commit.chunks[0];
        (record.group, record.length_bytes, record.encoding) =
            (u64::from(layout) + 1, length_bytes, encoding.map(Box::new));
        (record.data_shards, record.parity_shards) = (data_shards.into(), parity_shards.into());
        record.shard_length_bytes = length_bytes.div_ceil(record.data_shards).next_multiple_of(4096);
        record.slots = (0..data_shards + parity_shards).collect();
        commit.files[0].extents[0].length_bytes = record.plain_bytes().into();
        commit.files[0].size_at_least = attr.size_bytes + u64::from(record.plain_bytes());
        assert_eq!(self.rig.mutate(self.session, Op::Commit(commit)).commits[0].code, 0);
    }

    /// Live mebibytes in each layout.
    fn spread(&self) -> [u64; 4] {
        [0, COLD, ZONED, WIDE].map(|layout| self.rig.table.fill_in(layout).live_bytes >> 20)
    }

    /// Runs for ten seconds, after which nothing may be pending.
    fn convert(&mut self) -> [u64; 4] {
        self.run(10_000);
        let version = self.rig.table.storage().version;
        assert_eq!(self.repacker.conversion(), Conversion { version, ..Conversion::default() });
        self.spread()
    }

    fn assert_at_rest(&mut self) {
        assert!(self.rig.duties.borrow().reports(0).iter().all(|it| it.duty != "conversion" || it.pass.is_none()));
        let orders_count = self.orders.len();
        self.settle();
        assert_eq!(self.orders.len(), orders_count);
    }

    fn assert_held_back(&mut self, obstacle: Obstacle) {
        self.run(100_000);
        assert_eq!(self.repacker.conversion().held_back, obstacle.to_string());
        assert!(!self.repacker.is_idle(&self.rig.view()));
    }
}

#[test]
fn a_new_code_is_taken_up_at_once_and_each_chunk_is_rewritten_once() {
    let mut world = World::with_stripes(100);
    world.assert_at_rest();
    world.change(|storage| storage.classes[0].layout = COLD);
    world.round();
    assert_eq!((world.orders.len(), world.convert()), (100, [0, 400, 0, 0]));
    world.assert_at_rest();
}

#[test]
fn data_that_a_mount_has_written_to_a_weaker_layout_is_reported_until_it_is_converted() {
    for (class, written, shape, weaker_bytes) in [(ZONED, 0, (4, 2), 4 << 20), (0, COLD, (1, 2), 0)] {
        let mut world = World::with_stripes(0);
        world.change(|storage| storage.classes[0].layout = class);
        world.convert();
        world.hear(|response| response.healing_paused = true);
        world.append(written, shape, 4 * MIB, None);
        world.assert_held_back(Obstacle::Paused);
        let conversion = world.repacker.conversion();
        assert_eq!((conversion.pending_bytes, conversion.weaker_bytes), (4 << 20, weaker_bytes));
        world.hear(|_| ());
        world.convert();
    }
}

#[test]
fn a_conversion_completes_under_steady_writes_and_across_new_leaders() {
    let mut world = World::with_stripes(40);
    world.change(|storage| storage.classes[0].layout = COLD);
    for steps_count in 1..400 {
        world.append(COLD, (1, 2), 4 * MIB, None);
        world.step();
        world.rig.now_ms += 100;
        if [6, 12, 18].contains(&steps_count) {
            assert!(world.spread()[0] > 0);
            world.repacker.follow(Term(steps_count));
        }
    }
    assert!(matches!(world.rig.standing_of("conversion"), (Some(_), false)) && world.spread()[0] == 0);
}

#[test]
fn narrow_stripes_of_compressed_data_are_sparse_only_when_data_is_deleted() {
    let mut world = World::with_stripes(8);
    world.change(|storage| storage.set_compression(Compression::Zstd));
    world.convert();
    let whole = world.rig.table.whole_fill();
    assert_eq!([whole.stored_bytes, whole.needed_bytes], [8 * 3 * 11 * 4096; 2]);
    world.assert_at_rest();
    (0..8).for_each(|stripe| world.punch(stripe << 22, 3 << 20));
    assert_eq!(world.settle(), 2 * 64 * 655);
    world.change(|storage| storage.set_compression(Compression::None));
    assert_eq!(world.settle(), 8 * MIB);
}

#[test]
fn an_idle_table_knows_when_its_data_turns_cold_and_a_read_brings_it_back() {
    let mut world = World::with_stripes(2);
    world.change(|storage| storage.classes[0].transition = Some(Transition { class: COLD, after_s: 86_400 }));
    world.assert_at_rest();
    world.rig.ahead_ns = world.repacker.due_ns().unwrap();
    assert!((DAY_NS..=DAY_NS / 24 * 27).contains(&world.rig.ahead_ns) && !world.repacker.is_idle(&world.rig.view()));
    assert_eq!((world.convert(), world.repacker.due_ns()), ([0, 8, 0, 0], None));
    // A new leader, whose clock is behind.
    world.rig.ahead_ns = 0;
    world.repacker.follow(Term(2));
    world.assert_at_rest();
    world.read(world.inode);
    assert_eq!(world.convert(), [8, 0, 0, 0]);
}

#[test]
fn shared_data_stays_shared_in_the_hottest_class() {
    let mut world = World::with_stripes(4);
    let clone = world.copy(0..8 << 20);
    world.set_class(world.inode, COLD);
    assert_eq!(world.convert(), [8, 8, 0, 0]);
    world.assert_at_rest();
    world.set_class(clone, ZONED);
    assert_eq!(world.convert(), [0, 8, 8, 0], "of unrelated classes, the more durable one");
    world.change(|storage| storage.classes[1].transition = Some(Transition { class: ZONED, after_s: 86_400 }));
    assert_eq!(world.convert(), [0, 16, 0, 0]);
    assert_eq!(world.extents(clone), world.extents(world.inode)[..2]);
    world.assert_at_rest();
}

#[test]
fn files_in_one_chunk_go_to_their_own_classes() {
    let mut world = World::with_stripes(1);
    for class in 0..4 {
        let file = world.copy(u64::from(class) << 20..u64::from(class + 1) << 20);
        world.set_class(file, class);
    }
    world.punch(0, 4 << 20);
    assert_eq!((world.convert(), world.settle(), world.orders.len()), ([1; 4], 4 * MIB, 4));
}

#[test]
fn data_that_only_a_snapshot_or_an_unlinked_file_holds_is_converted() {
    let mut world = World::with_stripes(3);
    let snapshot = Snapshot { name: "s".into(), directory: InodeId::ROOT.0, ..Snapshot::default() };
    let id = world.rig.mutate(world.session, Op::Manage(Change::TakeSnapshot(snapshot).into())).number;
    let clone = world.copy(0..4 << 20);
    world.punch(0, 8 << 20);
    world.rig.mutate(world.session, unlink(b"f"));
    world.change(|storage| storage.classes[0].layout = COLD);
    assert_eq!(world.convert(), [0, 12, 0, 0]);
    assert_eq!(world.extents(tagged(id, world.inode.into()).0)[..1], world.extents(clone));
}

#[test]
fn a_chunk_with_thousands_of_references_is_converted() {
    let mut world = World::with_classes(false);
    world.interleave(2, 1024);
    (0..8).for_each(|_| _ = world.copy(0..2 << 20));
    world.change(|storage| storage.classes[0].layout = COLD);
    world.convert();
    assert_eq!(world.rig.table.fill_in(0).stored_bytes, 0);
    assert_eq!(world.extents(world.inode), world.extents(world.inode + 8));
}

#[test]
fn nothing_is_rewritten_without_the_key_and_datanodes_get_only_chunk_keys() {
    let mut world = World::with_classes(true);
    let encoding = Encoding { plain_bytes: 9, salt: vec![1; 16].into(), ..Encoding::default() };
    (0..50).for_each(|_| world.append(0, (1, 2), 25, Some(encoding.clone())));
    world.assert_held_back(Obstacle::NoKey);
    assert!(world.orders.is_empty());
    world.hear(|heard| heard.tables[0].volume_key = Some(Secret { key: vec![7; 32].into() }));
    world.carries =
        |request| rewritten(request).filter(|_| !request.encode_to_vec().windows(32).any(|it| it == [7; 32]));
    assert_eq!(world.settle(), 50 * 9 + 16);
}

#[test]
fn full_parity_and_full_width_return_after_a_zone_outage() {
    let mut world = World::with_classes(false);
    world.set_class(world.inode, ZONED);
    world.hear(|heard| heard.nodes.iter_mut().step_by(2).for_each(|node| node.alive = false));
    world.append(ZONED, (2, 1), 4 * MIB, None);
    world.append(ZONED, (1, 4), 4 * MIB, None);
    world.assert_held_back(Obstacle::TooFewDisks);
    assert_eq!((world.orders.len(), world.repacker.conversion().exposed_bytes), (0, 4 << 20));
    world.hear(|heard| heard.nodes[0].alive = false);
    world.convert();
    world.run(900_000);
    assert_eq!(world.orders.len(), 1);
    assert_eq!(world.rig.table.whole_fill().stored_bytes, 40 << 20, "parity does not wait for the last disk");
    world.hear(|_| {});
    world.settle();
    assert_eq!(world.rig.table.whole_fill().stored_bytes, 24 << 20);
}

#[test]
fn parity_is_restored_in_place_only_if_the_target_is_held_back() {
    for (available_bytes, spread) in [(0, [0, 0, 4, 0]), (1 << 40, [4, 0, 0, 0])] {
        let mut world = World::with_classes(false);
        world.hear(|heard| heard.tables[0].layouts_available_bytes = vec![available_bytes]);
        world.append(ZONED, (2, 1), 4 * MIB, None);
        world.run(10_000);
        assert_eq!((world.spread(), world.orders.len(), world.repacker.conversion().exposed_bytes), (spread, 1, 0));
    }
}

#[test]
fn exposed_data_interrupts_a_long_conversion_when_its_zone_returns() {
    let mut world = World::with_stripes(100);
    world.hear(|heard| heard.nodes.iter_mut().skip(3).for_each(|node| node.alive = false));
    world.set_class(world.inode, COLD);
    let ordered = world.until_ordered(1_000);
    world.append(ZONED, (2, 1), 4 * MIB, None);
    world.hear(|_| {});
    world.rig.now_ms += ROUND_INTERVAL_MS;
    ordered.iter().for_each(|(chunk, _)| world.repacker.answered(*chunk, None));
    assert!(matches!(&world.until_ordered(1_000)[..], [(_, Question::Repack(_, request))] if request.urgent));
}

#[test]
fn waste_in_a_small_tier_is_reclaimed_beside_a_large_one() {
    let mut world = World::with_stripes(100);
    world.inode = world.copy(0..0);
    world.set_class(world.inode, COLD);
    world.append(COLD, (1, 2), 4 * MIB, None);
    world.punch(0, 3 << 20);
    assert_eq!((world.settle(), world.spread()), (401 * MIB, [400, 1, 0, 0]));
}

#[test]
fn orders_for_thousands_of_wide_chunks_fit_a_frame() {
    let mut world = World::with_classes(false);
    (0..2100).for_each(|_| world.append(WIDE, (16, 22), MIB, None));
    (0..2100).for_each(|chunk| world.punch((chunk << 20) + 1, (MIB - 1).into()));
    world.convert();
    assert_eq!((world.orders.len(), world.rig.table.fill_in(0).live_bytes), (4, 2100));
}

#[test]
fn inline_data_is_spilled_to_the_class_of_its_file() {
    let mut world = World::with_classes(false);
    for class in [COLD, 0, COLD] {
        world.inode = world.copy(0..0);
        world.set_class(world.inode, class);
        spill::write(&mut world, 0, 1);
    }
    world.run(12_000);
    assert_eq!((world.orders.len(), [0, COLD].map(|it| world.rig.table.fill_in(it).live_bytes)), (2, [4096, 8192]));
}

#[test]
fn five_deduplicated_copies_of_a_gibibyte_shrink_to_little_more_than_their_distinct_data() {
    let (mut world, mut random) = (World::with_stripes(5 * 256), holdfast_common::Random::new(1));
    let place = |mebibyte: u32| (u64::from(mebibyte / 4 + 1), mebibyte % 4 * MIB);
    for mebibyte in 0..1024 {
        let mut equal = (0..5).map(|copy| copy * 1024 + mebibyte).filter(|_| !random.chance(5));
        let (to_chunk, to_offset) = place(equal.next().unwrap());
        let redirects = equal.map(|at| {
            let ((from_chunk, from_offset), file_offset) = (place(at), u64::from(at) << 20);
            Redirect {
                inode: world.inode,
                file_offset,
                length_bytes: MIB,
                from_chunk,
                from_offset,
                to_chunk,
                to_offset,
                to_inode: world.inode,
            }
        });
        let step = Some(dedupe::change::Step::Remap(Remap { redirects: redirects.collect() }));
        world.rig.mutate(world.session, Op::Manage(Change::Dedupe(dedupe::Change { step }).into()));
    }
    let mebibytes = world.settle() / MIB;
    assert!((1200..1380).contains(&mebibytes), "{mebibytes}");
}

#[test]
fn after_a_clean_survey_only_changed_chunks_are_read_and_every_cause_is_still_found() {
    let reads = [10, 100].map(|count| {
        let mut world = World::with_stripes(count);
        world.assert_at_rest();
        let (clone, former_count) = (world.copy(0..4 << 20), holdfast_common::meter::records_read());
        world.convert();
        let reads_count = holdfast_common::meter::records_read() - former_count;
        world.set_class(clone, COLD);
        assert_eq!(world.convert()[1], 0);
        world.punch(0, 4 << 20);
        assert_eq!(world.convert()[1], 4, "the hotter reference is gone");
        world.append(ZONED, (2, 4), 4 * MIB, None);
        assert_eq!(world.convert()[2], 0, "a client wrote to another layout");
        world.set_class(clone, 0);
        assert_eq!(world.convert()[1], 0);
        reads_count
    });
    assert_eq!(reads[0], reads[1]);
}

#[test]
fn with_a_transition_only_files_with_new_ages_are_read_until_it_is_due() {
    let reads = [10, 100].map(|count| {
        let mut world = World::with_stripes(count);
        let inode = world.copy(0..4 << 20);
        world.punch(0, 4 << 20);
        world.change(|storage| storage.classes[0].transition = Some(Transition { class: COLD, after_s: 86_400 }));
        world.rig.ahead_ns = 2 * DAY_NS;
        world.read(world.inode);
        assert_eq!(world.convert()[1], 4);
        world.assert_at_rest();
        let former_count = holdfast_common::meter::records_read() - world.checked_count;
        world.rig.ahead_ns += DAY_NS / 2;
        for (file, cold) in [(world.inode, 4), (inode, 0)] {
            world.read(file);
            assert_eq!(world.convert()[1], cold);
        }
        world.run(100_000);
        let reads_count = holdfast_common::meter::records_read() - world.checked_count - former_count;
        world.rig.ahead_ns = 4 * DAY_NS;
        assert_eq!(world.convert()[1], 4 * count);
        reads_count
    });
    assert!(reads[1] < reads[0] + 90, "one walk reads 90 more extents: {reads:?}");
}

#[test]
fn data_is_converted_although_the_clock_advances_within_a_step() {
    let mut world = World::with_stripes(2);
    world.set_class(world.inode, COLD);
    let is_ordered = (0..1000).any(|_| {
        let view = Ticking::new(world.rig.view());
        let step = world.repacker.next(&view, &SECRET);
        world.rig.now_ms = view.now_ms();
        match step {
            Step::Propose(op) => world.propose(op),
            Step::Rest => world.rig.now_ms += ROUND_INTERVAL_MS,
            Step::Ask(_) | Step::Wait => return matches!(step, Step::Ask(_)),
        }
        false
    });
    assert!(is_ordered);
}
