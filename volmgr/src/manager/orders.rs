//! Orders to nodes: tables to host, volumes to drop, and where the others are.
//!
//! A metanode may have ten thousand tables of which nobody uses any. So it is told of a table when it said something of it, and when something has
//! changed since the answer that it heard last ([decision 24](../../../docs/internals/decisions/0024-idle-volumes-sleep.md)).

use std::collections::{BTreeMap, BTreeSet};

use holdfast_common::limits::HEARTBEAT_TABLES_MAX;
use holdfast_common::proof::Claim;
use holdfast_common::{Incarnation, LogIndex, NodeId, Pager, VolumeId};
use holdfast_proto::classes::STORAGE_LEVEL;
use holdfast_proto::control::{
    HeartbeatResponse, Role, SlotMove, TableAssignment, TableReport, VolumeDrop, VolumeState,
};

use super::{Heard, Manager, Now, Sabotage, View, volmgrs};
use crate::state::{ClusterState, VolumeInfo};

/// Part of an assignment that its table does something about.
#[derive(Debug, PartialEq, Eq)]
struct Assigned {
    incarnation: Incarnation,
    plan: u64,
    feature_level: u32,
    quota_bytes: u64,
    storage_version: u64,
    changed_ns: i64,
    name: String,
    moves: Vec<SlotMove>,
}

/// Content of the last answer to a node.
#[derive(Debug, Default)]
struct Told {
    /// Of the answer.
    number: u64,
    /// State by which it was given: as long as that is the same there is no need to look.
    grounds: (LogIndex, u64),
    /// As long as this is the same, only volumes behind `last_volume` can be news.
    revision: u64,
    last_volume: VolumeId,
    /// It named volumes to drop.
    drops: bool,
    minimum_client_level: u32,
    /// More news was due than one answer takes.
    is_partial: bool,
    pager: Pager<VolumeId>,
    tables: BTreeMap<VolumeId, Assigned>,
}

/// The last answer to each node, and the number of the very last.
#[derive(Debug, Default)]
pub(super) struct Answers {
    last: u64,
    /// Counts changes of the feature levels of metanodes.
    level_changes: u64,
    told: BTreeMap<NodeId, Told>,
}

impl Answers {
    /// Makes the next answer to each node name all of its tables.
    pub(super) fn repeat_all(&mut self) {
        self.told.clear();
    }
}

impl Assigned {
    fn is_of(&self, info: &VolumeInfo, moves: &[SlotMove], feature_level: u32) -> bool {
        let Self { incarnation, plan, quota_bytes, .. } = self;
        (*incarnation, *plan, *quota_bytes) == (info.incarnation, info.replicas.plan_number(), info.quota_bytes)
            && self.name == info.name
            && self.storage_version == info.storage.version
            && self.changed_ns == info.changed_ns
            && self.moves == moves
            && self.feature_level == feature_level
    }

    fn new(table: &TableAssignment) -> Self {
        Self {
            incarnation: Incarnation(table.incarnation),
            plan: table.plan,
            feature_level: table.feature_level,
            quota_bytes: table.quota_bytes,
            storage_version: table.storage.as_ref().map_or(0, |storage| storage.version),
            changed_ns: table.saved.as_ref().and_then(|it| it.record.as_ref()).map_or(0, |it| it.changed_ns),
            name: table.name.clone(),
            moves: table.moves.clone(),
        }
    }
}

impl Manager {
    /// Takes note of the highest feature level that a node's build knows.
    pub(super) fn note_feature_level(&mut self, node: NodeId, level: u32) {
        self.answers.level_changes += u64::from(self.feature_levels.insert(node, level).unwrap_or(0) != level);
    }

