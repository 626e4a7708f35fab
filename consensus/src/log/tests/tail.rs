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
