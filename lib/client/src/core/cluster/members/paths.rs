//! Nodes that have left a request unanswered. They and all their disks are avoided until a probe shows that the path works (decision 38).

use super::Members;
use crate::core::Moment;
use crate::network::PathState;
use holdfast_common::limits::BROKEN_PATHS_MAX;
use holdfast_common::{DiskId, NodeId};
use holdfast_proto::network::BrokenPath;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// A probe waits for no disk.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_PAUSE: Duration = Duration::from_millis(250);
/// Consecutive failed probes of a broken path.
const BROKEN_PROBES_MIN: u32 = 2;
/// A node that the volume manager calls dead is probed less often, and only for a while. Clients avoid it anyway.
const DEAD_PAUSE: Duration = Duration::from_secs(1);
const DEAD_TIME_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Suspect {
    since: Moment,
    /// `None` while a probe is in flight.
    probe_at: Option<Moment>,
    failed_probes_count: u32,
    loses_only_large: bool,
    /// Its disks, once a probe has failed.
    disks: BTreeSet<DiskId>,
}

impl Members {
    /// The other nodes of its host are suspected too, so that a silent host costs one timeout. A cluster on one host has no alternative.
    pub(crate) fn suspect(&mut self, node: NodeId, now: Moment) {
        if self.suspects.contains_key(&node) {
            return;
        }
        let first = || Suspect { since: now, probe_at: Some(now), ..Suspect::default() };
        let host = self.address(node).map(|address| address.ip());
        let neighbours = self.nodes.iter().filter(|(_, it)| Some(it.address.ip()) == host).map(|(node, _)| *node);
        let has_other_hosts = self.nodes.values().any(|it| Some(it.address.ip()) != host);
        for node in neighbours.filter(|_| has_other_hosts).chain([node]) {
            self.suspects.entry(node).or_insert_with(first);
        }
    }

    pub(crate) fn is_unreached(&self, node: NodeId) -> bool {
        self.suspects.contains_key(&node)
    }

    pub(super) fn is_path_broken(&self, node: NodeId) -> bool {
        self.suspects.get(&node).is_some_and(|suspect| suspect.failed_probes_count >= BROKEN_PROBES_MIN)
    }

    pub(crate) fn broken_paths(&self) -> Vec<BrokenPath> {
        let is_online = |node: &NodeId| self.nodes.get(node).is_some_and(|it| it.alive);
        let broken = self.suspects.iter().filter(|(node, _)| self.is_path_broken(**node) && is_online(node));
        let path = |(node, it): (&NodeId, &Suspect)| BrokenPath {
            to_node: node.0,
            loses_only_large: it.loses_only_large,
            ..BrokenPath::default()
        };
        broken.map(path).take(BROKEN_PATHS_MAX).collect()
    }

    pub(crate) fn next_probe(&self) -> Option<Moment> {
        self.suspects.values().filter_map(|suspect| suspect.probe_at).min()
    }

    pub(crate) fn due_probes(&mut self, now: Moment) -> impl Iterator<Item = (NodeId, SocketAddr)> {
        let nodes = &self.nodes;
        self.suspects.iter_mut().filter_map(move |(node, suspect)| {
            suspect.probe_at.take_if(|at| *at <= now)?;
            Some((*node, nodes.get(node)?.address))
        })
    }