    /// Highest feature level that the builds of all replicas know; 0 until each was heard.
    pub(super) fn feature_level(&self, info: &VolumeInfo) -> u32 {
        // With a Storage, the cluster admits no metanode below its level.
        let unheard = if info.storage.version > 0 { STORAGE_LEVEL } else { 0 };
        info.replicas
            .hosts_in_any_order()
            .map(|node| self.feature_levels.get(&node).copied().unwrap_or(unheard))
            .min()
            .unwrap_or(0)
    }

    /// Whether a table has taken up all that its replicas may know. Mounts of a new volume would else begin without leases, and with
    /// locks that hold for each alone.
    pub(super) fn has_its_level(&self, info: &VolumeInfo, report: &TableReport) -> bool {
        let heard = info.replicas.hosts_in_any_order().filter_map(|node| self.feature_levels.get(&node));
        heard.min().is_some_and(|level| report.feature_level >= *level) || self.sabotage == Sabotage::ActivateBelowLevel
    }

    pub(super) fn feature_level_of(&self, node: NodeId) -> u32 {
        self.feature_levels.get(&node).copied().unwrap_or(0)
    }

    /// The last answer to the node, if it heard it.
    fn told(&self, heard: &Heard) -> Option<&Told> {
        self.answers.told.get(&heard.node).filter(|told| told.number != 0 && told.number == heard.answer)
    }

