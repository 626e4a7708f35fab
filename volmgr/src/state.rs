//! The cluster as the volume manager knows it for good: nodes, disks, volumes, groups, drops. Pure and deterministic.
//!
//! Every change is one entry of Raft group 1, applied here. What only heartbeats know (liveness, free space) is no
//! part of it; a decision that used such knowledge carries it in its command, and apply checks what must hold whatever
//! was proposed. A refused command leaves the state as it was. Ids ascend and are never reused (R3).

mod adoption;
mod audit;
mod group_map;
mod groups;
mod healing;
mod history;
mod index;
mod issues;
mod nodes;
mod persist;
mod refusal;
mod replicas;
mod roster;
mod security;
mod settings;
mod shared;
mod storage;
mod stores;
mod tasks;
mod volmgrs;
mod volume_keys;
mod volume_map;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use group_map::Groups;
use groups::DiskSets;
pub(crate) use groups::{group_of, group_record};
pub(crate) use healing::{HOST_GRACE_MS_INITIAL, HealingSettings, SCRUB_PERIOD_MS_INITIAL};
pub(crate) use nodes::check_label;
pub(crate) use refusal::{Refusal, RefusalKind, SecurityRefusal};
pub(crate) use replicas::Replicas;
pub(crate) use shared::{Interner, Shared};
pub(crate) use storage::{code_of, domain_number};
pub(crate) use tasks::{Task, Tasks};
pub(crate) use volmgrs::Volmgrs;
use volume_map::Volumes;
pub(crate) use volumes::add_former_name;
pub use volumes::check_volume_name;

use holdfast_common::{
    ClusterId, DiskId, Epoch, FormatNonce, GroupId, Incarnation, NodeId, RaftGroupId, Uncompared, VolumeId,
};

use holdfast_common::proof::ClusterSecret;
use holdfast_erasure::CodeMode;
use holdfast_proto::cluster::cluster_command::Op;
use holdfast_proto::cluster::{
    ClusterCommand, ClusterReply, DiskRecord, Initialise, Maintenance, MinimumLevels, RemoveNode,
};
use holdfast_proto::control::{FailureDomain, Role, VolumeState};
use holdfast_proto::node::DiskLocation;
use holdfast_proto::storage::Storage;

/// Version of [`ClusterCommand`] that this code writes and understands.
pub(crate) const COMMAND_VERSION: u32 = 1;
/// Version of a command that creates a volume with a `Storage`. An older build stops at it, instead of creating a plain volume.
pub(crate) const STORAGE_COMMAND_VERSION: u32 = 2;
/// Node id of the first volume manager; those of other nodes start above.
pub(crate) const VOLMGR_NODE: NodeId = NodeId(1);
/// The volume manager's own Raft group; volume ids, which name Raft groups too, start above.
pub(crate) const VOLMGR_GROUP: RaftGroupId = RaftGroupId(1);

/// The first volume id.
const FIRST_VOLUME: u64 = VOLMGR_GROUP.0 + 1;

/// A command that a correct volume manager never proposes, or one of a newer version: the replica stops (R26).
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BrokenCommand {
    /// Not a command at all.
    #[error("an entry is not a cluster command")]
    Undecodable,
    /// Written by a newer program.
    #[error("unsupported command version {0}")]
    UnknownVersion(u32),
    /// Written by a newer program, or empty.
    #[error("unsupported command type")]
    UnknownKind,
    /// A log of one cluster in the directory of another.
    #[error("the log initialises cluster {got}, but the state belongs to cluster {have}")]
    OtherCluster {
        /// Cluster of the state.
        have: ClusterId,
        /// Cluster of the command.
        got: ClusterId,
    },
    /// An initialise command with an id or a secret of a wrong length.
    #[error("the initialising command is malformed")]
    MalformedInitialise,
}

