//! State and soft state put together: what placement chooses from, and what answers show.

mod layouts;
mod losses;
pub(super) mod maintenance;
mod remainder;
mod slots;
mod stores;
mod survival;
mod volumes;

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use holdfast_common::limits::BROKEN_PATHS_MAX;
use holdfast_common::{DiskId, NodeId};
use holdfast_proto::control::{
    Disk, DiskDoubt, DiskLabel, Endpoint, Healing, Node, Role, Task, VolmgrPart, VolumeState,
};
use holdfast_proto::network::BrokenPath;
use holdfast_proto::storage::Layout;

use super::facts::Facts;
use super::identity::Identity;
use super::queries::{host_of, place_of};
use super::reports::Reports;
use crate::capacity::{self, DiskSpace};
use crate::loss::Losses;
use crate::placement::{Candidate, Place, Readiness, Seat, TableCandidate};
use crate::state::{ClusterState, NodeState};
use crate::survival::Domains;

/// The cluster at one moment: the state, with what heartbeats added.
pub(super) struct View<'a> {
    me: Identity,
    reports: &'a Reports,
    state: &'a ClusterState,
    now_ms: u64,
    wall_ns: i64,
    alive: BTreeSet<NodeId>,
    /// See [`maintenance`].
    excused: BTreeSet<NodeId>,
    spaces: Vec<DiskSpace>,
    losses: Losses,
    leaving: BTreeSet<DiskId>,
    /// Those of them that tables may still need.
    emptying: BTreeSet<DiskId>,
    cache: Cache<'a>,
}

/// Values that a view computes on first use, once for all volumes.
#[derive(Default)]
struct Cache<'a> {
    supplies: RefCell<Vec<(Layout, layouts::Supply)>>,
    host_limits: RefCell<Vec<(Layout, Option<usize>)>>,
    places: OnceCell<BTreeMap<NodeId, Place<'a>>>,
    serving_disks: OnceCell<BTreeSet<DiskId>>,
    domains: OnceCell<BTreeMap<(NodeId, DiskId), Domains>>,
    client_volmgrs: OnceCell<Vec<String>>,
}

impl<'a> View<'a> {
    pub(super) fn new(Facts { me, reports, state, now }: Facts<'a>) -> Self {
        let (nodes, now_ms) = (state.nodes().keys().copied(), now.ms());
        let alive = nodes.filter(|node| reports.liveness.is_alive(now_ms, *node)).collect();
        let (wall_ns, (excused, spaces, losses, cache)) = (now.wall_ns, Default::default());
        let (leaving, emptying) = (state.leaving_disks(), state.emptying_disks());
        let mut view =
            Self { me, reports, state, now_ms, wall_ns, alive, excused, spaces, losses, leaving, emptying, cache };
        view.spaces = view.disk_spaces();
        view.excused = view.find_excused();
        view.losses = view.judge_losses();
        view
    }

    pub(super) fn is_alive(&self, node: NodeId) -> bool {
        self.alive.contains(&node)
    }

    /// A node's disks as it reported them last; as registered until its first report. A disk that a node no longer
    /// reports is away: it may have been started without it. One that was removed, or whose node was, failed.
    fn disks_of(&self, id: NodeId, node: &NodeState) -> Vec<Disk> {
        let reported = self.reports.disks.of(id);
        let registered = node.disks.iter().map(|(disk, known)| {
            if node.removed || known.removed {
                return Disk { disk: disk.0, ..Disk::default() };
            }
            let found = reported.map(|all| all.disks.iter().find(|r| r.disk == disk.0));
            match found {
                Some(Some(report)) => *report,
                Some(None) => Disk { disk: disk.0, healthy: false, away: true, ..Disk::default() },
                None => Disk {
                    disk: disk.0,
                    healthy: true,
                    total_bytes: known.total_bytes,
                    available_bytes: known.available_bytes,
                    file_system: known.file_system,
                    ..Disk::default()
                },
            }
        });
        registered.collect()
    }

    /// Disks that their node said are out of service.
    pub(super) fn failed_disks(&self) -> BTreeSet<DiskId> {
        let disks = self.state.nodes_of(Role::Datanode).flat_map(|(id, node)| self.disks_of(id, node));
        disks.filter(|disk| !disk.healthy).map(|disk| DiskId(disk.disk)).collect()
    }

