//! The loads that watches report while somebody asks for them (decision 42).

use holdfast_common::SessionId;
use holdfast_proto::Wire as _;
use holdfast_proto::activity::{Load, Spot};
use holdfast_proto::loads::{REPORTED_MAX, SPOTS_MAX, TEXT_BYTES_MAX, keep_heaviest};
use std::collections::BTreeMap;

/// Clients count for this long after a request for their loads.
const INTEREST_MS: u64 = 10_000;
/// A client reports once a second, in its next watch.
const VALIDITY_MS: u64 = 2_000;
/// The most loads in an answer, and the most of them with directories, each of which costs lookups.
const LISTED_MAX: usize = 512;
const LOCATED_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Loads {
    wanted_until_ms: u64,
    /// Each report with the time until which it counts.
    by_session: BTreeMap<SessionId, (Vec<Load>, u64)>,
}

fn is_within_bounds(load: &Load) -> bool {
    let is_short = |spot: &Spot| spot.directory().len() <= TEXT_BYTES_MAX;
    load.source.iter().all(|it| it.encoded_len() <= TEXT_BYTES_MAX)
        && load.spots.len() <= SPOTS_MAX
        && load.spots.iter().all(is_short)
}

impl Loads {
    /// Takes the loads of a watch, if it has any. Returns whether more are wanted.
    pub(crate) fn exchange(&mut self, session: SessionId, loads: &[Load], now_ms: u64) -> bool {
        let is_wanted = now_ms < self.wanted_until_ms;
        if !is_wanted {
            self.by_session.clear();
        } else if !loads.is_empty() {
            let accepted = loads.iter().take(REPORTED_MAX).filter(|it| is_within_bounds(it));
            let own = accepted.map(|it| Load { session: session.0, ..it.clone() }).collect();
            self.by_session.insert(session, (own, now_ms + VALIDITY_MS));
        }
        is_wanted
    }

    /// The heaviest first.
    pub(crate) fn list(&mut self, now_ms: u64) -> Vec<Load> {
        self.wanted_until_ms = now_ms + INTEREST_MS;
        self.by_session.retain(|_, (_, until_ms)| now_ms < *until_ms);
        let mut all = Vec::from_iter(self.by_session.values().flat_map(|(loads, _)| loads).cloned());
        keep_heaviest(&mut all, LISTED_MAX);
        all.iter_mut().skip(LOCATED_MAX).for_each(Load::forget_spots);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::activity::Counts;

    fn load(operations_count: u64) -> [Load; 1] {
        let counts = Some(Counts { operations_count, ..Counts::default() });
        [Load { spots: vec![Spot { inode: 7, directory: None, counts }], ..Load::default() }]
    }

    #[test]
    fn loads_are_wanted_only_after_a_request_and_expire() {
        let mut loads = Loads::default();
        assert!(!loads.exchange(SessionId(1), &load(5), 0) && loads.list(0).is_empty());
        assert!(loads.exchange(SessionId(1), &load(5), 100) && loads.exchange(SessionId(1), &[], 400));
        assert_eq!([2099, 2100].map(|now_ms| loads.list(now_ms).len()), [1, 0]);
        assert!(!loads.exchange(SessionId(1), &[], 2100 + INTEREST_MS));
    }

    #[test]
    fn an_answer_about_many_clients_is_bounded_and_keeps_the_sum() {
        let mut loads = Loads::default();
        loads.list(0);
        (1..=2000).for_each(|number| _ = loads.exchange(SessionId(number), &load(number), 0));
        let listed = loads.list(0);
        assert_eq!((listed.len(), listed[0].session), (LISTED_MAX, 2000));
        assert_eq!(listed.iter().map(|it| it.counts().operations_count).sum::<u64>(), (1..=2000).sum());
        assert_eq!(listed.iter().filter(|it| it.spots[0].inode == 7).count(), LOCATED_MAX);
    }
}
