//! The rebuild and the rebalance as tasks. They are permanent, and their state is derived from that of the cluster. Pure.

use holdfast_proto::control::{Cluster, Node, Task, TaskState, Volume};

use crate::volume::is_leaderless;

/// The task ID of the rebalance. Those of drains start at 1.
pub const BALANCE: u64 = 0;
/// The task ID of the rebuild.
pub const REBUILD: u64 = u64::MAX;
const NO_LEADER: &str = "a volume has no leader";

/// The task of this number, if it is one of the two.
pub(super) fn standing(id: u64) -> Option<fn(Cluster, &[Volume]) -> Task> {
    match id {
        BALANCE => Some(balance_of),
        REBUILD => Some(rebuild_of),
        _ => None,
    }
}

pub(super) fn balance_of(cluster: Cluster, volumes: &[Volume]) -> Task {
    let healing = cluster.healing.unwrap_or_default();
    let is_drained = |node: &Node| node.leaving_disks.iter().any(|disk| node.member_disks.contains(disk));
    let held_back = if cluster.nodes.iter().any(is_drained) || volumes.iter().any(|volume| volume.open_slots > 0) {
        "rebuilds and drains take priority".to_owned()
    } else if volumes.iter().any(is_leaderless) {
        NO_LEADER.to_owned()
    } else {
        healing.held_back
    };
    let state = match healing.balance {
        _ if healing.balance_off => TaskState::Cancelled,
        None if held_back.is_empty() => TaskState::Done,
        _ => TaskState::Running,
    };
    Task { task: BALANCE, state: state.into(), held_back, ..healing.balance.unwrap_or_default() }
}

/// It runs as long as data depends on a disk that does not serve. What is done already nobody knows: it is not counted.
pub(super) fn rebuild_of(cluster: Cluster, volumes: &[Volume]) -> Task {
    let open = || volumes.iter().filter(|volume| volume.open_slots > 0);
    let sum = |of: fn(&Volume) -> u64| open().map(of).sum::<u64>();
    let (places_left, bytes_left) = (sum(|volume| volume.open_slots), sum(|volume| volume.open_bytes));
    let bytes_per_s = sum(|volume| volume.rebuilt_bytes_per_s);
    let healing = cluster.healing.unwrap_or_default();
    let missed = cluster.nodes.iter().find(is_missed);
    let held_back = match (open().find(|volume| !volume.held_back.is_empty()), missed) {
        (_, None) if places_left == 0 => String::new(),
        _ if volumes.iter().any(is_leaderless) => NO_LEADER.to_owned(),
        _ if healing.paused => "healing is paused".to_owned(),
        (Some(volume), _) => volume.held_back.clone(),
        (None, Some(_)) if places_left == 0 && !healing.held_back.is_empty() => healing.held_back,
        (None, Some(node)) if places_left == 0 => {
            let is_lost = node.removed || node.member_disks.iter().any(|disk| node.lost_disks.contains(disk));
            let fate = if is_lost { "lost and still in use" } else { "offline, but not yet considered lost" };
            format!("a disk of datanode {} is {fate}", node.node)
        }
        (None, _) => String::new(),
    };
    let state = if places_left == 0 && held_back.is_empty() { TaskState::Done } else { TaskState::Running };
    Task {
        task: REBUILD,
        state: state.into(),
        places_count: places_left,
        places_left,
        bytes_left,
        bytes_per_s,
        left_ms: bytes_left.saturating_mul(1000).checked_div(bytes_per_s),
        held_back,
        ..Task::default()
    }
}

/// Whether data depends on a disk of a node that does not serve.
fn is_missed(node: &&Node) -> bool {
    let serves = |id: &u64| node.alive && node.disks.iter().any(|disk| disk.disk == *id && disk.healthy);
    !node.member_disks.iter().all(serves)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tasks::sentence;

    fn cluster(node: Node) -> Cluster {
        Cluster { nodes: vec![node], ..Cluster::default() }
    }

    #[test]
    fn a_balance_is_not_done_while_it_has_to_wait() {
        let of = |node| balance_of(cluster(node), &[]);
        assert_eq!(of(Node { leaving_disks: vec![7], ..Node::default() }).state(), TaskState::Done);
        let waits = of(Node { leaving_disks: vec![7], member_disks: vec![7], ..Node::default() });
        assert_eq!(sentence(&waits), "balance: blocked: rebuilds and drains take priority");
    }

    #[test]
    fn a_rebuild_runs_from_the_silence_of_a_disk_until_nothing_depends_on_it() {
        let silent = Node { node: 5, member_disks: vec![7], ..Node::default() };
        let of = |node: &Node, volumes: &[Volume]| sentence(&rebuild_of(cluster(node.clone()), volumes));
        assert_eq!(of(&silent, &[]), "rebuild: blocked: a disk of datanode 5 is offline, but not yet considered lost");
        let open = Volume {
            leader_node: 2,
            open_slots: 3,
            open_bytes: 3 << 20,
            rebuilt_bytes_per_s: 1 << 20,
            ..Volume::default()
        };
        let said = of(&silent, &[open.clone(), open.clone()]);
        assert_eq!(said, "rebuild: 6 slots to rebuild, about 6.0 MiB left, 2.0 MiB/s, ETA 3 s");
        let said = of(&silent, &[Volume { held_back: "one more disk is needed".into(), ..open }]);
        assert!(said.ends_with("blocked: one more disk is needed"), "{said}");
        assert_eq!(of(&Node::default(), &[]), "rebuild: idle; no data depends on a lost disk");
    }
}
