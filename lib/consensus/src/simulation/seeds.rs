//! Seeds one after another, and what happened in them.

use super::World;
use super::scenario::Scenario;
use crate::Sabotage;
use holdfast_common::test_size::short_or_long;

#[derive(Default, Debug)]
pub(super) struct Summary {
    pub(super) acknowledged: u64,
    pub(super) reads: u64,
    pub(super) leased: u64,
    pub(super) installed: u64,
    pub(super) recovered: u64,
    /// Ticks for which replicas slept, of those that were looked at.
    pub(super) naps: u64,
    pub(super) plans: u64,
    pub(super) elections: u64,
    pub(super) lives: u64,
}

pub(super) fn simulate(seed: u64, scenario: Scenario, sabotage: Sabotage) -> Summary {
    let mut world = World::new(seed, scenario, sabotage);
    world.run();
    world.conclude()
}

pub(super) fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

#[test]
fn replicas_agree_whatever_happens_to_disks_network_and_clocks() {
    let (first, count) = match number("HOLDFAST_SEED") {
        Some(seed) => (seed, 1),
        None => (number("HOLDFAST_FIRST").unwrap_or(1), number("HOLDFAST_SEEDS").unwrap_or(short_or_long(40, 200))),
    };
    let mut total = Summary::default();
    for seed in first..first + count {
        println!("seed {seed}");
        let summary = simulate(seed, Scenario::of(seed), Sabotage::None);
        assert!(summary.acknowledged > 20 && summary.reads > 20, "seed {seed} did next to nothing: {summary:?}");
        total.acknowledged += summary.acknowledged;
        total.reads += summary.reads;
        total.leased += summary.leased;
        total.installed += summary.installed;
        total.recovered += summary.recovered;
        total.naps += summary.naps;
        total.plans += summary.plans;
        total.elections += summary.elections;
        total.lives += summary.lives;
    }
    println!("{count} seeds: {total:?}");
    // With 200 seeds each bound is several standard deviations below its mean, whatever a change does to single seeds.
    if count >= 200 {
        assert!(total.recovered > 20 && total.plans > 100 && total.naps > 1000, "{total:?}");
        assert!(total.installed > 0 && total.leased > 0 && total.reads > total.leased, "{total:?}");
    }
}
