//! A replica of the simulation: a stepped node with its disks and its clock, which a machine's death cuts off anywhere.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use holdfast_common::{LogIndex, NodeId, Random};
use holdfast_storage::{Directory, SimulatedDisk, simulated::Fault};

use super::ledger::Ledger;
use super::scenario::Scenario;
use super::{Event, FAULTS_NS, GROUP, IDLE_GROUP, MS, TICK_NS, World};
use crate::config::NodeConfig;
use crate::members::Founding;
use crate::outbox::GroupMessage;
use crate::status::{GroupStatus, OpenError, Role};
use crate::stepped::{SteppedNode, Turn};
use crate::turn::Advice;
use crate::{Sabotage, StateMachine};

/// State that dies with the process.
struct Living {
    node: SteppedNode<Ledger>,
    /// A look at its inputs, a sync's end, or a job's end is to come.
    woken: bool,
    syncs: bool,
    works: bool,
    /// Longest ordinary sync. On a slow disk most inputs come during one.
    sync_ns_max: u64,
}

pub(super) struct Replica {
    pub(super) node: u64,
    pub(super) life: u64,
    log_disk: SimulatedDisk,
    snapshot_disk: SimulatedDisk,
    /// Its clock: thousandths of the true rate, and an offset.
    rate: u64,
    offset: u64,
    sabotage: Sabotage,
    process: Option<Living>,
    /// Its disks were lost once. Nobody gives it another replica of the idle group.
    is_wiped: bool,
    /// State before the process died, for the end.
    last: Ledger,
}

fn io_of(error: OpenError) -> io::Error {
    match error {
        OpenError::Io { source, .. } => source,
        error => panic!("{error}"),
    }
}

impl Replica {
    pub(super) fn new(node: u64, sabotage: Sabotage, random: &mut Random) -> Self {
        Self {
            node,
            life: 0,
            log_disk: SimulatedDisk::default(),
            snapshot_disk: SimulatedDisk::default(),
            rate: 980 + random.below(41),
            offset: random.below(1000) * MS,
            sabotage,
            process: None,
            is_wiped: false,
            last: Ledger::default(),
        }
    }

    pub(super) fn lives(&self) -> bool {
        self.process.is_some()
    }

    /// New disks, of a node that is dead.
    pub(super) fn wipe(&mut self) {
        (self.log_disk, self.snapshot_disk) = (SimulatedDisk::default(), SimulatedDisk::default());
        self.is_wiped = true;
    }

    pub(super) fn ledger(&self) -> &Ledger {
        self.process.as_ref().and_then(|living| living.node.state(GROUP)).unwrap_or(&self.last)
    }

    pub(super) fn status(&self) -> Option<GroupStatus> {
        self.process.as_ref().and_then(|living| living.node.status(GROUP))
    }

    /// Whether it would read without asking anybody.
    pub(super) fn has_lease(&self, world: &World) -> bool {
        self.process.as_ref().is_some_and(|living| living.node.lease_until_ns(GROUP) > self.clock(world))
    }

    pub(super) fn leads(&self) -> bool {
        self.status().is_some_and(|status| status.role == Role::Leader)
    }

    pub(super) fn die_after(&self, operations: u64) {
        self.log_disk.die_after(operations);
    }

    /// Lets the next sync of the log fail. The kernel takes what it should have covered for clean then.
    pub(super) fn fail_sync(&self) {
        self.log_disk.fail_next(Fault::Sync(libc::EIO));
    }

    /// Leaves no room on its disks, until there is some again.
    pub(super) fn fill_disks(&self) {
        [&self.log_disk, &self.snapshot_disk].iter().for_each(|disk| disk.set_capacity(0));
    }

    pub(super) fn make_room(&self) {
        [&self.log_disk, &self.snapshot_disk].iter().for_each(|disk| disk.set_capacity(1 << 40));
    }

    fn clock(&self, world: &World) -> u64 {
        world.now / 1000 * self.rate + self.offset
    }

    pub(super) fn kill(&mut self, random: &mut Random) {
        self.process = None;
        for disk in [&self.log_disk, &self.snapshot_disk] {
            if random.below(3) == 0 {
                disk.lose_process();
            } else {
                disk.lose_power(random);
            }
        }
    }

