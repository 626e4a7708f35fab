//! A volume's redundancy without some nodes (decision 11). It visits each block group once, and no chunk.

use std::collections::BTreeSet;

use holdfast_common::{DiskId, NodeId, VolumeId};

use holdfast_proto::control::Remainder;

use super::View;
use super::slots::{self, Slot};
use crate::state::{NodeState, VolumeInfo};

/// The disks that are in service now.
#[derive(Default)]
struct Disks {
    stopping: BTreeSet<DiskId>,
    staying: BTreeSet<DiskId>,
    /// Those of nodes that are unready.
    doubtful: BTreeSet<DiskId>,
}

impl Disks {
    fn affects(&self, slot: &Slot) -> bool {
        slot.holder.iter().chain(slot.successors.iter().flatten()).any(|it| self.stopping.contains(&it.disk))
    }

    /// Whether a slot that can be read now would remain, even if its move ends before the stop. `None` if it cannot be read.
    fn keeps(&self, slot: Slot) -> Option<bool> {
        let goes = |disk: &DiskId| self.stopping.contains(disk) || self.doubtful.contains(disk);
        let holder = slot.holder.map(|it| it.disk).filter(|disk| self.staying.contains(disk) || goes(disk))?;
        Some(!goes(&holder) && !slot.successors.iter().flatten().any(|it| goes(&it.disk)))
    }
}

impl View<'_> {
    /// Whether a node cannot stand in for another, even if it counts as alive.
    pub(super) fn is_unready(&self, id: NodeId, node: &NodeState) -> bool {
        !self.reports.liveness.is_heard(self.now_ms, id)
            || self.reports.builds.build_of(id, node).is_none()
            || self.reports.nodes.is_stopping(self.state, id)
            || self.reports.stragglers.suspects(id)
    }

    /// One for each volume, unless no node is named.
    pub(in crate::manager) fn remainders(&self, page: &[(&VolumeId, &VolumeInfo)], without: &[u64]) -> Vec<Remainder> {
        if without.is_empty() {
            return Vec::new();
        }
        let without: BTreeSet<NodeId> = without.iter().copied().map(NodeId).collect();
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
        let known = self.reports.leaders.get(&(id, info.incarnation));
        let (report, stops_disks) = (known.map(|it| it.report()).unwrap_or_default(), !disks.stopping.is_empty());
        // Vacant slots that were not reported may be on any disk.
        let (mut lost_shards, mut unreadable) =
            (usize::from(stops_disks && known.is_none()), stops_disks && report.has_more_vacancies);
        let mut is_settled = false;
        for (group, slots) in slots::of_groups(info, &report) {
            if slots.clone().any(|slot| disks.affects(&slot)) {
                let count = |is_kept| slots.clone().filter(|slot| disks.keeps(*slot) == Some(is_kept)).count();
                lost_shards = lost_shards.max(count(false));
                let is_short = count(true) < info.layout(group.layout).data_shards as usize;
                unreadable |= is_short;
                is_settled |= is_short && slots.clone().all(|slot| slot.successors.is_none());
            }
        }
        Remainder {
            volume: id.0,
            current_replicas: self.reports.lags.current(id, info),
            lost_shards: u32::try_from(lost_shards).unwrap_or(u32::MAX),
            unreadable,
            unwritable: is_unwritable(info, disks),
            awaits_moves: unreadable && !is_settled,
        }
    }
}

/// Whether a class that loses a disk would have no block group with enough slots for new data.
fn is_unwritable(info: &VolumeInfo, disks: &Disks) -> bool {
    info.storage.current_layouts().any(|(layout, _)| {
        let mut members = info.local_groups().filter(|group| group.layout == layout).flat_map(|group| &group.members);
        members.any(|it| disks.stopping.contains(&it.disk)) && !info.is_writable(layout, &disks.staying)
    })
}
