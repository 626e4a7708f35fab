//! The seeds that every run of the tests goes through.

use holdfast_simulation::{Coverage, Options, Report, in_parallel, run};

/// How many seeds; more by `cargo xtask sim --seeds N`.
const SEEDS: u64 = 500;
const JOBS: usize = 2;
/// How many of them are run twice.
const REPEATED: u64 = 40;

fn held(seed: u64) -> Report {
    run(seed, Options::default()).unwrap_or_else(|why| panic!("seed {seed}: {why}\n    cargo xtask sim --seed {seed}"))
}

#[test]
fn every_promise_holds_in_all_seeds_and_every_kind_of_fault_has_happened() {
    let mut coverage = Coverage::default();
    in_parallel(JOBS, 0..SEEDS, held).iter().for_each(|report| coverage.add(&report.coverage));
    for (name, count) in coverage.counts() {
        println!("{count:>12} {name}");
        assert!(count > 0, "{name} never happened in {SEEDS} seeds");
    }
}

/// In other orders, so that nothing of one run, nor where its memory lies, reaches the next.
#[test]
fn one_seed_gives_one_trace() {
    let first: Vec<Report> = (0..REPEATED).map(held).collect();
    let mut again: Vec<Report> = (0..REPEATED).rev().map(held).collect();
    again.reverse();
    assert_eq!(first, again);
    assert_ne!(first[0].trace, first[1].trace);
}
