//! The table of `docs/operate/troubleshooting.md` is true. The scripts of `status/` cause each fault, and take the time and the command
//! to expect from its row. After the remedy the cluster must be healthy.

use holdfast_tests::hosts::Hosts;
use holdfast_tests::{Claim, Room, claims, command, paths, preloaded, suite_folder, tree, variables};
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

const CLAIMS: &[Claim] = &claims![
    60 => the_manual_has_every_problem_and_duty_and_each_timed_row_is_tested,
    600 => offline_nodes_are_reported_until_they_return,
    600 => promtool_reads_the_metrics_and_the_alerts_fire,
];
const LONG_CLAIMS: &[Claim] = &claims![
    600 => full_disks_are_reported_with_the_trash_as_their_cause,
    600 => lost_nodes_are_reported_until_they_are_replaced,
    600 => replicas_that_lag_or_lack_resources_are_reported,
    600 => damaged_checkpoints_cost_only_their_replicas,
    600 => schedules_at_the_snapshot_limit_are_reported,
    600 => an_unreachable_datanode_is_reported_with_the_work_that_it_blocks,
    600 => an_unreachable_store_and_its_missing_objects_are_reported,
    600 => storage_classes_without_suitable_disks_are_reported,
    600 => damaged_data_is_reported_until_it_is_rebuilt_or_deleted,
    600 => failing_gateways_and_senders_are_reported,
    600 => missing_keys_and_credentials_are_reported,
    600 => missing_and_hung_disks_are_reported_until_they_return,
    600 => failed_and_slow_disks_are_reported_until_they_are_replaced,
    600 => an_outdated_or_stuck_volume_manager_is_reported,
    600 => a_wrong_clock_a_failed_export_and_a_shutdown_are_reported,
];
const MANUAL: &str = "docs/operate/troubleshooting.md";

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, variables::short_or_long(&[], LONG_CLAIMS)].concat()
}

fn source(path: &str) -> PathBuf {
    paths::repository().join(path)
}

/// The scripts and the Rust code in these directories, without unit tests.
fn code_in(directories: &[&str]) -> String {
    let files = directories.iter().flat_map(|directory| tree::files_below(&source(directory)));
    let files =
        files.filter(|it| it.extension().is_some_and(|it| it == "rs" || it == "sh") && !it.ends_with("tests.rs"));
    files
        .map(|file| fs::read_to_string(file).unwrap().split("#[cfg(test)]\nmod tests {").next().unwrap().to_owned())
        .collect()
}

/// The names in snake case between `before` and `after`.
fn names<'a>(text: &'a str, before: &str, after: &str) -> BTreeSet<&'a str> {
    let is_name = |it: &&str| !it.is_empty() && it.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
    text.match_indices(before)
        .filter_map(|(at, _)| text[at + before.len()..].split(after).next())
        .filter(is_name)
        .collect()
}

fn the_manual_has_every_problem_and_duty_and_each_timed_row_is_tested(_: &mut Room) {
    let manual = fs::read_to_string(source(MANUAL)).unwrap();
    let timed: String = manual.split("\n## ").filter(|section| section.contains("| Within |")).collect();
    let scripts = code_in(&[suite_folder!().to_str().unwrap()]);
    assert_eq!(names(&timed, "\n| `", "`"), names(&scripts, "\nreported ", " "));

    let compact = |directories: &[&str]| code_in(directories).replace(char::is_whitespace, "");
    let (health, all) = (
        compact(&["services/admin/src/health"]),
        compact(&["cli", "datanode", "gateways", "host", "lib", "metanode", "proto", "services", "volmgr"]),
    );
    let mut reported = &names(&health, ".of(\"", "\"") | &names(&all, "Duty::new(\"", "\"");
    reported.extend(names(&health, "\"", "\"").into_iter().filter(|it| it.contains('_') && *it != "out_of_reach"));
    reported.remove("duty_failed");
    let rows: String = manual.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next()).collect();
    let differing = &reported ^ &names(&rows, "`", "`");
    assert!(differing.is_empty(), "only in the code or only in {MANUAL}: {differing:?}");
}

fn run(script: &str) {
    let mut hosts = Hosts::new(1);
    let host = hosts.host(1);
    host.placeholders.extend(
        [("SUITE", suite_folder!()), ("MANUAL", source(MANUAL))].map(|(name, path)| (name, path.display().to_string())),
    );
    host.placeholders.push(("FAULTY", preloaded::library("faulty").display().to_string()));
    host.placeholders.push(("FAILING_ENTRY", command::example("failing_entry")));
    let output = host.ok(&format!(r#"for it in ../../prelude common {script}; do . "$SUITE/$it.sh"; done"#));
    output.lines().filter(|line| line.contains(": reported after")).for_each(|line| eprintln!("{line}"));
}

fn damaged_checkpoints_cost_only_their_replicas(_: &mut Room) {
    run("checkpoints");
}

fn offline_nodes_are_reported_until_they_return(_: &mut Room) {
    run("nodes");
}

fn full_disks_are_reported_with_the_trash_as_their_cause(_: &mut Room) {
    run("space");
}

fn promtool_reads_the_metrics_and_the_alerts_fire(_: &mut Room) {
    run("metrics");
}

fn lost_nodes_are_reported_until_they_are_replaced(_: &mut Room) {
    run("losses");
}

fn replicas_that_lag_or_lack_resources_are_reported(_: &mut Room) {
    run("metadata");
}

fn schedules_at_the_snapshot_limit_are_reported(_: &mut Room) {
    run("schedules");
}

fn an_unreachable_datanode_is_reported_with_the_work_that_it_blocks(_: &mut Room) {
    run("network");
}

fn an_unreachable_store_and_its_missing_objects_are_reported(_: &mut Room) {
    run("stores");
}

fn storage_classes_without_suitable_disks_are_reported(_: &mut Room) {
    run("classes");
}

fn damaged_data_is_reported_until_it_is_rebuilt_or_deleted(_: &mut Room) {
    run("damage");
}

fn failing_gateways_and_senders_are_reported(_: &mut Room) {
    run("services");
}

fn missing_keys_and_credentials_are_reported(_: &mut Room) {
    run("security");
}

fn missing_and_hung_disks_are_reported_until_they_return(_: &mut Room) {
    run("disks");
}

fn failed_and_slow_disks_are_reported_until_they_are_replaced(_: &mut Room) {
    run("failures");
}

fn an_outdated_or_stuck_volume_manager_is_reported(_: &mut Room) {
    run("control");
}

fn a_wrong_clock_a_failed_export_and_a_shutdown_are_reported(_: &mut Room) {
    run("hosts");
}
