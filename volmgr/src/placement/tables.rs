//! Placement of a metadata table's replicas: in as many zones as possible, then racks, then hosts.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_common::{DiskId, NodeId};

use holdfast_proto::control::FailureDomain;

use super::{Apart, Place, Spread};
use crate::state::Member;

/// Replicas of a table, once there are as many metanodes.
pub(crate) const TABLE_REPLICAS: usize = 3;
/// Replicas of a table on request.
pub(crate) const TABLE_REPLICAS_MAX: usize = 5;

/// Location of each node.
pub(crate) type Places<'a> = BTreeMap<NodeId, Place<'a>>;

/// A metanode that a table may be placed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TableCandidate {
    pub(crate) node: NodeId,
    /// Tables it hosts already.
    pub(crate) tables_count: u64,
    /// It answers heartbeats.
    pub(crate) alive: bool,
}

/// Chooses a table's metanodes: `wanted` if there are as many, else one. Empty if a majority of them would be dead: such a table
/// could not start.
#[must_use]
pub(crate) fn place_table(candidates: &[TableCandidate], places: &Places<'_>, wanted: usize) -> Vec<NodeId> {
    let count = if candidates.len() >= wanted { wanted } else { candidates.len().min(1) };
    let chosen = fill_up(Vec::new(), candidates, places, count);
    let alive = candidates.iter().filter(|c| c.alive && chosen.contains(&c.node)).count();
    if alive * 2 <= chosen.len() { Vec::new() } else { chosen }
}

/// Chooses three metanodes for a table that is on `present` alone, which stays. `None` unless it and two others are candidates.
pub(crate) fn grow_table(present: NodeId, candidates: &[TableCandidate], places: &Places<'_>) -> Option<Vec<NodeId>> {
    let present = candidates.iter().find(|c| c.node == present)?;
    let chosen = fill_up(vec![present.node], candidates, places, TABLE_REPLICAS);
    (chosen.len() == TABLE_REPLICAS).then_some(chosen)
}

/// Chooses `count` metanodes for a table by only adding to the `present` ones, or only removing. `None` if the candidates are too few.
pub(crate) fn resize_table(
    present: &BTreeSet<NodeId>,
    mut candidates: Vec<TableCandidate>,
    places: &Places<'_>,
    count: usize,
) -> Option<Vec<NodeId>> {
    let mut kept = Vec::from_iter(present.iter().copied());
    if count < kept.len() {
        kept.clear();
        candidates.retain(|candidate| present.contains(&candidate.node));
    }
    Some(fill_up(kept, &candidates, places, count)).filter(|chosen| chosen.len() == count)
}

/// Adds candidates until `count` are chosen: living ones first, then the least crowded, then those with the fewest tables.
fn fill_up(mut chosen: Vec<NodeId>, candidates: &[TableCandidate], places: &Places<'_>, count: usize) -> Vec<NodeId> {
    for _ in chosen.len()..count {
        let left = candidates.iter().filter(|candidate| !chosen.contains(&candidate.node));
        let best = left.min_by_key(|c| (!c.alive, crowding(places, &chosen, c.node), c.tables_count, c.node));
        chosen.extend(best.map(|best| best.node));
    }
    chosen
}

fn member(node: NodeId) -> Member {
    Member { disk: DiskId(0), node }
}

/// Counts of the `others` in a metanode's zone, in its rack and on its host. Compared in this order, less is better.
pub(crate) fn crowding(places: &Places<'_>, others: &[NodeId], node: NodeId) -> [usize; 3] {
    [Apart::Zones, Apart::Racks, Apart::Hosts].map(|apart| sharers_count(places, apart, others.iter().copied(), node))
}

/// Count of the `others` in a metanode's failure domain.
fn sharers_count(places: &Places<'_>, apart: Apart, others: impl Iterator<Item = NodeId>, node: NodeId) -> usize {
    let spread = Spread::new(places, apart);
    let own = spread.domain(apart, member(node));
    others.filter(|other| spread.domain(apart, member(*other)) == own).count()
}

/// Whether a majority of several replicas shares a failure domain of the volume's kind: its loss would stop the volume.
pub(crate) fn is_crowded(places: &Places<'_>, domain: FailureDomain, replicas: &BTreeSet<NodeId>) -> bool {
    let has_majority =
        |node: &NodeId| 2 * sharers_count(places, Apart::of(domain), replicas.iter().copied(), *node) > replicas.len();
    domain != FailureDomain::Widest && replicas.len() > 1 && replicas.iter().any(has_majority)
}

