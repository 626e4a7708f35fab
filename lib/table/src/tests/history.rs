//! The work of one entry or read does not grow with the history that snapshots keep.

use super::{Fixture, ROOT, chunk, file_commit};
use crate::level::HISTORY_LEVEL;
use crate::records::Part;
use crate::state::{PiecesMax, STEPS_MAX};
use bytes::Bytes;
use holdfast_common::meter::records_read;
use holdfast_common::{FileOffset, InodeId};
use holdfast_proto::bucket;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{
    Code, Commit, CopyRange, Fallocate, FallocateMode, FreeDead, Kind, Link, ListKeys, ReapOrphans, SetAttr, Unlink,
};
use holdfast_proto::snapshots::{tag_of, tagged};
use holdfast_proto::volume::manage::Change;

/// Writes one byte, and returns its offset and chunk.
fn write(fixture: &mut Fixture, inode: u64, offset: u64) -> (u64, u64) {
    let id = fixture.reserve_chunk();
    assert_eq!(fixture.commit_one(chunk(id, 1), file_commit(inode, offset, 1, id)), Code::Ok);
    (offset, id)
}

/// The offsets and chunks of the first 100 bytes, and the number of requests for them.
fn read(fixture: &Fixture, inode: InodeId) -> (Vec<(u64, u64)>, usize) {
    let (mut at, mut extents, mut requests) = (0, Vec::new(), 0);
    while at < 100 {
        let map = fixture.table.read_map(inode, FileOffset(at), 100 - at, 0).unwrap().1;
        assert!(map.covered_bytes > 0);
        extents.extend(map.extents.iter().map(|it| (it.file_offset, it.chunk)));
        (at, requests) = (at + map.covered_bytes, requests + 1);
    }
    (extents, requests)
}

#[test]
fn saved_holes_end_a_read_and_from_their_level_on_a_copy() {
    for level in [HISTORY_LEVEL - 1, HISTORY_LEVEL] {
        let mut fixture = Fixture::at_level(level, 0);
        let [image, inode] = [b"a", b"b"].map(|name| fixture.create(ROOT, name, Kind::File));
        let data = write(&mut fixture, image, 99);
        let old = tagged(fixture.take_snapshot(ROOT), InodeId(image));
        for index in 0..40 {
            write(&mut fixture, image, 2 * index);
            fixture.take_snapshot(ROOT);
        }
        let (extents, requests) = read(&fixture, old);
        assert!(extents == [data] && requests > 40 / STEPS_MAX);
        let (mut offset, mut entries) = (0, 0);
        while offset < 100 {
            let copy = CopyRange {
                inode,
                offset,
                from_inode: old.0,
                from_offset: offset,
                length_bytes: 100,
                ..CopyRange::default()
            };
            let covered_bytes = fixture.ok(Op::CopyRange(copy)).covered_bytes;
            assert!(covered_bytes > 0);
            (offset, entries) = (offset + covered_bytes, entries + 1);
        }
        assert_eq!(entries, if level < HISTORY_LEVEL { 1 } else { requests });
        assert_eq!(read(&fixture, InodeId(inode)).0, [data]);
    }
}

#[test]
fn a_write_behind_deleted_snapshots_uses_only_the_newest_layer() {
    let mut fixture = Fixture::new();
    let file = fixture.create(ROOT, b"f", Kind::File);
    let data = [0, 1, 2, 3, 4].map(|offset| write(&mut fixture, file, offset));
    let ids = [0, 1, 2, 3].map(|offset| (fixture.take_snapshot(ROOT), write(&mut fixture, file, offset)).0);
    for id in &ids[1..] {
        fixture.manage(Change::DeleteSnapshot(*id));
    }
    for offset in 0..5 {
        write(&mut fixture, file, offset);
    }
    for held in [&[1_u64, 1, 1, 5][..], &[5]] {
        assert_eq!(Vec::from_iter(fixture.table.snapshots.starting_at(0).map(|it| it.held_bytes)), held);
        assert_eq!(read(&fixture, tagged(ids[0], InodeId(file))).0, data);
        fixture.settle();
    }
}

