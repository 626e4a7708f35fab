//! Plan of a run's faults, as its seed decides.

use holdfast_common::{NodeId, Random};
use holdfast_storage::simulated::Faults;

use crate::clock::{MS, SECOND};
use crate::machines::{DATANODES, METANODES, VOLMGR};
use crate::scenario::{Feature, Scenario};

/// Percent of the machines whose disks become full, in runs with full disks.
const FULL_PERCENT: u64 = 40;
/// Rates of slow links: 2, 8 and 20 Mbit/s. Bulk transfers use the last.
const LINK_BYTES_PER_S: [u64; 3] = [250_000, 1_000_000, 2_500_000];
/// Duration of a disk's operation, and of a slow disk's.
const OPERATION_NS: u64 = 20_000;
const SLOW_OPERATION_NS: u64 = 10 * MS;

/// Faults of a run, by its seed.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) features: Scenario,
    /// Rate of each direction of a link; `None` if it is unlimited.
    pub(crate) link_bytes_per_s: Option<u64>,
    /// Requests for a slot's next disk are lost until this time.
    pub(crate) no_choices_until: u64,
    /// Whether there are faults at all.
    pub(crate) on: bool,
    /// Duration of the time of faults.
    pub(crate) faults_ns: u64,
    /// Packets lost all the time.
    pub(crate) loss_percent: u64,
    /// Time between faults, at most.
    pub(crate) interval_ns: u64,
    /// Once in this many turns a process dies after some of its messages.
    dies_once_in: u64,
    /// Clients are cut off or stopped for longer than their lease.
    pub(crate) long: bool,
    /// Time at which a client goes.
    pub(crate) away_at: Option<u64>,
    /// The one datanode whose disk fails: parity is there for as many.
    pub(crate) bad_disk: Option<NodeId>,
    /// The one metanode whose syncs fail, which ends its process each time.
    pub(crate) failing_log: Option<NodeId>,
    /// What befalls a metanode's whole disk.
    pub(crate) mishap: Option<Mishap>,
    /// No other fault before.
    pub(crate) quiet_until: u64,
    /// Machines whose disks others fill up, and empty again.
    pub(crate) full_disks: Vec<NodeId>,
    /// Chunks are packed, which mends most of them by the way: without it faults of healing show.
    pub(crate) packs: bool,
    /// Clocks stand while their processes are paused.
    pub(crate) clocks_stand: bool,
    /// The table has one replica.
    pub(crate) is_lone: bool,
    /// Requests to the table come late or twice, leaders hand over or die before they recall pages, files stay open for longer, and their sizes change.
    pub(crate) presses_leases: bool,
    /// Logs write one page again and again, as those of databases do.
    pub(crate) pages_logs: bool,
    /// That disk alters and loses what it holds before; else its syncs fail, and until then it keeps what it promised.
    rots: bool,
}

impl Plan {
    /// The plan of a seed. Each decision has a stream of its own.
    pub(crate) fn new(seed: u64, features: Scenario) -> Self {
        let (has, draw) = (|feature| features.has(feature), |name| Random::stream(seed, name, &[]));
        let (long, is_lone, rots) = (has(Feature::Silence), has(Feature::Lone), has(Feature::RottingDisk));
        let datanode = |name| DATANODES[draw(name).index(DATANODES.len())];
        let mishaps = [(Feature::LogLost, Mishap::LogLost), (Feature::OlderCopy, Mishap::OlderCopy)];
        let mut full_disks = Vec::from_iter(has(Feature::OneFullDisk).then(|| datanode("full disk")));
        if has(Feature::FullDisks) {
            let (all, mut random) = (METANODES.into_iter().chain(DATANODES).chain([VOLMGR]), draw("full disks"));
            full_disks = all.filter(|_| random.chance(FULL_PERCENT)).collect();
        }
        let rate = if has(Feature::Bulk) { 2 } else { draw("link rate").index(LINK_BYTES_PER_S.len()) };
        Self {
            features,
            link_bytes_per_s: has(Feature::SlowLinks).then_some(LINK_BYTES_PER_S[rate]),
            no_choices_until: 0,
            on: false,
            faults_ns: if long { 40 * SECOND } else { (10 + draw("duration").below(15)) * SECOND },
            loss_percent: if has(Feature::PacketLoss) { 2 + 2 * draw("loss").below(2) } else { 0 },
            interval_ns: (1 + draw("interval").below(4)) * SECOND,
            dies_once_in: if has(Feature::DeathsInTurns) { [2000, 400][draw("deaths").index(2)] } else { 0 },
            long,
            away_at: None,
            bad_disk: (rots || has(Feature::FailingDisk)).then(|| datanode("bad disk")),
            rots,
            failing_log: has(Feature::FailingLog).then(|| METANODES[draw("failing log").index(METANODES.len())]),
            // As with leaders: no session would ever be expired. And a lone replica has nobody to learn from.
            mishap: mishaps.into_iter().find(|(feature, _)| has(*feature) && !long && !is_lone).map(|(_, it)| it),
            quiet_until: 0,
            full_disks,
            packs: !has(Feature::NoRepacking),
            clocks_stand: has(Feature::StandingClocks),
            is_lone,
            presses_leases: has(Feature::Pressed),
            pages_logs: has(Feature::PagedLogs),
        }
    }

