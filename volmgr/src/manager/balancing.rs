//! Moves of slots for balance ([`crate::placement::next_move`]). They are kept in memory alone: the record of block groups says what has moved, and
//! a volume manager that starts anew plans anew.

use std::collections::BTreeMap;

use holdfast_common::{DiskId, VolumeId};
use holdfast_proto::control::{SlotMove, VolumeState};

use super::{Manager, Now, SlotKey, View};
use crate::placement::{Apart, Move, Spread, next_move};
use crate::state::{ClusterState, VolumeInfo};

/// Moves of a volume at a time, and of all volumes.
const MOVES_OF_VOLUME_MAX: usize = 2;
const MOVES_MAX: usize = 16;
/// Volumes that one plan looks at beside those that move: there may be ten thousand.
const VOLUMES_PER_PLAN_MAX: usize = 32;
/// Time between two plans.
const PLAN_INTERVAL_MS: u64 = 2_000;

/// Moves under way, by volume.
#[derive(Debug, Default)]
pub(super) struct Moves {
    planned_ms: u64,
    /// Volume at which the next plan goes on.
    next: VolumeId,
    /// Counts other plans.
    number: u64,
    of: BTreeMap<VolumeId, Vec<Move>>,
}

impl Moves {
    pub(super) fn number(&self) -> u64 {
        self.number
    }
}

impl Manager {
    /// Forgets what has moved, and finds what is to move next.
    pub(super) fn plan_moves(&mut self, now: Now, state: &ClusterState) {
        // A pause keeps what is under way as it is.
        if now.ms().saturating_sub(self.moves.planned_ms) < PLAN_INTERVAL_MS || state.healing().paused {
            return;
        }
        let mut moves = std::mem::take(&mut self.moves.of);
        let former = moves.clone();
        let view = View::new(self, state, now.ms());
        let (seats, places) = (view.seats().unwrap_or_default(), view.places());
        let find = |disk: DiskId| seats.iter().find(|seat| seat.candidate.disk == disk);
        let takes_data = |disk: DiskId| find(disk).is_some_and(|seat| seat.candidate.free_bytes > 0);
        let mut total = 0;
        // Without a leader nothing moves, and others have their turn.
        let has_leader = |id: &VolumeId, volume: &VolumeInfo| {
            let leader = self.tables.get(&(*id, volume.incarnation));
            leader.is_some_and(|known| self.liveness.is_alive(now.ms(), known.node))
        };
        let active =
            |(id, volume): &(&VolumeId, &VolumeInfo)| volume.state == VolumeState::Active && has_leader(id, volume);
        let mut planned = BTreeMap::new();
        let mut in_turn = state.volumes().range(self.moves.next..);
        let mut due: BTreeMap<_, _> = in_turn.by_ref().take(VOLUMES_PER_PLAN_MAX).collect();
        due.extend(former.keys().filter_map(|id| state.volumes().get_key_value(id)));
        for (id, volume) in due.into_iter().filter(active) {
            let mut of_volume = moves.remove(id).unwrap_or_default();
            of_volume.retain(|step| {
                let slot = usize::try_from(step.slot).unwrap_or(usize::MAX);
                let member = volume.groups.get(&step.group).and_then(|group| group.members.get(slot));
                member.is_some_and(|member| member.disk == step.from)
                    && find(step.from).is_some()
                    && takes_data(step.to)
            });
            let spread = Spread { places: &places, apart: Apart::of(volume.failure_domain) };
            while of_volume.len() < MOVES_OF_VOLUME_MAX && total + of_volume.len() < MOVES_MAX {
                let Some(step) = next_move(&volume.groups, &seats, &spread, &of_volume) else { break };
                of_volume.push(step);
            }
            total += of_volume.len();
            if !of_volume.is_empty() {
                planned.insert(*id, of_volume);
            }
        }
        self.moves.next = in_turn.next().map_or_else(VolumeId::default, |(id, _)| *id);
        (self.moves.planned_ms, self.moves.of) = (now.ms(), planned);
        self.moves.number += u64::from(self.moves.of != former);
    }

    pub(super) fn moves_of(&self, volume: VolumeId) -> Vec<SlotMove> {
        let told = |step: &Move| SlotMove { group: step.group.0, slot: step.slot, disk: step.from.0 };
        self.moves.of.get(&volume).into_iter().flatten().map(told).collect()
    }

    /// The disk that a slot is to move to.
    pub(super) fn moved_to(&self, (volume, group, slot): SlotKey) -> Option<DiskId> {
        let mut of_volume = self.moves.of.get(&volume).into_iter().flatten();
        of_volume.find(|step| (step.group, step.slot) == (group, slot)).map(|step| step.to)
    }

    pub(super) fn is_balancing(&self) -> bool {
        !self.moves.of.is_empty()
    }
}