/// A node as it was registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// It never changes.
    pub role: Role,
    /// Address that it listens on, host:port.
    pub address: String,
    /// Raised at each of its starts (R28).
    pub generation: u64,
    /// Of a datanode.
    pub disks: BTreeMap<DiskId, DiskRecord>,
    /// Drawn when it was formatted; names it before it has an id.
    pub format_nonce: FormatNonce,
    /// Declared gone for good, and not started since.
    pub removed: bool,
    /// Of a metanode that is to have no tables, or a volume manager whose host is to lose its admin credential with its removal.
    pub leaving: bool,
    /// Its latest planned outage, which may be over.
    pub maintenance: Option<Maintenance>,
    /// Where it stands, as people said.
    pub labels: Labels,
    /// Where its disks were last seen.
    pub disk_locations: BTreeMap<DiskId, DiskLocation>,
}

/// Where a node stands; empty where nobody said.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Labels {
    /// Zone, as of power, network or place.
    pub zone: String,
    /// Rack in it.
    pub rack: String,
    /// Host in that; without it the host of the node's address.
    pub host: String,
}

/// One member of a block group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    /// Disk that keeps its shards.
    pub disk: DiskId,
    /// Node that the disk is in.
    pub node: NodeId,
}

/// A block group as far as the volume manager follows it; the table owns what became of it (R12).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupInfo {
    /// One for each slot: the one it was made with, or the last one that got all its shards.
    pub members: Vec<Member>,
    /// Epoch of the group in its table when the last of them had got everything; 0: none was replaced.
    pub replaced: Epoch,
    /// The number of its layout in the volume's `Storage`.
    pub layout: u32,
}

/// A volume as it was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeInfo {
    /// Life of its table (R3).
    pub incarnation: Incarnation,
    /// Unique among the volumes that are not being deleted.
    pub name: String,
    /// Creating, active or being deleted.
    pub state: VolumeState,
    /// The k + m of its first layout.
    pub code: CodeMode,
    /// That code was asked for. Releases up to 0.3.0 did not record this.
    pub is_code_chosen: bool,
    /// Its layouts and classes, always valid. Version 0 stands for none.
    pub storage: Shared<Storage>,
    /// Most logical bytes mapped; 0: no quota.
    pub quota_bytes: u64,
    /// Whether mounts use asynchronous directory operations by default.
    pub async_dirs: bool,
    /// Whether its table last reported that it has Object Locks, or can get one.
    pub has_locks: bool,
    /// Former names: the earliest, as an id alone could be that of a volume in another cluster, and one for each pattern that it has left.
    pub first_names: Vec<String>,
    /// For each layout, the domain that no two members of a block group share, as long as there are enough.
    pub failure_domains: Vec<FailureDomain>,
    /// Metanodes that host its table.
    pub replicas: Shared<Replicas>,
    /// First id of a block group that was not given out.
    pub next_group: GroupId,
    /// Its block groups, except retired ones.
    pub groups: Groups,
    /// They need no disks. Their last members are kept, because a restored table may use them again.
    pub retired_groups: Groups,
    /// Wall time of its creation, nanoseconds since the epoch.
    pub created_ns: i64,
    /// Orders the versions of its settings and its wrapped key.
    pub changed_ns: i64,
    /// Random number of the request that made, restored or deleted it: a repetition is answered alike.
    pub request: u64,
    /// While it is deleted: nodes that have not confirmed yet.
    pub drop_pending: BTreeSet<NodeId>,
}

/// State of the cluster: what the volume manager's log says, and nothing else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterState {
    cluster: Option<ClusterId>,
    secret: Option<ClusterSecret>,
    next_node: u64,
    next_disk: u64,
    next_volume: u64,
    nodes: BTreeMap<NodeId, NodeState>,
    disk_labels: BTreeMap<DiskId, String>,
    volumes: Volumes,
    /// Follows from the volumes.
    disk_sets: DiskSets,
    revision: Uncompared<u64>,
    healing: HealingSettings,
    shutdown_nodes: Vec<holdfast_proto::cluster::NodeStart>,
    tasks: Tasks,
    history: history::History,
    volmgrs: Volmgrs,
    minimum_levels: MinimumLevels,
    security: security::Security,
}

