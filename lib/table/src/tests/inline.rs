//! Inline chunks (decision 18): what is taken, what readers get, and when their memory is free again.

use super::{Fixture, ROOT, chunk, file_commit};
use crate::level::INLINE_LEVEL;
use crate::state::PiecesMax;
use crate::state::chunks::inline::INLINE_ROOM_BYTES;
use crate::{Table, frees};
use holdfast_common::limits::INLINE_BYTES_MAX;
use holdfast_common::{FileOffset, Random};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, Commit, CopyRange, FileCommit, FreeDead, Inline, Kind, SetAttr};

fn inline(inode: u64, offset: u64, data: &[u8]) -> FileCommit {
    let inline = Some(Inline::of(data.to_vec().into()));
    FileCommit { inline, is_written_through: true, ..file_commit(inode, offset, data.len() as u64, 0) }
}

fn commit_of(file: FileCommit) -> Op {
    Op::Commit(Commit { chunks: Vec::new(), files: vec![file], closed: Vec::new() })
}

fn commit(fixture: &mut Fixture, file: FileCommit) -> Code {
    fixture.ok(commit_of(file)).commits[0].code()
}

/// A file that has only inline chunks, by its map.
fn content(table: &Table, inode: u64) -> Vec<u8> {
    let (attr, map) = table.read_map(inode.into(), FileOffset(0), u64::MAX, 0).unwrap();
    let index = |at: u64| usize::try_from(at).unwrap();
    let mut bytes = vec![0; index(attr.size_bytes)];
    for extent in &map.extents {
        let record = map.chunks.iter().find(|record| record.chunk == extent.chunk).unwrap();
        let data = &record.inline.as_ref().unwrap().verified().unwrap()[extent.chunk_offset as usize..];
        let length = index(extent.length_bytes);
        bytes[index(extent.file_offset)..][..length].copy_from_slice(&data[..length]);
    }
    bytes
}

#[test]
fn a_file_with_several_inline_chunks_counts_once() {
    let mut fixture = Fixture::new();
    let [log, mail] = [b"a", b"b"].map(|name| fixture.create(ROOT, name, Kind::File));
    for (inode, offset, files_count) in [(log, 0, 1), (mail, 0, 2), (log, 6, 2)] {
        assert_eq!(commit(&mut fixture, inline(inode, offset, b"record")), Code::Ok);
        assert_eq!(fixture.table.chunks.inline_files_count(), files_count);
    }
}

#[test]
fn several_extents_are_taken_together_or_not_at_all() {
    let mut fixture = Fixture::new();
    let inode = fixture.create(ROOT, b"a", Kind::File);
    let (first, second) = (inline(inode, 1, b"ab"), inline(inode, 5, b"cde"));
    let extents = [first.extents.clone(), second.extents].concat();
    let with = |data: Inline| FileCommit {
        extents: extents.clone(),
        size_at_least: 8,
        more_inline: vec![data],
        ..first.clone()
    };
    let right = second.inline.unwrap();
    assert_eq!(commit(&mut fixture, with(Inline { checksum: 0, ..right.clone() })), Code::RewriteChunk);
    assert_eq!(commit(&mut fixture, with(Inline::of("cd".into()))), Code::Invalid);
    assert_eq!(content(&fixture.table, inode), b"");
    assert_eq!(Fixture::at_level(21, 0).table.check_level(&commit_of(with(right.clone()))), Err(Code::NotSupported));
    assert_eq!(commit(&mut fixture, with(right)), Code::Ok);
    assert_eq!(content(&fixture.table, inode), b"\0ab\0\0cde");
}

#[test]
fn writes_copies_and_truncations_behave_like_arrays_also_through_a_snapshot() {
    for seed in 0..40 {
        let (mut fixture, mut random) = (Fixture::new(), Random::new(seed));
        // So that dead intervals come of it.
        fixture.table.pieces_max = PiecesMax(3);
        let inodes = [b"a", b"b"].map(|name| fixture.create(ROOT, name, Kind::File));
        let mut files = [Vec::new(), Vec::new()];
        for _ in 0..60 {
            let (to, at, length) = (random.index(2), random.index(200), random.index(60) + 1);
            let (inode, offset) = (inodes[to], at as u64);
            let (op, data) = match random.below(8) {
                0 => (Op::SetAttr(SetAttr { inode, size_bytes: Some(offset), ..SetAttr::default() }), None),
                1 => {
                    let (from_inode, length_bytes) = (inodes[1 - to], length as u64);
                    let copy = CopyRange { inode, offset, from_inode, length_bytes, ..CopyRange::default() };
                    (Op::CopyRange(copy), Some(files[1 - to].iter().copied().take(length).collect()))
                }
                2 => {
                    fixture.lead(Op::FreeDead(FreeDead { inodes: inodes.to_vec(), max_extents: 3 }));
                    continue;
                }
                _ => {
                    let mut data = vec![0; length];
                    random.fill(&mut data);
                    (commit_of(inline(inode, offset, &data)), Some(data))
                }
            };
            let (is_done, file) = (fixture.run(op).code() == Code::Ok, &mut files[to]);
            match data.filter(|_| is_done) {
                Some(data) if !data.is_empty() => {
                    file.resize(file.len().max(at + data.len()), 0);
                    file[at..at + data.len()].copy_from_slice(&data);
                }
                None if is_done => file.resize(at, 0),
                _ => {}
            }
            assert_eq!(inodes.map(|inode| content(&fixture.table, inode)), files, "seed {seed}");
        }
        let mut image = Vec::new();
        fixture.table.save(&mut image).unwrap();
        fixture.table.assert_paged_reloads();
        assert!(Table::restore(&mut image.as_slice()).unwrap() == fixture.table);
    }
}

