//! Availability zones: the client's own, the reads that it can serve, and the outages that justify reduced parity (decision 8). Pure.

use super::{Member, Members, UNREACHED_FAILURES_MIN};
use crate::core::Moment;
use holdfast_common::Backoff;
use holdfast_erasure::CodeMode;
use holdfast_proto::meta::{BlockGroup, ChunkRecord};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// A disk that the volume manager calls alive must fail for this long to count towards an outage, unless its path is broken: twice a shard's
/// usual longest deadline.
const CUT_OFF_TIME: Duration = Duration::from_secs(10);
/// Pauses before another chunk leaves out online nodes, after the table has refused one. Each refused chunk wastes space.
const REFUSED_PAUSES: Backoff = Backoff::from_ms(1_000, 120_000);

/// The table refuses this client's chunks with reduced parity, because another zone goes on (decision 38).
#[derive(Clone, Copy, Debug)]
pub(super) struct Refused {
    until: Moment,
    pauses: Backoff,
}

/// The source of a client's zone.
#[derive(Debug, Default)]
pub(crate) enum Home {
    #[default]
    Nowhere,
    Zone(String),
    /// The zone of the nodes at these addresses, if they agree.
    Host(BTreeSet<IpAddr>),
}

impl Members {
    pub(crate) fn set_home(&mut self, home: Home) {
        self.home = home;
        self.find_zone();
    }

    pub(super) fn find_zone(&mut self) {
        let is_home = |address: SocketAddr, zone: &str| match &self.home {
            Home::Nowhere => false,
            Home::Zone(own) => own == zone,
            Home::Host(own) => own.contains(&address.ip()) && !zone.is_empty(),
        };
        let mut zones = self.nodes.values().filter(|node| is_home(node.address, &node.zone)).map(|node| &node.zone);
        self.zone = zones.next().filter(|first| zones.all(|zone| zone == *first)).cloned().unwrap_or_default();
    }

    /// Empty if this client has none. It may be one without nodes.
    pub(crate) fn own_zone(&self) -> &str {
        if let Home::Zone(given) = &self.home { given } else { &self.zone }
    }

    /// Whether some node is in this client's zone.
    pub(crate) fn has_zone(&self) -> bool {
        !self.zone.is_empty()
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes.values().map(|node| node.address).collect()
    }

    /// Whether this client's zone has enough healthy shards to reconstruct a chunk.
    pub(crate) fn is_readable_locally(&self, chunk: &ChunkRecord, now: Moment) -> bool {
        let members = (0..chunk.slots.len()).filter_map(|shard| self.locate(chunk, shard));
        members.filter(|member| !member.is_remote && !self.is_doubtful(member, now)).count()
            >= chunk.data_shards as usize
    }

    /// The members that a new chunk may use. A zone that the volume manager calls dead is not tried.
    pub(crate) fn writable(&self, group: &BlockGroup, code: CodeMode, now: Moment) -> Vec<Member> {
        let alive = if code.zones_count() == 0 { Vec::new() } else { self.slots_where(group, |member| member.alive) };
        self.usable(group, code.least_slots(&alive), now)
    }

    /// The slots for a chunk with reduced parity: none unless enough disks are dead or cut off. A full or slow disk is neither.
    pub(crate) fn surviving_slots(&self, group: &BlockGroup, code: CodeMode, now: Moment) -> Vec<u8> {
        let reachable = self.slots_where(group, |member| member.alive && !self.is_cut_off(member, now));
        if !code.is_outage(&reachable) {
            return Vec::new();
        }
        self.writable(group, code, now)
            .iter()
            .map(|member| member.slot)
            .filter(|slot| reachable.contains(slot))
            .collect()
    }

    /// Takes note of the table's verdict on a commit of these chunks.
    pub(crate) fn note_commit(&mut self, has_reduced_parity: bool, is_refused: bool, now: Moment) {
        if !is_refused {
            self.refused = None;
        } else if has_reduced_parity && self.refused.is_none_or(|it| it.until <= now) {
            let mut pauses = self.refused.map_or(REFUSED_PAUSES, |it| it.pauses);
            self.refused = Some(Refused { until: now + pauses.next_pause(), pauses });
        }
    }

    fn slots_where(&self, group: &BlockGroup, is_meant: impl Fn(&Member) -> bool) -> Vec<u8> {
        self.all(group).into_iter().filter(is_meant).map(|member| member.slot).collect()
    }

