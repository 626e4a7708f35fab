//! Repacking of chunks that several files or snapshots refer to.

use super::*;
use crate::core::repack::census::Census;
use holdfast_common::InodeId;
use holdfast_proto::snapshots::tagged;
use holdfast_proto::volume::Snapshot;
use holdfast_proto::volume::manage::Change;

impl World {
    /// Copies a range of the file to the start of a new one.
    pub(super) fn copy(&mut self, range: Range<u64>) -> u64 {
        let Op::Create(mut new) = create(b"", false) else { unreachable!() };
        new.name = self.rig.table.stat_fs().inodes.to_string().into();
        let inode = self.rig.mutate(self.session, Op::Create(new)).attr.unwrap().inode;
        let (from_inode, mut offset) = (self.inode, 0);
        loop {
            let (from_offset, length_bytes) = (range.start + offset, range.end - range.start - offset);
            let copy = CopyRange { inode, offset, from_inode, from_offset, length_bytes, ..CopyRange::default() };
            let answer = self.rig.mutate(self.session, Op::CopyRange(copy));
            assert_eq!(answer.code(), Code::Ok);
            if answer.covered_bytes == 0 {
                return inode;
            }
            offset += answer.covered_bytes;
        }
    }

    pub(super) fn extents(&self, inode: u64) -> Vec<Extent> {
        self.rig.table.read_map(inode.into(), FileOffset(0), u64::MAX, 0).unwrap().1.extents
    }

    /// Runs until it is idle, and returns the length of all live chunks.
    pub(super) fn settle(&mut self) -> u32 {
        self.run(900_000);
        assert!(self.repacker.is_idle(&self.rig.view()));
        let table = &self.rig.table;
        table.chunks().fills(ChunkId(0)).map(|(chunk, _)| table.chunk_record(chunk).unwrap().length_bytes).sum()
    }

    /// Full chunks, of which the last quarter is left.
    fn sparse(stripes: u64) -> Self {
        let mut world = Self::new();
        overwrite(&mut world, 0..stripes, 4 * MIB);
        (0..stripes).for_each(|stripe| world.punch(stripe << 22, 3 << 20));
        world
    }
}

#[test]
fn ten_clones_of_a_gibibyte_take_the_space_of_one_after_repacking() {
    let mut world = World::sparse(1024);
    let clones = [(); 10].map(|()| world.copy(0..4 << 30));
    let stored_mebibytes = (world.settle() / MIB) as usize;
    let left_count = world.chunks().into_iter().filter(|chunk| !world.repacked.contains(chunk)).count();
    assert_eq!(stored_mebibytes, 1024 + 3 * left_count, "no byte is stored twice");
    assert!(3 * left_count * 20 < stored_mebibytes, "{left_count} sparse chunks are worth another pass");
    assert!(clones.iter().all(|clone| world.extents(*clone) == world.extents(world.inode)));
}

#[test]
fn a_chunk_that_only_looks_full_is_repacked() {
    let mut world = World::new();
    overwrite(&mut world, 0..1, 4 * MIB);
    (0..40).for_each(|_| _ = world.copy(0..100 << 10));
    assert_eq!((world.settle(), world.orders.len()), (4 * MIB, 0));
    world.punch(0, 4 << 20);
    assert_eq!((world.settle(), world.orders.len()), (100 << 10, 1));
}

#[test]
fn references_that_overlap_in_part_keep_their_distances() {
    let mut world = World::new();
    overwrite(&mut world, 0..1, 4 * MIB);
    let copies = [5300..5900, 5000..5400, 5100..5200, 9000..9010].map(|range| world.copy(range));
    world.punch(0, 4 << 20);
    assert_eq!(world.settle(), 910);
    assert_eq!(copies.map(|copy| world.extents(copy)[0].chunk_offset), [300, 0, 100, 900]);
}

#[test]
fn more_references_than_an_entry_takes_move_to_one_chunk() {
    let mut world = World::new();
    world.write(100);
    (0..50).for_each(|_| _ = world.copy(0..1 << 20));
    assert_eq!((world.settle(), world.orders.len(), world.repacked.len()), (900, 1, 3));
}

#[test]
fn chunks_that_are_cloned_during_a_pass_wait_for_the_next() {
    let mut world = World::sparse(40);
    let ordered = world.until_ordered(80_000);
    let clone = world.copy(0..40 << 22);
    for (chunk, question) in &ordered {
        let answer = world.carry_out(*chunk, question);
        world.repacker.answered(*chunk, answer);
    }
    assert_eq!(world.settle(), (40 + 16) * MIB, "only the four chunks in flight are stored twice");
    assert_eq!(world.extents(clone)[16..], world.extents(world.inode)[16..]);
}

#[test]
fn a_snapshot_and_a_clone_still_share_after_repacking() {
    let mut world = World::sparse(8);
    let snapshot = Snapshot { name: "s".into(), directory: InodeId::ROOT.0, ..Snapshot::default() };
    let id = world.rig.mutate(world.session, Op::Manage(Change::TakeSnapshot(snapshot).into())).number;
    let clone = world.copy(0..8 << 22);
    world.punch(0, 8 << 22);
    assert_eq!(world.settle(), 8 * MIB);
    assert_eq!(world.extents(tagged(id, world.inode.into()).0), world.extents(clone));
}

#[test]
fn defragmenting_leaves_shared_chunks_alone_although_their_counters_look_unshared() {
    let mut world = World::new();
    world.interleave(8, 4096);
    world.punch(0, 1 << 20);
    world.copy(1 << 20..2 << 20);
    assert_eq!((world.settle(), world.orders.len()), (8 * MIB, 0));
    world.inode = world.copy(0..0);
    world.interleave(4, 4096);
    assert_eq!((world.settle(), world.chunks().len()), (12 * MIB, 1), "other files are still defragmented");
}

#[test]
fn a_census_of_more_chunks_than_it_can_hold_takes_several_walks() {
    let mut world = World::new();
    let chunks: Vec<u64> = (0..30).flat_map(|_| world.write(100)).collect();
    world.copy(0..1 << 20);
    let (mut census, mut found, mut walks) = (Census::<()>::new(), Vec::new(), 1);
    while !census.walk(&world.rig.table, usize::MAX, |_| Some(()), |chunk, it| found.push((chunk.0, it.ranges.clone())))
    {
        walks += 1;
    }
    assert_eq!(walks, 2);
    assert!(found.into_iter().eq(chunks.into_iter().map(|chunk| (chunk, vec![(0..9, ())]))));
}
