//! Planned outages. A node in maintenance is *excused* while nothing else has failed: its data and tables then stay where they are.

use std::collections::BTreeSet;

use holdfast_common::limits::MAINTENANCE_MS_MAX;
use holdfast_common::{DiskId, NodeId};
use holdfast_proto::cluster::Maintenance;
use holdfast_proto::control::{Role, VolmgrPart};

use super::View;
use crate::manager::denial::Denial;
use crate::manager::facts::Facts;
use crate::manager::levels::require_level;
use crate::state::NodeState;

const MAINTENANCE_LEVEL: u32 = 8;
const MILLISECOND_NS: i64 = 1_000_000;

/// A maintenance that begins now.
pub(in crate::manager) fn period(facts: Facts<'_>, duration_ms: u64) -> Result<Maintenance, Denial> {
    // An earlier window proves the level. Its nodes may be stopped, and unknown to a new leader.
    if facts.state.nodes().values().all(|it| it.maintenance.is_none()) {
        require_level(facts, MAINTENANCE_LEVEL, "maintenance windows")?;
    }
    let (begun_ns, duration_ms) = (facts.now.wall_ns, duration_ms.min(MAINTENANCE_MS_MAX).cast_signed());
    Ok(Maintenance { begun_ns, until_ns: begun_ns.saturating_add(duration_ms * MILLISECOND_NS) })
}

impl View<'_> {
    /// A clock that is set back cannot prolong it by more than a minute.
    pub(super) fn maintenance_left_ms(&self, node: &NodeState) -> Option<u64> {
        let Maintenance { begun_ns, until_ns } = node.maintenance.filter(|_| !node.removed)?;
        let is_current = (begun_ns.saturating_sub(60_000 * MILLISECOND_NS)..until_ns).contains(&self.wall_ns);
        is_current.then(|| (until_ns.abs_diff(self.wall_ns)).div_ceil(MILLISECOND_NS.unsigned_abs()))
    }

    pub(super) fn find_excused(&self) -> BTreeSet<NodeId> {
        let nodes = || self.state.nodes().iter().filter(|(_, node)| !node.removed);
        let planned = nodes().filter(|(_, node)| self.maintenance_left_ms(node).is_some());
        let planned = BTreeSet::from_iter(planned.map(|(id, _)| *id));
        if planned.is_empty() {
            return planned;
        }
        let members = self.state.member_disks();
        let has_failed = |(id, node): (&NodeId, &NodeState)| {
            let mut needed = self.disks_of(*id, node).into_iter().filter(|it| members.contains(&DiskId(it.disk)));
            match (planned.contains(id), self.is_alive(*id), node.role) {
                (true, is_alive, _) => is_alive && needed.any(|it| !it.healthy && !it.away),
                (false, true, _) => needed.any(|it| !it.healthy),
                (false, false, Role::Datanode) => needed.next().is_some(),
                (false, false, Role::Volmgr) => self.part_of(*id) != VolmgrPart::Waiting,
                (false, false, _) => self.state.volumes().values().any(|it| it.replicas.has(*id)),
            }
        };
        if nodes().any(has_failed) { BTreeSet::new() } else { planned }
    }

    pub(in crate::manager) fn is_excused(&self, node: NodeId) -> bool {
        self.excused.contains(&node)
    }
}
