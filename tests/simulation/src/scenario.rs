//! The features of a run. Its seed draws them, unless a scenario names them.

use clap::ValueEnum;
use holdfast_common::Random;

/// One part of a run's workload, cluster or faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Feature {
    /// Programs create, rename, remove and list names.
    Names,
    /// Programs write, truncate and read files.
    Files,
    /// Both clients use the same name, attributes, pages, lock and log.
    Sharing,
    /// Both also write several files that they seldom read, mostly in a region each; needs `sharing`.
    Regions,
    /// Instead, both only change the owners of many inodes, and look at them, so neither needs the other's session; needs `sharing`.
    OnlyCaches,
    /// Instead, each mostly locks a file of its own, and so does that locally; needs `sharing`.
    OnlyLocks,
    /// Both clients remove one tree through old or new kernels. It replaces the other programs, and needs `no-faults`.
    Removals,
    /// Mounts defer changes of names, and each looks at the other's. It replaces the other programs.
    AsyncDirs,
    /// Mounts pass their sessions to new workers, some of which fail.
    Upgrades,
    /// The workers of mounts crash, and others take over the open files.
    WorkerCrashes,
    /// Clients begin to use a credential after they have opened their sessions.
    Credentials,
    /// They use it from the start, and it is limited to the root directory; needs `credentials`.
    Limited,
    /// Datanodes receive requests that no correct peer sends.
    Stranger,
    /// One client writes many large files at once, and the other reads them. Use it without other programs.
    Bulk,
    /// Programs sync one page again and again, as a database's log does.
    PagedLogs,
    /// The volume has a small quota.
    Quota,
    /// Clients take, schedule, read and delete snapshots. This and the next four exclude `credentials`.
    Snapshots,
    /// Clients set and remove quotas of directories, users and groups.
    Accounts,
    /// Clients make the volume read-only or append-only for a while.
    Modes,
    /// Clients switch the trash and the change feed, and restore and purge names.
    Trash,
    /// Clients deduplicate files and snapshots.
    Dedupe,
    /// Names, inode numbers, paths, attributes and offsets are as large as the limits allow. Do not use it with `short-segments`.
    Edges,
    /// Programs replace names by guarded transactions, and remove them in batches; needs `names`.
    Transactions,
    /// An operator changes codes, classes, transitions and compression.
    Classes,
    /// The datanodes are in two zones, over which some of these codes are laid; needs `classes`.
    Zones,
    /// The cold class is mostly in an object store, which is slow, fails, loses replies and lists late; needs `classes`.
    Store,
    /// The volume is encrypted.
    Encrypted,
    /// An operator creates, restores and deletes other volumes.
    Volumes,
    /// An operator drains datanodes.
    Drains,
    /// An operator puts nodes into maintenance, and ends it.
    Maintenance,
    /// An operator moves the table between four metanodes.
    Moves,
    /// A fifth datanode joins; needs `moves`.
    Joins,
    /// It shares its host with another datanode; needs `joins`.
    Twins,
    /// There are three volume managers, and an operator changes which of them vote.
    Volmgrs,
    /// The table has one replica.
    Lone,
    /// It grows to three replicas; needs `lone`.
    Grows,
    /// A silent datanode loses its slots within two seconds.
    ShortGrace,
    /// Log segments are so short that a carry takes several batches.
    ShortSegments,
    /// Metanodes write a snapshot as often as they can.
    FrequentSnapshots,
    /// No chunk is repacked, so repacking hides no fault of healing.
    NoRepacking,
    /// Links carry 2 to 20 Mbit/s, and packets queue.
    SlowLinks,
    /// Disks do 100 operations a second, and requests queue.
    SlowDisks,
    /// Packets are lost all the time.
    PacketLoss,
    /// A packet that a cut has lost holds up its connection, and is sent again.
    TcpBackoff,
    /// Processes die after sending some of a turn's messages.
    DeathsInTurns,
    /// One packet in eight is up to a second late.
    Jitter,
    /// The leader is left alone, and a client is silent for longer than its session's lease.
    Silence,
    /// That client has just sent a keep-alive; needs `silence`.
    AsksBeforeSilence,
    /// Clocks stand still while their processes are paused.
    StandingClocks,
    /// Requests come late or twice, and leaders hand over or die before a recall.
    Pressed,
    /// Every request that attaches, releases or locks comes twice.
    Echoes,
    /// One datanode's disk alters and loses data.
    RottingDisk,
    /// It loses many writes, and has no other fault; needs `rotting-disk`.
    LostWrites,
    /// One datanode's syncs fail.
    FailingDisk,
    /// One metanode's syncs fail.
    FailingLog,
    /// Several disks of any role become full.
    FullDisks,
    /// One datanode's disk becomes full.
    OneFullDisk,
    /// The datanodes' disks are so small that one session can reserve all their free space.
    SmallDisks,
    /// A metanode loses its log.
    LogLost,
    /// An older image of a metanode's directory is started.
    OlderCopy,
    /// Two datanodes are lost while no replacement can be chosen; then the choices overlap. Needs `twins`.
    TwoOpenSlots,
    /// Random processes die, pause and are cut off.
    MixedFaults,
    /// The leader is repeatedly cut off from the other metanodes.
    DeposedLeaders,
    /// The same, while each client reaches only one side.
    DividedLeaders,
    /// The leader is repeatedly killed, and restarts at once.
    KilledLeaders,
    /// Metanodes repeatedly die in disk operations.
    CrashingMetanodes,
    /// Datanodes repeatedly die or are cut off.
    DatanodeFaults,
    /// The leading volume manager is repeatedly paused while datanodes restart.
    PausedVolmgrs,
    /// Only the network fails, one path or host at a time, and no call may fail or stall; needs `tcp-backoff`.
    BadPaths,
    /// Each host fails in turn with all its roles, while both clients write files and read each other's. No call may fail.
    HostFailures,
    /// The object store is slow, silent, refusing and lossy in turn, and no work on disks may wait for it. Use it with `no-faults` alone.
    BadStore,
    /// Nothing fails, not even the small faults that all other runs have.
    NoFaults,
    /// After the faults, one file is rewritten until every disk has been scrubbed.
    Churn,
    /// After the faults, attributes fill the metanodes' disks, which must accept changes again once the files are removed.
    FilledMetanodes,
    /// The run ends with its faults, without the checks of a cluster at rest, such as that every node starts.
    Brief,
}