    /// Returns the address when its path has broken, or works again.
    pub(crate) fn probed(&mut self, node: NodeId, state: PathState, now: Moment) -> Option<SocketAddr> {
        let mut suspect = self.suspects.remove(&node)?;
        let (address, is_alive) = self.nodes.get(&node).map(|it| (it.address, it.alive))?;
        if state == PathState::Working {
            // If the first probe is answered, the fault was the disk's, which is still avoided.
            suspect.disks.iter().for_each(|disk| self.works(*disk));
            let was_broken = suspect.failed_probes_count >= BROKEN_PROBES_MIN;
            return was_broken.then_some(address);
        }
        if suspect.disks.is_empty() {
            let slots = self.groups.values().flat_map(|group| &group.slots).filter(|slot| slot.node == node.0);
            suspect.disks.extend(slots.map(|slot| DiskId(slot.disk)));
        }
        suspect.disks.iter().for_each(|disk| self.failed(*disk, now));
        suspect.failed_probes_count = suspect.failed_probes_count.saturating_add(1);
        suspect.loses_only_large = state == PathState::LosesLarge;
        suspect.probe_at = Some(now + if is_alive { PROBE_PAUSE } else { DEAD_PAUSE });
        let has_broken = is_alive && suspect.failed_probes_count == BROKEN_PROBES_MIN;
        if is_alive || now < suspect.since + DEAD_TIME_MAX {
            self.suspects.insert(node, suspect);
        }
        has_broken.then_some(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::meta::{BlockGroup, GroupSlot, NodeAddress};

    const BAD: NodeId = NodeId(1);

    /// Disks 2 and 3 are in the node [`BAD`], and 4 and 5 in another.
    fn members(is_alive: bool) -> (Members, impl Fn(&Members, Moment) -> Vec<u64>) {
        let slots = (2..6).map(|disk| GroupSlot { disk, node: disk / 2, ..GroupSlot::default() }).collect();
        let (mut members, group) = (Members::default(), BlockGroup { slots, ..BlockGroup::default() });
        let node =
            |node, alive| NodeAddress { node, address: format!("127.0.0.1:{node}"), alive, ..Default::default() };
        members.learn_groups(vec![group.clone()]);
        members.learn_nodes(&[node(1, is_alive), node(2, true)]);
        members.failed(DiskId(2), Moment(0));
        members.suspect(BAD, Moment(0));
        (members, move |members, now| members.usable(&group, 1, now).iter().map(|it| it.disk.0).collect())
    }

    fn probe(members: &mut Members, is_answered: bool) -> Moment {
        let now = members.next_probe().unwrap();
        assert_eq!(Vec::from_iter(members.due_probes(now).map(|(node, _)| node)), [BAD]);
        assert_eq!(members.next_probe(), None, "one probe at a time");
        members.probed(BAD, if is_answered { PathState::Working } else { PathState::LosesLarge }, now);
        now
    }

    #[test]
    fn a_node_is_avoided_and_reported_until_it_answers_a_probe_and_is_then_used_at_once() {
        let (mut members, usable) = members(true);
        assert_eq!(usable(&members, Moment(0)), [4, 5]);
        let now = (0..1000).map(|_| probe(&mut members, false)).last().unwrap();
        assert_eq!((usable(&members, now + DEAD_TIME_MAX), members.unreached(now)), (vec![4, 5], vec![2, 3]));
        assert_eq!(members.broken_paths(), [BrokenPath { to_node: 1, loses_only_large: true, ..Default::default() }]);
        let now = probe(&mut members, true);
        assert_eq!((usable(&members, now), members.unreached(now)), (vec![2, 3, 4, 5], vec![]));
        assert_eq!(members.broken_paths(), []);
    }

    #[test]
    fn a_disk_that_fails_behind_a_working_path_is_avoided_alone() {
        let (mut members, usable) = members(true);
        let now = probe(&mut members, true);
        assert_eq!((usable(&members, now), members.next_probe()), (vec![3, 4, 5], None));
    }

    #[test]
    fn the_other_nodes_of_a_host_are_suspected_once() {
        let node = |node| NodeAddress { node, address: format!("10.0.0.{}:{node}", node / 2), ..Default::default() };
        let mut members = Members::default();
        members.learn_nodes(&[2, 3, 4].map(node));
        let unreached = |members: &Members| [2, 3, 4].map(|node| members.is_unreached(NodeId(node)));
        members.suspect(NodeId(2), Moment(0));
        assert_eq!(unreached(&members), [true, true, false]);
        members.probed(NodeId(3), PathState::Working, Moment(0));
        members.suspect(NodeId(2), Moment(0));
        assert_eq!(unreached(&members), [true, false, false]);
    }

    #[test]
    fn a_dead_node_is_not_probed_for_ever() {
        let (mut members, _) = members(false);
        while members.next_probe().is_some() {
            assert!(probe(&mut members, false) <= Moment(0) + DEAD_TIME_MAX + DEAD_PAUSE);
        }
    }
}