    pub(super) fn start(&mut self, world: &mut World) -> io::Result<()> {
        assert!(!self.lives());
        self.life += 1;
        let mut options = self.options(world.streams.of("start", self.node).bits());
        if world.scenario == Scenario::Isolation {
            (options.snapshot_log_bytes, options.tail_entries) = (256, 1);
        }
        let opened = SteppedNode::open(options, self.log_disk.root(), self.snapshot_disk.root(), |_| Ledger::default());
        let mut node = opened.map_err(io_of)?;
        let founding = Founding::of(&[1, 2, 3].map(NodeId));
        if self.node <= 3 && !self.is_wiped {
            node.create_group(IDLE_GROUP, founding.clone()).unwrap();
        }
        if world.manager.is_none() {
            node.create_group(GROUP, founding).unwrap();
        }
        node.tick();
        let is_slow = !world.scenario.is_scripted() && world.streams.of("disk", self.node).one_in(3);
        let sync_ns_max = if is_slow { 150 * MS } else { 3 * MS };
        self.process = Some(Living { node, woken: false, syncs: false, works: false, sync_ns_max });
        world.after(TICK_NS, Event::Step(self.node, self.life, Self::tick));
        self.go_on(world)
    }

    fn options(&self, seed: u64) -> NodeConfig {
        NodeConfig {
            tick: Duration::from_nanos(TICK_NS),
            segment_bytes: 16 << 10,
            log_bytes_max: 96 << 10,
            tail_entries: 10,
            tail_bytes: 1 << 10,
            snapshot_log_bytes: 6 << 10,
            sabotage: self.sabotage,
            ..NodeConfig::small(NodeId(self.node), seed)
        }
    }

    /// Hears what the manager wants, and tells him what there is.
    pub(super) fn manage(&mut self, world: &mut World) -> io::Result<()> {
        let (Some(manager), Some(living)) = (&mut world.manager, &mut self.process) else {
            return Ok(());
        };
        let (node, group) = (NodeId(self.node), living.node.status(GROUP));
        match (manager.founding(node), group) {
            (Some(founding), None) => living.node.create_group(GROUP, founding).unwrap(),
            (Some(_), Some(status)) => {
                living.node.advise(GROUP, Advice::Want(manager.plan.clone()));
                manager.hear(node, &status.members);
                let random = world.streams.of("hand-over", self.node);
                if !world.healing && random.one_in(8) {
                    living.node.advise(GROUP, Advice::HandOver(NodeId(1 + random.below(world.nodes))));
                }
            }
            (None, Some(_)) => living.node.drop_group(GROUP),
            (None, None) => manager.note_free(node),
        }
        self.go_on(world)
    }

    pub(super) fn hand_over(&mut self, to: NodeId, world: &mut World) -> io::Result<()> {
        self.stepped().advise(GROUP, Advice::HandOver(to));
        self.go_on(world)
    }

    /// Lets the clients' Raft group sleep, whichever voters lag behind.
    pub(super) fn rest(&mut self, world: &mut World) -> io::Result<()> {
        if let Some(status) = self.status() {
            let absent = status.members.voters.iter().map(|voter| voter.node()).collect();
            self.stepped().advise(GROUP, Advice::Rest(status.applied, absent));
        }
        self.go_on(world)
    }

    fn stepped(&mut self) -> &mut SteppedNode<Ledger> {
        &mut self.process.as_mut().expect("lives").node
    }

    /// Sees to it that the node is called again. An error if its machine has died or its log failed.
    fn go_on(&mut self, world: &mut World) -> io::Result<()> {
        if self.log_disk.is_dead() || self.snapshot_disk.is_dead() || self.stepped().is_failed() {
            return Err(io::Error::other("it has died"));
        }
        let (node, life) = (self.node, self.life);
        let living = self.process.as_mut().expect("lives");
        if living.node.has_work() && !living.woken {
            living.woken = true;
            let delay = world.streams.of("wake", node).below(200) * MS / 1000;
            world.after(delay, Event::Step(node, life, Self::wake));
        }
        if living.node.is_syncing() && !living.syncs {
            living.syncs = true;
            let slow = world.streams.of("sync", node).below(30) == 0;
            let slow = slow || living.node.waits_to_write();
            let delay = world.streams.of("sync", node).below(if slow { 700 * MS } else { living.sync_ns_max });
            world.after(delay, Event::Step(node, life, Self::synced));
        }
        if living.node.jobs() > 0 && !living.works {
            living.works = true;
            let delay = world.streams.of("job", node).below(300) * MS;
            world.after(delay, Event::Step(node, life, Self::worked));
        }
        Ok(())
    }

