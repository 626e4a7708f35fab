//! The responses that read several parts: the status of the cluster, and of its volumes, tasks and credentials.

use holdfast_common::{Incarnation, NodeId, VolumeId};
use holdfast_proto::control::{
    Cluster, Healing, ListVolumesRequest, ListVolumesResponse, Node, RestoreVolumeResponse, ShowVolumeRequest, Task,
    Volume, VolumeState,
};
use holdfast_proto::security::claims::Grant;
use holdfast_proto::{SecurityRequest, pattern_covers};
use holdfast_security::Peer;

use super::facts::Facts;
use super::keys::Keys;
use super::planners::Planners;
use super::queries::page;
use super::recovery::Recovery;
use super::security::Security;
use super::view::View;
use super::{Denial, Sabotage, VolmgrResponse, levels};
use crate::state::{Refusal, VolumeInfo};

/// The parts that a response is assembled from, read-only.
pub(crate) struct Status<'a> {
    pub(super) facts: Facts<'a>,
    pub(super) planners: &'a Planners,
    pub(super) recovery: &'a Recovery,
    pub(super) security: &'a Security,
    pub(super) keys: &'a Keys,
}

impl Status<'_> {
    /// The parts of the cluster that do not depend on the number of volumes.
    pub(crate) fn nodes(&self) -> Cluster {
        let view = View::new(self.facts);
        Cluster {
            cluster: self.facts.me.cluster.to_string(),
            nodes: view.nodes(),
            healing: Some(view.healing(self.planners.slot_balancer.progress())),
            stores: view.store_statuses(),
            store_owner: Some(self.facts.state.history().record.store_owner),
            ..Cluster::default()
        }
    }

    pub(super) fn cluster(&self) -> Cluster {
        Cluster {
            recovery: Some(Box::new(self.recovery.findings(self.facts))),
            volumes_count: u32::try_from(self.facts.state.volumes().len()).unwrap_or(u32::MAX),
            levels: Some(levels::levels(self.facts)),
            security: Some(self.security.overview(self.facts, self.keys)),
            ..self.nodes()
        }
    }

    pub(super) fn node(&self, node: u64) -> Node {
        View::new(self.facts).node_of(NodeId(node)).unwrap_or_default()
    }

    pub(super) fn healing(&self) -> Healing {
        View::new(self.facts).healing(self.planners.slot_balancer.progress())
    }

    pub(super) fn volume(&self, request: ShowVolumeRequest) -> Result<Volume, Denial> {
        let by_id = self.facts.state.volumes().get_key_value(&VolumeId(request.volume)).map(|(id, info)| (*id, info));
        let found = by_id
            .filter(|(_, info)| info.state != VolumeState::Deleting)
            .or_else(|| self.facts.state.volume_named(&request.name));
        let (id, info) = found.ok_or_else(|| not_found(request))?;
        Ok(self.shown(&View::new(self.facts), id, info))
    }

    /// A service may ask for any id, but finds only the volumes whose current names match its pattern.
    pub(super) fn volume_for(&self, peer: &Peer, request: ShowVolumeRequest) -> Result<Volume, Denial> {
        let volume = self.volume(request.clone()).map_err(|denial| {
            let client = peer.claims().filter(|claims| claims.client().is_some_and(|it| it.volume == request.volume));
            client.map_or(denial, |claims| Refusal::VolumeOfCredentialDeleted(claims.name.clone()).into())
        })?;
        match peer.claims().and_then(|claims| claims.grant.as_ref()) {
            Some(Grant::Service(service)) if !pattern_covers(&service.volumes, &volume.name) => {
                Err(not_found(request).into())
            }
            _ => Ok(Volume {
                revoked: self.facts.state.security().revoked_peers(),
                fullest_quotas: Vec::new(),
                ..volume
            }),
        }
    }

    pub(super) fn volumes(&self, request: ListVolumesRequest) -> ListVolumesResponse {
        let (all, from) = (self.facts.state.volumes(), VolumeId(request.from));
        let (volumes, next) = if request.only_with_jobs {
            let tables = self.facts.reports.leaders.with_jobs.range((from, Incarnation(0))..);
            let current =
                tables.filter_map(|(id, incarnation)| Some((id, self.facts.state.volume_of(*id, *incarnation).ok()?)));
            page(current, request.limit)
        } else {
            page(all.range(from..), request.limit)
        };
        let view = View::new(self.facts);
        let remainders = view.remainders(&volumes, &request.without);
        let listed = volumes.into_iter().filter(|(_, info)| view.is_listed(info));
        ListVolumesResponse {
            volumes: listed.map(|(id, info)| self.shown(&view, *id, info)).collect(),
            next,
            remainders,
        }
    }

    /// The volume that was made, once its table's leader has reported that it is ready.
    pub(super) fn created(&self, id: VolumeId, name: &str) -> Result<Option<Volume>, Denial> {
        let found = self.facts.state.volumes().get(&id).filter(|info| info.state != VolumeState::Deleting);
        let info = found.ok_or_else(|| Denial::deleted(name))?;
        let done = info.state == VolumeState::Active || self.facts.me.sabotage == Sabotage::AnswerBeforeTable;
        Ok(done.then(|| self.shown(&View::new(self.facts), id, info)))
    }

    /// Answers a restore that is in the log.
    pub(super) fn restored(&self, id: VolumeId) -> Result<RestoreVolumeResponse, Denial> {
        let info = self.facts.state.volumes().get(&id).ok_or(Refusal::NoSuchVolumeId(id))?;
        let groups = info.groups.iter().map(|(id, group)| group.to_message(*id)).collect();
        Ok(RestoreVolumeResponse { volume: Some(self.shown(&View::new(self.facts), id, info)), groups })
    }

    pub(super) fn tasks(&self) -> Vec<Task> {
        self.facts.state.tasks().keys().filter_map(|id| self.task(*id).ok()).collect()
    }

    pub(super) fn task(&self, id: u64) -> Result<Task, Denial> {
        let task = self.facts.state.tasks().get(&id).ok_or(Refusal::NoSuchTask(id))?;
        Ok(self.planners.drains.show(self.facts, &self.planners.replacements, id, task))
    }

    pub(super) fn security(&self, request: SecurityRequest, peer: &Peer) -> Result<VolmgrResponse, Denial> {
        self.security.answer(self.facts, self.keys, request, peer)
    }

    fn shown(&self, view: &View<'_>, id: VolumeId, info: &VolumeInfo) -> Volume {
        let held_back = self.planners.replacements.unfilled_reason(id, self.facts.now.ms());
        Volume { held_back, ..view.volume(id, info) }
    }
}

fn not_found(ShowVolumeRequest { name, volume }: ShowVolumeRequest) -> Refusal {
    if name.is_empty() && volume != 0 { Refusal::NoSuchVolumeId(VolumeId(volume)) } else { Refusal::NoSuchVolume(name) }
}
