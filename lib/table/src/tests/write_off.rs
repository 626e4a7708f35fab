//! The accepted loss of chunks.

use super::storage::assert_survives_a_checkpoint;
use super::*;
use holdfast_proto::meta::Unlink;
use holdfast_proto::volume::WriteOff;

#[test]
fn only_a_chunk_that_no_present_file_uses_is_written_off_and_it_goes_with_its_snapshot() {
    let mut fixture = Fixture::new();
    let (file, id) = (fixture.create(ROOT, b"f", Kind::File), fixture.reserve_chunk());
    assert_eq!(fixture.commit_one(chunk(id, 8192), file_commit(file, 0, 8192, id)), Code::Ok);
    let (snapshot, write_off) = (fixture.take_snapshot(ROOT), Change::WriteOff(WriteOff { chunks: vec![id] }));
    fixture.refused(Op::Manage(write_off.clone().into()), Code::Changed);

    fixture.ok(Op::Unlink(Unlink { parent: ROOT, name: "f".into(), ..Unlink::default() }));
    fixture.settle();
    (0..2).for_each(|_| _ = fixture.manage(write_off.clone()));
    let (table, id) = (&fixture.table, holdfast_common::ChunkId(id));
    assert!(table.chunks().is_live(id) && table.chunk_record(id).unwrap().is_written_off());
    assert!(table.readable(id).is_none() && table.chunks().census(|_| false, &Default::default()).chunks.is_empty());
    assert_survives_a_checkpoint(table);

    fixture.manage(Change::DeleteSnapshot(snapshot));
    fixture.settle();
    assert!(!fixture.table.chunks().is_live(id));
    assert_survives_a_checkpoint(&fixture.table);
}
