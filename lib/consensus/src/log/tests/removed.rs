//! Files that hold nothing needed, and that somebody removes while the log is open.

use super::*;

/// Writes some segments, of which only the last one is needed, and sees that a start finds it.
fn goes_on(disk: &SimulatedDisk, log: &mut Log, indices: std::ops::Range<u64>) {
    for index in indices {
        write(log, vec![entries(index, 1), state(index)]);
        let found = open(&disk.fork()).unwrap().1;
        assert_eq!(found[&RaftGroupId(7)].0.snapshot.index, LogIndex(index));
    }
}

#[test]
fn obsolete_segments_are_not_missed() {
    let disk = disk_of_several_segments();
    let (mut log, _) = open(&disk).unwrap();
    (33..70).for_each(|index| write(&mut log, vec![entries(index, 1)]));
    goes_on(&disk, &mut log, 70..72);
    let obsolete: Vec<u64> = log.segments.range(..log.durable_start).map(|(segment, _)| *segment).collect();
    assert!(obsolete.len() > SPARES_MAX + 1, "one is used again, and others are removed");
    obsolete.into_iter().for_each(|segment| disk.lose_file(&segment::name(segment)));
    goes_on(&disk, &mut log, 72..100);
}

#[test]
fn nothing_is_written_to_a_prepared_segment_that_has_no_name() {
    let disk = SimulatedDisk::default();
    let (mut log, _) = open(&disk).unwrap();
    write(&mut log, vec![state(0)]);
    let (filler, orders) = mpsc::channel();
    log.set_filler(filler);
    let (preparation, done) = orders.recv().unwrap();
    drop(orders);
    assert!(done.send(preparation.run(&disk)).is_ok());
    disk.lose_file(&segment::name(preparation.header.segment));
    goes_on(&disk, &mut log, 1..20);
}
