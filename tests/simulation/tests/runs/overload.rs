//! Overload makes things slower, and never fails them.

use holdfast_simulation::{Feature, Options, Report, Scenario, run};

/// Runs the bulk programs, which fail the run if any call fails, and checks the bytes that they cause.
fn overload(seed: u64, limits: &[Feature]) -> Report {
    let scenario = Scenario::of(&[&[Feature::Bulk, Feature::NoFaults, Feature::Brief], limits].concat());
    let options = Options { scenario, ..Options::default() };
    let report = run(seed, options).unwrap_or_else(|why| panic!("{why}\n    {}", options.command(seed)));
    let (put, fetched) = (report.coverage.shard_bytes_put, report.coverage.shard_bytes_fetched);
    // Two data shards and one of parity.
    for (what, sent, necessary) in [("put", put, report.bulk_bytes / 2 * 3), ("fetched", fetched, report.bulk_bytes)] {
        println!("seed {seed}: {sent} bytes {what}, {necessary} necessary");
        assert!(necessary > 0 && (necessary..=necessary / 10 * 12).contains(&sent), "{}", options.command(seed));
    }
    assert_eq!(report.coverage.session_expiries, 0);
    report
}

/// Even seeds use 16 large files, odd ones 90 small files.
#[test]
fn a_saturated_link_fails_no_call_and_carries_little_more_than_necessary() {
    for seed in 0..2 {
        assert!(overload(seed, &[Feature::SlowLinks]).coverage.queued_packets > 100);
    }
}

#[test]
fn saturated_disks_fail_no_call_and_send_little_more_than_necessary() {
    for seed in 0..2 {
        assert!(overload(seed, &[Feature::SlowDisks]).coverage.queued_disk_requests > 20);
    }
}

#[test]
fn slow_disks_behind_a_saturated_link_fail_no_call() {
    for seed in 0..2 {
        overload(seed, &[Feature::SlowLinks, Feature::SlowDisks]);
    }
}

/// A deadlock would end with an expired session.
#[test]
fn writers_that_recall_each_others_ranges_never_deadlock() {
    let scenario = Scenario::of(&[Feature::Sharing, Feature::Regions, Feature::NoFaults]);
    let options = Options { scenario, ..Options::default() };
    for seed in 0..10 {
        let report = run(seed, options).unwrap_or_else(|why| panic!("{why}\n    {}", options.command(seed)));
        assert!(
            report.coverage.recalled_ranges > 0 && report.coverage.session_expiries == 0,
            "{}",
            options.command(seed)
        );
    }
}

/// The programs count the waits.
#[test]
fn mounts_that_remove_one_tree_wait_at_most_twice_for_names_to_expire() {
    let features = [Feature::Removals, Feature::NoFaults, Feature::Brief, Feature::AsyncDirs];
    for seed in 0..8 {
        let scenario = Scenario::of(if seed < 4 { &features[..3] } else { &features[..] });
        let options = Options { scenario, ..Options::default() };
        run(seed, options).unwrap_or_else(|why| panic!("{why}\n    {}", options.command(seed)));
    }
}