    /// A disk on which nothing goes wrong.
    pub(crate) fn healthy_disk(&self) -> Faults {
        let operation_ns = if self.features.has(Feature::SlowDisks) { SLOW_OPERATION_NS } else { OPERATION_NS };
        Faults { operation_ns, ..Faults::default() }
    }

    /// Additional time of a log's sync: on a slow disk, a write and a flush.
    pub(crate) fn sync_ns(&self) -> u64 {
        if self.features.has(Feature::SlowDisks) { 2 * SLOW_OPERATION_NS } else { 0 }
    }

    /// After how many of its wishes a process dies, if it does.
    pub(crate) fn dies_in_the_middle(&self, random: &mut Random, wishes: usize) -> Option<usize> {
        let dies = self.on && self.dies_once_in > 0 && wishes > 1 && random.one_in(self.dies_once_in);
        dies.then(|| random.index(wishes))
    }

    pub(crate) fn restart_delay(&self, random: &mut Random) -> u64 {
        let most = if self.on { 6 * SECOND } else { SECOND };
        random.below(most) + 100 * MS
    }

    /// The machine whose disk alters and loses what it holds.
    pub(crate) fn rotting(&self) -> Option<NodeId> {
        self.bad_disk.filter(|_| self.rots)
    }

    /// The machine whose disk fails, and keeps what it promised until then.
    pub(crate) fn failing(&self) -> Option<NodeId> {
        self.bad_disk.filter(|_| !self.rots)
    }

    /// What goes wrong by chance on a node's disk.
    pub(crate) fn disk_faults(&self, node: NodeId) -> Faults {
        let bad = self.bad_disk == Some(node);
        let rots = self.rotting() == Some(node);
        if rots && self.features.has(Feature::LostWrites) {
            return Faults { phantom_write_ppm: 30_000, ..self.healthy_disk() };
        }
        let fails = bad || self.failing_log == Some(node);
        Faults {
            slow_ppm: 2000,
            slow_ns_max: 500 * MS,
            bit_rot_ppm: if rots { 3000 } else { 0 },
            phantom_write_ppm: if rots { 1000 } else { 0 },
            misdirected_write_ppm: if rots { 1000 } else { 0 },
            read_error_ppm: if rots { 1000 } else { 0 },
            write_error_ppm: if fails { 300 } else { 0 },
            sync_error_ppm: if rots { 500 } else { u64::from(fails) * 2000 },
            no_space_ppm: if self.full_disks.contains(&node) { 2000 } else { 0 },
            no_descriptor_ppm: 2000,
            ..self.healthy_disk()
        }
    }

    /// Whether a node's disk may be lost for good.
    pub(crate) fn is_lost(&self, node: NodeId) -> bool {
        self.bad_disk == Some(node)
    }
}

/// What happens to a metanode.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mishap {
    /// Its disk is gone.
    LogLost,
    /// An older image of its directory is started.
    OlderCopy,
}

/// A part of a mishap, whose time has come.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    LoseLog(NodeId),
    /// The leader is parted from the other metanodes, of which one is to be replaced.
    Part(NodeId),
    /// The copy takes its place, if the former leader is still in the life in which it heard of it.
    Replace {
        replaced: NodeId,
        hearer: NodeId,
        life: u64,
    },
    Withdraw,
}

/// A part of a fault that comes later.
#[derive(Clone, Debug)]
pub(crate) enum Later {
    /// These cannot talk for a while; `refused` says that who calls learns it.
    Cut { pairs: Vec<(NodeId, NodeId)>, duration: u64, refused: bool },
    /// A process dies, and starts again soon.
    Die { node: NodeId, restart_delay: u64 },
    /// Something befalls a metanode's whole disk.
    Mishap(Step),
    /// A client that is silent for long.
    Silence(Part),
    /// Something befalls a node whose syncs fail.
    Blow(NodeId, Blow),
    /// The space of a machine's disk changes.
    Space(NodeId, Space),
    /// A new datanode starts for the first time.
    Join,
    /// A hand-over to this metanode should have ended.
    Succession(NodeId),
}

/// Space of a disk, as others leave it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Space {
    /// Others take what is free, or nearly all of it.
    Taken,
    /// They give it back, or a part of it.
    GivenBack,
}

/// A part of what befalls a node whose syncs fail.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Blow {
    /// Its next sync fails.
    Sync,
    /// Its machine loses its power.
    Power,
}

/// A part of a silence that comes later.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Part {
    /// It is known when the client was heard last.
    Settled(usize),
    /// The leader will find it silent.
    Due(usize),
    /// It speaks again.
    Speak(usize),
}