impl Default for ClusterState {
    fn default() -> Self {
        Self {
            cluster: None,
            secret: None,
            next_node: VOLMGR_NODE.0 + 1,
            next_disk: 1,
            next_volume: FIRST_VOLUME,
            nodes: BTreeMap::new(),
            disk_labels: BTreeMap::new(),
            volumes: Volumes::default(),
            disk_sets: DiskSets::default(),
            revision: Uncompared(0),
            healing: HealingSettings::default(),
            shutdown_nodes: Vec::new(),
            tasks: Tasks::default(),
            history: Default::default(),
            volmgrs: Volmgrs::default(),
            minimum_levels: MinimumLevels::default(),
            security: Default::default(),
        }
    }
}

impl ClusterState {
    /// Applies one command and answers its proposer; a refusal is an answer, and changes nothing.
    ///
    /// # Errors
    /// [`BrokenCommand`]: the replica must stop.
    pub fn apply(&mut self, command: ClusterCommand) -> Result<ClusterReply, BrokenCommand> {
        if !(COMMAND_VERSION..=STORAGE_COMMAND_VERSION).contains(&command.version) {
            return Err(BrokenCommand::UnknownVersion(command.version));
        }
        let op = command.op.ok_or(BrokenCommand::UnknownKind)?;
        let scope = history::Scope::of(&op);
        let revises = matches!(scope, history::Scope::Keys(_))
            || !matches!(op, Op::CreateVolume(_) | Op::ActivateVolume(_) | Op::AllocateGroups(_) | Op::Security(_));
        self.revision.0 += u64::from(revises);
        let result = match op {
            Op::Initialise(initialise) => return self.initialise(&initialise),
            Op::RegisterNode(register) => self.register_node(register),
            Op::CreateVolume(create) => self.create_volume(create, command.time_ns),
            Op::ActivateVolume(activate) => Ok(self.activate_volume(&activate)),
            Op::SetVolume(set) => self.set_volume(set),
            Op::ChangeStorage(change) => self.change_storage(change),
            Op::LabelDisks(label) => self.label_disks(&label),
            Op::RetireGroups(retire) => Ok(self.retire_groups(&retire)),
            Op::DeleteVolume(delete) => self.delete_volume(&delete),
            Op::ConfirmDrops(confirm) => Ok(self.confirm_drops(&confirm)),
            Op::AllocateGroups(allocate) => self.allocate_groups(allocate),
            Op::ReplaceMember(replace) => self.replace_member(&replace),
            Op::SetHealing(set) => Ok(self.set_healing(&set)),
            Op::RemoveNode(RemoveNode { node: 0, disk }) => self.remove_disk(DiskId(disk)),
            Op::RemoveNode(RemoveNode { node, .. }) => self.remove_node(NodeId(node)),
            Op::StartDrain(start) => self.start_drain(&start, command.time_ns),
            Op::EndTask(end) => self.end_task(&end, command.time_ns),
            Op::LabelNode(label) => self.label_node(label),
            Op::MoveTable(to) => self.move_table(&to),
            Op::RenewNode(renew) => self.renew_node(&renew),
            Op::RenewReplica(key) => Ok(self.renew_replica(&key)),
            Op::RestoreVolume(restore) => self.restore_volume(&restore),
            Op::Reconcile(it) => self.reconcile(it.step.ok_or(BrokenCommand::UnknownKind)?, command.time_ns),
            Op::EndMove(end) => Ok(self.end_move(&end)),
            Op::ChooseVolmgrs(choose) => self.choose_volmgrs(&choose),
            Op::EndVolmgrChange(end) => Ok(self.end_volmgr_change(end.plan)),
            Op::RequireLevels(levels) => Ok(self.require_levels(levels)),
            Op::Security(security) => {
                let change = security.change.ok_or(BrokenCommand::UnknownKind)?;
                self.security.amend(&change, security.is_erased, security.voids_tokens);
                self.security.advance_clock(command.time_ns, security.reading);
                let issues = self.issues_of(&change, security.by);
                let changed = self.change_security(change, command.time_ns / 1_000_000_000);
                changed.inspect(|_| self.note_issues(issues)).map_err(Refusal::from)
            }
        };
        if let Some(record) = command.audit.filter(|_| result.is_ok()) {
            self.security.record(record);
        }
        if let Ok(reply) = &result {
            self.note_change(&scope, reply, command.time_ns);
        }
        self.volumes.finish_edits();
        Ok(result.unwrap_or_else(|refusal| ClusterReply {
            refusal: refusal.kind() as u32,
            detail: refusal.to_string(),
            ..ClusterReply::default()
        }))
    }

