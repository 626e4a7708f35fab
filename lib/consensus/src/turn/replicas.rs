//! The replicas of a node, loaded or not, and which of them are awake. Pure.

use holdfast_common::{LogIndex, RaftGroupId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::config::{ELECTION_TICKS, HEARTBEAT_TICKS};
use crate::core::unloaded::Unloaded;
use crate::core::{CoreOptions, GroupCore};
use crate::log::record::SnapshotMark;
use crate::log::replay::Replayed;
use crate::members::Members;
use crate::status::GroupStatus;

/// Awake replicas above which wake-ups that no client waits for are slowed down. Their heartbeats take a good part of a core.
pub(super) const AWAKE_MAX: usize = 1024;
/// Such wake-ups in one tick. The minimum keeps busy groups from starving the others.
const WAKES_PER_TICK: (usize, usize) = (2, 64);
/// Between these numbers of awake replicas, ticks grow longer in proportion, so that their cost stays the same. At the upper end,
/// heartbeats still come twice in the election timeout of a node with few replicas.
const CROWD: (u32, u32) = (320, 800);
const _: () = assert!(2 * HEARTBEAT_TICKS * CROWD.1 as usize <= ELECTION_TICKS * CROWD.0 as usize);

pub(super) struct Replicas<P, R> {
    options: CoreOptions,
    loaded: BTreeMap<RaftGroupId, Box<GroupCore<P, R>>>,
    unloaded: BTreeMap<RaftGroupId, Box<Unloaded>>,
    known_members: BTreeSet<Arc<Members>>,
    /// Those for which time passes: they neither sleep nor are stopped.
    pub(super) awake: BTreeSet<RaftGroupId>,
    /// Those that the next tick tries to unload.
    drowsy: BTreeSet<RaftGroupId>,
    /// Those that wait for their turn to wake.
    waking: BTreeSet<RaftGroupId>,
    /// The turn goes on from here, so that a group that is queued again does not starve higher ids.
    last_woken: RaftGroupId,
    /// Longest next snapshot of a loaded replica that is not awake; `None` if it must be computed again.
    sleeping_bytes_max: Option<u64>,
    /// The same of all that were ever unloaded.
    unloaded_bytes_max: u64,
}

impl<P, R> Replicas<P, R> {
    /// The replicas as the log has them. Those beyond [`AWAKE_MAX`] start in their turn, or when they are needed.
    pub(super) fn resume(options: CoreOptions, groups: BTreeMap<RaftGroupId, Replayed>) -> Self {
        let (loaded, unloaded, known_members, awake, drowsy, waking) = Default::default();
        let (last_woken, sleeping_bytes_max, unloaded_bytes_max) = (RaftGroupId(0), None, 0);
        let mut replicas = Self {
            options,
            loaded,
            unloaded,
            known_members,
            awake,
            drowsy,
            waking,
            last_woken,
            sleeping_bytes_max,
            unloaded_bytes_max,
        };
        for (group, replayed) in groups {
            if replicas.awake.len() < AWAKE_MAX {
                replicas.insert(group, GroupCore::new(group, options, replayed, true));
            } else {
                replicas.insert(group, GroupCore::resumed_asleep(group, options, replayed));
                replicas.unload(group);
                replicas.waking.insert(group);
            }
            replicas.note_awake(group);
        }
        replicas
    }

    pub(super) fn insert(&mut self, group: RaftGroupId, core: GroupCore<P, R>) {
        self.loaded.insert(group, Box::new(core));
    }

    pub(super) fn remove(&mut self, group: RaftGroupId) -> Option<Box<GroupCore<P, R>>> {
        self.load(group)?;
        self.waking.remove(&group);
        self.awake.remove(&group);
        self.sleeping_bytes_max = None;
        self.loaded.remove(&group)
    }

    /// A replica, which is loaded first if necessary. That does not wake it.
    pub(super) fn load(&mut self, group: RaftGroupId) -> Option<&mut GroupCore<P, R>> {
        if let Some(unloaded) = self.unloaded.remove(&group) {
            self.insert(group, unloaded.load(group, self.options));
            self.drowsy.insert(group);
        }
        self.loaded.get_mut(&group).map(|core| &mut **core)
    }

    /// The same, unless it is stopped.
    pub(super) fn running(&mut self, group: RaftGroupId) -> Option<&mut GroupCore<P, R>> {
        self.load(group).filter(|core| !core.is_stopped())
    }

    pub(super) fn loaded(&self) -> impl Iterator<Item = (RaftGroupId, &GroupCore<P, R>)> {
        self.loaded.iter().map(|(group, core)| (*group, &**core))
    }

    pub(super) fn is_blocked(&self, group: RaftGroupId) -> bool {
        self.loaded.get(&group).is_some_and(|core| core.is_blocked())
    }

    /// Records whether a replica is awake, at the end of a step that touched it.
    pub(super) fn note_awake(&mut self, group: RaftGroupId) {
        let Some(core) = self.loaded.get(&group) else { return };
        if core.is_asleep() || core.is_stopped() {
            self.drowsy.insert(group);
            self.awake.remove(&group);
            // A sleeping replica may have written a smaller checkpoint.
            self.sleeping_bytes_max = None;
        } else if self.awake.insert(group) {
            self.sleeping_bytes_max = None;
        }
    }

    /// Unloads the replicas that have gone to sleep, and returns the groups that need a step to write a snapshot first.
    pub(super) fn unload_drowsy(&mut self, may_write: bool) -> Vec<RaftGroupId> {
        let mut writing = Vec::new();
        for group in std::mem::take(&mut self.drowsy) {
            self.unload(group);
            if may_write && self.loaded.get_mut(&group).is_some_and(|core| core.shorten_log()) {
                writing.push(group);
            }
        }
        writing
    }

    fn unload(&mut self, group: RaftGroupId) {
        let Some(core) = self.loaded.get(&group) else { return };
        let Some(unloaded) = core.unload(&mut self.known_members) else { return };
        self.unloaded_bytes_max = self.unloaded_bytes_max.max(core.snapshot_bytes());
        self.sleeping_bytes_max = None;
        self.loaded.remove(&group);
        self.unloaded.insert(group, Box::new(unloaded));
    }

    /// Queues a group to wake. An awake leader needs no turn; an awake follower may be about to fall asleep.
    pub(super) fn wake_soon(&mut self, group: RaftGroupId) {
        if self.loaded.get(&group).is_none_or(|core| core.is_asleep() || !core.leads()) {
            self.waking.insert(group);
        }
    }

    pub(super) fn tick_percent(&self) -> u32 {
        // Long ticks would delay a long queue of wake-ups.
        if self.waking.len() > AWAKE_MAX {
            return 100;
        }
        100 * u32::try_from(self.awake.len()).unwrap_or(u32::MAX).clamp(CROWD.0, CROWD.1) / CROWD.0
    }

    /// The groups whose turn to wake has come with this tick.
    pub(super) fn take_waking(&mut self) -> Vec<RaftGroupId> {
        let count = AWAKE_MAX.saturating_sub(self.awake.len()).clamp(WAKES_PER_TICK.0, WAKES_PER_TICK.1);
        let in_turn = self.waking.range(self.last_woken..).chain(self.waking.range(..self.last_woken));
        let due: Vec<RaftGroupId> = in_turn.take(count).copied().collect();
        for group in &due {
            self.waking.remove(group);
            self.last_woken = *group;
        }
        due
    }

    /// Length of the longest snapshot that a group may have to write next, about.
    pub(super) fn snapshot_bytes_max(&mut self) -> u64 {
        let sleeping = self.sleeping_bytes_max.unwrap_or_else(|| {
            let sleeping = self.loaded().filter(|(group, _)| !self.awake.contains(group));
            sleeping.map(|(_, core)| core.snapshot_bytes()).max().unwrap_or(0)
        });
        self.sleeping_bytes_max = Some(sleeping);
        let awake = self.awake.iter().filter_map(|group| self.loaded.get(group)).map(|core| core.snapshot_bytes());
        awake.max().unwrap_or(0).max(sleeping).max(self.unloaded_bytes_max)
    }

    /// Current snapshots of the groups that go on; those in the state they were created with have none.
    pub(super) fn snapshots(&self) -> Vec<(RaftGroupId, SnapshotMark)> {
        let loaded = self.loaded().filter(|(_, core)| !core.is_stopped()).map(|(group, core)| (group, core.mark()));
        let unloaded = self.unloaded.iter().map(|(group, unloaded)| (*group, unloaded.mark));
        loaded.chain(unloaded).filter(|(_, mark)| mark.index != LogIndex::ZERO).collect()
    }

    /// Status and end of the lease.
    pub(super) fn status(&self, group: RaftGroupId) -> Option<(GroupStatus, u64)> {
        let loaded = self.loaded.get(&group).map(|core| (core.status(), core.lease_until_ns()));
        loaded.or_else(|| self.unloaded.get(&group).map(|unloaded| unloaded.status()))
    }
}