impl Feature {
    /// Percent of the runs without a scenario that draw it.
    fn percent(self) -> u64 {
        match self {
            Self::Names | Self::Files | Self::Sharing | Self::Stranger | Self::MixedFaults => 100,
            Self::Joins | Self::ShortGrace => 70,
            Self::PacketLoss | Self::DeathsInTurns => 67,
            Self::AsksBeforeSilence => 60,
            Self::Twins | Self::Grows | Self::Limited | Self::Zones | Self::Store => 50,
            Self::Moves | Self::Volmgrs | Self::FailingDisk | Self::FailingLog | Self::FullDisks => 40,
            Self::RottingDisk => 36,
            Self::Drains | Self::Credentials | Self::Snapshots => 30,
            Self::Quota
            | Self::Volumes
            | Self::NoRepacking
            | Self::Silence
            | Self::Pressed
            | Self::OlderCopy
            | Self::TcpBackoff => 25,
            Self::Classes | Self::Dedupe | Self::LogLost | Self::Regions => 20,
            Self::Encrypted | Self::SlowLinks | Self::SlowDisks | Self::Accounts | Self::Trash => 15,
            Self::Edges | Self::PagedLogs | Self::AsyncDirs | Self::Upgrades | Self::WorkerCrashes => 12,
            Self::Maintenance | Self::Churn | Self::Lone | Self::StandingClocks | Self::Modes | Self::Transactions => {
                10
            }
            Self::ShortSegments | Self::OnlyLocks => 8,
            Self::Bulk
            | Self::OnlyCaches
            | Self::Removals
            | Self::FrequentSnapshots
            | Self::Jitter
            | Self::LostWrites
            | Self::Echoes
            | Self::OneFullDisk
            | Self::SmallDisks
            | Self::TwoOpenSlots
            | Self::DeposedLeaders
            | Self::DividedLeaders
            | Self::KilledLeaders
            | Self::CrashingMetanodes
            | Self::DatanodeFaults
            | Self::PausedVolmgrs
            | Self::BadPaths
            | Self::HostFailures
            | Self::BadStore
            | Self::NoFaults
            | Self::FilledMetanodes
            | Self::Brief => 0,
        }
    }

