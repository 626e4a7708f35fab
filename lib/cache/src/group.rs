//! The decisions of a member of a cache group: whom it asks, whom it avoids, and what is hot (decision 44). Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_common::{Backoff, Random};

/// The part of a shard that has one home.
pub const SPAN_BYTES: u32 = 1 << 20;
/// Bytes of one span that its home sends in a second. Further readers are sent to relays.
const HOT_BYTES: u64 = 8 * SPAN_BYTES as u64;
/// Pauses before an avoided member is probed.
const PAUSES: Backoff = Backoff::from_ms(1_000, 60_000);
/// The pause after wrong data. Other failures are forgotten after this time.
const DISTRUST: Duration = Duration::from_secs(600);
/// After this many silent members in a row, the cause is probably a firewall or this host. The others are then probed before a read
/// waits for them.
const SILENT_IN_ROW_MAX: u32 = 3;

fn mix(left: u64, right: u64) -> u64 {
    Random::new(left ^ right).bits()
}

/// The name of [`SPAN_BYTES`] of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span(u64);

impl Span {
    /// The span around an offset.
    #[must_use]
    pub fn new(chunk: u64, nonce: u64, shard: u8, offset: u32) -> Self {
        Self([chunk, nonce, shard.into(), (offset / SPAN_BYTES).into()].into_iter().fold(0, mix))
    }
}

/// The way in which a member has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// It did not answer in time, or refused the connection.
    Silent,
    /// It did not deliver what the datanodes did.
    Unable,
    /// Its data did not match the datanode's checksums.
    Wrong,
}

#[derive(Debug)]
struct Record {
    pauses: Backoff,
    failed_at: Duration,
    /// Set while the member is avoided.
    probe_at: Option<Duration>,
}

/// One member's view of its group. Members are known by their seeds.
#[derive(Debug)]
pub struct Homes {
    own: u64,
    /// The members that serve, with the sizes of their caches.
    capacities: Vec<(u64, u64)>,
    records: BTreeMap<u64, Record>,
    silent_count: u32,
}

impl Homes {
    /// A member that is alone.
    #[must_use]
    pub fn new(own: u64) -> Self {
        Self { own, capacities: Vec::new(), records: BTreeMap::new(), silent_count: 0 }
    }

    /// Replaces the members that serve. Each has a seed and a capacity above zero.
    pub fn set_members(&mut self, capacities: BTreeMap<u64, u64>) {
        self.records.retain(|seed, _| capacities.contains_key(seed));
        self.capacities = Vec::from_iter(capacities);
    }

    /// The sum of all caches.
    #[must_use]
    pub fn capacity_bytes(&self) -> u64 {
        self.capacities.iter().map(|(_, bytes)| *bytes).fold(0, u64::saturating_add)
    }

    /// Weighted rendezvous hashing: each member draws an exponential time whose rate is its capacity, and the least wins.
    fn draws(&self, span: Span) -> impl Iterator<Item = (u64, u64)> {
        self.capacities.iter().filter(|(seed, _)| !self.is_avoided(*seed)).map(move |&(seed, capacity_bytes)| {
            let uniform = ((mix(span.0, seed) >> 12) as f64 + 0.5) / (1_u64 << 52) as f64;
            // The bits of positive floats are ordered like their values.
            ((-uniform.ln() / capacity_bytes as f64).to_bits(), seed)
        })
    }

    /// The member to ask. `None` if this one reads from the datanodes.
    #[must_use]
    pub fn home(&self, span: Span) -> Option<u64> {
        self.draws(span).min().map(|(_, seed)| seed).filter(|seed| *seed != self.own)
    }

    /// The member to ask for a hot span: one of the square root of all, which rank behind its home. `None` if this member is among
    /// those, and so must insist at the home.
    #[must_use]
    pub fn relay(&self, span: Span) -> Option<u64> {
        let mut draws = Vec::from_iter(self.draws(span));
        let last = draws.len().isqrt().min(draws.len().checked_sub(1)?);
        draws.select_nth_unstable(last);
        draws[..=last].sort_unstable();
        let relays = &draws[1..=last];
        let is_asker = !relays.is_empty() && relays.iter().all(|(_, seed)| *seed != self.own);
        is_asker.then(|| relays[Random::new(mix(self.own, !span.0)).index(relays.len())].1)
    }

    /// Whether no read may wait for a member.
    #[must_use]
    pub fn is_avoided(&self, seed: u64) -> bool {
        self.records.get(&seed).is_some_and(|it| it.probe_at.is_some())
    }

    /// The number of members that are avoided.
    #[must_use]
    pub fn avoided_count(&self) -> usize {
        self.records.values().filter(|it| it.probe_at.is_some()).count()
    }