    fn is_cut_off(&self, member: &Member, now: Moment) -> bool {
        let health = self.health.get(&member.disk).filter(|health| health.failures >= UNREACHED_FAILURES_MIN);
        let has_lasted = health.and_then(|health| health.failing_since).is_some_and(|it| it + CUT_OFF_TIME <= now);
        (has_lasted || self.is_path_broken(member.node)) && self.refused.is_none_or(|it| it.until <= now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_common::DiskId;
    use holdfast_proto::meta::{GroupSlot, NodeAddress};

    /// Odd nodes are in the east, on host 1; even ones in the west, on host 0.
    fn node(node: u64) -> NodeAddress {
        let (address, zone) = (format!("10.0.0.{}:{node}", node % 2), if node % 2 == 1 { "east" } else { "west" });
        NodeAddress { node, address, zone: zone.into(), alive: true, ..NodeAddress::default() }
    }

    fn two_zones() -> (Members, BlockGroup) {
        let slots = (1..=6).map(|disk| GroupSlot { disk, node: disk, ..GroupSlot::default() }).collect();
        let (mut members, group) = (Members::default(), BlockGroup { group: 1, slots, ..BlockGroup::default() });
        members.learn_groups(vec![group.clone()]);
        members.learn_nodes(&[1, 2, 3, 4, 5, 6].map(node));
        (members, group)
    }

    #[test]
    fn the_zone_is_that_of_the_nodes_on_this_host_while_they_agree() {
        let (mut members, _) = two_zones();
        members.set_home(Home::Host([IpAddr::from([10, 0, 0, 1])].into()));
        for (label, own) in [("east", "east"), ("", "east"), ("north", "")] {
            members.learn_nodes(&[NodeAddress { zone: label.into(), ..node(3) }]);
            assert_eq!(members.zone, own);
        }
        members.set_home(Home::Zone("south".into()));
        assert!(!members.has_zone());
    }

    #[test]
    fn a_chunk_is_readable_locally_while_the_zone_has_d_healthy_shards() {
        let (mut members, _) = two_zones();
        members.set_home(Home::Zone("east".into()));
        let chunk = ChunkRecord { group: 1, data_shards: 2, slots: (0..6).collect(), ..ChunkRecord::default() };
        for (disk, is_readable) in [(2, true), (1, true), (3, false)] {
            members.failed(DiskId(disk), Moment(0));
            assert_eq!(members.is_readable_locally(&chunk, Moment(0)), is_readable);
        }
    }

    #[test]
    fn parity_is_reduced_for_a_dead_or_cut_off_zone_but_not_for_a_full_or_stalled_one() {
        let surviving = |seconds, befall: &dyn Fn(&mut Members, u64)| {
            let (mut members, group) = two_zones();
            [2, 4, 6].into_iter().for_each(|disk| befall(&mut members, disk));
            let code = CodeMode::new(2, 4).unwrap().with_zones(2);
            members.surviving_slots(&group, code, Moment(0) + Duration::from_secs(seconds))
        };
        let fail = |members: &mut Members, disk| (0..9).for_each(|_| members.failed(DiskId(disk), Moment(0)));
        assert_eq!([surviving(1, &fail), surviving(10, &fail)], [vec![], vec![0, 2, 4]]);
        assert_eq!(surviving(0, &|it, n| it.learn_nodes(&[NodeAddress { alive: false, ..node(n) }])), [0, 2, 4]);
        assert_eq!(surviving(0, &|it, n| it.learn_nodes(&[NodeAddress { alive: n == 2, ..node(n) }])), [0, 1, 2, 4]);
        assert!(surviving(0, &|it, n| it.learn_nodes(&[NodeAddress { alive: n != 2, ..node(n) }])).is_empty());
        assert!(surviving(0, &|it, n| it.learn_nodes(&[NodeAddress { full_disks: vec![n], ..node(n) }])).is_empty());
        assert!(surviving(0, &|it, disk| it.full(DiskId(disk), Moment(0))).is_empty());

        let refuse = |members: &mut Members, disk| {
            fail(members, disk);
            members.note_commit(true, true, Moment(0) + Duration::from_secs(10));
        };
        assert_eq!([surviving(10, &refuse), surviving(11, &refuse)], [vec![], vec![0, 2, 4]]);
        let refuse_and_die = |members: &mut Members, n| {
            refuse(members, n);
            members.learn_nodes(&[NodeAddress { alive: false, ..node(n) }]);
        };
        assert_eq!(surviving(10, &refuse_and_die), [0, 2, 4]);
    }
}