    /// Counts commands since this state was read, except those that a new volume takes. While it stays the same, no volume that was there is assigned
    /// otherwise, moves or is dropped: nobody has to look at them all.
    pub(crate) fn revision(&self) -> u64 {
        self.revision.0
    }

    fn initialise(&mut self, command: &Initialise) -> Result<ClusterReply, BrokenCommand> {
        let cluster = ClusterId(command.cluster[..].try_into().map_err(|_| BrokenCommand::MalformedInitialise)?);
        let secret = ClusterSecret(command.secret[..].try_into().map_err(|_| BrokenCommand::MalformedInitialise)?);
        match self.cluster {
            Some(have) if have != cluster => return Err(BrokenCommand::OtherCluster { have, got: cluster }),
            Some(_) => {}
            None => {
                self.cluster = Some(cluster);
                self.secret = Some(secret);
                self.healing.host_grace_ms = command.host_grace_ms;
                self.healing.scrub_period_ms = command.scrub_period_ms;
            }
        }
        Ok(ClusterReply::default())
    }

    /// Never lowers a minimum: a proposal may come late, or twice.
    fn require_levels(&mut self, MinimumLevels { nodes, clients }: MinimumLevels) -> ClusterReply {
        let former = self.minimum_levels;
        self.minimum_levels = MinimumLevels { nodes: former.nodes.max(nodes), clients: former.clients.max(clients) };
        ClusterReply::default()
    }

    /// Lowest protocol levels that the cluster admits.
    pub(crate) fn minimum_levels(&self) -> MinimumLevels {
        self.minimum_levels
    }

    /// Id of the cluster, once initialised.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// The secret of its nodes, once initialised.
    #[must_use]
    pub fn secret(&self) -> Option<&ClusterSecret> {
        self.secret.as_ref()
    }

    /// Every node, by id.
    #[must_use]
    pub fn nodes(&self) -> &BTreeMap<NodeId, NodeState> {
        &self.nodes
    }

    /// Every volume, by id, those being deleted too.
    #[must_use]
    pub fn volumes(&self) -> &Volumes {
        &self.volumes
    }

    /// The volume of this name that is not being deleted.
    #[must_use]
    pub fn volume_named(&self, name: &str) -> Option<(VolumeId, &VolumeInfo)> {
        self.volumes.named(name)
    }

    /// Count of tables by metanode.
    #[must_use]
    pub fn tables_per_node(&self) -> BTreeMap<NodeId, u64> {
        self.volumes.indexes.tables_per_node.clone()
    }

    /// The volume of this id and incarnation.
    ///
    /// # Errors
    /// [`Refusal::NoSuchVolumeId`].
    pub fn volume_of(&self, volume: VolumeId, incarnation: Incarnation) -> Result<&VolumeInfo, Refusal> {
        let found = self.volumes.get(&volume).filter(|info| info.incarnation == incarnation);
        found.ok_or(Refusal::NoSuchVolumeId(volume))
    }

    /// Nodes of a role, by id.
    pub fn nodes_of(&self, role: Role) -> impl Iterator<Item = (NodeId, &NodeState)> {
        self.nodes.iter().filter(move |(_, node)| node.role == role).map(|(id, node)| (*id, node))
    }

    /// Addresses of all volume managers, members or not. One that was taken out finds its successors by them: no heartbeat may have
    /// named these.
    #[must_use]
    pub fn volmgr_addresses(&self) -> Vec<String> {
        self.nodes_of(Role::Volmgr).map(|(_, node)| node.address.clone()).collect()
    }
}

#[cfg(test)]
mod tests;