/// Applies an entry, which must save few pieces. Returns the bytes that it covered.
fn apply_bounded(fixture: &mut Fixture, op: Op) -> u64 {
    let before = fixture.table.snapshots.past_extents().runs().len();
    let reply = if matches!(op, Op::FreeDead(_) | Op::ReapOrphans(_)) { fixture.lead(op) } else { fixture.ok(op) };
    assert!(fixture.table.snapshots.past_extents().runs().len() <= before + 5);
    reply.covered_bytes
}

#[test]
fn a_change_of_one_extent_over_many_saved_pieces_takes_bounded_entries() {
    for change in ["write", "copy", "truncate", "punch", "remove"] {
        let mut fixture = Fixture::new();
        let [(inode, old), (from_inode, new)] = [b"a", b"b"].map(|name| {
            let (inode, id) = (fixture.create(ROOT, name, Kind::File), fixture.reserve_chunk());
            assert_eq!(fixture.commit_one(chunk(id, 100), file_commit(inode, 0, 100, id)), Code::Ok);
            (inode, id)
        });
        let (file, snapshot) = (InodeId(inode), fixture.take_snapshot(ROOT));
        // As after scattered writes and a defragmentation.
        let whole = fixture.table.extents.base().get(&(file, 0)).unwrap();
        for offset in (0..100).step_by(4) {
            fixture.table.save_run(file, u64::MAX, offset, whole.part(0, offset, offset + 2).unwrap().1).unwrap();
        }
        (fixture.table.scratch, fixture.table.pieces_max) = (crate::Scratch::default(), PiecesMax(2));
        let (id, mode) = (fixture.reserve_chunk(), i32::from(FallocateMode::PunchHole));
        let copy = |offset| {
            Op::CopyRange(CopyRange {
                inode,
                offset,
                from_inode,
                from_offset: offset,
                length_bytes: 100,
                ..CopyRange::default()
            })
        };
        let (op, wanted) = match change {
            "write" => (
                Op::Commit(Commit {
                    chunks: vec![chunk(id, 100)],
                    files: vec![file_commit(inode, 0, 100, id)],
                    closed: Vec::new(),
                }),
                Some(id),
            ),
            "copy" => (copy(0), Some(new)),
            "truncate" => (Op::SetAttr(SetAttr { inode, size_bytes: Some(0), ..SetAttr::default() }), None),
            "punch" => (Op::Fallocate(Fallocate { inode, length_bytes: 100, mode, ..Fallocate::default() }), None),
            _ => (Op::Unlink(Unlink { parent: ROOT, name: "a".into(), ..Unlink::default() }), None),
        };
        let mut offset = apply_bounded(&mut fixture, op);
        while change == "copy" && offset < 100 {
            offset += apply_bounded(&mut fixture, copy(offset));
        }
        let shows = |fixture: &Fixture, inode: InodeId, wanted: Option<u64>| {
            (0..100_u64).all(|at| {
                let runs = fixture.table.visible_runs(inode, (at, at + 1), 1, usize::MAX).0;
                let seen = runs.first().map(|(start, run)| (run.chunk.0, u64::from(run.chunk_offset) + at - start));
                seen == wanted.map(|chunk| (chunk, at))
            })
        };
        for _ in 0..7 {
            apply_bounded(&mut fixture, Op::FreeDead(FreeDead { inodes: vec![inode], max_extents: 9 }));
            apply_bounded(&mut fixture, Op::ReapOrphans(ReapOrphans { inodes: vec![inode], max_extents: 9 }));
            assert!(shows(&fixture, tagged(snapshot, file), Some(old)), "{change}");
            assert!(fixture.table.is_orphan(file) || shows(&fixture, file, wanted), "{change}");
        }
        assert!(fixture.table.extents.is_settled(file) && !fixture.table.is_orphan(file), "{change}");
    }
}

