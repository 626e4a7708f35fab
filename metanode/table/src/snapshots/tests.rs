//! The catalog, saved values and past extents without a table.

use super::*;
use crate::extents::Runs;
use holdfast_common::ChunkId;
use holdfast_proto::meta::Code;
use holdfast_proto::snapshots::INDEX_TAG;

const FILE: InodeId = InodeId(5);

fn named(name: &str) -> Snapshot {
    Snapshot { directory: 1, name: name.into(), next_inode: 9, ..Snapshot::default() }
}

#[test]
fn a_deleted_snapshot_frees_its_name_at_once_and_its_tag_after_the_merge() {
    let mut catalog = Catalog::default();
    assert_eq!(catalog.add(named("a"), 1..u64::MAX, true), Err(Code::Unavailable.into()));
    assert_eq!(catalog.add(named("a"), 1..u64::MAX, false), Ok(1));
    assert!(catalog.add(named("a"), 2..u64::MAX, false).is_err() && catalog.delete(1, Some(1)).is_err());
    assert_eq!(catalog.delete(1, None), Ok(InodeId(1)));
    assert_eq!(catalog.clone().add(named("a"), INDEX_TAG + 1..u64::MAX, false), Ok(INDEX_TAG + 3));
    catalog.forget(1);
    assert_eq!(catalog.add(named("a"), INDEX_TAG + 1..u64::MAX, false), Ok(INDEX_TAG + 2));
}

#[test]
fn an_older_snapshot_inherits_only_the_values_that_it_read_through_a_deleted_one() {
    let (mut catalog, mut versions) = (Catalog::default(), Versions::default());
    catalog.add(named("a"), 1..u64::MAX, false).unwrap();
    let [shared, own, brief] = [b"s", b"o", b"b"].map(|name| Item::new(FILE, Part::Xattr, name));
    versions.save(own.clone(), 1, Some("old".into()));
    versions.save(brief.clone(), 1, None);
    [&shared, &own, &brief].into_iter().for_each(|item| versions.save(item.clone(), 2, Some("new".into())));
    assert_eq!([2, 2].map(|budget| versions.merge(&catalog, 2, budget, |_| false)), [2, 1]);
    let left = [shared, own, brief].map(|item| versions.saved(&item, 1));
    assert_eq!(left, [Some(Some(Bytes::from("new"))), Some(Some(Bytes::from("old"))), None]);
}

#[test]
fn older_layers_cover_newer_ones_and_the_present() {
    let run = |chunk, length_bytes| Run { chunk: ChunkId(chunk), chunk_offset: 0, length_bytes };
    let (mut past, mut present) = (PastExtents::default(), Runs::default());
    present.insert((FILE, 0), run(9, 40));
    assert_eq!(past.save(FILE, 1..u64::MAX, 0, run(HOLE.0, 10)), Ok(0));
    assert_eq!(past.save(FILE, 1..u64::MAX, 0, run(7, 20)), Ok(10));
    assert_eq!(past.save(FILE, 2..u64::MAX, 0, run(8, 30)), Ok(30));
    let read = |id| Vec::from_iter(past.read(&present, (FILE, id), 0..40).map(|(at, run)| (at, run.chunk.0)));
    assert_eq!([read(1), read(2)], [vec![(10, 7), (20, 8), (30, 9)], vec![(0, 8), (30, 9)]]);
}