#[test]
fn an_inline_chunk_goes_with_its_last_byte_and_no_datanode_hears_of_it() {
    let mut fixture = Fixture::new();
    let inode = fixture.create(ROOT, b"log", Kind::File);
    assert_eq!(commit(&mut fixture, inline(inode, 0, b"0123456789")), Code::Ok);
    assert!(fixture.table.facts(inode.into()).unwrap().map.is_empty(), "a grant has no room for data");
    for (offset, is_left) in [(0, true), (5, false)] {
        let id = fixture.reserve_chunk();
        assert_eq!(fixture.commit_one(chunk(id, 5), file_commit(inode, offset, 5, id)), Code::Ok);
        assert_eq!(fixture.table.inline_bytes() > 0, is_left);
    }
    assert_eq!((fixture.table.live_count(), fixture.table.chunks.freed().len()), (2, 0));
}

#[test]
fn data_that_is_damaged_malformed_or_too_early_is_refused() {
    let mut fixture = Fixture::new();
    let inode = fixture.create(ROOT, b"log", Kind::File);
    let right = inline(inode, 0, b"data");
    let sealed = Inline { is_sealed: true, ..Inline::of(vec![1; 4 + Inline::SEAL_BYTES].into()) };
    let damaged = Inline { data: b"date"[..].into(), ..right.inline.clone().unwrap() };
    for (file, code) in [
        (FileCommit { inline: Some(damaged), ..right.clone() }, Code::RewriteChunk),
        (FileCommit { inline: right.inline.clone(), ..file_commit(inode, 0, 3, 0) }, Code::Invalid),
        (FileCommit { inline: right.inline.clone(), ..file_commit(inode, 0, 4, 1) }, Code::Invalid),
        (FileCommit { extents: Vec::new(), ..right.clone() }, Code::Invalid),
        (inline(inode, 0, &[]), Code::Invalid),
        (FileCommit { inline: Some(sealed), ..right.clone() }, Code::Invalid),
        (inline(inode, 0, &vec![1; INLINE_BYTES_MAX + 1]), Code::Invalid),
    ] {
        assert_eq!((commit(&mut fixture, file), fixture.table.inline_bytes()), (code, 0));
    }
    let op = commit_of(right);
    assert_eq!(Fixture::at_level(INLINE_LEVEL - 1, 0).table.check_level(&op), Err(Code::NotSupported));
    assert!(!frees(&op), "no reservation bounds it on a full disk");
}

#[test]
fn the_memory_of_a_table_and_the_data_of_a_map_are_bounded() {
    let mut fixture = Fixture::new();
    let [inode, target] = [b"a", b"b"].map(|name| fixture.create(ROOT, name, Kind::File));
    let (data, length) = (vec![7; INLINE_BYTES_MAX], INLINE_BYTES_MAX as u64);
    let files = (0..INLINE_ROOM_BYTES / length).map(|index| inline(inode, index * length, &data)).collect();
    assert!(!fixture.table.chunks.is_inline_crowded());
    let answer = fixture.ok(Op::Commit(Commit { chunks: Vec::new(), files, closed: Vec::new() }));
    assert!(fixture.table.chunks.is_inline_crowded());
    assert_eq!(answer.commits.last().unwrap().code(), Code::RewriteChunk);
    assert!((INLINE_ROOM_BYTES - 2 * length..=INLINE_ROOM_BYTES).contains(&fixture.table.inline_bytes()));
    let copy = CopyRange { inode: target, from_inode: inode, length_bytes: length, ..CopyRange::default() };
    assert_eq!(fixture.ok(Op::CopyRange(copy)).covered_bytes, 0);
    let (_, map) = fixture.table.read_map(inode.into(), FileOffset(0), u64::MAX, 0).unwrap();
    assert_eq!(map.covered_bytes, 4 * length);
}
