//! Condition of disks and nodes: in detail, and as one of five kinds of health.

use holdfast_proto::control::{Disk, Node};

/// States of a disk, the best first.
pub(super) const STATES: [&str; 9] =
    ["healthy", "full", "damaged", "slow", "draining", "drained", "away", "failed", "silent"];

/// Condition of a disk, in a word.
pub(crate) fn state_of(node: &Node, disk: &Disk) -> &'static str {
    let is_leaving = node.leaving_disks.contains(&disk.disk);
    match disk {
        _ if !node.alive => "silent",
        Disk { healthy: false, away: true, .. } => "away",
        Disk { healthy: false, .. } => "failed",
        _ if is_leaving && node.member_disks.contains(&disk.disk) => "draining",
        _ if is_leaving => "drained",
        Disk { damaged_shards: 1.., .. } => "damaged",
        Disk { available_bytes: 0, .. } => "full",
        _ if node.slow_disks.contains(&disk.disk) => "slow",
        _ => "healthy",
    }
}

/// Trust that the cluster has in a disk or a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Healthy,
    /// Something is wrong that may pass; it keeps its slots.
    Suspect,
    /// Given up: its shards are rebuilt on others.
    Failed,
    Draining,
    /// Out of use, and nothing depends on it.
    Gone,
}

impl Health {
    pub(super) fn of_disk(node: &Node, disk: &Disk) -> Self {
        let is_given_up = node.removed || node.lost_disks.contains(&disk.disk);
        let is_needed = node.member_disks.contains(&disk.disk);
        match state_of(node, disk) {
            _ if !is_needed && node.leaving_disks.contains(&disk.disk) => Self::Gone,
            "healthy" | "full" if node.cut_off_clients_count == 0 => Self::Healthy,
            "draining" => Self::Draining,
            state if state != "failed" && !is_given_up => Self::Suspect,
            _ if is_needed => Self::Failed,
            _ => Self::Gone,
        }
    }

    /// One bad disk among others is no fault of its node.
    pub(super) fn of_node(node: &Node) -> Self {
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

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Suspect => "suspect",
            Self::Failed => "failed",
            Self::Draining => "draining",
            Self::Gone => "gone",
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