    /// Tables of a node of which it was not told, or something else.
    fn news<'a>(
        &'a self,
        state: &'a ClusterState,
        heard: &'a Heard,
    ) -> impl Iterator<Item = (VolumeId, &'a VolumeInfo)> {
        let told = self.told(heard);
        let is_known = move |id: &VolumeId, info: &VolumeInfo| {
            told.and_then(|told| told.tables.get(id))
                .is_some_and(|known| known.is_of(info, &self.moves_of(*id), self.feature_level(info)))
        };
        let seen = told
            .filter(|told| !told.is_partial && (told.revision, told.grounds.1) == (state.revision(), self.grounds().1));
        let is_metanode = state.nodes().get(&heard.node).is_some_and(|node| node.role == Role::Metanode);
        let unseen = state
            .volumes()
            .range(seen.map_or_else(VolumeId::default, |told| told.last_volume)..)
            .take_while(move |_| is_metanode);
        let hosted = unseen.filter(|(_, v)| v.state != VolumeState::Deleting && v.replicas.has(heard.node));
        hosted
            .filter(move |(id, info)| !state.is_unconfirmed(**id) && !is_known(id, info))
            .map(|(id, info)| (*id, info))
    }

    fn drops(&self, state: &ClusterState, node: NodeId) -> Vec<VolumeDrop> {
        if self.answers.told.get(&node).is_some_and(|told| told.revision == state.revision() && !told.drops) {
            return Vec::new();
        }
        let orders = state.volumes().iter().filter_map(|(id, info)| drop_order(state, *id, info, node));
        orders.take(HEARTBEAT_TABLES_MAX).collect()
    }

    fn grounds(&self) -> (LogIndex, u64) {
        (self.applied, self.moves.number() + self.answers.level_changes)
    }

    /// Whether there is something that a node waits to hear.
    pub(super) fn has_orders(&self, state: &ClusterState, heard: &Heard) -> bool {
        if self.told(heard).is_some_and(|told| !told.is_partial && told.grounds == self.grounds()) {
            return false;
        }
        self.told(heard).is_none_or(|told| told.minimum_client_level != state.minimum_levels().clients)
            || heard
                .position
                .is_some_and(|position| state.history().outdates(&position) && !self.recovery.seals.lacks_key(state))
            || self.news(state, heard).next().is_some()
            || !self.drops(state, heard.node).is_empty()
    }

    /// The answer to a heartbeat.
    pub(super) fn orders(&mut self, now: Now, state: &ClusterState, heard: &Heard) -> HeartbeatResponse {
        let (node, follows) = (heard.node, self.told(heard).is_some());
        let drops = self.drops(state, node);
        let mut news: BTreeSet<VolumeId> = self.news(state, heard).map(|(id, _)| id).collect();
        let page = self.answers.told.entry(node).or_default().pager.take(&mut news, HEARTBEAT_TABLES_MAX);
        let due: BTreeSet<VolumeId> =
            page.iter().chain(&heard.tables).copied().filter(|id| !state.is_unconfirmed(*id)).collect();
        let wanted_copies = self.recovery.survey.ask(node);
        let hand_overs = self.leaders.take(node);
        let view = View::new(self, state, now.ms());
        let is_hosted = |info: &&VolumeInfo| info.state != VolumeState::Deleting && info.replicas.has(node);
        let assignment = |id: VolumeId| Some(view.assignment(id, state.volumes().get(&id).filter(is_hosted)?, node));
        let tables: Vec<TableAssignment> = due.into_iter().filter_map(assignment).collect();
        let response = HeartbeatResponse {
            nodes: view.endpoints(),
            drops,
            time_ns: self.cluster_time(now).wall_ns,
            is_time_agreed: self.clocks.is_agreed(),
            healing_paused: state.is_healing_paused(),
            outages: self.outages.notices(),
            scrub_period_ms: Some(state.healing().scrub_period_ms()),
            scrub_round: state.healing().scrub_round,
            share_percent: view.share_percent(node),
            volmgrs: volmgrs::addresses(state),
            keeps_state: state.volmgrs().wanted().contains(&node),
            number: (self.term.0 << 32) + self.answers.last + 1,
            follows,
            witness: heard.position.and_then(|seen| self.recovery.seals.witness_for(state, now, seen)),
            wanted_copies,
            are_ids_current: self.recovery.are_ids_current,
            hand_overs,
            key_reload: self.key_holders.reload,
            minimum_client_level: state.minimum_levels().clients,
            tables,
        };
        let (nodes, disks) = (view.excused_nodes(), view.excused_disks());
        nodes.into_iter().for_each(|node| self.liveness.excuse(now.ms(), node));
        disks.into_iter().for_each(|disk| self.liveness.served(now.ms(), disk));
        self.clocks.responded(now, node, response.number);
        self.answers.last += 1;
        let grounds = self.grounds();
        let told = self.answers.told.entry(node).or_default();
        if !follows {
            told.tables.clear();
        }
        (told.number, told.grounds, told.drops) = (response.number, grounds, !response.drops.is_empty());
        (told.minimum_client_level, told.is_partial) = (response.minimum_client_level, !news.is_empty());
        told.last_volume = state.volumes().last_key_value().map(|(id, _)| *id).unwrap_or_default();
        if std::mem::replace(&mut told.revision, state.revision()) != state.revision() {
            told.tables.retain(|id, _| state.volumes().get(id).as_ref().is_some_and(is_hosted));
        }
        told.tables.extend(response.tables.iter().map(|table| (VolumeId(table.volume), Assigned::new(table))));
        response
    }
}

/// Order to a node to drop a volume that is deleted, or the replica of a table that nobody needs there any more.
fn drop_order(state: &ClusterState, id: VolumeId, info: &VolumeInfo, node: NodeId) -> Option<VolumeDrop> {
    let replica = match info.state {
        VolumeState::Deleting if info.drop_pending.contains(&node) => None,
        VolumeState::Creating | VolumeState::Active if info.replicas.dropping().contains(&node) => {
            Some(info.replicas.on(node)?)
        }
        _ => return None,
    };
    let claim = replica.map_or(Claim::DropVolume, Claim::DropReplica);
    let incarnation = replica.map_or(Incarnation::FIRST, |_| info.incarnation);
    let mac = state.secret().map(|secret| secret.prove(id, incarnation, claim));
    Some(VolumeDrop {
        volume: id.0,
        incarnation: incarnation.0,
        mac: mac.map(|mac| mac.to_vec()).unwrap_or_default().into(),
        replica: replica.unwrap_or_default().0,
    })
}