    /// Avoids a member until it answers a probe. Returns false if it was avoided already, or has left.
    pub fn failed(&mut self, seed: u64, failure: Failure, now: Duration) -> bool {
        if self.capacities.binary_search_by_key(&seed, |(it, _)| *it).is_err() {
            return false;
        }
        let is_news = !self.is_avoided(seed);
        let new = |probe_at| Record { pauses: PAUSES, failed_at: now, probe_at };
        let record = self.records.entry(seed).or_insert_with(|| new(None));
        if is_news {
            let mut pauses = if now > record.failed_at + DISTRUST { PAUSES } else { record.pauses };
            *record = Record { probe_at: Some(now + pauses.next_pause()), pauses, failed_at: now };
        }
        if failure == Failure::Wrong {
            record.probe_at = Some(now + DISTRUST);
        }
        self.silent_count += u32::from(is_news && failure == Failure::Silent);
        if self.silent_count >= SILENT_IN_ROW_MAX {
            self.silent_count = 0;
            for (other, _) in self.capacities.iter().filter(|(other, _)| *other != self.own) {
                self.records.entry(*other).or_insert_with(|| new(None)).probe_at.get_or_insert(now);
            }
        }
        is_news
    }

    /// Some member has delivered data.
    pub fn delivered(&mut self) {
        self.silent_count = 0;
    }

    /// The members to probe now. One that does not answer is returned again later.
    pub fn take_probes(&mut self, now: Duration) -> Vec<u64> {
        let due = self.records.iter_mut().filter(|(_, it)| it.probe_at.is_some_and(|at| at <= now));
        let postpone = |(seed, record): (&u64, &mut Record)| {
            record.probe_at = Some(now + record.pauses.next_pause());
            *seed
        };
        due.map(postpone).collect()
    }

    /// A member has answered its probe, and is asked again.
    pub fn probed(&mut self, seed: u64) {
        self.records.entry(seed).and_modify(|it| it.probe_at = None);
    }
}

/// The demand for the spans of a home in the current second.
#[derive(Debug, Default)]
pub struct Heat {
    second: u64,
    asked_bytes: BTreeMap<Span, u64>,
}

impl Heat {
    /// Counts a request. Returns true if its reader should turn to a relay.
    pub fn is_hot(&mut self, span: Span, length_bytes: u32, now: Duration) -> bool {
        if std::mem::replace(&mut self.second, now.as_secs()) != self.second {
            self.asked_bytes.clear();
        }
        let asked_bytes = self.asked_bytes.entry(span).or_default();
        *asked_bytes += u64::from(length_bytes);
        *asked_bytes > HOT_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn group(count: u64) -> Homes {
        let mut homes = Homes::new(0);
        homes.set_members((0..count).map(|seed| (seed, 1 << 30)).collect());
        homes
    }

    #[test]
    fn a_member_is_avoided_until_it_answers_a_probe_and_for_longer_each_time() {
        let mut homes = group(3);
        assert_eq!([1, 1].map(|seed| homes.failed(seed, Failure::Silent, at(0))), [true, false]);
        assert!((0..100).all(|chunk| homes.home(Span::new(chunk, 0, 0, 0)) != Some(1)));
        assert_eq!([0, 1, 2, 3].map(|now| homes.take_probes(at(now)).len()), [0, 1, 0, 1]);
        homes.probed(1);
        assert_eq!(homes.avoided_count(), 0);
        homes.failed(1, Failure::Unable, at(10));
        assert_eq!([17, 18].map(|now| homes.take_probes(at(now)).len()), [0, 1]);
        homes.probed(1);
        homes.failed(1, Failure::Unable, at(1000));
        assert_eq!(homes.take_probes(at(1001)), [1]);
    }

    #[test]
    fn wrong_data_is_remembered_until_its_member_leaves() {
        let mut homes = group(3);
        homes.failed(1, Failure::Wrong, at(0));
        assert!(homes.take_probes(at(599)).is_empty() && homes.is_avoided(1));
        homes.set_members([(0, 1), (2, 1)].into());
        assert!(!homes.failed(1, Failure::Silent, at(600)));
        assert_eq!(homes.avoided_count(), 0);
    }

    #[test]
    fn the_smallest_groups_have_no_relays() {
        let spans = || (0..20).map(|chunk| Span::new(chunk, 0, 0, 0));
        for homes in [group(0), group(1), group(2)] {
            assert!(spans().all(|span| homes.home(span).is_none() || homes.relay(span).is_none()));
        }
        assert!(spans().all(|span| group(0).relay(span).or(group(1).home(span)).is_none()));
    }

    #[test]
    fn a_span_is_hot_for_the_rest_of_its_second() {
        let (mut heat, [span, other]) = (Heat::default(), [0, SPAN_BYTES].map(|offset| Span::new(1, 2, 3, offset)));
        assert_eq!((0..10).filter(|_| heat.is_hot(span, SPAN_BYTES, at(5))).count(), 2);
        assert!(!heat.is_hot(other, SPAN_BYTES, at(5)) && !heat.is_hot(span, SPAN_BYTES, at(6)));
    }
}