#[test]
fn a_write_passes_each_former_directory_once() {
    let [few, many] = [3, 30].map(|count: u32| {
        let mut fixture = Fixture::new();
        let inode = fixture.create(ROOT, b"f", Kind::File);
        fixture.take_snapshot(ROOT);
        for name in 0..count {
            fixture.ok(Op::Link(Link { inode, parent: ROOT, name: name.to_string().into() }));
        }
        let before = records_read();
        assert_eq!(fixture.table.count_saved(InodeId(inode), |_| 0..1), Some((0, None)));
        records_read() - before
    });
    assert_eq!(few, many);
}

#[test]
fn a_listing_does_not_pass_all_names_that_its_snapshot_lacks() {
    check_listing(false);
}

#[test]
fn a_listing_does_not_pass_all_escaped_keys_that_its_snapshot_lacks() {
    check_listing(true);
}

fn check_listing(unescapes: bool) {
    let mut fixture = Fixture::new();
    let inode = fixture.create(ROOT, b"z", Kind::File);
    let parent = if unescapes { fixture.create(ROOT, bucket::ESCAPED.as_bytes(), Kind::Directory) } else { ROOT };
    let name = |key: u32| {
        Bytes::from(if unescapes { bucket::encode(key.to_string().as_bytes()) + "-" } else { key.to_string() })
    };
    let link = |key: u32| Op::Link(Link { inode, parent, name: name(key) });
    let unlink = |key: u32| Op::Unlink(Unlink { parent, name: name(key), ..Unlink::default() });
    let mut apply_and_snapshot = |ops: Vec<Op>| {
        for op in ops {
            let command = fixture.next_command(op);
            assert_eq!(fixture.table.apply(&command).unwrap().code(), Code::Ok);
        }
        tagged(fixture.take_snapshot(ROOT), InodeId::ROOT)
    };
    apply_and_snapshot((0..5003).map(link).collect());
    let top = apply_and_snapshot((0..5000).map(unlink).collect());
    apply_and_snapshot(vec![unlink(5002)]);
    let command = fixture.next_command(unlink(5000));
    fixture.table.apply(&command).unwrap();
    let directory = tagged(tag_of(top), InodeId(parent));
    let entries = fixture.table.read_directory(directory, 0, 9, false).unwrap().entries;
    assert_eq!(
        Vec::from_iter(entries.into_iter().map(|it| it.name).filter(|it| it != "z")),
        [5000, 5001, 5002].map(name)
    );
    assert!(fixture.table.view().items(directory, Part::Cookie, &[0; 8]).count() < 10);
    let (mut next, mut pages) = (Some(Bytes::new()), Vec::new());
    while let Some(from) = next {
        let page = fixture
            .table
            .list_keys(&ListKeys {
                inode: top.0,
                from,
                max_entries: 9,
                objects_only: true,
                unescapes,
                ..ListKeys::default()
            })
            .unwrap()
            .0;
        pages.push(Vec::from_iter(page.entries.into_iter().map(|it| it.key)));
        next = page.next;
    }
    assert!(pages.len() > 1);
    assert_eq!(pages.concat(), ["5000", "5001", "5002", "z"]);
}

#[test]
fn a_snapshot_frees_the_data_of_files_that_were_deleted_or_truncated_a_moment_ago() {
    let mut fixture = Fixture::new();
    fixture.table.pieces_max.0 = 3;
    let [_, truncated] = [b"a", b"b"].map(|name| {
        let inode = fixture.create(ROOT, name, Kind::File);
        (0..10).for_each(|it| _ = write(&mut fixture, inode, it * 2));
        inode
    });
    let snapshot = fixture.take_snapshot(ROOT);
    assert_eq!(fixture.table.freed_by_deleting(&[snapshot]), Ok(0));
    fixture.ok(Op::Unlink(Unlink { parent: ROOT, name: "a".into(), directory: false, remover: None }));
    assert_eq!(fixture.table.freed_by_deleting(&[snapshot]), Ok(10));
    fixture.ok(Op::SetAttr(SetAttr { inode: truncated, size_bytes: Some(0), ..SetAttr::default() }));
    assert_eq!(fixture.table.freed_by_deleting(&[snapshot]), Ok(20));
}
