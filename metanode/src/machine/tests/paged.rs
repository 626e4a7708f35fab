//! Paged checkpoints of a real table in a Raft node, on simulated storage.

use crate::TableMachine;
use holdfast_common::{NodeId, RaftGroupId, Random, ReplicaId};
use holdfast_consensus::{Advice, Founding, LogFailed, NodeConfig, OpenError, Plan, SteppedNode, StopReason, Turn};
use holdfast_proto::Wire;
use holdfast_storage::simulated::Fault;
use holdfast_storage::{Directory, SimulatedDisk};
use holdfast_table::{Generator, Table};
use std::sync::Arc;

const GROUP: RaftGroupId = RaftGroupId(1);
const FILES: u64 = 300;
const PAGED_BYTES_MIN: u64 = 2048;
const EIO: i32 = 5;

/// A node that writes a checkpoint as often as it may.
struct Replica {
    node: SteppedNode<TableMachine>,
    disk: SimulatedDisk,
    now_ns: u64,
    turns: Vec<Turn>,
}

impl Replica {
    fn open(id: u64, disk: SimulatedDisk) -> Result<Self, OpenError> {
        let config = NodeConfig { snapshot_log_bytes: 1, tail_entries: 0, ..NodeConfig::small(NodeId(id), id) };
        let [log, snapshots] = ["log", "snapshots"].map(|name| disk.root().directory(name).unwrap());
        let node = SteppedNode::open(config, log, snapshots, |_| TableMachine::default().paged_from(PAGED_BYTES_MIN))?;
        Ok(Self { node, disk, now_ns: 0, turns: Vec::new() })
    }

    fn create(id: u64) -> Self {
        let disk = SimulatedDisk::default();
        ["log", "snapshots"].into_iter().try_for_each(|name| disk.make_directory(name)).unwrap();
        disk.sync_names().unwrap();
        let mut replica = Self::open(id, disk).unwrap();
        replica.node.create_group(GROUP, Founding { founders: vec![NodeId(1)], earlier_count: 0 }).unwrap();
        replica.started()
    }

    /// A leader whose checkpoint has a generated table.
    fn generated() -> (Self, Generator) {
        let (mut replica, mut generator) = (Self::create(1), Generator::new(FILES));
        *replica.node.state_mut(GROUP).unwrap() =
            TableMachine::from(generator.table.clone()).paged_from(PAGED_BYTES_MIN);
        replica.checkpoint(&mut generator, 0).unwrap();
        assert!(replica.files(".pages").len() > 3);
        (replica, generator)
    }

    fn started(mut self) -> Self {
        (0..40).try_for_each(|_| self.tick()).unwrap();
        self
    }

    fn tick(&mut self) -> Result<(), LogFailed> {
        self.now_ns += 100_000_000;
        self.node.tick();
        while self.node.has_work() || self.node.write_snapshot() {
            self.turns.push(self.node.turn(self.now_ns)?);
            while self.node.is_syncing() {
                self.turns.push(self.node.synced()?);
            }
        }
        Ok(())
    }

    /// Changes a file, and repeats that command, which changes nothing more, until another checkpoint is current.
    fn checkpoint(&mut self, generator: &mut Generator, file: u64) -> Result<(), LogFailed> {
        let command = generator.command(generator.file(file).touch());
        generator.table.apply(&command).unwrap();
        self.turns.clear();
        let before = self.files(".snap");
        for _ in 0..200 {
            (0..30).for_each(|ticket| self.node.propose(GROUP, command.encode_to_vec().into(), ticket));
            self.tick()?;
            if self.files(".snap") != before {
                return Ok(());
            }
        }
        panic!("no checkpoint was written");
    }

    fn snapshots(&self) -> Option<Arc<dyn Directory>> {
        self.disk.root().directory("snapshots").ok()
    }

    fn files(&self, suffix: &str) -> Vec<String> {
        let mut names = self.snapshots().and_then(|it| it.list().ok()).unwrap_or_default();
        names.sort();
        names.iter().filter(|name| name.ends_with(suffix)).map(|name| format!("snapshots/{name}")).collect()
    }

