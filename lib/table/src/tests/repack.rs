//! Chunks of the leader's own (R10): only what still is where it was passes to them.

use super::{Fixture, ROOT, chunk, file_commit};
use crate::TAKEN_CHUNKS;
use crate::sabotage::Sabotage;
use crate::state::PiecesMax;
use holdfast_common::{ChunkId, FileOffset};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{
    Attr, ChunkRecord, Code, Kind, Move, MutateResponse, RaiseFloor, Repack, SetAttr, TakeChunks, Unlink, VacateSlot,
};

pub(super) fn take(fixture: &mut Fixture) -> u64 {
    fixture.lead(Op::TakeChunks(TakeChunks::default())).first_chunk
}

/// Moves bytes of a file that lay at the beginning of a chunk to the beginning of another one.
pub(super) fn step(inode: u64, file_offset: u64, length_bytes: u32, from_chunk: u64) -> Move {
    Move { inode, file_offset, length_bytes, from_chunk, from_offset: 0, chunk_offset: 0 }
}

pub(super) fn repack(fixture: &mut Fixture, chunk: ChunkRecord, moves: Vec<Move>) -> (Code, u64) {
    let MutateResponse { commits, covered_bytes, .. } = fixture.lead(Op::Repack(Repack { chunk: Some(chunk), moves }));
    (commits[0].code(), covered_bytes)
}

fn extents(fixture: &Fixture, inode: u64) -> Vec<(u64, u64, u64, u32)> {
    let (_, map) = fixture.table.read_map(inode.into(), FileOffset(0), u64::MAX, 0).unwrap();
    map.extents.iter().map(|e| (e.file_offset, e.length_bytes, e.chunk, e.chunk_offset)).collect()
}

/// A file of 100 bytes at offset 10.
pub(super) fn written(fixture: &mut Fixture, name: &'static [u8]) -> (u64, u64, Attr) {
    let inode = fixture.create(ROOT, name, Kind::File);
    let old = fixture.reserve_chunk();
    assert_eq!(fixture.commit_one(chunk(old, 100), file_commit(inode, 10, 100, old)), Code::Ok);
    (inode, old, fixture.attr(inode))
}

#[test]
fn what_was_not_touched_passes_and_its_file_is_as_it_was() {
    let mut fixture = Fixture::new();
    let (first, old_first, attr) = written(&mut fixture, b"first");
    let (second, old_second, _) = written(&mut fixture, b"second");
    let new = take(&mut fixture);
    let moves = vec![step(first, 10, 100, old_first), Move { chunk_offset: 100, ..step(second, 10, 100, old_second) }];
    assert_eq!(repack(&mut fixture, chunk(new, 200), moves), (Code::Ok, 200));
    assert_eq!(
        (extents(&fixture, first), extents(&fixture, second)),
        (vec![(10, 100, new, 0)], vec![(10, 100, new, 100)])
    );
    assert_eq!(fixture.attr(first), attr);
    let freed = fixture.table.freed_chunks((0, ChunkId(0)), 9);
    assert!(freed.iter().map(|freed| freed.record.chunk).eq([old_first, old_second]));
}

#[test]
fn what_was_overwritten_truncated_or_removed_meanwhile_stays_where_it_is() {
    let mut fixture = Fixture::new();
    let (inode, old, _) = written(&mut fixture, b"f");
    let other = fixture.reserve_chunk();
    assert_eq!(fixture.commit_one(chunk(other, 20), file_commit(inode, 40, 20, other)), Code::Ok);
    fixture.ok(Op::SetAttr(SetAttr { inode, size_bytes: Some(90), ..SetAttr::default() }));
    let new = take(&mut fixture);
    assert_eq!(repack(&mut fixture, chunk(new, 100), vec![step(inode, 10, 100, old)]), (Code::Ok, 60));
    assert_eq!(extents(&fixture, inode), [(10, 30, new, 0), (40, 20, other, 0), (60, 30, new, 50)]);
    fixture.ok(Op::Unlink(Unlink { parent: ROOT, name: b"f"[..].into(), directory: false, remover: None }));
    assert_eq!(repack(&mut fixture, chunk(new + 1, 100), vec![step(999, 10, 100, old)]), (Code::Ok, 0));
    let freed = fixture.table.freed_chunks((0, ChunkId(0)), 9);
    assert!(freed.iter().any(|freed| freed.record.chunk == new + 1), "nothing leads there");
}

#[test]
fn the_rule_that_a_sabotage_breaks_shows_old_bytes() {
    let mut fixture = Fixture::new();
    let (inode, old, _) = written(&mut fixture, b"f");
    let other = fixture.reserve_chunk();
    assert_eq!(fixture.commit_one(chunk(other, 20), file_commit(inode, 40, 20, other)), Code::Ok);
    fixture.table.break_rule(Sabotage::RepackedUnseen);
    let new = take(&mut fixture);
    assert_eq!(repack(&mut fixture, chunk(new, 100), vec![step(inode, 10, 100, old)]), (Code::Ok, 100));
}

/// What lies in a row in the file and in the new chunk becomes one extent.
#[test]
fn a_badly_split_file_is_put_in_order() {
    let mut fixture = Fixture::new();
    let inode = fixture.create(ROOT, b"f", Kind::File);
    let mut moves = Vec::new();
    for at in [3_u32, 1, 0, 2] {
        let old = fixture.reserve_chunk();
        assert_eq!(fixture.commit_one(chunk(old, 50), file_commit(inode, u64::from(at) * 50, 50, old)), Code::Ok);
        moves.push(Move { chunk_offset: at * 50, ..step(inode, u64::from(at) * 50, 50, old) });
    }
    moves.sort_by_key(|step| step.file_offset);
    let new = take(&mut fixture);
    assert_eq!(repack(&mut fixture, chunk(new, 200), moves), (Code::Ok, 200));
    assert_eq!(extents(&fixture, inode), [(0, 200, new, 0)]);
}

