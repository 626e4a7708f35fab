//! Files whose checksums are right and that no store wrote: a start takes them for damage, and neither ends in a panic nor goes on for ever.

use holdfast_storage::SimulatedDisk;

use super::checkpoint;
use super::index::{Location, Phase};
use super::record::{Body, DecodeError, Place, decode, encode};
use super::recover::OpenReport;
use super::segment::{SegmentHeader, SegmentKind, file_name, write_header};
use super::tests::{BULK, DISK, SMALL, alone, commit_one, delete, fresh, key, options, payload, put_one, read};
use super::types::ShardError;
use super::{Index, SegmentState, Store};

const PLACE: Place = Place { disk: DISK, segment: 9, generation: 77, offset: 0x2000 };

fn reopened(disk: &SimulatedDisk) -> (Store, OpenReport) {
    Store::open(disk.root(), DISK, options(), alone()).unwrap()
}

#[test]
fn appends_of_numbers_that_no_disk_reaches_are_no_records() {
    let decoded = |sequence, durable, version| {
        let bytes = encode(&PLACE, sequence, durable, version, 512, &Body::Filler);
        decode(&bytes, &PLACE, 512).map(|header| header.sequence)
    };
    assert_eq!(decoded(1 << 40, 1 << 40, 1 << 40), Ok(1 << 40));
    for (sequence, durable, version) in [(u64::MAX, 1, 1), (1, u64::MAX, 1), (1, 1, u64::MAX)] {
        assert_eq!(decoded(sequence, durable, version), Err(DecodeError::NotARecord));
    }
}

#[test]
fn a_segment_of_a_length_or_life_that_no_store_makes_is_left_alone() {
    let of = |kind, generation, size_bytes| SegmentHeader { number: 50, kind, generation, disk: DISK, size_bytes };
    for header in [
        of(SegmentKind::Small, 1, 1 << 60),
        of(SegmentKind::Bulk, 1, 1 << 60),
        of(SegmentKind::Small, 1, 4096),
        of(SegmentKind::Bulk, 1, (5 << 20) + 1),
        of(SegmentKind::Small, u64::MAX, 192 << 10),
    ] {
        let (disk, mut store) = fresh();
        put_one(&mut store, 1, SMALL);
        let name = file_name(header.kind, header.number);
        write_header(&*disk.root().create(&name).unwrap(), &header).unwrap();
        let (mut store, report) = reopened(&disk);
        assert_eq!(report.damaged_segments, 1, "{header:?}");
        put_one(&mut store, 2, SMALL);
        assert_eq!(read(&store.reader(), 1, 1, SMALL).unwrap(), payload(1, 1, SMALL));
    }
}

#[test]
fn a_file_called_like_the_last_segment_of_all_ends_no_start() {
    let (disk, store) = fresh();
    drop(store);
    disk.root().create("small-4294967295.seg").unwrap();
    let (mut store, _) = reopened(&disk);
    put_one(&mut store, 1, SMALL);
    assert_eq!(read(&store.reader(), 1, 1, SMALL).unwrap(), payload(1, 1, SMALL));
}

#[test]
fn a_checkpoint_that_no_store_writes_is_none() {
    let decodes = |index: &Index, durable, next, next_segment| {
        checkpoint::decode(&checkpoint::encode(index, DISK, durable, next, next_segment), DISK).is_some()
    };
    let mut index = Index::default();
    assert!(decodes(&index, 1, 2, 3));
    for (durable, next, next_segment) in [(u64::MAX, 2, 3), (1, u64::MAX, 3), (1, 2, u32::MAX)] {
        assert!(!decodes(&index, durable, next, next_segment));
    }
    let header =
        SegmentHeader { number: 1, kind: SegmentKind::Small, generation: 1, disk: DISK, size_bytes: 192 << 10 };
    let empty = SegmentState::empty(&header);
    index.segments.insert(1, empty.clone());
    assert!(decodes(&index, 1, 2, 3));
    for wrong in [
        SegmentState { size_bytes: 1 << 60, ..empty.clone() },
        SegmentState { append: 0, ..empty.clone() },
        SegmentState { append: header.size_bytes + 512, ..empty.clone() },
        SegmentState { append: empty.append + 1, ..empty },
    ] {
        index.segments.insert(1, wrong);
        assert!(!decodes(&index, 1, 2, 3));
    }
}

#[test]
fn a_checkpoint_of_segments_of_another_kind_or_length_is_not_used() {
    for of_bulk in [false, true] {
        let (disk, mut store) = fresh();
        put_one(&mut store, 1, SMALL);
        let mut index = store.shared.state.read().index.clone();
        for segment in index.segments.values_mut() {
            if of_bulk {
                segment.kind = SegmentKind::Bulk;
                segment.append = segment.append.next_multiple_of(4096);
            } else {
                segment.size_bytes -= 4096;
            }
        }
        let (next, next_segment) = (store.next_sequence, store.next_segment);
        drop(store);
        let bytes = checkpoint::encode(&index, DISK, next - 1, next, next_segment);
        disk.root().replace(checkpoint::CHECKPOINT_FILE, &bytes).unwrap();
        let (store, report) = reopened(&disk);
        assert!(!report.checkpoint_used);
        assert_eq!(read(&store.reader(), 1, 1, SMALL).unwrap(), payload(1, 1, SMALL));
    }
}

#[test]
fn a_checkpoint_that_makes_a_shard_longer_is_not_used_or_makes_it_damaged() {
    for is_record_longer in [false, true] {
        let (disk, mut store) = fresh();
        put_one(&mut store, 1, SMALL);
        put_one(&mut store, 2, SMALL);
        let mut index = store.shared.state.read().index.clone();
        let (key, mut entry) = store.reader().all().remove(0);
        entry.shard_length_bytes += 4096;
        entry.at.bytes += if is_record_longer { 4096 } else { 0 };
        index.volumes.get_mut(&key.chunk.volume).unwrap().insert((key.chunk.chunk, key.shard), entry);
        let (next, next_segment) = (store.next_sequence, store.next_segment);
        drop(store);
        let bytes = checkpoint::encode(&index, DISK, next - 1, next, next_segment);
        disk.root().replace(checkpoint::CHECKPOINT_FILE, &bytes).unwrap();
        let (store, report) = reopened(&disk);
        assert_eq!(report.checkpoint_used, is_record_longer);
        let refused = read(&store.reader(), 1, 1, SMALL + 4096).unwrap_err();
        assert_eq!(matches!(refused, ShardError::Corrupt), is_record_longer, "{refused:?}");
    }
}

#[test]
fn a_checkpoint_by_which_a_record_would_outlive_its_segment_is_none() {
    let (_disk, mut store) = fresh();
    [SMALL, BULK, SMALL].into_iter().zip(1..).for_each(|(length, chunk)| put_one(&mut store, chunk, length));
    commit_one(&mut store, delete(&[3])).unwrap();
    let index = store.shared.state.read().index.clone();
    let decodes = |index: &Index| checkpoint::decode(&checkpoint::encode(index, DISK, 8, 9, 9), DISK).is_some();
    assert!(decodes(&index));
    let [small, bulk] = [1, 2].map(|chunk| index.get(&key(chunk)).unwrap().at);
    let mut drained = index.clone();
    drained.segment_mut(small.segment).phase = Phase::Drained;
    assert!(!decodes(&drained));
    let version = *index.tombstone_records.keys().next().unwrap();
    for at in [bulk, Location { bytes: 0, ..small }] {
        let mut moved = index.clone();
        moved.tombstone_records.get_mut(&version).unwrap().at = at;
        assert!(!decodes(&moved), "{at:?}");
    }
}