    fn page_bytes(&self) -> usize {
        self.files(".pages").iter().map(|path| self.disk.bytes(path).len()).sum()
    }

    fn table(&self) -> &Table {
        self.node.state(GROUP).unwrap().table()
    }

    fn damage(&self) -> String {
        let Some(StopReason::Damaged(what)) = self.node.status(GROUP).unwrap().stopped else { panic!("it runs") };
        what
    }

    /// A copy, after a loss of power.
    fn restarted(&self, seed: u64) -> Self {
        let disk = self.disk.fork();
        disk.lose_power(&mut Random::new(seed));
        Self::open(1, disk).unwrap().started()
    }
}

#[test]
fn a_crash_at_any_write_loses_no_acknowledged_change() {
    let (mut origin, mut generator) = (Replica::create(1), Generator::new(FILES));
    // The first round converts a checkpoint of one file. Later ones share, merge and remove page files.
    *origin.node.state_mut(GROUP).unwrap() = TableMachine::from(generator.table.clone());
    origin.checkpoint(&mut generator, 0).unwrap();
    assert!(origin.files(".pages").is_empty());
    let mut removed_max = 0;
    for round in 0..12 {
        for operations in 0.. {
            let (mut replica, mut changed) = (origin.restarted(0), generator.clone());
            replica.disk.die_after(operations);
            let outcome = replica.checkpoint(&mut changed, round * 25);
            if !replica.disk.is_dead() {
                outcome.unwrap();
                let kept = replica.files(".pages");
                removed_max = origin.files(".pages").iter().filter(|it| !kept.contains(it)).count().max(removed_max);
                (origin, generator) = (replica, changed);
                break;
            }
            let is_acknowledged = replica.turns.iter().flat_map(|turn| &turn.proposals).any(|(_, it)| it.is_ok());
            let mut after = replica.restarted(round << 16 | operations);
            let is_whole = *after.table() == changed.table || (!is_acknowledged && *after.table() == generator.table);
            assert!(is_whole && after.node.scrub().is_empty(), "round {round}, operation {operations}");
        }
    }
    assert!(removed_max > 1, "files were cleaned");
}

#[test]
fn dead_pages_and_small_files_stay_bounded_and_go_with_their_group() {
    let ((mut replica, mut generator), mut random) = (Replica::generated(), Random::new(1));
    let (first, live_bytes) = (replica.files(".pages"), replica.page_bytes());
    for _ in 0..100 {
        replica.checkpoint(&mut generator, random.below(FILES)).unwrap();
        assert!(replica.page_bytes() < live_bytes * 2 && replica.files(".pages").len() < first.len() + 16);
    }
    assert!(replica.files(".pages").contains(&first[first.len() - 2]), "unchanged pages stay where they are");
    assert!(*replica.restarted(1).table() == generator.table);
    replica.node.drop_group(GROUP);
    replica.tick().unwrap();
    assert_eq!(replica.page_bytes(), 0);
}

#[test]
fn a_damaged_page_file_stops_its_replica_at_a_start_and_is_replaced_by_a_scrub() {
    let (origin, generator) = Replica::generated();
    let damages: [fn(&SimulatedDisk, &str); 3] =
        [|disk, path| disk.flip(path, 9), |disk, path| disk.damage(path, &[]), SimulatedDisk::lose_file];
    for (path, damage) in origin.files(".pages").iter().zip(damages.into_iter().cycle()) {
        let mut replica = origin.restarted(0);
        damage(&replica.disk, path);
        let stopped = replica.restarted(0);
        assert!(stopped.damage().contains(path), "{path}: {}", stopped.damage());
        assert_eq!(stopped.files(".pages"), replica.files(".pages"), "nothing is removed");
        assert_eq!(replica.node.scrub().len(), 1, "{path}");
        replica.tick().unwrap();
        assert!(replica.node.scrub().is_empty() && !replica.files(".pages").contains(path), "{path}");
        assert!(*replica.restarted(1).table() == generator.table);
    }
}

