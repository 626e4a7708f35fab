//! The inputs of [`loss::judge`], and the consequences of its verdict.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use holdfast_common::{DiskId, NodeId};
use holdfast_proto::control::{Disk, Role};

use super::View;
use crate::capacity;
use crate::loss::{self, Datanode, Health, HeldBack, KnownDisk, Losses, Space};
use crate::manager::Sabotage;
use crate::manager::queries::place_of;
use crate::state::{HealingSettings, NodeState};

impl<'a> View<'a> {
    pub(super) fn judge_losses(&self) -> Losses {
        let is_quiet = self.state.nodes_of(Role::Datanode).all(|(id, node)| self.is_alive(id) || node.removed);
        // Only silence asks for them, and they are many to look through.
        let members = if is_quiet || self.me.sabotage == Sabotage::BrakeReleased {
            BTreeSet::new()
        } else {
            self.state.member_disks()
        };
        let known = |disk: Disk| KnownDisk {
            disk: DiskId(disk.disk),
            health: health_of(&disk),
            missed_ms: self.reports.liveness.missed_ms(self.now_ms, DiskId(disk.disk)),
        };
        let datanode = |(id, node): (NodeId, &'a NodeState)| Datanode {
            place: place_of(node),
            is_silent: !self.is_alive(id),
            is_excused: self.is_excused(id),
            absent_ms: self.reports.liveness.absent_ms(self.now_ms, id),
            holds_data: !node.removed && node.disks.keys().any(|disk| members.contains(disk)),
            disks: self.disks_of(id, node).into_iter().map(known).collect(),
        };
        let datanodes: Vec<_> = self.state.nodes_of(Role::Datanode).map(datanode).collect();
        let without_space = LazyCell::new(|| self.disks_without_space());
        loss::judge(&datanodes, &self.settings_of_losses(), |disk| !without_space.contains(&disk))
    }

    /// The settings by which disks are judged to be lost.
    fn settings_of_losses(&self) -> HealingSettings {
        let grace_ms = if self.me.sabotage == Sabotage::GraceSkipped { Some(0) } else { self.state.healing().grace_ms };
        HealingSettings { grace_ms, paused: self.state.is_healing_paused(), ..*self.state.healing() }
    }

    /// The disks whose slots would overfill the others with the same label in the same zone.
    fn disks_without_space(&self) -> BTreeSet<DiskId> {
        let (free, slots) = (capacity::own_space(&self.spaces), self.state.groups_per_disk());
        let used: BTreeMap<DiskId, u64> =
            self.spaces.iter().filter(|it| it.takes_data).map(|it| (it.disk, it.used_bytes)).collect();
        let mut pools: BTreeMap<_, (Space, Vec<DiskId>)> = BTreeMap::new();
        for (_, node) in self.state.nodes_of(Role::Datanode) {
            for disk in node.disks.keys() {
                let of = |all: &BTreeMap<DiskId, u64>| u128::from(all.get(disk).copied().unwrap_or(0));
                let (space, displaced) =
                    pools.entry((&node.labels.zone, self.state.disk_labels().get(disk))).or_default();
                if used.contains_key(disk) {
                    space.free_bytes += of(&free);
                    space.used_bytes += of(&used);
                    space.slots_count += of(&slots);
                } else if of(&slots) > 0 {
                    space.displaced_count += of(&slots);
                    displaced.push(*disk);
                }
            }
        }
        let total = |of: fn(&Space) -> u128| pools.values().map(|(space, _)| of(space)).sum::<u128>();
        let slot_bytes = total(|it| it.used_bytes) / total(|it| it.slots_count).max(1);
        let mut without_space = BTreeSet::new();
        for ((zone, _), (space, displaced)) in &pools {
            let of_zone = pools.iter().filter(|((other, _), _)| other == zone).map(|(_, (it, _))| *it);
            if !space.or_zone(of_zone).suffices(slot_bytes) {
                without_space.extend(displaced.iter().copied());
            }
        }
        without_space
    }

    pub(super) fn hosts_without_space(&self) -> Vec<String> {
        let waits = |node: &&NodeState| node.disks.keys().any(|disk| self.losses.waiting.get(disk) == Some(&None));
        let hosts: BTreeSet<&str> = self.state.nodes().values().filter(waits).map(|node| place_of(node).host).collect();
        hosts.into_iter().map(str::to_owned).collect()
    }

    /// The silent datanodes, while so much is silent that none is lost.
    fn in_outage(&self) -> Vec<(NodeId, &NodeState)> {
        let is_outage =
            matches!(self.losses.held_back, Some(HeldBack::ManySilent { .. } | HeldBack::DomainSilent { .. }));
        self.state.nodes_of(Role::Datanode).filter(|(id, _)| is_outage && !self.is_alive(*id)).collect()
    }

    /// Disks whose grace period has not begun, because their host or more is silent. Those that are still starting when that is over
    /// have their time from then on; those that were lost before stay lost.
    pub(in crate::manager) fn excused_disks(&self) -> Vec<DiskId> {
        let patience_ms = loss::patience_ms(self.state.healing());
        let disks =
            self.in_outage().into_iter().flat_map(|(_, node)| node.disks.keys()).chain(self.losses.waiting.keys());
        disks.copied().filter(|disk| self.reports.liveness.missed_ms(self.now_ms, *disk) <= patience_ms).collect()
    }

    /// The same for the host grace period of datanodes.
    pub(in crate::manager) fn excused_nodes(&self) -> Vec<NodeId> {
        let patience_ms = loss::host_patience_ms(self.state.healing()).unwrap_or(u64::MAX);
        let nodes = self.in_outage().into_iter().map(|(id, _)| id);
        nodes.filter(|id| self.reports.liveness.absent_ms(self.now_ms, *id) < patience_ms).collect()
    }

    /// Time after which a silent metanode's tables go to others; else that after which the first of a node's disks that are away, or silent with it, counts
    /// as lost.
    pub(super) fn lost_in_ms(&self, id: NodeId, disks: &[Disk]) -> Option<u64> {
        let is_silent = !self.is_alive(id);
        if is_silent && self.state.nodes().get(&id).is_some_and(|node| node.role == Role::Metanode) {
            return self.reports.metanode_lost_in_ms(self.now_ms, self.state, id);
        }
        if let Some(left_ms) = disks.iter().find_map(|disk| self.losses.waiting.get(&DiskId(disk.disk))) {
            return *left_ms;
        }
        let is_lost = |disk: &Disk| self.losses.lost.contains(&DiskId(disk.disk));
        let is_away = |disk: &&Disk| !is_lost(disk) && (is_silent || health_of(disk) == Health::Away);
        let missed = |disk: &Disk| self.reports.liveness.missed_ms(self.now_ms, DiskId(disk.disk));
        let longest_ms = disks.iter().filter(is_away).map(missed).max()?;
        let patience_ms = loss::patience_ms(self.state.healing());
        self.losses.held_back.is_none().then(|| patience_ms.saturating_sub(longest_ms))
    }
}

fn health_of(disk: &Disk) -> Health {
    match (disk.healthy, disk.away) {
        (true, _) => Health::Serving,
        (false, true) => Health::Away,
        (false, false) => Health::Failed,
    }
}
