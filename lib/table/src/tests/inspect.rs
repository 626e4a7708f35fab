//! What `fsck` asks of a table.

use super::{Fixture, ROOT, chunk, file_commit};
use holdfast_common::ChunkId;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{ChunkPart, ChunkRecord, Code, FindFiles, Kind, Link, Readability, SetAttr, Unlink};
use holdfast_proto::storage::Encoding;
use holdfast_proto::volume::Policy;

/// A file of 100 bytes at an offset of a chunk.
fn packed(fixture: &mut Fixture, name: &'static [u8], record: &ChunkRecord, chunk_offset: u32) -> u64 {
    let inode = fixture.create(ROOT, name, Kind::File);
    let mut commit = file_commit(inode, 0, 100, record.chunk);
    commit.extents[0].chunk_offset = chunk_offset;
    assert_eq!(fixture.commit_one(record.clone(), commit), Code::Ok);
    inode
}

fn losing(chunk: u64, start: u32, end: u32) -> FindFiles {
    let part = ChunkPart { chunk, start, end, readability: Readability::Lost.into() };
    FindFiles { parts: vec![part], ..FindFiles::default() }
}

fn verdicts(fixture: &Fixture, op: &FindFiles) -> Vec<String> {
    let names = fixture.table.names_in(op).into_iter();
    names.map(|it| format!("{:?} {:?} {}", it.readability(), it.place(), str::from_utf8(&it.path).unwrap())).collect()
}

#[test]
fn a_lost_part_condemns_every_name_of_the_versions_that_have_bytes_in_it_and_no_other() {
    let mut fixture = Fixture::new();
    fixture.set_policy(Policy { trash_s: 3600, ..Policy::default() });
    let record = chunk(fixture.reserve_chunk(), 8192);
    let files = [(&b"linked"[..], 0), (b"rewritten", 100), (b"removed", 4000), (b"intact", 4096)];
    let [linked, rewritten, ..] = files.map(|(name, offset)| packed(&mut fixture, name, &record, offset));
    let snapshot = fixture.take_snapshot(ROOT);
    let top = format!("/.snapshots/{}", fixture.table.snapshots.get(snapshot).unwrap().name);
    fixture.ok(Op::Link(Link { inode: linked, parent: ROOT, name: "link".into() }));
    fixture.ok(Op::Unlink(Unlink { parent: ROOT, name: "removed".into(), ..Unlink::default() }));
    let new = fixture.reserve_chunk();
    assert_eq!(fixture.commit_one(chunk(new, 100), file_commit(rewritten, 0, 100, new)), Code::Ok);
    let op = losing(record.chunk, 0, 4096);
    let all = verdicts(&fixture, &op);
    let wanted = [
        "Lost Tree /linked".to_owned(),
        "Lost Tree /link".to_owned(),
        format!("Lost Snapshot {top}/linked"),
        format!("Lost Snapshot {top}/rewritten"),
        "Lost Trash /removed".to_owned(),
        format!("Lost Snapshot {top}/removed"),
        "Readable Tree /intact".to_owned(),
        format!("Readable Snapshot {top}/intact"),
    ];
    assert_eq!(all, wanted);
    let rest = FindFiles { after_chunk: record.chunk, after_inode: linked, after_names_count: 2, ..op };
    assert_eq!(verdicts(&fixture, &rest), wanted[2..], "the next page");
}

#[test]
fn a_file_is_lost_with_any_page_of_its_compressed_frame() {
    let mut fixture = super::storage::fixture(super::storage::settings(1));
    // Two frames of 64 KiB, stored in 5,000 and 3,000 bytes.
    let frames = [5000_u16, 3000].map(u16::to_le_bytes).concat().into();
    let compression = holdfast_proto::storage::Compression::Lz4.into();
    let encoding = Some(Box::new(Encoding { plain_bytes: 128 << 10, compression, frames, ..Encoding::default() }));
    let record = ChunkRecord { encoding, ..chunk(fixture.reserve_chunk(), 8000) };
    for (name, offset) in [(&b"first"[..], 60_000), (b"second", 70_000)] {
        packed(&mut fixture, name, &record, offset);
    }
    assert_eq!(verdicts(&fixture, &losing(record.chunk, 0, 4096)), ["Lost Tree /first", "Readable Tree /second"]);
    assert_eq!(verdicts(&fixture, &losing(record.chunk, 4096, 8192)), ["Lost Tree /first", "Lost Tree /second"]);
}

#[test]
fn files_are_named_by_the_chunks_that_they_have_bytes_in() {
    let mut fixture = Fixture::new();
    let outer = fixture.create(ROOT, b"outer", Kind::Directory);
    let inner = fixture.create(outer, b"inner", Kind::Directory);
    let deep = fixture.create(inner, b"deep", Kind::File);
    let high = fixture.create(ROOT, b"high", Kind::File);
    let open = fixture.create(ROOT, b"open", Kind::File);
    let written = |fixture: &mut Fixture, inode| {
        let id = fixture.reserve_chunk();
        assert_eq!(fixture.commit_one(chunk(id, 100), file_commit(inode, 0, 100, id)), Code::Ok);
        id
    };
    let shared = written(&mut fixture, deep);
    assert_eq!(fixture.commit_one(chunk(shared, 100), file_commit(high, 0, 100, shared)), Code::Ok);
    let (other, nameless) = (written(&mut fixture, high), written(&mut fixture, open));
    assert_eq!(fixture.commit_one(chunk(shared, 100), file_commit(high, 200, 100, shared)), Code::Ok);
    fixture.ok(Op::Unlink(Unlink { parent: ROOT, name: b"open"[..].into(), directory: false, remover: None }));
    let named = |chunks: &[u64]| -> Vec<(u64, String)> {
        let files = fixture.table.files_of(&chunks.iter().copied().map(ChunkId).collect(), Default::default());
        files.into_iter().map(|file| (file.chunk, String::from_utf8(file.path.to_vec()).unwrap())).collect()
    };
    assert_eq!(named(&[shared]), [(shared, "/outer/inner/deep".to_owned()), (shared, "/high".to_owned())]);
    assert_eq!(named(&[other, nameless]), [(other, "/high".to_owned()), (nameless, String::new())]);
    assert!(named(&[]).is_empty() && named(&[999]).is_empty());
    let rest = fixture.table.files_of(&[ChunkId(shared)].into(), (ChunkId(shared), deep.into()));
    assert_eq!(rest.iter().map(|file| file.inode).collect::<Vec<_>>(), [high], "the next page");
}

#[test]
fn live_chunks_come_in_pages() {
    let mut fixture = Fixture::new();
    let inode = fixture.create(ROOT, b"f", Kind::File);
    let ids: Vec<u64> = (0..5)
        .map(|at| {
            let id = fixture.reserve_chunk();
            assert_eq!(fixture.commit_one(chunk(id, 10), file_commit(inode, at * 10, 10, id)), Code::Ok);
            id
        })
        .collect();
    fixture.ok(Op::SetAttr(SetAttr { inode, size_bytes: Some(30), ..SetAttr::default() }));
    let page = |after: u64, count| {
        let (chunks, more) = fixture.table.chunks.live_chunks(ChunkId(after), count);
        (chunks.iter().map(|chunk| chunk.chunk).collect::<Vec<_>>(), more)
    };
    assert_eq!((page(0, 2), page(ids[1], 2)), ((ids[..2].to_vec(), true), (vec![ids[2]], false)));
    assert_eq!(fixture.table.live_count(), 3);
}