#[test]
fn page_files_outlive_a_lost_snapshot_file_and_go_with_their_replica() {
    let (origin, _) = Replica::generated();
    let damages: [fn(&SimulatedDisk, &str); 2] =
        [SimulatedDisk::lose_file, |disk, path| disk.make_unreadable(path, 0, 1)];
    for damage in damages {
        let (replica, path) = (origin.restarted(0), &origin.files(".snap")[0]);
        damage(&replica.disk, path);
        let mut stopped = replica.restarted(0);
        assert!(stopped.damage().contains(path) && stopped.files(".pages") == origin.files(".pages"));
        stopped.node.drop_group(GROUP);
        stopped.tick().unwrap();
        assert!(stopped.files(".pages").is_empty() && stopped.files(".snap").is_empty());
    }
}

#[test]
fn a_disk_that_is_short_of_space_frees_dead_pages() {
    let ((mut replica, mut generator), mut random) = (Replica::generated(), Random::new(1));
    let live_bytes = replica.page_bytes();
    for _ in 0..100 {
        if replica.page_bytes() >= live_bytes * 5 / 4 {
            break;
        }
        replica.checkpoint(&mut generator, random.below(FILES)).unwrap();
    }
    // With this interval, no checkpoint is due for the length of the log.
    let (disk, config) = (replica.disk.fork(), NodeConfig::small(NodeId(1), 1));
    let [log, snapshots] = ["log", "snapshots"].map(|name| disk.root().directory(name).unwrap());
    let node =
        SteppedNode::open(config, log, snapshots, |_| TableMachine::default().paged_from(PAGED_BYTES_MIN)).unwrap();
    let replica = Replica { node, disk, now_ns: 0, turns: Vec::new() }.started();
    assert!(replica.page_bytes() >= live_bytes * 5 / 4);
    replica.disk.set_capacity(replica.disk.allocated_bytes());
    assert!(replica.started().page_bytes() < live_bytes * 9 / 8);
}

#[test]
fn a_failed_checkpoint_leaves_its_base_whole() {
    let (mut replica, mut generator) = Replica::generated();
    for fault in [Fault::Open(EIO), Fault::Write(EIO), Fault::Sync(EIO), Fault::SyncNames(EIO)] {
        let before = replica.files(".pages");
        let command = generator.command(generator.file(7).touch());
        generator.table.apply(&command).unwrap();
        while replica.node.jobs() == 0 {
            replica.node.propose(GROUP, command.encode_to_vec().into(), 0);
            replica.node.turn(replica.now_ns).unwrap();
            while replica.node.is_syncing() {
                replica.node.synced().unwrap();
            }
        }
        replica.disk.fail_next(fault);
        replica.node.write_snapshot();
        assert_eq!(replica.files(".pages"), before);
        assert!(*replica.restarted(1).table() == generator.table);
        replica.checkpoint(&mut generator, 200).unwrap();
        assert!(*replica.restarted(2).table() == generator.table);
    }
}

#[test]
fn a_follower_receives_the_page_files_as_one_file() {
    let ((mut leader, mut generator), mut follower) = (Replica::generated(), Replica::create(2));
    leader.checkpoint(&mut generator, 100).unwrap();
    for _ in 0..100 {
        leader.node.advise(GROUP, Advice::Want(Plan { number: 1, voters: vec![ReplicaId(1), ReplicaId(2)] }));
        carry(1, &mut leader, &mut follower);
        carry(2, &mut follower, &mut leader);
    }
    assert!(*follower.table() == generator.table && follower.node.scrub().is_empty());
    follower.disk.lose_unsynced();
    assert!(*Replica::open(2, follower.disk.fork()).unwrap().table() == generator.table);
}

fn carry(id: u64, from: &mut Replica, to: &mut Replica) {
    from.tick().unwrap();
    for turn in std::mem::take(&mut from.turns) {
        turn.messages.into_iter().flat_map(|(_, all)| all).for_each(|message| to.node.deliver(NodeId(id), message));
        for snapshot in turn.snapshots {
            to.node.deliver_snapshot(NodeId(id), snapshot.message, &snapshot.bytes);
            from.node.report_snapshot(GROUP, snapshot.to, true);
        }
    }
}