#[test]
fn an_id_is_used_once_and_only_if_the_leader_took_it_last() {
    let mut fixture = Fixture::new();
    let (inode, old, _) = written(&mut fixture, b"f");
    let (clients, first) = (fixture.reserve_chunk(), take(&mut fixture));
    let second = take(&mut fixture);
    assert_eq!(second, first + TAKEN_CHUNKS);
    for wrong in [clients, first, second + TAKEN_CHUNKS, 1 << 40] {
        assert_eq!(repack(&mut fixture, chunk(wrong, 100), vec![step(inode, 10, 100, old)]), (Code::RewriteChunk, 0));
    }
    assert_eq!(repack(&mut fixture, chunk(second, 100), vec![step(inode, 10, 100, old)]), (Code::Ok, 100));
    assert_eq!(fixture.commit_one(chunk(second + 1, 9), file_commit(inode, 0, 9, second + 1)), Code::RewriteChunk);
    fixture.ok(Op::SetAttr(SetAttr { inode, size_bytes: Some(0), ..SetAttr::default() }));
    let forget = holdfast_proto::meta::ForgetChunks { chunks: vec![old, second], disks: vec![], epochs: vec![1, 1] };
    fixture.lead(Op::ForgetChunks(forget));
    assert_eq!(repack(&mut fixture, chunk(second, 100), vec![]), (Code::RewriteChunk, 0), "it came late");
}

#[test]
fn an_id_that_the_leader_keeps_outlasts_its_next_ones_and_is_used_once() {
    let mut fixture = Fixture::new();
    let (inode, old, _) = written(&mut fixture, b"f");
    let (clients, first) = (fixture.reserve_chunk(), take(&mut fixture));
    for kept in [vec![first + 2, first + 1, first, clients], vec![first, first + 1, first + 3]] {
        assert_eq!(fixture.lead(Op::TakeChunks(TakeChunks { kept })).code(), Code::Ok);
    }
    assert_eq!(fixture.table.header().taken_kept, [first, first + 1]);
    for wrong in [clients, first + 2, first + 3] {
        assert_eq!(repack(&mut fixture, chunk(wrong, 100), vec![step(inode, 10, 100, old)]), (Code::RewriteChunk, 0));
    }
    assert_eq!(repack(&mut fixture, chunk(first, 100), vec![step(inode, 10, 100, old)]), (Code::Ok, 100));
    assert_eq!(fixture.table.header().taken_kept, [first + 1]);
    take(&mut fixture);
    assert_eq!(repack(&mut fixture, chunk(first + 1, 100), vec![]), (Code::RewriteChunk, 0));
}

/// As a client's commit: below the floor, or with a slot that lost its member.
#[test]
fn a_chunk_of_the_leaders_is_judged_as_any_other() {
    let mut fixture = Fixture::new();
    let (inode, old, _) = written(&mut fixture, b"f");
    let new = take(&mut fixture);
    fixture.lead(Op::VacateSlot(VacateSlot { group: 1, epoch: 1, slot: 3 }));
    assert_eq!(repack(&mut fixture, chunk(new, 100), vec![step(inode, 10, 100, old)]), (Code::RewriteChunk, 0));
    let spared = ChunkRecord { slots: vec![0, 1, 2].into(), ..chunk(new + 1, 100) };
    fixture.lead(Op::RaiseFloor(RaiseFloor { floor: new + 2 }));
    assert_eq!(repack(&mut fixture, spared.clone(), vec![step(inode, 10, 100, old)]), (Code::RewriteChunk, 0));
    let above = ChunkRecord { chunk: new + 2, ..spared };
    let beyond = Move { chunk_offset: 1, ..step(inode, 10, 100, old) };
    assert_eq!(repack(&mut fixture, above, vec![beyond]), (Code::Ok, 0), "outside the chunk");
    assert_eq!(extents(&fixture, inode), [(10, 100, old, 0)]);
}

#[test]
fn a_file_of_which_something_waits_to_be_freed_is_left_as_it_is() {
    let mut fixture = Fixture::new();
    let inode = fixture.create(ROOT, b"f", Kind::File);
    let olds: Vec<u64> = (0..3)
        .map(|at| {
            let old = fixture.reserve_chunk();
            assert_eq!(fixture.commit_one(chunk(old, 50), file_commit(inode, at * 50, 50, old)), Code::Ok);
            old
        })
        .collect();
    fixture.table.pieces_max = PiecesMax(1);
    fixture.ok(Op::SetAttr(SetAttr { inode, size_bytes: Some(50), ..SetAttr::default() }));
    assert!(!fixture.table.extents().inodes_with_dead(1).is_empty());
    let new = take(&mut fixture);
    assert_eq!(repack(&mut fixture, chunk(new, 50), vec![step(inode, 0, 50, olds[0])]), (Code::Ok, 0));
}

#[test]
fn a_table_of_a_former_level_knows_neither() {
    let mut fixture = Fixture::at_level(5, 0);
    let before = fixture.table.clone();
    assert_eq!(fixture.lead(Op::TakeChunks(TakeChunks::default())).code(), Code::Invalid);
    let repack = Repack { chunk: Some(chunk(1, 9)), moves: Vec::new() };
    assert_eq!(fixture.lead(Op::Repack(repack)).code(), Code::Invalid);
    assert!(fixture.table == before);
}
