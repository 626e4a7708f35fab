//! The backups of one volume: which can be restored, which the next one follows, and which have expired. Pure.

use crate::error::{Error, Result};
use holdfast_proto::backup::manifest::State;
use holdfast_proto::backup::{Inventory, Manifest};
use std::collections::BTreeMap;

/// A new backup has its time from another host, and is to be read back at once.
const CLOCK_SKEW_S: i64 = 60;

/// Whether a backup can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// No damage is known in it, or in those that it follows.
    Restorable,
    /// It did not read back as it was written.
    Damaged,
    /// One that it follows is damaged or missing.
    Broken,
    /// It is being deleted.
    Expired,
}

/// A volume's manifests by their numbers.
#[derive(Debug, Default)]
pub struct Chains(BTreeMap<u64, Manifest>);

impl FromIterator<Manifest> for Chains {
    fn from_iter<I: IntoIterator<Item = Manifest>>(all: I) -> Self {
        Self(all.into_iter().map(|it| (it.number, it)).collect())
    }
}

impl Chains {
    pub(super) fn insert(&mut self, manifest: Manifest) {
        self.0.insert(manifest.number, manifest);
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.0.remove(&number);
    }

    pub(super) fn last_number(&self) -> u64 {
        self.0.keys().next_back().copied().unwrap_or(0)
    }

    /// The oldest first.
    pub fn all(&self) -> Vec<(&Manifest, Health)> {
        let mut known = BTreeMap::from([(0, Health::Restorable)]);
        let judge = |it: &Manifest| {
            let health = match it.state() {
                State::Damaged => Health::Damaged,
                State::Expired => Health::Expired,
                State::Intact if known.get(&it.base) == Some(&Health::Restorable) => Health::Restorable,
                State::Intact => Health::Broken,
            };
            known.insert(it.number, health);
            health
        };
        self.0.values().zip(self.0.values().map(judge)).collect()
    }

    /// The newest first.
    pub fn restorable(&self) -> impl Iterator<Item = &Manifest> {
        self.all().into_iter().rev().filter(|(_, health)| *health == Health::Restorable).map(|(it, _)| it)
    }

    /// The archives that restore a backup, in their order. They may be damaged.
    pub fn chain(&self, number: u64) -> Result<Vec<Manifest>> {
        let (mut chain, mut next) = (Vec::new(), number);
        while next != 0 {
            let found = self.0.get(&next).filter(|it| it.state() != State::Expired && it.parts_count() > 0);
            next = chain.push_mut(found.ok_or(Error::BaseMissing(number, next))?.clone()).base;
        }
        chain.reverse();
        Ok(chain)
    }

    /// The latest backup, if an incremental one with this key may follow it.
    pub(super) fn base(&self, chain_length: u32, key: u64) -> Option<&Manifest> {
        let last = self.restorable().next().filter(|it| it.number == self.last_number() && it.key == key)?;
        (self.chain(last.number).ok()?.len() < chain_length as usize).then_some(last)
    }

    /// Those before the chains of the newest restorable backups, the newest first: none is then left without its base.
    pub(super) fn expired(&self, keep_count: u32) -> Vec<Manifest> {
        let oldest = self.restorable().nth(keep_count.max(1) as usize - 1);
        let first = oldest.and_then(|it| Some(self.chain(it.number).ok()?.first()?.number)).unwrap_or(0);
        self.0.values().rev().filter(|it| it.number < first || it.state() == State::Expired).cloned().collect()
    }

    /// The one to read back next, with the time at which that is due. The order is stable, so an interrupted check goes on.
    pub(super) fn next_check(&self, period_s: u64) -> Option<(&Manifest, i64)> {
        let readable = self.0.values().filter(|it| it.state() != State::Expired && it.parts_count() > 0);
        let due_s = |it: &Manifest| match it.checked_s {
            0 => it.created_ns / 1_000_000_000 - CLOCK_SKEW_S,
            checked_s => checked_s.saturating_add_unsigned(period_s),
        };
        readable.map(|it| (it, due_s(it))).min_by_key(|(_, due_s)| *due_s)
    }

    pub(super) fn inventory(&self, check_period_s: u64) -> Inventory {
        let (good, all) = (self.restorable().next(), self.all());
        let count = |wanted: &[Health]| all.iter().filter(|(_, health)| wanted.contains(health)).count() as u64;
        Inventory {
            good_number: good.map_or(0, |it| it.number),
            good_ns: good.map_or(0, |it| it.created_ns),
            restorable_count: count(&[Health::Restorable]),
            broken_count: count(&[Health::Damaged, Health::Broken]),
            stored_bytes: self.0.values().map(|it| it.stored_bytes).fold(0, u64::saturating_add),
            check_due_s: self.next_check(check_period_s).map(|(_, due_s)| due_s),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_common::Random;
    use holdfast_proto::backup::Run;

    fn add(chains: &mut Chains, number: u64, chain_length: u32) {
        let base = chains.base(chain_length, 0).map_or(0, |it| it.number);
        chains.insert(Manifest { number, base, runs: vec![Run { attempt: 1, parts_count: 1 }], ..Manifest::default() });
    }

    #[test]
    fn a_chain_goes_when_its_last_backup_is_no_longer_kept() {
        let mut chains = Chains::default();
        let kept = Vec::from_iter((1..=8).map(|number| {
            add(&mut chains, number, 3);
            chains.expired(2).iter().for_each(|it| chains.remove(it.number));
            chains.0.len()
        }));
        assert_eq!(kept, [1, 2, 3, 4, 2, 3, 4, 2]);
    }

    #[test]
    fn no_damage_late_listing_or_interruption_makes_pruning_take_a_needed_backup() {
        for seed in 0..200 {
            let (mut random, mut chains) = (Random::new(seed), Chains::default());
            let [keep_count, chain_length] = [0; 2].map(|_| u32::try_from(1 + random.below(6)).unwrap());
            for number in 1..40 {
                add(&mut chains, number, chain_length);
                if let Some(victim) = chains.0.get_mut(&random.below(8 * number)) {
                    victim.set_state(State::Damaged);
                }
                let newest = |chains: &Chains| Vec::from_iter(chains.restorable().take(keep_count as usize).cloned());
                let (needed, listed) = (newest(&chains), chains.0.values().filter(|_| !random.one_in(10)));
                for it in Chains::from_iter(listed.cloned()).expired(keep_count).iter().take(random.index(8)) {
                    chains.remove(it.number);
                }
                assert_eq!(newest(&chains), needed, "seed {seed}");
            }
        }
    }
}
