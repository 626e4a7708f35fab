//! The seeds that every run of the tests goes through.

use holdfast_common::test_size::short_or_long;
use holdfast_simulation::{Coverage, Feature, Options, Report, Scenario, in_parallel, run};

const JOBS: usize = 2;

fn held(seed: u64) -> Report {
    run(seed, Options::default()).unwrap_or_else(|why| panic!("seed {seed}: {why}\n    cargo xtask sim --seed {seed}"))
}

/// The rarest faults take hundreds of seeds, so only the long form requires all of them.
#[test]
fn every_promise_holds_in_all_seeds_and_every_kind_of_fault_has_happened() {
    let mut coverage = Coverage::default();
    in_parallel(JOBS, 0..short_or_long(40, 500), held).iter().for_each(|report| coverage.add(&report.coverage));
    let counts = coverage.counts();
    counts.iter().for_each(|(name, count)| println!("{count:>12} {name}"));
    let missing: Vec<_> = counts.iter().filter(|(_, count)| *count == 0).collect();
    assert!(missing.len() <= short_or_long(counts.len() / 8, 0), "never happened: {missing:?}");
}

/// In other orders, so that nothing of one run, nor where its memory lies, reaches the next.
#[test]
fn one_seed_gives_one_trace() {
    let count = short_or_long(4, 40);
    let first: Vec<Report> = (0..count).map(held).collect();
    let mut again: Vec<Report> = (0..count).rev().map(held).collect();
    again.reverse();
    assert_eq!(first, again);
    assert_ne!(first[0].trace, first[1].trace);
}

#[test]
fn a_silent_client_whose_session_nobody_needs_resumes() {
    let scenario = Scenario::of(&[Feature::Sharing, Feature::OnlyCaches, Feature::Silence, Feature::Brief]);
    let (options, mut coverage) = (Options { scenario, ..Options::default() }, Coverage::default());
    for seed in 0..short_or_long(8, 200) {
        coverage.add(&run(seed, options).unwrap_or_else(|why| panic!("{why}\n    {}", options.command(seed))).coverage);
        assert_eq!(coverage.session_expiries, 0, "{}", options.command(seed));
    }
    assert!(coverage.suspended_sessions > 0);
}

#[test]
fn a_slow_invalidation_is_awaited_until_an_own_change_has_blocked_it_for_a_second() {
    held(92_001_441);
}