/// A replica, and a candidate in its place that shares its failure domain with fewer of the others. That domain is at least the host.
pub(crate) fn better_replica(
    places: &Places<'_>,
    domain: FailureDomain,
    replicas: &BTreeSet<NodeId>,
    candidates: &[TableCandidate],
) -> Option<(NodeId, NodeId)> {
    let domain = domain.max(FailureDomain::Host);
    let best_for = |from: NodeId| {
        let others = replicas.iter().copied().filter(|node| *node != from);
        let sharers = |node| sharers_count(places, Apart::of(domain), others.clone(), node);
        let present = Some(sharers(from)).filter(|count| *count > 0)?;
        let others: Vec<NodeId> = others.clone().collect();
        candidates
            .iter()
            .filter(|to| !replicas.contains(&to.node) && sharers(to.node) < present)
            .map(|to| (crowding(places, &others, to.node), to.tables_count, to.node, from))
            .min()
    };
    replicas.iter().copied().filter_map(best_for).min().map(|(.., to, from)| (from, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Metanodes 1, 2, ... with their zone, rack, host and count of tables.
    fn cluster(of: &[(&'static str, &'static str, &'static str, u64)]) -> (Vec<TableCandidate>, Places<'static>) {
        let metanode = |(node, &(zone, rack, host, tables_count))| {
            (
                TableCandidate { node: NodeId(node), tables_count, alive: true },
                (NodeId(node), Place { zone, rack, host }),
            )
        };
        (1..).zip(of).map(metanode).unzip()
    }

    fn placed(of: &[(&'static str, &'static str, &'static str, u64)]) -> Vec<u64> {
        let (candidates, places) = cluster(of);
        place_table(&candidates, &places, 3).into_iter().map(|node| node.0).collect()
    }

    #[test]
    fn tables_go_to_the_living_metanodes_with_the_fewest() {
        let on = |node: u64, tables_count, alive| TableCandidate { node: NodeId(node), tables_count, alive };
        let place = |candidates: &[TableCandidate]| place_table(candidates, &Places::new(), 3);
        let four = [on(1, 5, true), on(2, 1, true), on(3, 0, false), on(4, 2, true)];
        assert_eq!(place(&four), [NodeId(2), NodeId(4), NodeId(1)]);
        assert_eq!(place(&four[..2]), [NodeId(2)]);
        assert_eq!(place(&[]), []);
        let two_dead = [on(1, 0, true), on(2, 0, false), on(3, 0, false)];
        assert_eq!(place(&two_dead), [], "a table without a majority cannot start");
    }

    #[test]
    fn replicas_are_in_different_domains_though_one_domain_has_the_emptiest_metanodes() {
        let hosts = [("", "", "a", 0), ("", "", "a", 0), ("", "", "a", 0), ("", "", "b", 7), ("", "", "c", 9)];
        let racks = [("", "1", "a", 0), ("", "1", "b", 0), ("", "1", "c", 0), ("", "2", "d", 7), ("", "3", "e", 9)];
        let zones =
            [("x", "1", "a", 0), ("x", "2", "b", 0), ("x", "3", "c", 0), ("y", "1", "d", 7), ("z", "1", "e", 9)];
        assert_eq!([hosts, racks, zones].map(|of| placed(&of)), [[1, 4, 5]; 3]);
        let two_zones = [("x", "1", "a", 0), ("x", "1", "b", 0), ("y", "1", "c", 7), ("y", "2", "d", 9)];
        assert_eq!(placed(&two_zones), [1, 3, 4], "the third is at least in a rack of its own");
        let (candidates, places) = cluster(&racks);
        assert_eq!(grow_table(NodeId(2), &candidates, &places), Some([2, 4, 5].map(NodeId).to_vec()));
    }

    #[test]
    fn no_zone_of_three_keeps_a_majority_of_five_replicas_or_of_the_three_that_remain() {
        let (candidates, places) = cluster(&["x", "x", "x", "y", "y", "z"].map(|zone| (zone, "", "h", 0)));
        let is_crowded = |nodes: &BTreeSet<NodeId>| is_crowded(&places, FailureDomain::Zone, nodes);
        let better = |nodes: &BTreeSet<NodeId>| better_replica(&places, FailureDomain::Zone, nodes, &candidates);
        let five = BTreeSet::from_iter(place_table(&candidates, &places, 5));
        assert_eq!((five.len(), is_crowded(&five), better(&five)), (5, false, None));
        assert_eq!(resize_table(&five, candidates.clone(), &places, 3), Some([1, 4, 6].map(NodeId).to_vec()));
        let lopsided = [1, 2, 3, 4, 6].map(NodeId).into();
        assert_eq!((is_crowded(&lopsided), better(&lopsided)), (true, Some((NodeId(1), NodeId(5)))));
    }

    #[test]
    fn replicas_leave_a_shared_host_whatever_the_failure_domain_is() {
        let (candidates, places) = cluster(&[("", "", "a", 0), ("", "", "a", 0), ("", "", "b", 0), ("", "", "c", 0)]);
        for domain in [FailureDomain::Widest, FailureDomain::Disk] {
            let better = better_replica(&places, domain, &[1, 2, 3].map(NodeId).into(), &candidates);
            assert_eq!(better, Some((NodeId(1), NodeId(4))));
        }
    }

    #[test]
    fn a_replica_moves_only_to_add_a_domain_of_the_volumes_kind() {
        let (candidates, places) =
            cluster(&[("", "2", "a", 0), ("", "1", "b", 0), ("", "1", "c", 0), ("", "2", "d", 0), ("", "3", "e", 9)]);
        let replicas = [1, 2, 3].map(NodeId).into();
        let better = |domain, candidates| better_replica(&places, domain, &replicas, candidates);
        assert_eq!(better(FailureDomain::Rack, &candidates[..]), Some((NodeId(2), NodeId(5))));
        assert_eq!(better(FailureDomain::Rack, &candidates[..4]), None, "there is no third rack");
        assert_eq!(better(FailureDomain::Host, &candidates[..]), None);
        assert!(
            is_crowded(&places, FailureDomain::Rack, &replicas) && !is_crowded(&places, FailureDomain::Disk, &replicas)
        );
    }
}
