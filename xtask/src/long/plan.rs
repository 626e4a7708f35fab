//! Divides the long run into parts, each sized for less than an hour on two cores.

use anyhow::{Context, Result, ensure};
use std::path::Path;

/// A folder for each area, with a Rust file for each suite.
const SUITES_FOLDER: &str = "tests/e2e/suites";
/// A folder for each fuzz target.
const FUZZ_FOLDER: &str = "tests/fuzz/corpus";
/// Parts of the unit tests. Their short forms take under 4 minutes together, and most long forms have about ten times the cases.
const UNIT_SHARES: u32 = 4;
/// 37 minutes on two cores, at 1.1 CPU-seconds a seed.
const CAMPAIGN_SEEDS_MAX: u64 = 4000;
/// Minutes of fuzzing in a part. The first part also builds the targets.
const FUZZ_MINUTES_MAX: f64 = 20.0;
/// The suites that depend on the servers' local file system.
const DISK_SUITES: [&str; 7] =
    ["crash", "disk_errors", "disk_outages", "file_corruption", "returning_disks", "shard_corruption", "space"];
/// The suites that run on the static binary, which cannot preload the libraries that inject faults.
const STATIC_SUITES: [&str; 4] = ["handover", "mounting", "posix", "two_mounts"];

/// The word of [`SLOW_SUITES`] for all tests of a suite that no other row selects.
const REST: &str = "";
/// Suites that do not share a part with their area: the suite, a word in the names of some of its tests, and their rounds.
/// Each round is a part with a seed of its own.
const SLOW_SUITES: &[(&str, &str, u64)] = &[
    ("asyncdirs", "random_calls", 5),
    ("asyncdirs", REST, 1),
    ("coherence", REST, 1),
    ("csi", REST, 1),
    ("drill", REST, 1),
    ("file_corruption", REST, 2),
    ("handover", REST, 1),
    ("hosts", REST, 1),
    ("kernels", "pass_on_linux_6_12", 1),
    ("kernels", "share_efficiently", 1),
    ("kernels", "without_avx2", 1),
    ("kernels", REST, 1),
    ("like_ext4", REST, 5),
    ("limits", "65536_credentials", 1),
    ("limits", "1048576_names", 1),
    ("limits", REST, 1),
    ("mirror", "random_changes", 1),
    ("mirror", REST, 1),
    ("network", REST, 1),
    ("recalls", "storm", 2),
    ("recalls", REST, 1),
    ("s3", "buckets_are_imported", 1),
    ("s3", REST, 1),
    ("shares", "kernel_clients", 1),
    ("shares", REST, 1),
    ("status", REST, 1),
    ("systemd", REST, 1),
    ("torture", "fsx", 1),
    ("torture", REST, 1),
    ("upgrade", "previous_release", 1),
    ("upgrade", "large_tables", 1),
    ("upgrade", REST, 1),
];

/// The options that size the run.
#[derive(clap::Args)]
pub(super) struct Sizes {
    /// Length of the simulation's campaign
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    seeds: u64,
    /// Minutes of the soak
    #[arg(long, value_name = "N", default_value_t = 50.0)]
    soak_minutes: f64,
    /// Minutes for each fuzz target
    #[arg(long, value_name = "N", default_value_t = 5.0)]
    fuzz_minutes: f64,
}

/// The unit that passes, or is run again.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) name: String,
    pub(super) work: Work,
}

/// The tests of a part, with their seed and size.
#[derive(Debug)]
pub(super) enum Work {
    Unit { seed: u64, share: u32, shares: u32 },
    SimulationTests,
    Campaign { first: u64, count: u64 },
    Bugs { first: u64 },
    Suites(Suites),
    Static(Suites),
    Pods,
    Soak { seed: u64, minutes: f64 },
    Fuzz { targets: Vec<String>, minutes: f64 },
}

/// Tests of end-to-end suites.
#[derive(Debug)]
pub(super) struct Suites {
    pub(super) names: Vec<String>,
    /// Words in the names of the tests to run. A word after `!` excludes tests.
    pub(super) words: Vec<String>,
    pub(super) file_system: Option<&'static str>,
    pub(super) seed: u64,
}

impl Suites {
    fn new(names: &[&str], file_system: Option<&'static str>, seed: u64) -> Self {
        Self { names: names.iter().map(ToString::to_string).collect(), words: Vec::new(), file_system, seed }
    }
}

