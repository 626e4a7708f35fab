//! Datanodes that have left a request unanswered. All their disks are avoided until a probe shows that the path works (decision 20).

use super::{Members, UNREACHED_FAILURES_MIN};
use crate::core::Moment;
use holdfast_common::{DiskId, NodeId, OrderedSet};
use std::net::SocketAddr;
use std::time::Duration;

/// A probe waits for no disk.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_PAUSE: Duration = Duration::from_millis(250);
/// A node that the volume manager calls dead is probed less often, and only for a while. Clients avoid it anyway.
const DEAD_PAUSE: Duration = Duration::from_secs(1);
const DEAD_TIME_MAX: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Suspect {
    since: Moment,
    /// `None` while a probe is in flight.
    probe_at: Option<Moment>,
    failed_probes_count: u32,
    /// Its disks, once a probe has failed.
    disks: OrderedSet<DiskId>,
}

impl Members {
    pub(crate) fn suspect(&mut self, node: NodeId, now: Moment) {
        let first = || Suspect { since: now, probe_at: Some(now), failed_probes_count: 0, disks: OrderedSet::new() };
        self.suspects.entry(node).or_insert_with(first);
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
    pub(crate) fn probed(&mut self, node: NodeId, is_answered: bool, now: Moment) -> Option<SocketAddr> {
        let mut suspect = self.suspects.remove(&node)?;
        let (address, is_alive) = self.nodes.get(&node).map(|it| (it.address, it.alive))?;
        if is_answered {
            // If the first probe is answered, the fault was the disk's, which is still avoided.
            suspect.disks.iter().for_each(|disk| self.works(*disk));
            let was_broken = suspect.failed_probes_count >= UNREACHED_FAILURES_MIN;
            return was_broken.then_some(address);
        }
        if suspect.disks.is_empty() {
            let slots = self.groups.values().flat_map(|group| &group.slots).filter(|slot| slot.node == node.0);
            suspect.disks.extend(slots.map(|slot| DiskId(slot.disk)));
        }
        suspect.disks.iter().for_each(|disk| self.failed(*disk, now));
        suspect.failed_probes_count = suspect.failed_probes_count.saturating_add(1);
        suspect.probe_at = Some(now + if is_alive { PROBE_PAUSE } else { DEAD_PAUSE });
        let has_broken = is_alive && suspect.failed_probes_count == UNREACHED_FAILURES_MIN;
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
        members.probed(BAD, is_answered, now);
        now
    }

    #[test]
    fn a_node_is_avoided_and_reported_until_it_answers_a_probe_and_is_then_used_at_once() {
        let (mut members, usable) = members(true);
        assert_eq!(usable(&members, Moment(0)), [4, 5]);
        let now = (0..1000).map(|_| probe(&mut members, false)).last().unwrap();
        assert_eq!((usable(&members, now + DEAD_TIME_MAX), members.unreached(now)), (vec![4, 5], vec![2, 3]));
        let now = probe(&mut members, true);
        assert_eq!((usable(&members, now), members.unreached(now)), (vec![2, 3, 4, 5], vec![]));
    }

    #[test]
    fn a_disk_that_fails_behind_a_working_path_is_avoided_alone() {
        let (mut members, usable) = members(true);
        let now = probe(&mut members, true);
        assert_eq!((usable(&members, now), members.next_probe()), (vec![3, 4, 5], None));
    }

    #[test]
    fn a_dead_node_is_not_probed_for_ever() {
        let (mut members, _) = members(false);
        while members.next_probe().is_some() {
            assert!(probe(&mut members, false) <= Moment(0) + DEAD_TIME_MAX + DEAD_PAUSE);
        }
    }
}