    fn disk_spaces(&self) -> Vec<DiskSpace> {
        let mut spaces = Vec::new();
        for (id, node) in self.state.nodes_of(Role::Datanode) {
            let (alive, host) = (self.is_alive(id), host_of(&node.address));
            let healthy = self.disks_of(id, node).into_iter().filter(|disk| disk.healthy);
            spaces.extend(healthy.map(|disk| DiskSpace {
                disk: DiskId(disk.disk),
                node: id,
                host: host.to_owned(),
                file_system: disk.file_system,
                available_bytes: disk.available_bytes,
                used_bytes: disk.used_bytes,
                takes_data: alive && !self.leaving.contains(&DiskId(disk.disk)),
            }));
        }
        spaces
    }

    /// Settings of healing, and what keeps it back.
    pub(super) fn healing(&self, balance: Option<Task>) -> Healing {
        let settings = self.state.healing();
        let held_back = self.losses.held_back.as_ref().map(ToString::to_string);
        let balance = balance.filter(|_| !settings.balance_off);
        Healing {
            grace_ms: settings.grace_ms(),
            host_grace_ms: settings.host_grace_ms,
            hosts_without_space: self.hosts_without_space(),
            paused: settings.paused,
            shutdown: self.state.is_shutting_down(),
            held_back: held_back.unwrap_or_default(),
            scrub_period_ms: settings.scrub_period_ms(),
            balancing: balance.is_some(),
            balance,
            balance_off: settings.balance_off,
            share_percent: settings.share_percent(),
            scrub_round: settings.scrub_round,
        }
    }

    /// Part of its time that healing may take on a datanode while clients are busy there: those whose disks are one have the part of one.
    pub(super) fn share_percent(&self, node: NodeId) -> u32 {
        let sharers = u32::try_from(capacity::sharers_count(&self.spaces, node)).unwrap_or(u32::MAX);
        match self.state.healing().share_percent() {
            100 => 100,
            percent => (percent / sharers).max(1),
        }
    }

    /// The disks in service that are not given up, for [`crate::placement::place_groups`].
    pub(super) fn group_candidates(&self) -> Vec<Candidate> {
        let mut candidates = self.all_candidates();
        candidates.retain(|candidate| !self.losses.lost.contains(&candidate.disk));
        candidates
    }

    /// The same with the disks that were given up because their nodes are silent.
    pub(super) fn all_candidates(&self) -> Vec<Candidate> {
        let own = capacity::own_space(&self.spaces);
        let groups = self.state.groups_per_disk();
        let candidate = |space: &DiskSpace| Candidate {
            disk: space.disk,
            node: space.node,
            free_bytes: own.get(&space.disk).copied().unwrap_or(0),
            used_bytes: space.used_bytes,
            groups_count: groups.get(&space.disk).copied().unwrap_or(0),
            readiness: match (space.takes_data, self.is_alive(space.node)) {
                (true, _) => Readiness::Ready,
                (false, true) => Readiness::Leaving,
                (false, false) => Readiness::Silent,
            },
        };
        self.spaces.iter().map(candidate).collect()
    }

    /// The disks that can take a slot, for [`crate::placement::replace_member`]. Their nodes were heard: what a start takes for granted
    /// is not enough, because shards are sent there at once.
    pub(super) fn slot_candidates(&self) -> Vec<Candidate> {
        let is_heard = |node| self.reports.liveness.is_heard(self.now_ms, node);
        let mut candidates = self.group_candidates();
        candidates.retain(|c| is_heard(c.node) && !self.reports.disks.is_full(c.disk));
        candidates
    }

    /// The disks that slots may move to for balance, and from; `None` while something else is to be mended or emptied first, or people want
    /// no balance.
    pub(super) fn seats(&self) -> Option<Vec<Seat>> {
        // A volume whose restore was left unfinished mends nothing, however long the others wait.
        let members = || self.state.members_of(|state| state == VolumeState::Active);
        let is_needed = |disks: &BTreeSet<DiskId>| !disks.is_empty() && !disks.is_disjoint(&members());
        let is_held_back =
            self.state.healing().balance_off || self.losses.held_back.is_some() || !self.losses.waiting.is_empty();
        if is_held_back || is_needed(&self.losses.lost) || is_needed(&self.leaving) {
            return None;
        }
        let sizes = capacity::own_size(&self.spaces);
        let mut candidates = self.group_candidates();
        candidates.retain(|candidate| candidate.readiness == Readiness::Ready);
        let seat = |candidate: Candidate| {
            // A full disk gives, and takes nothing.
            let is_full = self.reports.disks.is_full(candidate.disk);
            let free_bytes = if is_full { 0 } else { candidate.free_bytes };
            let size_bytes = sizes.get(&candidate.disk).copied().unwrap_or(0);
            Seat { candidate: Candidate { free_bytes, ..candidate }, size_bytes }
        };
        Some(candidates.into_iter().map(seat).collect())
    }