/// All parts, in the order in which they run. Tests that a filter selects are not divided, and have one round.
pub(super) fn parts(root: &Path, seed: u64, sizes: &Sizes, is_filtered: bool) -> Result<Vec<Part>> {
    let part = |name: &str, work| Part { name: name.to_owned(), work };
    let shares = if is_filtered { 1 } else { UNIT_SHARES };
    let mut parts = numbered("unit", (1..=shares).map(|share| Work::Unit { seed, share, shares }).collect());
    parts.push(part("sim-tests", Work::SimulationTests));
    parts.extend(numbered("sim-seeds", campaigns(seed, sizes.seeds)));
    parts.push(part("bugs", Work::Bugs { first: seed }));
    if is_filtered {
        parts.push(part("e2e", Work::Suites(Suites::new(&[], None, seed))));
    } else {
        parts.extend(parts_of_areas(&root.join(SUITES_FOLDER), seed)?);
    }
    for file_system in ["xfs", "btrfs"] {
        parts.extend(divide("disks", &DISK_SUITES, Some(file_system), seed, is_filtered));
    }
    parts.push(part("static", Work::Static(Suites::new(&STATIC_SUITES, None, seed))));
    parts.push(part("pods", Work::Pods));
    parts.push(part("soak", Work::Soak { seed, minutes: sizes.soak_minutes }));
    parts.extend(numbered("fuzz", fuzzing(&entries(&root.join(FUZZ_FOLDER))?, sizes.fuzz_minutes)));
    Ok(parts)
}

/// The parts of these end-to-end suites.
pub(super) fn parts_of_suites(suites: &[&str], seed: u64, is_filtered: bool) -> Vec<Part> {
    divide("suites", suites, None, seed, is_filtered)
}

/// The parts that `only` names, or all of them if it is empty.
pub(super) fn select(mut parts: Vec<Part>, only: &[String]) -> Result<Vec<Part>> {
    let is_named = |part: &Part, name: &String| part.name == *name || part.name.starts_with(&format!("{name}-"));
    for name in only {
        ensure!(parts.iter().any(|part| is_named(part, name)), "there is no part '{name}'; --list shows the parts");
    }
    parts.retain(|part| only.is_empty() || only.iter().any(|name| is_named(part, name)));
    Ok(parts)
}

/// A single part has no number.
fn numbered(name: &str, works: Vec<Work>) -> Vec<Part> {
    let is_single = works.len() == 1;
    let name = |number| if is_single { name.to_owned() } else { format!("{name}-{number}") };
    works.into_iter().zip(1..).map(|(work, number)| Part { name: name(number), work }).collect()
}

/// The ranges have equal lengths, because each must cover every kind of fault.
fn campaigns(first: u64, count: u64) -> Vec<Work> {
    let ranges = count.div_ceil(CAMPAIGN_SEEDS_MAX);
    let start = |index| first + count * index / ranges;
    (0..ranges).map(|index| Work::Campaign { first: start(index), count: start(index + 1) - start(index) }).collect()
}

/// Two targets run at once.
fn fuzzing(targets: &[String], minutes: f64) -> Vec<Work> {
    let fits = |pairs: &u16| f64::from(*pairs) * minutes <= FUZZ_MINUTES_MAX;
    let pairs = (1..u16::MAX).take_while(fits).count().max(1);
    targets.chunks(2 * pairs).map(|targets| Work::Fuzz { targets: targets.to_vec(), minutes }).collect()
}

fn parts_of_areas(folder: &Path, seed: u64) -> Result<Vec<Part>> {
    let mut parts = divide("harness", &["harness"], None, seed, false);
    for area in entries(folder)?.iter().filter(|area| folder.join(area).is_dir()) {
        let files = entries(&folder.join(area))?;
        let suites: Vec<&str> = files.iter().filter_map(|file| file.strip_suffix(".rs")).collect();
        parts.extend(divide(area, &suites, None, seed, false));
    }
    Ok(parts)
}

/// One part with the name `group` for the suites that are not slow, and the parts of those that are.
fn divide(group: &str, suites: &[&str], file_system: Option<&'static str>, seed: u64, is_filtered: bool) -> Vec<Part> {
    let kind = file_system.unwrap_or("e2e");
    let rows: Vec<_> = SLOW_SUITES.iter().filter(|(suite, ..)| !is_filtered && suites.contains(suite)).collect();
    let shared: Vec<&str> = suites.iter().copied().filter(|suite| rows.iter().all(|row| row.0 != *suite)).collect();
    let mut parts = Vec::new();
    if !shared.is_empty() {
        let work = Work::Suites(Suites::new(&shared, file_system, seed));
        parts.push(Part { name: format!("{kind}-{group}"), work });
    }
    for &&(suite, word, rounds) in &rows {
        let others = rows.iter().filter(|row| row.0 == suite && row.1 != REST).map(|row| format!("!{}", row.1));
        let words: Vec<String> = if word == REST { others.collect() } else { vec![word.to_owned()] };
        let name = match word {
            REST if words.is_empty() => format!("{kind}-{suite}"),
            REST => format!("{kind}-{suite}-rest"),
            word => format!("{kind}-{suite}-{word}"),
        };
        let round = |index| Suites { words: words.clone(), ..Suites::new(&[suite], file_system, seed + index) };
        parts.extend(numbered(&name, (0..rounds).map(round).map(Work::Suites).collect()));
    }
    parts
}

