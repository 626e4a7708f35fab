//! The simulation's checks find each injected bug.

use holdfast_common::test_size::short_or_long;
use holdfast_simulation::bugs::{self, FOUND, NOT_FOUND};
use holdfast_simulation::{Sabotage, in_parallel};

const JOBS: usize = 2;

#[test]
fn every_injected_bug_is_in_the_catalog_once() {
    let mut listed: Vec<&str> =
        FOUND.iter().map(|bug| bug.name).chain(NOT_FOUND.iter().map(|(name, _)| *name)).collect();
    let mut all = Sabotage::names();
    listed.sort_unstable();
    all.sort_unstable();
    assert_eq!(listed, all);
}

/// This tests the checks, not the product, so the short form takes a sample.
#[test]
fn each_injected_bug_is_found_by_its_cached_seed_or_a_bounded_search() {
    let text = std::fs::read_to_string(bugs::CACHE_PATH).unwrap_or_default();
    let cache = bugs::parse_cache(&text);
    let outcomes = in_parallel(JOBS, FOUND.iter().step_by(short_or_long(10, 1)), |bug| {
        let cached = cache.get(bug.name).copied();
        // Standard error is full of the expected panics.
        bug.find(cached, 0).inspect_err(|error| println!("{error}")).map(|seed| Some(seed) != cached)
    });
    let stale_count = outcomes.iter().filter(|outcome| **outcome == Ok(true)).count();
    println!(
        "{stale_count} of {} cached seeds are stale; `cargo xtask sim --find-bugs --write-cache` renews them",
        outcomes.len()
    );
    let errors: Vec<String> = outcomes.into_iter().filter_map(Result::err).collect();
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

/// Cargo unifies features, so the binary of the end-to-end suites would contain the bugs if any other crate or test enabled them.
#[test]
fn only_the_simulation_enables_injected_bugs_and_no_crate_depends_on_it() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    let mentioning = |text: &str| {
        let folders = ["", "gateways", "lib", "services", "tests", "tests/e2e"]
            .map(|folder| std::fs::read_dir(root.join(folder)).unwrap());
        let mentions = |entry: &std::fs::DirEntry| {
            let manifest = std::fs::read_to_string(entry.path().join("Cargo.toml")).unwrap_or_default();
            manifest.contains(text)
        };
        let entries = folders.into_iter().flatten().map(Result::unwrap);
        let mut crates: Vec<_> = entries.filter(mentions).map(|entry| entry.file_name()).collect();
        crates.sort();
        crates
    };
    assert_eq!(mentioning("injected-bugs\""), ["simulation"]);
    assert_eq!(mentioning("holdfast-simulation"), ["simulation"]);
    assert!(!std::fs::read_to_string(root.join("Cargo.toml")).unwrap().contains("injected-bugs"));
}