    /// Its name on the command line.
    #[must_use]
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// Percent of the runs without a scenario that check liveness. Other faults would justify any stall.
const LIVENESS_PERCENT: u64 = 6;
/// The same for the runs with a bad store.
const BAD_STORE_PERCENT: u64 = 2;

/// A set of features. A run with a scenario has exactly these; a run with the empty one draws its own.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Scenario(u128);

const _: () = assert!((Feature::Brief as u32) < u128::BITS);

impl Scenario {
    /// The set of these features.
    #[must_use]
    pub fn of(features: &[Feature]) -> Self {
        Self(features.iter().fold(0, |bits, feature| bits | 1 << *feature as u32))
    }

    /// This scenario, or the features of a seed if it is empty. Each is drawn from a stream of its own, so a new feature changes no other.
    pub(crate) fn or_drawn(self, seed: u64) -> Self {
        if self != Self::default() {
            return self;
        }
        if Random::stream(seed, "liveness", &[]).chance(LIVENESS_PERCENT) {
            return Self::of(&[Feature::Names, Feature::Files, Feature::BadPaths, Feature::TcpBackoff]);
        }
        if Random::stream(seed, "bad store", &[]).chance(BAD_STORE_PERCENT) {
            return Self::of(&[Feature::BadStore, Feature::NoFaults]);
        }
        let is_drawn = |feature: &Feature| Random::stream(seed, &feature.name(), &[]).chance(feature.percent());
        let drawn = Self::of(&Feature::value_variants().iter().copied().filter(is_drawn).collect::<Vec<_>>());
        if !drawn.has(Feature::Edges) {
            return drawn;
        }
        // Snapshots, quotas, the trash and the feed store names and paths again, in keys and records of their own.
        let added = Self::of(&[Feature::Snapshots, Feature::Accounts, Feature::Trash]);
        let excluded = Self::of(&[Feature::Credentials, Feature::ShortSegments]);
        Self((drawn.0 | added.0) & !excluded.0)
    }

    pub(crate) fn has(self, feature: Feature) -> bool {
        self.0 >> feature as u32 & 1 == 1
    }

    /// A batch would not fit a short segment.
    pub(crate) fn defers(self) -> bool {
        self.has(Feature::AsyncDirs) && !self.has(Feature::ShortSegments)
    }

    pub(crate) fn replaces_workers(self) -> bool {
        self.has(Feature::Upgrades) || self.has(Feature::WorkerCrashes)
    }

    /// Whether clients act as administrators, which their credentials would not allow.
    pub(crate) fn manages(self) -> bool {
        let features = [Feature::Snapshots, Feature::Accounts, Feature::Modes, Feature::Trash, Feature::Dedupe];
        features.into_iter().any(|feature| self.has(feature)) && !self.has(Feature::Credentials)
    }

    /// The names of its features, separated by commas.
    #[must_use]
    pub fn names(self) -> String {
        let features = Feature::value_variants().iter().filter(|feature| self.has(**feature));
        features.map(|feature| feature.name()).collect::<Vec<_>>().join(",")
    }
}

impl std::fmt::Debug for Scenario {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "[{}]", self.names())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scenario_replaces_the_features_of_the_seed() {
        let scenario = Scenario::of(&[Feature::Brief, Feature::Names]);
        assert_eq!(scenario.or_drawn(3).names(), "names,brief");
        let all = (0..1000).map(|seed| Scenario::default().or_drawn(seed));
        let (liveness, drawn): (Vec<Scenario>, Vec<Scenario>) = all.partition(|it| it.has(Feature::BadPaths));
        assert!((30..90).contains(&liveness.len()));
        let (bad_stores, drawn): (Vec<Scenario>, Vec<Scenario>) =
            drawn.iter().partition(|it| it.has(Feature::BadStore));
        assert!((5..40).contains(&bad_stores.len()));
        let (edges, others): (Vec<Scenario>, Vec<Scenario>) = drawn.iter().partition(|it| it.has(Feature::Edges));
        assert!(edges.iter().all(|it| it.manages() && it.has(Feature::Snapshots) && it.has(Feature::Trash)));
        for feature in Feature::value_variants() {
            let among = if *feature == Feature::Edges { &drawn } else { &others };
            let per_mille = (1000 * among.iter().filter(|it| it.has(*feature)).count() / among.len()) as u64;
            assert!(per_mille.abs_diff(10 * feature.percent()) < 60, "{feature:?}: {per_mille}");
        }
    }
}
