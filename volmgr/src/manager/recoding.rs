//! Changes a default code that the hosts cannot carry to one that they can, if that costs no parity (decision 8).

use holdfast_common::{DiskId, NodeId, VolumeId};
use holdfast_proto::classes::{DEFAULT_CODES, STANDARD};
use holdfast_proto::cluster::ChangeStorage;
use holdfast_proto::control::{ChangeStorageRequest, ClassChange, VolumeState};

use super::{Manager, Now, View};
use crate::state::{ClusterState, VolumeInfo};

/// The protocol level of volume managers that record whether a code was chosen.
pub(super) const RECODING_LEVEL: u32 = 8;
/// The disks of a new host join one by one, and the code must follow the last of them.
const SETTLE_MS: u64 = 60_000;
/// Each turn looks at so many volumes, and changes at most one.
const TURN_INTERVAL_MS: u64 = 2_000;
const VOLUMES_PER_TURN_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Recoding {
    turn_ms: u64,
    /// The disks with their hosts, and since when they have been these. Empty while anything is being mended.
    disks: (Vec<(DiskId, String)>, u64),
    /// The volume at which the next turn begins.
    next: VolumeId,
}

impl Manager {
    pub(super) fn due_recoding(&mut self, now: Now, state: &ClusterState) -> Option<ChangeStorage> {
        if now.ms() < self.recoding.turn_ms + TURN_INTERVAL_MS {
            return None;
        }
        let (mut recoding, view) = (std::mem::take(&mut self.recoding), View::new(self, state, now.ms()));
        let is_idle = !state.is_healing_paused()
            && state.history().unconfirmed.is_empty()
            && self.nodes_below(state, RECODING_LEVEL).is_empty();
        let seats = view.seats().filter(|seats| is_idle && seats.len() == view.staying().count()).unwrap_or_default();
        let host = |node: NodeId| view.places()[&node].host.to_owned();
        let disks = Vec::from_iter(seats.iter().map(|it| (it.candidate.disk, host(it.candidate.node))));
        if disks.is_empty() || disks != recoding.disks.0 {
            recoding.disks = (disks, now.ms());
        }
        let mut entry = None;
        if now.ms() >= recoding.disks.1 + SETTLE_MS {
            let mut in_turn = state.volumes().range(recoding.next..);
            let plan = |info| self.plan_storage(now, state, &change_of(&view, info)?).ok()?.1;
            entry = in_turn.by_ref().take(VOLUMES_PER_TURN_MAX).map(|(_, info)| info).find_map(plan);
            recoding.next = in_turn.next().map_or_else(VolumeId::default, |(id, _)| *id);
        }
        if let Some(ChangeStorage { volume, .. }) = &entry {
            tracing::info!(volume, "changing the volume's default code to one that survives a host");
        }
        self.recoding = Recoding { turn_ms: now.ms(), ..recoding };
        entry
    }
}

/// Only the first default counts as one: in 0.3.0 any other was chosen. A volume that has had the new code was changed back on purpose.
fn change_of(view: &View<'_>, info: &VolumeInfo) -> Option<ChangeStorageRequest> {
    let present = info.layout(0);
    let is_default = !info.is_code_chosen && (present.data_shards, present.parity_shards) == DEFAULT_CODES[0];
    if !is_default || info.state != VolumeState::Active || info.standard_layout() != 0 {
        return None;
    }
    let next = view.safe_successor(present).filter(|next| !info.storage.layouts.contains(next))?;
    let class = ClassChange {
        name: STANDARD.to_owned(),
        data_shards: Some(next.data_shards),
        parity_shards: Some(next.parity_shards),
        ..ClassChange::default()
    };
    Some(ChangeStorageRequest { name: info.name.clone(), set_class: Some(class), ..ChangeStorageRequest::default() })
}
