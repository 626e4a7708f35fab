//! Snapshot files: their bytes, and that only whole and right ones are taken.

use super::*;
use crate::checkpoint::UNSYNCED_BYTES_MAX;
use crate::config::NodeConfig;
use crate::log::Log;
use crate::log::record::{GroupState, HardState, Record};
use crate::machine::Broken;
use crate::members::Members;
use crate::opening;
use holdfast_common::{LogIndex, ReplicaId, Term};
use holdfast_storage::SimulatedDisk;

#[derive(Default)]
struct Text(Vec<u8>);

impl StateMachine for Text {
    fn apply(&mut self, _: LogIndex, _: &[u8]) -> Result<bytes::Bytes, Broken> {
        Err(Broken("not here".into()))
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(Self(self.0.clone()))
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Broken> {
        from.read_to_end(&mut self.0).map(drop).map_err(|e| Broken(e.to_string()))
    }
}

impl Snapshot for Text {
    fn write_to(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&self.0)
    }
}

fn header() -> SnapshotHeader {
    SnapshotHeader {
        group: RaftGroupId(7),
        index: LogIndex(5),
        term: Term(2),
        members: Members {
            voters: vec![ReplicaId(1), ReplicaId(2), ReplicaId(3)],
            learners: vec![ReplicaId(4)],
            ..Members::default()
        },
    }
}

fn written() -> SimulatedDisk {
    let disk = SimulatedDisk::default();
    let length = write(&disk, 1, &header(), &Text(b"content".to_vec()), Sabotage::None).unwrap();
    assert_eq!(disk.bytes(&name(RaftGroupId(7), 1)).len() as u64, length);
    disk
}

#[test]
fn the_bytes_of_a_snapshot_file_are_pinned() {
    let text: String = written().bytes(&name(RaftGroupId(7), 1)).iter().map(|b| format!("{b:02x}")).collect();
    let fixed = "4846534e01000000000000005c00000007000000000000000500000000000000020000000000000007000000000000003375af6103000100";
    let members = "0100000000000000020000000000000003000000000000000400000000000000";
    assert_eq!(text, [fixed, members, "03db3c02", "636f6e74656e74"].concat());
}

#[test]
fn a_large_snapshot_leaves_little_to_its_last_sync() {
    let (disk, name) = (SimulatedDisk::default(), name(RaftGroupId(7), 1));
    let state = Text(holdfast_common::Random::new(1).bytes(2 * UNSYNCED_BYTES_MAX + 1000));
    let length = write(&disk, 1, &header(), &state, Sabotage::SnapshotUnsynced).unwrap();
    let (found, payload) = verify(&*disk.open(&name).unwrap()).unwrap();
    assert_eq!((found, payload.end()), (header(), length));
    disk.sync_names().unwrap();
    disk.lose_unsynced();
    assert_eq!(disk.bytes(&name).len() as u64, length - 1000);
}

#[test]
fn a_snapshot_survives_a_loss_of_power_right_after_it_was_written() {
    let disk = written();
    disk.lose_power(&mut holdfast_common::Random::new(3));
    let mut machine = Text::default();
    let mark = SnapshotMark { index: LogIndex(5), term: Term(2), file: 1, bytes: 0, reused_bytes: 0, dead_bytes: 0 };
    restore_current(&disk, RaftGroupId(7), mark, &mut machine).unwrap();
    assert_eq!(machine.0, b"content");
    assert!(restore_current(&disk, RaftGroupId(7), SnapshotMark { index: LogIndex(6), ..mark }, &mut machine).is_err());
    assert!(restore_current(&disk, RaftGroupId(7), SnapshotMark { file: 2, ..mark }, &mut machine).is_err());
}

