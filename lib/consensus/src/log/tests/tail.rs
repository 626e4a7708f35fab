//! Tails that are not as this program leaves them.

use super::*;

#[test]
fn a_tail_that_is_written_again_into_several_segments_stays() {
    let disk = SimulatedDisk::default();
    let (mut log, _) = Log::open(Arc::new(disk.clone()), LogOptions { segment_bytes: 16 << 10, ..OPTIONS }).unwrap();
    let history = vec![state(0), entries(1, 80)];
    write(&mut log, history.clone());
    drop(log);
    for _ in 0..2 {
        assert_eq!(open(&disk).unwrap().1, replayed(&history));
    }
}

#[test]
fn a_last_batch_that_names_a_place_outside_the_log_is_damage() {
    let disk = SimulatedDisk::default();
    let (mut log, _) = open(&disk).unwrap();
    write(&mut log, vec![state(0)]);
    let (header, offset) = (log.current.header, log.current.offset);
    let segment = header.segment;
    let is_taken = |watermark, start| {
        let (forged, batch) = (disk.fork(), header.encode_batch(offset, watermark, start, &[state(0)]));
        forged.open(&segment::name(segment)).unwrap().write_at(offset.into(), &batch).unwrap();
        open(&forged).is_ok()
    };
    assert!(is_taken(Position { segment, offset }, segment));
    assert!(!is_taken(Position { segment, offset }, segment + 1));
    for (segment, offset) in [(segment + 1, offset), (segment, offset - 1), (segment, offset + 512)] {
        assert!(!is_taken(Position { segment, offset }, header.segment), "{segment} {offset}");
    }
}

#[test]
fn an_index_or_term_that_no_log_reaches_is_damage() {
    let hard = HardState { term: Term(u64::MAX), vote: 1, commit: LogIndex::ZERO };
    for forged in [state(u64::MAX), entries(u64::MAX - 1, 1), Record::Hard(RaftGroupId(7), hard)] {
        let disk = SimulatedDisk::default();
        let (log, _) = open(&disk).unwrap();
        let Current { header, offset, file, .. } = &log.current;
        let batch = header.encode_batch(*offset, Position::default(), header.segment, &[state(0), forged]);
        file.write_at((*offset).into(), &batch).unwrap();
        assert!(matches!(open(&disk), Err(RecoveryError::Damaged { .. })));
    }
}

/// A log of two lives, each with records of its own, and the name and end of the segment that was written last.
fn log_of_two_lives() -> (SimulatedDisk, String, u32) {
    let disk = SimulatedDisk::default();
    write(&mut open(&disk).unwrap().0, vec![state(0)]);
    let (mut log, _) = open(&disk).unwrap();
    write(&mut log, vec![entries(1, 2)]);
    write(&mut log, vec![entries(3, 2)]);
    let (name, end) = (segment::name(log.current.header.segment), log.current.offset);
    (disk, name, end)
}

#[test]
fn a_log_without_its_last_segment_is_damaged() {
    let (disk, name, _) = log_of_two_lives();
    disk.remove(&name).unwrap();
    assert!(matches!(open(&disk), Err(RecoveryError::Damaged { what: "it is missing", .. })));
}

#[test]
fn a_last_segment_that_is_cut_is_damaged_unless_all_batches_are_left() {
    let (disk, name, end) = log_of_two_lives();
    let whole = open(&disk.fork()).unwrap().1;
    for length in (0..end + 600).step_by(64) {
        let cut = disk.fork();
        cut.open(&name).unwrap().set_length(length.into()).unwrap();
        match open(&cut) {
            Ok((_, groups)) => assert_eq!(groups, whole, "cut to {length}"),
            Err(error) => {
                assert!(length < end + 12 && matches!(error, RecoveryError::Damaged { .. }), "{length}: {error}")
            }
        }
    }
}

#[test]
fn a_segment_that_was_cut_has_its_length_again_when_it_is_recycled() {
    let (disk, name, _) = log_of_two_lives();
    disk.open(&name).unwrap().set_length(600).unwrap();
    let header = SegmentHeader { log: OPTIONS.identity, segment: 9 };
    let file = Preparation { header, bytes: OPTIONS.segment_bytes, reused: Some(name) }.run(&disk).unwrap();
    assert_eq!(file.length_bytes().unwrap(), u64::from(OPTIONS.segment_bytes));
}
