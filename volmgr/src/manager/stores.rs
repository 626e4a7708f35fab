//! What heartbeats tell about object stores (decision 41).

use holdfast_common::{Incarnation, NodeId, OrderedMap, OrderedSet, VolumeId};
use holdfast_proto::cluster::{ConfirmDrops, VolumeKey};
use holdfast_proto::control::TableReport;
use holdfast_proto::store::Report;

use crate::state::{ClusterState, VolumeInfo};

#[derive(Debug, Default)]
pub(super) struct StoreReports {
    pub(super) by_node: OrderedMap<NodeId, Vec<Report>>,
    /// The volumes with a store that have data to convert. They share its rate.
    converting: OrderedSet<VolumeId>,
}

impl StoreReports {
    pub(super) fn note_leader(&mut self, info: &VolumeInfo, report: &TableReport) {
        if info.storage.has_stores() && report.conversion.as_ref().is_some_and(|it| it.pending_bytes > 0) {
            self.converting.insert(VolumeId(report.volume));
        } else {
            self.converting.remove(&VolumeId(report.volume));
        }
    }

    pub(super) fn sharers_count(&self, state: &ClusterState, store: u64) -> u64 {
        let volumes = self.converting.iter().filter_map(|id| state.volumes().get(id));
        volumes.filter(|info| info.storage.layouts.iter().any(|layout| layout.store == store)).count() as u64
    }

    /// Confirms the volumes that a datanode has deleted from a store, and for which the log still waits.
    pub(super) fn confirmation(&self, state: &ClusterState, node: NodeId) -> Option<ConfirmDrops> {
        self.by_node.get(&node)?.iter().find_map(|Report { store, dropped, .. }| {
            let waits = |volume: &&u64| {
                state.volumes().get(&VolumeId(**volume)).is_some_and(|it| it.drop_pending.contains(&NodeId(*store)))
            };
            let key = |volume: &u64| VolumeKey { volume: *volume, incarnation: Incarnation::FIRST.0, replica: 0 };
            let volumes = Vec::from_iter(dropped.iter().filter(waits).map(key));
            (!volumes.is_empty()).then_some(ConfirmDrops { node: *store, volumes })
        })
    }
}