    pub(super) fn tick(&mut self, world: &mut World) -> io::Result<()> {
        // Never early by the replica's own clock, sometimes late.
        let mut random = world.streams.of("tick", self.node).fork();
        let late = if random.below(10) == 0 { random.below(300) * MS } else { 0 };
        world.after(TICK_NS * 1000 / self.rate + 1 + late, Event::Step(self.node, self.life, Self::tick));
        self.stepped().tick();
        if world.sleepy && random.below(3) == 0 {
            let (group, node) = (if random.below(4) == 0 { IDLE_GROUP } else { GROUP }, self.stepped());
            if let Some(status) = node.status(group) {
                let absent = status.members.voters.iter().map(|voter| voter.node()).collect();
                node.advise(group, Advice::Rest(status.applied, absent));
                world.slept(status.is_asleep);
            }
        }
        self.go_on(world)
    }

    pub(super) fn message(&mut self, from: NodeId, message: GroupMessage, world: &mut World) -> io::Result<()> {
        self.stepped().deliver(from, message);
        self.go_on(world)
    }

    pub(super) fn propose(&mut self, command: u64, world: &mut World) -> io::Result<()> {
        self.stepped().propose(GROUP, Bytes::copy_from_slice(&command.to_le_bytes()), command);
        self.go_on(world)
    }

    pub(super) fn read(&mut self, read: u64, world: &mut World) -> io::Result<()> {
        let clock = self.clock(world);
        if self.stepped().read(clock, GROUP, read) {
            // Whoever asked looks at the state at once; the turn that says so comes later.
            world.read_answered(self.node, read, self.ledger().applied, true);
        }
        self.go_on(world)
    }

    pub(super) fn wake(&mut self, world: &mut World) -> io::Result<()> {
        let clock = self.clock(world);
        let living = self.process.as_mut().expect("lives");
        living.woken = false;
        let turn = living.node.turn(clock).map_err(io::Error::other)?;
        self.tell(turn, world);
        self.go_on(world)
    }

    pub(super) fn synced(&mut self, world: &mut World) -> io::Result<()> {
        let living = self.process.as_mut().expect("lives");
        living.syncs = false;
        let turn = living.node.synced().map_err(io::Error::other)?;
        self.tell(turn, world);
        self.go_on(world)
    }

    /// Tells the world a turn's outcome.
    fn tell(&mut self, turn: Turn, world: &mut World) {
        for (to, messages) in turn.messages {
            world.send(self.node, to.0, &messages);
        }
        for out in turn.snapshots {
            let (from, to, group) = (self.node, out.to, out.message.group);
            let transit = world.transit(from, to.0);
            if let Some(delay) = transit {
                world.after(delay * 10, Event::Snapshot { from, to: to.0, message: out.message, bytes: out.bytes });
            }
            // Its outcome is known to the sender; the receiver's append response says the rest.
            self.stepped().report_snapshot(group, to, transit.is_some());
        }
        assert_eq!(turn.broken, [], "a group of replica {} stopped", self.node);
        turn.installed.iter().for_each(|_| world.installed(self.node));
        for (_, index, command) in turn.applied.iter().filter(|(group, ..)| *group == GROUP) {
            world.applied(self.node, *index, command);
        }
        for (command, answer) in turn.proposals {
            world.answered(
                command,
                answer.map(|index| LogIndex(Ledger::id(&index).expect("the ledger answers with an index"))),
            );
        }
        let node = &self.process.as_ref().expect("lives").node;
        // A node whose log failed has stopped its groups rightly.
        if let (Some(status), Some(state), false) = (node.status(GROUP), node.state(GROUP), node.is_failed()) {
            world.status(self.node, &status);
            world.digest(self.node, status.applied, state.digest());
        }
        for (read, _) in turn.reads.into_iter().filter(|(_, result)| result.is_ok()) {
            world.read_answered(self.node, read, self.ledger().applied, false);
        }
    }

    pub(super) fn worked(&mut self, world: &mut World) -> io::Result<()> {
        if world.now <= FAULTS_NS && world.streams.of("job", self.node).below(20) == 0 {
            self.snapshot_disk.fail_next(Fault::Write(libc::EIO));
        }
        let living = self.process.as_mut().expect("lives");
        living.works = false;
        assert!(living.node.write_snapshot(), "a job waits until it is done");
        self.snapshot_disk.fail_no_more();
        self.go_on(world)
    }

    pub(super) fn snapshot_arrives(
        &mut self,
        from: NodeId,
        message: GroupMessage,
        bytes: &[u8],
        world: &mut World,
    ) -> io::Result<()> {
        let node = self.stepped();
        node.deliver_snapshot(from, message, bytes);
        let taken = node.has_work() || node.is_syncing();
        self.go_on(world)?;
        assert!(taken || self.snapshot_disk.space()?.total_bytes == 0, "networks do not change files here");
        Ok(())
    }
}