/// The sorted names in a folder.
fn entries(folder: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort_unstable();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source;
    use std::collections::BTreeSet;

    const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

    fn selected(only: &[&str], is_filtered: bool) -> Result<Vec<Part>> {
        let sizes = Sizes { seeds: 10_000, soak_minutes: 50.0, fuzz_minutes: 5.0 };
        let only: Vec<String> = only.iter().map(ToString::to_string).collect();
        select(parts(Path::new(ROOT), 7, &sizes, is_filtered)?, &only)
    }

    fn names(only: &[&str], is_filtered: bool) -> Vec<String> {
        selected(only, is_filtered).unwrap().into_iter().map(|part| part.name).collect()
    }

    fn suites(only: &str) -> Vec<Suites> {
        let suites = |part: Part| if let Work::Suites(suites) = part.work { suites } else { panic!("{part:?}") };
        selected(&[only], false).unwrap().into_iter().map(suites).collect()
    }

    #[test]
    fn a_name_selects_a_part_or_a_group_of_parts() {
        assert_eq!(names(&["soak", "unit-2"], false), ["unit-2", "soak"]);
        assert_eq!(names(&["sim"], false), ["sim-tests", "sim-seeds-1", "sim-seeds-2", "sim-seeds-3"]);
        assert_eq!(names(&["unit", "e2e", "xfs"], true), ["unit", "e2e", "xfs-disks"]);
        assert!(selected(&["soak", "si"], false).unwrap_err().to_string().contains("no part 'si'"));
    }

    #[test]
    fn each_part_can_be_selected_alone() {
        for name in names(&[], false) {
            assert_eq!(names(&[&name], false), [name]);
        }
    }

    #[test]
    fn campaigns_run_each_seed_once() {
        for total in [0, 1, 4000, 4001, 10_000, 100_003] {
            let mut next = 7;
            for work in campaigns(7, total) {
                let Work::Campaign { first, count } = work else { panic!("{work:?}") };
                assert!(first == next && (total.min(2000)..=CAMPAIGN_SEEDS_MAX).contains(&count), "{work:?}");
                next += count;
            }
            assert_eq!(next, 7 + total);
        }
    }

    #[test]
    fn longer_fuzzing_has_fewer_targets_in_a_part() {
        let targets = vec![String::new(); 22];
        assert_eq!([0.0, 5.0, 10.0, 600.0].map(|minutes| fuzzing(&targets, minutes).len()), [1, 3, 6, 11]);
    }

    #[test]
    fn rounds_differ_in_their_seeds_and_the_rest_excludes_their_tests() {
        let found: Vec<_> = suites("e2e-recalls").into_iter().map(|it| (it.words.join(" "), it.seed)).collect();
        assert_eq!(found, [("storm".to_owned(), 7), ("storm".to_owned(), 8), ("!storm".to_owned(), 7)]);
    }

    #[test]
    fn the_parts_cover_exactly_the_suites_that_the_areas_list() {
        let sources = source::all(&Path::new(ROOT).join(SUITES_FOLDER)).unwrap();
        let lists = sources.iter().filter(|source| source.text.contains(": &[Suite] = "));
        let entries = lists.flat_map(|source| source.text.split("(\"").filter(|entry| entry.contains("::claims)")));
        let listed: BTreeSet<String> = entries.map(|entry| entry.split('"').next().unwrap().to_owned()).collect();
        let has_rest = |suites: &Suites| suites.words.iter().all(|word| word.starts_with('!'));
        assert_eq!(suites("e2e").into_iter().filter(has_rest).flat_map(|it| it.names).collect::<BTreeSet<_>>(), listed);
        for suite in SLOW_SUITES.iter().map(|row| row.0).chain(DISK_SUITES).chain(STATIC_SUITES) {
            assert!(listed.contains(suite), "{suite}");
        }
        for (suite, word, _) in SLOW_SUITES {
            let mut own = sources.iter().filter(|source| source.name.contains(&format!("/{suite}")));
            assert!(own.any(|source| source.text.contains(word)), "{suite} has no test with '{word}'");
        }
    }
}
