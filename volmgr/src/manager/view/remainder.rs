//! A volume's redundancy without some nodes (decision 11). It visits each block group once, and no chunk.

use holdfast_common::{DiskId, NodeId, OrderedMap, OrderedSet, VolumeId};

use holdfast_proto::control::Remainder;

use super::View;
use crate::state::{NodeState, VolumeInfo, code_of};

/// The disks that are in service now.
#[derive(Default)]
struct Disks {
    stopping: OrderedSet<DiskId>,
    staying: OrderedSet<DiskId>,
    /// Those of nodes that are unready.
    doubtful: OrderedSet<DiskId>,
}

impl View<'_> {
    /// Whether a node cannot stand in for another, even if it counts as alive.
    pub(super) fn is_unready(&self, id: NodeId, node: &NodeState) -> bool {
        !self.manager.liveness.is_heard(self.now_ms, id)
            || self.manager.build_of(id, node).is_none()
            || self.manager.outages.is_stopping(id, node.generation)
            || self.manager.is_volmgr_behind(id)
    }

    /// One for each volume, unless no node is named.
    pub(in crate::manager) fn remainders(&self, page: &[(&VolumeId, &VolumeInfo)], without: &[u64]) -> Vec<Remainder> {
        if without.is_empty() {
            return Vec::new();
        }
        let without: OrderedSet<NodeId> = without.iter().copied().map(NodeId).collect();
        let mut disks = Disks::default();
        for space in self.spaces.iter().filter(|space| self.is_alive(space.node)) {
            if without.contains(&space.node) {
                disks.stopping.insert(space.disk);
            } else if self.is_unready(space.node, &self.state.nodes()[&space.node]) {
                disks.doubtful.insert(space.disk);
            } else {
                disks.staying.insert(space.disk);
            }
        }
        page.iter().map(|(id, info)| self.remainder(**id, info, &disks)).collect()
    }

    fn remainder(&self, id: VolumeId, info: &VolumeInfo, disks: &Disks) -> Remainder {
        let current_replicas = self.manager.lags.current(id, info);
        let mut remainder = Remainder { volume: id.0, current_replicas, ..Remainder::default() };
        let (mut affected, mut is_writable) = (OrderedSet::new(), OrderedMap::<u32, bool>::new());
        for group in info.local_groups() {
            let slots_on = |set: &OrderedSet<DiskId>| -> Vec<u8> {
                (0..=u8::MAX)
                    .zip(&group.members)
                    .filter(|(_, it)| set.contains(&it.disk))
                    .map(|(slot, _)| slot)
                    .collect()
            };
            let code = code_of(info.layout(group.layout));
            let (staying, stopping) = (slots_on(&disks.staying), slots_on(&disks.stopping));
            *is_writable.entry(group.layout).or_default() |= staying.len() >= code.least_slots(&staying);
            if !stopping.is_empty() {
                affected.insert(group.layout);
                let lost = u32::try_from(stopping.len() + slots_on(&disks.doubtful).len()).unwrap_or(u32::MAX);
                remainder.lost_shards = remainder.lost_shards.max(lost);
                remainder.unreadable |= staying.len() < usize::from(code.k());
            }
        }
        remainder.unwritable =
            info.storage.current_layouts().any(|(layout, _)| affected.contains(&layout) && !is_writable[&layout]);
        remainder
    }
}
