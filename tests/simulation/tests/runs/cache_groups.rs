//! A cache group of 1,000 members. Each has its own view and makes its own decisions; the network and the datanodes are counted.

use holdfast_cache::group::{Failure, Heat, Homes, SPAN_BYTES, Span};
use holdfast_common::Random;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const MEMBERS_COUNT: usize = 1000;

struct Member {
    homes: Homes,
    heat: Heat,
    cached: BTreeSet<Span>,
    relayed: BTreeSet<Span>,
    fault: Option<Failure>,
    sent_count: usize,
    /// The members for which a read has waited in vain, once for each time.
    pauses: Vec<u64>,
}

struct Group {
    members: BTreeMap<u64, Member>,
    now: Duration,
    fetched_count: usize,
}

/// Every second member has three times the capacity.
fn capacities(random: &mut Random) -> BTreeMap<u64, u64> {
    (0..MEMBERS_COUNT as u64).map(|number| (random.bits(), (1 + number % 2 * 2) << 36)).collect()
}

fn view(own: u64, capacities: &BTreeMap<u64, u64>) -> Homes {
    let mut homes = Homes::new(own);
    homes.set_members(capacities.clone());
    homes
}

/// Of one file.
fn spans(count: u32) -> impl Iterator<Item = Span> + Clone {
    (0..count).map(|number| Span::new((number / 4).into(), 7, (number % 4) as u8, 0))
}

impl Group {
    fn new(random: &mut Random) -> Self {
        let capacities = capacities(random);
        let member = |seed: &u64| Member {
            homes: view(*seed, &capacities),
            heat: Heat::default(),
            cached: BTreeSet::new(),
            relayed: BTreeSet::new(),
            fault: None,
            sent_count: 0,
            pauses: Vec::new(),
        };
        Self { members: capacities.keys().map(|it| (*it, member(it))).collect(), now: Duration::ZERO, fetched_count: 0 }
    }

    fn member(&mut self, seed: u64) -> &mut Member {
        self.members.get_mut(&seed).expect("homes are members")
    }

    fn seeds(&self) -> Vec<u64> {
        self.members.keys().copied().collect()
    }

    fn load_here(&mut self, seed: u64, span: Span) {
        self.fetched_count += usize::from(self.member(seed).cached.insert(span));
    }

    /// Asks the home, then the next one, and then the datanodes.
    fn read(&mut self, reader: u64, span: Span) {
        if self.member(reader).cached.contains(&span) || !(self.ask(reader, span) || self.ask(reader, span)) {
            self.load_here(reader, span);
        }
    }

    fn ask(&mut self, reader: u64, span: Span) -> bool {
        let (now, Some(home)) = (self.now, self.member(reader).homes.home(span)) else { return false };
        let is_hot = self.member(home).fault.is_none() && self.member(home).heat.is_hot(span, SPAN_BYTES, now);
        let relay = is_hot.then(|| self.member(reader).homes.relay(span)).flatten();
        let sender = relay.unwrap_or(home);
        if let Some(failure) = self.member(sender).fault {
            self.member(reader).homes.failed(sender, failure, now);
            self.member(reader).pauses.push(sender);
            return false;
        }
        match relay {
            Some(relay) if self.member(relay).relayed.insert(span) => self.read(relay, span),
            Some(_) => {}
            None => self.load_here(home, span),
        }
        self.member(sender).sent_count += 1;
        self.member(reader).homes.delivered();
        true
    }

    /// A second passes, in which each member probes those that it avoids.
    fn tick(&mut self) {
        self.now += Duration::from_secs(1);
        let silent = self.members.iter().filter(|(_, it)| it.fault == Some(Failure::Silent));
        let silent = BTreeSet::from_iter(silent.map(|(seed, _)| *seed));
        for homes in self.members.values_mut().map(|it| &mut it.homes) {
            let answering = homes.take_probes(self.now).into_iter().filter(|seed| !silent.contains(seed));
            answering.for_each(|seed| homes.probed(seed));
        }
    }
}

#[test]
fn shares_follow_the_capacities_and_a_member_moves_only_its_own() {
    let all = capacities(&mut Random::new(1));
    let homes = |capacities: &BTreeMap<u64, u64>| {
        let stranger = view(0, capacities);
        Vec::from_iter(spans(20_000).map(|span| stranger.home(span).unwrap()))
    };
    let before = homes(&all);
    let of_large_count = before.iter().filter(|seed| all[seed] == 3 << 36).count();
    assert!((14_700..15_300).contains(&of_large_count), "{of_large_count}");
    let most = all.keys().map(|seed| before.iter().filter(|it| *it == seed).count()).max().unwrap();
    assert!(most < 60, "a large member has {most} spans, and 30 on average");
    let mut changed = all;
    changed.remove(&before[0]);
    changed.insert(1, 1 << 36);
    let after = homes(&changed);
    assert!(before.iter().zip(&after).all(|(old, new)| old == new || *old == before[0] || *new == 1));
    assert!(after.contains(&1));
}

#[test]
fn a_span_that_all_want_is_fetched_once_and_sent_by_many() {
    for (seed, span) in (1..).zip(spans(3)) {
        let mut group = Group::new(&mut Random::new(seed));
        group.seeds().into_iter().for_each(|reader| group.read(reader, span));
        let most = group.members.values().map(|it| it.sent_count).max().unwrap();
        assert!(group.fetched_count == 1 && most < 80, "{} fetches, and one member sent {most}", group.fetched_count);
    }
}

#[test]
fn a_faulty_member_costs_each_reader_one_pause_and_its_share_gets_other_homes() {
    let random = &mut Random::new(2);
    let mut group = Group::new(random);
    let seeds = group.seeds();
    let (faulty, readers) = (&seeds[..100], &seeds[100..104]);
    for (seed, fault) in faulty.iter().zip([Failure::Silent, Failure::Wrong].into_iter().cycle()) {
        group.member(*seed).fault = Some(fault);
    }
    let mut fetched_counts = Vec::new();
    for _ in 0..3 {
        for (number, span) in spans(4000).enumerate() {
            readers.iter().for_each(|reader| group.read(*reader, span));
            if number % 400 == 0 {
                group.tick();
            }
        }
        fetched_counts.push(std::mem::take(&mut group.fetched_count));
    }
    for reader in readers {
        let pauses = &group.member(*reader).pauses;
        assert!(pauses.len() > 50 && BTreeSet::from_iter(pauses).len() == pauses.len(), "{pauses:?}");
    }
    assert!(fetched_counts[0] < 4200 && fetched_counts[2] == 0, "{fetched_counts:?}");
}

#[test]
fn a_firewall_costs_three_pauses_and_the_group_returns_after_it() {
    let mut group = Group::new(&mut Random::new(3));
    let reader = group.seeds()[0];
    group.members.values_mut().skip(1).for_each(|it| it.fault = Some(Failure::Silent));
    for span in spans(100) {
        group.read(reader, span);
        group.tick();
    }
    assert_eq!((group.member(reader).pauses.len(), group.fetched_count), (3, 100));
    group.members.values_mut().for_each(|it| it.fault = None);
    (0..60).for_each(|_| group.tick());
    assert_eq!(group.member(reader).homes.avoided_count(), 0);
}
