//! What `fsck` asks of a table.

use super::{Fixture, ROOT, chunk, file_commit};
use holdfast_common::ChunkId;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, Kind, SetAttr, Unlink};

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
