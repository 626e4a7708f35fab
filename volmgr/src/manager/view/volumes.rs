//! Volumes, as people and metanodes are told of them.

use holdfast_common::proof::Claim;
use holdfast_common::{Incarnation, NodeId, VolumeId};
use holdfast_proto::control::{FailureDomain, Role, TableAssignment, Volume, VolumeState};
use holdfast_proto::stores::is_store;

use super::View;
use crate::manager::queries::volmgr_addresses;
use crate::placement::{Apart, Spread, is_crowded};
use crate::state::{ClusterState, GroupInfo, VolumeInfo, code_of};

impl View<'_> {
    /// False for a deleted volume that only removed nodes have yet to drop. Its record stays for the case that they return.
    pub(in crate::manager) fn is_listed(&self, info: &VolumeInfo) -> bool {
        let is_there =
            |node: &NodeId| is_store(node.0) || self.state.nodes().get(node).is_some_and(|known| !known.removed);
        info.state != VolumeState::Deleting || info.drop_pending.iter().any(is_there)
    }

    /// The members, then those that wait to be added, which forward requests. A mount asks only every few seconds: it must know a
    /// successor before the last member that it knows is replaced.
    fn volmgrs_for_clients(&self) -> Vec<String> {
        let waiting = self
            .state
            .nodes_of(Role::Volmgr)
            .filter(|(id, node)| !self.state.volmgrs().has(*id) && !node.removed && self.is_alive(*id));
        volmgr_addresses(self.state).into_iter().chain(waiting.map(|(_, node)| node.address.clone())).collect()
    }

    /// Without `held_back`, which the planner of replacements knows.
    pub(in crate::manager) fn volume(&self, id: VolumeId, info: &VolumeInfo) -> Volume {
        let report = self.reports.leaders.get(&(id, info.incarnation));
        let leader = self.reports.leader_of(self.now_ms, id, info);
        let rebuilding = report.map(|r| r.rebuilding()).unwrap_or_default();
        let report = report.map(|r| r.report()).unwrap_or_default();
        let (wounds, standard) = (self.wounds(info), info.layout(info.standard_layout()));
        let quota_left = match info.quota_bytes {
            0 => u64::MAX,
            quota => quota.saturating_sub(report.used_bytes),
        };
        Volume {
            survival: self.survival(id, info, &report),
            revoked: Vec::new(),
            volume: id.0,
            incarnation: info.incarnation.0,
            name: info.name.clone(),
            state: info.state as i32,
            data_shards: standard.data_shards,
            parity_shards: standard.parity_shards,
            quota_bytes: info.quota_bytes,
            async_dirs: info.async_dirs,
            first_names: info.first_names.clone(),
            metanodes: info.replicas.hosts().into_iter().map(|node| self.endpoint(node)).collect(),
            leader_node: leader.map_or(0, |node| node.0),
            used_bytes: report.used_bytes,
            available_bytes: self.supply(standard).available_bytes.min(quota_left),
            inodes_count: report.inodes_count,
            holds_count: report.holds_count,
            retained_bytes: report.retained_bytes,
            suspended_count: report.suspended_count,
            trash_count: report.trash_count,
            trash_bytes: report.trash_bytes,
            shortest_purge_s: report.shortest_purge_s,
            backups: report.backups.clone(),
            fullest_quotas: report.fullest_quotas.clone(),
            snapshots_count: report.snapshots_count,
            applied: report.applied,
            lagging_replicas: self.reports.lags.of(id, info, |node| self.is_alive(node)),
            groups_count: info.groups.len() as u64,
            created_ns: u64::try_from(info.created_ns).unwrap_or(0),
            cluster: self.me.cluster.to_string(),
            open_slots: report.open_slots,
            bare_groups: report.bare_groups.max(wounds.bare_groups),
            unreadable_groups: report.unreadable_groups.max(wounds.unreadable_groups),
            held_back: String::new(),
            unwritable: wounds.unwritable,
            failure_domain: info.failure_domain().into(),
            open_bytes: rebuilding.left_bytes(),
            rebuilt_bytes_per_s: rebuilding.bytes_per_s,
            volmgrs: self.cache.client_volmgrs.get_or_init(|| self.volmgrs_for_clients()).clone(),
            asleep: report.asleep,
            feature_level: report.feature_level,
            replicas_change: !self.reports.plans.is_whole(id, info),
            replicas_differ: self.reports.digests.differ(id, info),
            failed_entry: self.reports.digests.failed_entry(id, info),
            chunks: report.chunks,
            damaged: report.damaged,
            losses: report.losses,
            replications: report.replications,
            dedupe: report.dedupe,
            crowded_groups: self.crowded_groups(info),
            crowded_replicas: is_crowded(self.places(), info.table_domain(), info.replicas.wanted()),
            storage: info.explicit_storage(),
            usage: report.usage,
            conversion: report.conversion,
            layouts: (0..).take(info.storage.layouts.len()).map(|number| self.layout_status(info, number)).collect(),
            may_have_locks: self.state.history().is_kept().then_some(info.has_locks),
            replicas_count: u32::try_from(info.replicas.wanted().len()).unwrap_or(u32::MAX),
        }
    }

    /// Count of block groups that do not keep their layout's failure domain: labels have changed, disks have moved, or there were too few domains.
    fn crowded_groups(&self, info: &VolumeInfo) -> u64 {
        let is_crowded = |group: &&GroupInfo| match info.domain(group.layout) {
            FailureDomain::Disk | FailureDomain::Widest => false,
            domain => !Spread::new(self.places(), Apart::of(domain)).is_kept_by(&group.members),
        };
        info.local_groups().filter(is_crowded).count() as u64
    }

    /// Judges a volume's block groups by the disks that stand in their slots. Their table knows more.
    fn wounds(&self, info: &VolumeInfo) -> Wounds {
        let mut wounds = Wounds::default();
        if info.state == VolumeState::Deleting || info.groups.is_empty() {
            return wounds;
        }
        let serving = || self.spaces.iter().filter(|disk| self.is_alive(disk.node)).map(|disk| disk.disk).collect();
        let serving = self.cache.serving_disks.get_or_init(serving);
        for group in info.local_groups() {
            let gone = group.members.iter().filter(|it| !serving.contains(&it.disk)).count();
            let parity = usize::from(code_of(info.layout(group.layout)).m());
            wounds.bare_groups += u64::from(gone >= parity);
            wounds.unreadable_groups += u64::from(gone > parity);
        }
        wounds.unwritable = info.storage.current_layouts().any(|(number, _)| !info.is_writable(number, serving));
        wounds
    }

    /// Without the balancer's moves, and without the volume's key.
    pub(in crate::manager) fn assignment(&self, id: VolumeId, info: &VolumeInfo, node: NodeId) -> TableAssignment {
        let plan = info.replicas.plan();
        let storage = info.explicit_storage();
        let layouts = storage.iter().flat_map(|storage| &storage.layouts);
        TableAssignment {
            volume: id.0,
            incarnation: info.incarnation.0,
            name: info.name.clone(),
            replicas: info.replicas.wanted().iter().map(|node| node.0).collect(),
            data_shards: info.code.k().into(),
            parity_shards: info.code.m().into(),
            quota_bytes: info.quota_bytes,
            available_bytes: self.supply(info.layout(info.standard_layout())).available_bytes,
            layouts_available_bytes: layouts.map(|layout| self.supply(layout).available_bytes).collect(),
            storage,
            feature_level: self.reports.builds.feature_level(info),
            groups_count: info.given_groups_count(),
            moves: Vec::new(),
            founders: info.replicas.founders().iter().map(|node| node.0).collect(),
            plan: plan.number,
            saved: Some(Box::new(self.state.saved_volume(id, info))),
            voters: if plan.number > 0 { plan.voters.iter().map(|voter| voter.0).collect() } else { Vec::new() },
            former: info
                .replicas
                .on(node)
                .filter(|own| info.replicas.has(node) && !plan.voters.contains(own))
                .map_or(0, |own| own.0),
            volume_key: None,
            mac: superseding(self.state, id, info, node).unwrap_or_default().into(),
        }
    }
}

/// Condition of a volume's block groups.
#[derive(Default)]
struct Wounds {
    /// Those with as many members out of service as parity shards, or more.
    bare_groups: u64,
    /// Those with more.
    unreadable_groups: u64,
    /// No group of some class has members enough for new data.
    unwritable: bool,
}

/// Proof that a node's replica takes the place of an earlier one (R30); `None` if it can have had none.
fn superseding(state: &ClusterState, id: VolumeId, info: &VolumeInfo, node: NodeId) -> Option<Vec<u8>> {
    let own = info.replicas.on(node).filter(|own| own.earlier_count() > 0 || info.incarnation > Incarnation::FIRST)?;
    Some(state.secret()?.prove(id, info.incarnation, Claim::Supersede(own)).to_vec())
}
