//! The further failures that a volume is certain to survive. Pure.
//!
//! Block groups and metadata replicas are judged alike: a set of members can spare some of them, and the worst failures take the domains
//! that hold most.

use holdfast_common::Order;
use holdfast_proto::control::{ChunkCount, Tolerance};
use holdfast_proto::storage::Layout;

/// Numbers that identify a member's zone, rack, host and device.
pub(crate) type Domains = [usize; 4];

/// The tolerance of the weakest of some sets.
#[derive(Debug, Default)]
pub(crate) struct Weakest {
    counts: Option<[u32; 4]>,
    /// Some set has lost more than it can spare.
    pub(crate) is_exceeded: bool,
    /// Some set would survive more disks if each member had its own device.
    pub(crate) shares_devices: bool,
}

impl Weakest {
    /// Adds a set with these members in service, of which it can spare so many.
    pub(crate) fn add(&mut self, members: &[Domains], spare_count: Option<u32>) {
        self.is_exceeded |= spare_count.is_none();
        let spare_count = spare_count.unwrap_or(0);
        let own @ [.., disks]: [u32; 4] = std::array::from_fn(|kind| survived(members, kind, spare_count));
        self.shares_devices |= disks < spare_count;
        self.counts = Some(self.counts.map_or(own, |counts| std::array::from_fn(|kind| counts[kind].min(own[kind]))));
    }

    /// `None` without a set.
    pub(crate) fn tolerance(&self) -> Option<Tolerance> {
        self.counts.map(|[zones, racks, hosts, disks]| Tolerance { zones, racks, hosts, disks })
    }
}

/// How many domains of a kind may fail, the largest first.
fn survived(members: &[Domains], kind: usize, spare_count: u32) -> u32 {
    let mut domains = Vec::from_iter(members.iter().map(|member| member[kind]));
    domains.order();
    let mut sizes = Vec::from_iter(domains.chunk_by(|one, other| one == other).map(<[usize]>::len));
    sizes.order();
    let mut lost_count = 0;
    let is_survived = sizes.iter().rev().map(|size| {
        lost_count += size;
        u32::from(lost_count <= spare_count as usize)
    });
    is_survived.sum()
}

/// The shards that the worst chunk of a layout can spare; `None` if it is unreadable. Tables count chunks by their parity, not by layout,
/// so a chunk counts for every layout that it may be in. `is_reduced` tells the parities that may stem from a zone outage.
pub(crate) fn spare_shards(layout: &Layout, chunks: &[ChunkCount], is_reduced: impl Fn(u32) -> bool) -> Option<u32> {
    let (most, least) = (layout.parity_shards, layout.least_parity());
    let is_own = |parity| parity == most || ((least..most).contains(&parity) && is_reduced(parity));
    let own = chunks.iter().filter(|count| is_own(count.parity_shards));
    own.map(|it| it.parity_shards.checked_sub(it.wanted_shards.saturating_sub(it.present_shards)))
        .fold(Some(most), Ord::min)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_promised_failure_is_survived_and_one_more_is_not(
            hosts in proptest::collection::vec(0usize..5, 4..10),
            spare_count in 0u32..4,
        ) {
            let mut weakest = Weakest::default();
            weakest.add(&Vec::from_iter(hosts.iter().map(|host| [0, 0, *host, *host])), Some(spare_count));
            let is_fatal = |down: &u32| hosts.iter().filter(|host| down >> **host & 1 == 1).count() > spare_count as usize;
            let fewest_fatal = (0..32).filter(is_fatal).map(u32::count_ones).min().unwrap();
            let Tolerance { zones, hosts, .. } = weakest.tolerance().unwrap();
            prop_assert_eq!((zones, hosts + 1), (0, fewest_fatal));
        }
    }

    #[test]
    fn the_worst_chunk_counts_but_not_one_of_another_class() {
        let zoned = Layout { data_shards: 6, parity_shards: 12, zones_count: 2, ..Layout::default() };
        let spare = |(parity_shards, missing_count, is_reduced): (u32, u32, bool)| {
            let count =
                ChunkCount { wanted_shards: 18, present_shards: 18 - missing_count, parity_shards, chunks_count: 1 };
            spare_shards(&zoned, &[count], |_| is_reduced)
        };
        let cases = [(12, 2, false), (12, 13, false), (3, 0, true), (3, 0, false)];
        assert_eq!(cases.map(spare), [Some(10), None, Some(3), Some(12)]);
    }
}
