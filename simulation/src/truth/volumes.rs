//! Volumes that come and go beside the one that is worked on, and what a run asks of space, volumes, clients and logs.

use std::collections::BTreeSet;

use holdfast_common::{Incarnation, Random, VolumeId};
use holdfast_metanode::Table;
use holdfast_proto::control::Volume;

/// A grace period that outlasts most absences.
pub(crate) const PATIENT_GRACE_MS: u64 = 20_000;

/// Demands on a run, by its seed.
#[derive(Clone, Copy, Default)]
pub(crate) struct Demands {
    /// Most bytes of the volume; 0: as many as there are.
    pub(crate) quota_bytes: u64,
    /// Volumes are made and deleted.
    pub(crate) volumes: bool,
    /// Datanodes are emptied, and used again.
    pub(crate) drains: bool,
    /// Time after which a silent datanode's disk is replaced.
    pub(crate) grace_ms: u64,
    /// A client that is paused for longer than its lease has just sent a keep-alive.
    pub(crate) asks_before_silence: bool,
    /// The segments of the metanodes' logs are so short that what a Raft group needs is carried forward in several batches.
    pub(crate) short_segments: bool,
    /// Tables change their metanodes.
    pub(crate) moves: bool,
    /// The table begins with one replica, and a third metanode comes.
    pub(crate) grows: bool,
    /// A fifth datanode joins.
    pub(crate) joins: bool,
    /// It is on the host of another one.
    pub(crate) twins: bool,
    /// There are three volume managers, of which one or all keep the state.
    pub(crate) volmgrs: bool,
}

impl Demands {
    pub(crate) fn new(random: &mut Random) -> Self {
        let quota_bytes = if random.one_in(4) { 100_000 + random.below(300_000) } else { 0 };
        Self {
            quota_bytes,
            volumes: random.one_in(4),
            drains: false,
            grace_ms: 0,
            asks_before_silence: random.chance(60),
            short_segments: random.one_in(12),
            moves: false,
            grows: false,
            joins: false,
            twins: false,
            volmgrs: false,
        }
        .with_grace(random)
        .with_drains(random)
        .with_members(random)
    }

    fn with_members(self, random: &mut Random) -> Self {
        Self { moves: random.chance(40), volmgrs: random.chance(40), ..self }
    }

    fn with_drains(self, random: &mut Random) -> Self {
        Self { drains: random.chance(30), ..self }
    }

    /// Mostly so short that any restart may cost a disk its slots.
    fn with_grace(self, random: &mut Random) -> Self {
        Self { grace_ms: if random.chance(70) { random.below(2_000) } else { PATIENT_GRACE_MS }, ..self }
    }
}

/// The other volumes.
#[derive(Default)]
pub(crate) struct Volumes {
    /// Those whose table was once ready, on a replica that led.
    ready: BTreeSet<(VolumeId, Incarnation)>,
    /// Count of names used.
    pub(crate) names: u64,
    pub(crate) made: u64,
    pub(crate) restored: u64,
    pub(crate) deleted: u64,
}

impl Volumes {
    /// A replica has another volume's table.
    pub(crate) fn hosted(&mut self, table: &Table, leads: bool) {
        if let Some(life) = table.configuration().map(|c| (c.volume, c.incarnation))
            && leads
            && !self.ready.contains(&life)
            && table.capacity().open_bytes > 0
        {
            self.ready.insert(life);
        }
    }

    /// Somebody was told that a volume can be mounted.
    pub(crate) fn told_active(&mut self, told: &Volume) {
        let (volume, incarnation) = (VolumeId(told.volume), Incarnation(told.incarnation));
        self.restored += u64::from(incarnation > Incarnation::FIRST);
        assert!(
            self.ready.contains(&(volume, incarnation)),
            "volume {volume} can be mounted, and its table was never ready"
        );
        self.made += 1;
    }
}