    /// Where all nodes stand.
    pub(super) fn places(&self) -> &BTreeMap<NodeId, Place<'a>> {
        self.cache.places.get_or_init(|| self.state.nodes().iter().map(|(id, node)| (*id, place_of(node))).collect())
    }

    /// Metanodes that may get tables, for [`crate::placement::place_table`].
    pub(super) fn table_candidates(&self) -> Vec<TableCandidate> {
        let tables = self.state.tables_per_node();
        self.state
            .nodes_of(Role::Metanode)
            .filter(|(_, known)| !known.leaving && !known.removed)
            .map(|(node, _)| TableCandidate {
                node,
                tables_count: tables.get(&node).copied().unwrap_or(0),
                alive: self.is_alive(node),
            })
            .collect()
    }

    pub(super) fn host_of(&self, node: NodeId) -> &str {
        self.state.nodes().get(&node).map_or("", |known| host_of(&known.address))
    }

    pub(super) fn endpoint(&self, node: NodeId) -> Endpoint {
        let address = self.state.nodes().get(&node).map(|n| n.address.clone()).unwrap_or_default();
        let disks = self.state.nodes().get(&node).map(|known| self.disks_of(node, known)).unwrap_or_default();
        let failed = disks.iter().filter(|disk| !disk.healthy).map(|disk| disk.disk);
        let full = disks.iter().filter(|disk| disk.healthy && self.reports.disks.is_full(DiskId(disk.disk)));
        let lost = disks.iter().filter(|disk| self.losses.lost.contains(&DiskId(disk.disk)));
        let generation = self.reports.disks.of(node).map_or(0, |reported| reported.generation);
        let doubt = |disk: &Disk| DiskDoubt {
            disk: disk.disk,
            generation,
            damage_count: self.reports.disk_details.doubt_count(node, disk),
        };
        Endpoint {
            node: node.0,
            address,
            zone: self.state.nodes().get(&node).map(|known| known.labels.zone.clone()).unwrap_or_default(),
            alive: self.is_alive(node),
            failed_disks: failed.collect(),
            full_disks: full.map(|disk| disk.disk).collect(),
            lost_disks: lost.map(|disk| disk.disk).collect(),
            doubts: disks.iter().map(doubt).collect(),
            leaving_disks: self.leaving_of(&disks),
            slow_disks: self.slow_of(&disks),
        }
    }

    fn slow_of(&self, disks: &[Disk]) -> Vec<u64> {
        let is_slow = |disk: &u64| self.reports.disks.is_slow(self.now_ms, *disk);
        disks.iter().filter(|disk| disk.healthy).map(|disk| disk.disk).filter(is_slow).collect()
    }

    fn leaving_of(&self, disks: &[Disk]) -> Vec<u64> {
        disks.iter().map(|disk| disk.disk).filter(|disk| self.leaving.contains(&DiskId(*disk))).collect()
    }

    pub(super) fn endpoints(&self) -> Vec<Endpoint> {
        let nodes = self.state.nodes().iter().filter(|(_, node)| node.role != Role::Volmgr);
        nodes.map(|(id, _)| self.endpoint(*id)).collect()
    }

    pub(super) fn node_of(&self, id: NodeId) -> Option<Node> {
        self.state.nodes().get(&id).map(|node| self.node(id, node, &self.state.member_disks()))
    }

    /// All nodes but those that are gone and on which nothing depends any more.
    pub(super) fn nodes(&self) -> Vec<Node> {
        let members = self.state.member_disks();
        let mut nodes: Vec<Node> = self.state.nodes().iter().map(|(id, node)| self.node(*id, node, &members)).collect();
        nodes.retain(|node| !node.removed || !node.member_disks.is_empty());
        nodes
    }

    fn node(&self, id: NodeId, node: &NodeState, members: &BTreeSet<DiskId>) -> Node {
        // The record alone does not know what tables still need of a disk that is being emptied.
        let is_needed = |disk: &DiskId| members.contains(disk) || self.emptying.contains(disk);
        let needed = node.disks.keys().copied().filter(is_needed).map(|disk| disk.0);
        let mut disks = self.disks_of(id, node);
        // Of those that are gone only the ones on which something still depends.
        disks.retain(|disk| is_needed(&DiskId(disk.disk)) || !node.disks[&DiskId(disk.disk)].removed);
        let lost = disks.iter().map(|disk| disk.disk).filter(|disk| self.losses.lost.contains(&DiskId(*disk)));
        let removed =
            disks.iter().map(|disk| disk.disk).filter(|disk| node.removed || node.disks[&DiskId(*disk)].removed);
        let label =
            |&Disk { disk, .. }| Some(DiskLabel { disk, label: self.state.disk_labels().get(&DiskId(disk))?.clone() });
        let excused_ms = self.maintenance_left_ms(node).filter(|_| self.is_excused(id));
        Node {
            disk_labels: disks.iter().filter_map(label).collect(),
            disk_details: self.reports.disk_details.shown(self.now_ms, id, node),
            lost_disks: lost.collect(),
            leaving_disks: self.leaving_of(&disks),
            lost_in_ms: self.lost_in_ms(id, &disks).map(|ms| ms.max(excused_ms.unwrap_or(0))),
            maintenance_left_ms: self.maintenance_left_ms(node),
            is_excused: self.is_excused(id),
            removed: node.removed,
            removed_disks: removed.collect(),
            clock: self.reports.clocks.offset_of(id, self.me.node),
            leaving: node.leaving,
            files: self.reports.nodes.files.get(&id).copied(),
            part: self.part_of(id).into(),
            slow_disks: self.slow_of(&disks),
            cut_off_clients_count: self.cut_off_clients_count(&disks),
            broken_paths: self.broken_paths_to(id),
            node: id.0,
            role: node.role as i32,
            address: node.address.clone(),
            alive: self.is_alive(id),
            generation: node.generation,
            disks,
            last_seen_ms_ago: self.reports.liveness.silent_ms(self.now_ms, id),
            member_disks: needed.collect(),
            zone: node.labels.zone.clone(),
            rack: node.labels.rack.clone(),
            host: place_of(node).host.to_owned(),
            build: self.reports.builds.build_of(id, node).and_then(|it| it.name.clone()),
            protocol_level: self.reports.builds.protocol_level_of(id, node),
            unready: self.is_unready(id, node),
            has_lost_log: self.reports.liveness.has_lost_log(self.now_ms, id),
            unheard: !self.reports.liveness.was_heard(id),
        }
    }

    /// Part of a volume manager; the answer comes from the one that leads.
    fn part_of(&self, node: NodeId) -> VolmgrPart {
        match self.state.volmgrs().has(node) {
            true if node == self.me.node => VolmgrPart::Leader,
            true => VolmgrPart::Member,
            false => VolmgrPart::Waiting,
        }
    }

    /// An offline node needs no other reason, and the reports of one are outdated.
    fn broken_paths_to(&self, node: NodeId) -> Vec<BrokenPath> {
        let online = self.reports.nodes.broken_paths.iter().filter(|(from, _)| self.is_alive(**from));
        let of_nodes = online.flat_map(|(from, paths)| paths.iter().map(|path| (from.0, path)));
        let of_clients = self.reports.leaders.broken_paths.values().flatten().map(|path| (0, path));
        let paths = of_nodes.chain(of_clients).filter(|(_, path)| path.to_node == node.0 && self.is_alive(node));
        paths.take(BROKEN_PATHS_MAX).map(|(from_node, path)| BrokenPath { from_node, ..path.clone() }).collect()
    }

    /// Clients that do not reach some of these disks, as the leaders of their volumes have heard. One that is out of service, or slow, needs no other
    /// reason.
    fn cut_off_clients_count(&self, disks: &[Disk]) -> u32 {
        let unreached = self.reports.leaders.unreached.values().flatten();
        let (slow, mut by_disk) = (self.slow_of(disks), BTreeMap::<DiskId, u32>::new());
        let is_well = |id: u64| disks.iter().any(|disk| disk.disk == id && disk.healthy) && !slow.contains(&id);
        for of_disk in unreached.filter(|of_disk| is_well(of_disk.disk)) {
            *by_disk.entry(DiskId(of_disk.disk)).or_default() += of_disk.clients_count;
        }
        by_disk.into_values().max().unwrap_or(0)
    }
}
