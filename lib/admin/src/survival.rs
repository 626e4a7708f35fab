//! The simultaneous failures that a volume is guaranteed to survive, starting with all nodes in service. Pure.

use std::collections::BTreeMap;
use std::fmt;

use holdfast_proto::control::{FailureDomain, Node, Volume};
use holdfast_proto::storage::Layout;

use crate::text::counted;
use crate::volume::storage_of;

const KINDS: [FailureDomain; 4] = [FailureDomain::Zone, FailureDomain::Rack, FailureDomain::Host, FailureDomain::Disk];

/// The number of zones, or racks, or hosts, or disks that may fail together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tolerance([u32; 4]);

impl Tolerance {
    /// Of chunks whose shards are in different domains of this kind.
    pub fn of_layout(layout: &Layout, domain: FailureDomain) -> Self {
        let zones_count = layout.parity_shards * layout.zones_count / layout.width().max(1);
        Self(KINDS.map(|kind| if kind <= domain.max(FailureDomain::Disk) { layout.parity_shards } else { zones_count }))
    }

    /// Of a Raft group on these nodes, which needs a majority. `voters_count` is lower while replicas move.
    fn of_replicas(nodes: &[&Node], voters_count: usize) -> Self {
        Self([1, 2, 3, 4].map(|depth| {
            let mut sizes = BTreeMap::<_, usize>::new();
            for node in nodes {
                *sizes.entry([&node.zone, &node.rack, &node.host, &node.address][..depth].to_vec()).or_default() += 1;
            }
            let mut sizes: Vec<usize> = sizes.into_values().collect();
            sizes.sort_unstable();
            let mut lost_count = 0;
            let survived = sizes.iter().rev().map(|size| {
                lost_count += size;
                u32::from(2 * lost_count < voters_count)
            });
            survived.sum()
        }))
    }

    /// Of a Raft group in different domains of this kind, spread evenly over three zones if `has_zones`.
    pub(crate) fn of_planned_replicas(count: u32, domain: FailureDomain, has_zones: bool) -> Self {
        let minority = count.saturating_sub(1) / 2;
        Self(KINDS.map(|kind| if kind <= domain { minority } else { minority.min(has_zones.into()) }))
    }

    /// The counts with the names of their kinds, the widest first.
    pub fn counts(self) -> impl Iterator<Item = (String, u32)> {
        KINDS.into_iter().map(|kind| kind.as_str_name().to_lowercase()).zip(self.0)
    }

    fn weaker(self, other: Self) -> Self {
        Self(std::array::from_fn(|kind| self.0[kind].min(other.0[kind])))
    }
}

/// "1 zone or 6 disks": a kind is omitted if a wider one has the same count.
impl fmt::Display for Tolerance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut counts: Vec<_> = self.counts().filter(|(_, count)| *count > 0).collect();
        counts.dedup_by_key(|(_, count)| *count);
        let words: Vec<String> = counts.iter().map(|(kind, count)| counted((*count).into(), kind)).collect();
        if words.is_empty() { f.write_str("no failure") } else { f.write_str(&words.join(" or ")) }
    }
}

/// The tolerance of both parts of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Survival {
    /// Of the weakest layout that has data or receives it.
    pub data: Tolerance,
    /// Of the table's quorum.
    pub metadata: Tolerance,
}

impl Survival {
    /// `None` if a metanode of the volume is not among `nodes`.
    pub fn of(volume: &Volume, nodes: &[Node]) -> Option<Self> {
        let replicas = volume.metanodes.iter().map(|replica| nodes.iter().find(|node| node.node == replica.node));
        let replicas: Vec<&Node> = replicas.collect::<Option<_>>()?;
        let voters_count = match volume.replicas_count {
            0 => replicas.len(),
            planned => replicas.len().min(planned as usize),
        };
        let storage = storage_of(volume);
        let used = (0..).zip(&storage.layouts).filter(|(number, _)| {
            storage.current_layouts().any(|(current, _)| current == *number)
                || volume.usage.iter().any(|usage| usage.layout == *number && usage.chunks_count > 0)
        });
        let data = used
            .filter(|(_, layout)| layout.is_local())
            .map(|(number, layout)| as_placed(volume, number, layout))
            .reduce(Tolerance::weaker)?;
        Some(Self { data, metadata: Tolerance::of_replicas(&replicas, voters_count) })
    }

    /// The weaker of the two, for each kind of failure.
    pub fn overall(self) -> Tolerance {
        self.data.weaker(self.metadata)
    }
}

impl fmt::Display for Survival {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (data: {}; metadata: {})", self.overall(), self.data, self.metadata)
    }
}

/// The tolerance of a layout, less what crowded groups, misplaced slots and reduced parity take away.
fn as_placed(volume: &Volume, number: u32, layout: &Layout) -> Tolerance {
    let status = volume.layouts.get(number as usize);
    let domain = match volume.crowded_groups {
        0 => status.map_or(volume.failure_domain(), |status| status.failure_domain()),
        _ => FailureDomain::Disk,
    };
    let is_exposed = volume.conversion.as_ref().is_some_and(|conversion| conversion.exposed_bytes > 0);
    let is_spread = !is_exposed && status.is_none_or(|status| status.misplaced_slots == 0);
    let placed = Layout {
        parity_shards: if is_exposed { layout.least_parity() } else { layout.parity_shards },
        zones_count: if is_spread { layout.zones_count } else { 0 },
        ..layout.clone()
    };
    Tolerance::of_layout(&placed, domain)
}

#[cfg(test)]
mod tests {
    use holdfast_proto::control::Endpoint;
    use holdfast_proto::storage::{Conversion, Storage, Usage};

    use super::*;

    /// 6+12 over two zones, formerly 2+1. Each letter is the zone of a metanode, which has a host of its own.
    fn survival(zones: &str, change: impl Fn(&mut Volume)) -> Survival {
        let node =
            |(node, zone): (u64, char)| Node { node, zone: zone.into(), host: node.to_string(), ..Node::default() };
        let nodes: Vec<Node> = (1..).zip(zones.chars()).map(node).collect();
        let mut storage = Storage::plain(2, 1);
        storage.layouts.push(Layout { data_shards: 6, parity_shards: 12, zones_count: 2, ..Layout::default() });
        storage.classes[0].layout = 1;
        let mut volume = Volume {
            metanodes: nodes.iter().map(|it| Endpoint { node: it.node, ..Endpoint::default() }).collect(),
            failure_domain: FailureDomain::Host.into(),
            storage: Some(storage),
            ..Volume::default()
        };
        change(&mut volume);
        Survival::of(&volume, &nodes).unwrap()
    }

    #[test]
    fn a_zone_is_survived_only_with_a_majority_of_replicas_outside_each() {
        let texts =
            ["a", "aab", "abc", "aaabc", "aabbc", "abcde"].map(|zones| survival(zones, |_| ()).overall().to_string());
        assert_eq!(texts, ["no failure", "1 host", "1 zone", "2 hosts", "1 zone or 2 hosts", "1 zone or 2 hosts"]);
    }

    #[test]
    fn the_weakest_data_counts() {
        let data = |change: fn(&mut Volume)| survival("abc", change).data.to_string();
        assert_eq!(data(|_| ()), "1 zone or 12 hosts");
        assert_eq!(data(|it| it.crowded_groups = 1), "1 zone or 12 disks");
        assert_eq!(
            data(|it| it.conversion = Some(Conversion { exposed_bytes: 1, ..Conversion::default() })),
            "3 hosts"
        );
        assert_eq!(data(|it| it.usage.push(Usage { chunks_count: 1, ..Usage::default() })), "1 host");
    }
}