/// Room is kept for a snapshot as long as the last one: a length that no disk has would leave the group without room for ever.
#[test]
fn a_start_takes_the_length_of_a_snapshot_from_its_file_and_not_from_the_log() {
    let (log_disk, disk) = (SimulatedDisk::default(), written());
    let options = NodeConfig::small(1.into(), 1).log_options();
    let state = |index, bytes| GroupState {
        hard: HardState { term: Term(2), vote: 1, commit: LogIndex(index) },
        snapshot: SnapshotMark {
            index: LogIndex(index),
            term: Term(2),
            file: 1,
            bytes,
            reused_bytes: 0,
            dead_bytes: 0,
        },
        installed: false,
        earlier_count: 0,
        members: Members::default(),
    };
    let (mut log, _) = Log::open(log_disk.root(), options).unwrap();
    let records = [(7, state(5, u64::MAX)), (8, state(0, u64::MAX))];
    log.append(records.map(|(group, state)| Record::Group(RaftGroupId(group), state)).to_vec()).unwrap();
    log.sync().unwrap();
    let length = disk.bytes(&name(RaftGroupId(7), 1)).len() as u64;
    let opened = opening::open(log_disk.root(), &disk.root(), options, &|_| Text::default(), 2).unwrap();
    let lengths = opened.groups.values().map(|group| group.state.snapshot.bytes);
    assert_eq!(lengths.collect::<Vec<_>>(), [length, 0]);
}

#[test]
fn any_flipped_bit_and_any_other_length_is_refused() {
    let disk = written();
    let bytes = disk.bytes(&name(RaftGroupId(7), 1));
    let refused = |bytes: Vec<u8>| {
        let damaged = disk.fork();
        damaged.damage(&name(RaftGroupId(7), 1), &bytes);
        verify(&*damaged.open(&name(RaftGroupId(7), 1)).unwrap()).is_err()
    };
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(refused(flipped), "bit {bit}");
    }
    for length in 0..bytes.len() {
        assert!(refused(bytes[..length].to_vec()), "{length} bytes");
    }
    assert!(refused([bytes.clone(), vec![0]].concat()));
    assert!(!refused(bytes));
}

#[test]
fn names_read_back() {
    assert_eq!(parse_name(&name(RaftGroupId(7), 255)), Some((RaftGroupId(7), 255)));
    assert_eq!(parse_name(&name(RaftGroupId(7), u64::MAX)), None, "no file could follow it");
    for foreign in ["incoming-n1", "7.snap", "x-1.snap", ""] {
        assert_eq!(parse_name(foreign), None, "{foreign}");
    }
}

#[test]
fn a_snapshot_that_cannot_be_removed_for_lack_of_space_is_removed_later() {
    let (disk, group) = (SimulatedDisk::default(), RaftGroupId(2));
    let (root, reserve) = (disk.root(), Reserve::open(disk.root()).unwrap());
    root.create_empty(&name(group, 1)).unwrap();
    disk.make_copy_on_write();
    disk.set_faults(holdfast_storage::simulated::Faults { no_space_ppm: 1_000_000, ..Default::default() });
    remove(&*root, &reserve, group, 1);
    reserve.retry_removals();
    assert_eq!(root.list().unwrap(), [name(group, 1)]);
    disk.set_faults(Default::default());
    reserve.retry_removals();
    assert!(root.list().unwrap().is_empty());
}

/// Its first attempt writes a page and finds the disk full. Only the second one has pages if `is_paged_again`.
struct FullOnce {
    attempts_count: std::cell::Cell<u32>,
    is_paged_again: bool,
}

impl Snapshot for FullOnce {
    fn write_to(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn write_paged(&self, _: &mut dyn Write, pages: &mut PageWriter<'_>) -> io::Result<()> {
        let is_first = self.attempts_count.replace(1) == 0;
        if is_first || self.is_paged_again {
            pages.begin(None, 1 << 30, 0);
            pages.append(&[7; 100])?;
        }
        if is_first { Err(io::Error::from_raw_os_error(libc::ENOSPC)) } else { Ok(()) }
    }
}

#[test]
fn the_pages_of_a_failed_attempt_are_removed_later_unless_the_next_one_uses_them() {
    for (has_reserve, is_paged_again) in [(false, false), (true, false), (true, true)] {
        let disk = SimulatedDisk::default();
        let (root, reserve) = (disk.root(), Reserve::open(disk.root()).unwrap());
        reserve.fill(4096 * u64::from(has_reserve), u64::MAX);
        disk.fail_next(holdfast_storage::simulated::Fault::Remove(libc::ENOSPC));
        let (state, mark) = (FullOnce { attempts_count: 0.into(), is_paged_again }, SnapshotMark::default());
        let (_, is_written) = write_frozen(&*root, &reserve, &header(), mark, true, &state, Sabotage::None);
        reserve.retry_removals();
        let pages_count = root.list().unwrap().iter().filter(|name| name.ends_with(".pages")).count();
        assert_eq!((is_written, pages_count), (has_reserve, usize::from(is_paged_again)));
    }
}
