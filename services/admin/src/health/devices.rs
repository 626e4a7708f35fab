//! The state and the health of disks and nodes. Pure.

use holdfast_proto::control::disk_detail::Fault;
use holdfast_proto::control::{Disk, Node};

/// The state of a disk, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "`DiskState::of` defines each in a line")]
pub enum DiskState {
    Healthy,
    Full,
    Damaged,
    Slow,
    Draining,
    Drained,
    Loading,
    Hung,
    Missing,
    Failed,
    Offline,
}

impl DiskState {
    /// The state of one of a node's disks.
    pub fn of(node: &Node, disk: &Disk) -> Self {
        let is_leaving = node.leaving_disks.contains(&disk.disk);
        match disk {
            _ if !node.alive => Self::Offline,
            Disk { healthy: false, away: true, .. } => match node.disk_detail(disk.disk).map(|it| it.fault()) {
                Some(Fault::Hung) => Self::Hung,
                Some(Fault::Loading) => Self::Loading,
                _ => Self::Missing,
            },
            Disk { healthy: false, .. } => Self::Failed,
            _ if is_leaving && node.member_disks.contains(&disk.disk) => Self::Draining,
            _ if is_leaving => Self::Drained,
            Disk { damaged_shards: 1.., .. } => Self::Damaged,
            Disk { available_bytes: 0, .. } => Self::Full,
            _ if node.slow_disks.contains(&disk.disk) => Self::Slow,
            _ => Self::Healthy,
        }
    }
}

/// How far the cluster relies on a disk or a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// In service.
    Healthy,
    /// It has a fault that may be temporary, and keeps its slots.
    Suspect,
    /// Its shards are being rebuilt elsewhere.
    Failed,
    /// Its data is being moved off.
    Draining,
    /// Out of service, and no data depends on it.
    Gone,
}

impl Health {
    /// The health of one of a node's disks.
    pub fn of_disk(node: &Node, disk: &Disk) -> Self {
        let is_given_up = node.removed || node.lost_disks.contains(&disk.disk);
        let is_needed = node.member_disks.contains(&disk.disk);
        match DiskState::of(node, disk) {
            _ if !is_needed && node.leaving_disks.contains(&disk.disk) => Self::Gone,
            DiskState::Healthy | DiskState::Full if node.cut_off_clients_count == 0 => Self::Healthy,
            DiskState::Draining => Self::Draining,
            state if state != DiskState::Failed && !is_given_up => Self::Suspect,
            _ if is_needed => Self::Failed,
            _ => Self::Gone,
        }
    }

    /// The health of a node. One bad disk among good ones does not affect it.
    pub fn of_node(node: &Node) -> Self {
        let disks: Vec<Self> = node.disks.iter().map(|disk| Self::of_disk(node, disk)).collect();
        let is_all_leaving = !disks.is_empty() && !disks.contains(&Self::Healthy) && !disks.contains(&Self::Suspect);
        if is_all_leaving {
            [Self::Draining, Self::Failed].into_iter().find(|health| disks.contains(health)).unwrap_or(Self::Gone)
        } else if node.removed {
            Self::Gone
        } else if !node.alive || node.cut_off_clients_count > 0 {
            Self::Suspect
        } else if node.leaving {
            Self::Draining
        } else {
            Self::Healthy
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Health of the first of a datanode's disks, and of the datanode, after a change.
    fn after(disks_count: u64, change: fn(&mut Node)) -> (Health, Health) {
        let disk = |disk| Disk { disk, healthy: true, available_bytes: 1, ..Disk::default() };
        let (disks, member_disks) = ((1..=disks_count).map(disk).collect(), (1..=disks_count).collect());
        let mut node = Node { alive: true, disks, member_disks, ..Node::default() };
        change(&mut node);
        (Health::of_disk(&node, &node.disks[0]), Health::of_node(&node))
    }

    #[test]
    fn a_silent_datanode_is_suspect_then_failed_and_gone_when_all_is_rebuilt() {
        use Health::{Failed, Gone, Healthy, Suspect};
        assert_eq!(after(1, |_| {}), (Healthy, Healthy));
        assert_eq!(after(1, |node| node.alive = false), (Suspect, Suspect));
        assert_eq!(after(1, |node| (node.alive, node.lost_disks) = (false, vec![1])), (Failed, Failed));
        let rebuilt = |node: &mut Node| (node.alive, node.lost_disks, node.member_disks) = (false, vec![1], vec![]);
        assert_eq!(after(1, rebuilt), (Gone, Gone));
        let drained = |node: &mut Node| (node.alive, node.leaving_disks, node.member_disks) = (false, vec![1], vec![]);
        assert_eq!(after(1, drained), (Gone, Gone));
    }

    #[test]
    fn a_node_has_the_health_of_its_disks_only_if_none_of_them_stays() {
        use Health::{Draining, Failed, Healthy, Suspect};
        assert_eq!(after(2, |node| node.slow_disks = vec![1]), (Suspect, Healthy));
        assert_eq!(after(2, |node| node.disks[0].damaged_shards = 1), (Suspect, Healthy));
        assert_eq!(after(2, |node| node.disks[0].healthy = false), (Failed, Healthy));
        assert_eq!(after(2, |node| node.leaving_disks = vec![1]), (Draining, Healthy));
        assert_eq!(after(2, |node| node.leaving_disks = vec![1, 2]), (Draining, Draining));
        assert_eq!(after(2, |node| node.cut_off_clients_count = 1), (Suspect, Suspect));
    }
}
