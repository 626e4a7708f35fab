//! The CSI driver and its Helm chart. The tests are in `csi/`, in Python, which has an independent gRPC implementation.

use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::seconds;
use holdfast_tests::{Claim, Room, claims, needing, suite_folder};
use std::path::Path;

/// Where `cargo xtask` installs Helm and the Kubernetes servers.
const TOOLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/conda");

const DRIVER: &[Claim] = &claims![
    1220 => server_pods_found_and_repair_their_cluster,
    820 => volumes_survive_repeated_calls_and_killed_plugins,
    820 => snapshots_are_listed_and_only_complete_copies_are_handed_out,
    820 => mounts_outlive_the_plugin_and_are_upgraded,
    820 => pods_outlive_the_mounter,
    820 => claims_get_their_secret_their_group_and_one_node,
];
const CHART: &[Claim] = &claims![
    820 => the_chart_renders_working_command_lines,
    820 => the_parts_of_the_cluster_chart_fit_together,
];
const SERVER: &[Claim] = &claims![820 => an_api_server_accepts_the_chart_and_the_manual];

pub(crate) fn claims() -> Vec<Claim> {
    let has_helm = Path::new(TOOLS).join("helm/bin/helm").exists();
    short_or_long([DRIVER, &needing("Helm", has_helm, CHART)].concat(), [DRIVER, CHART, SERVER].concat())
}

fn pytest(name: &str) {
    let path = format!("{TOOLS}/helm/bin:{TOOLS}/kube-apiserver/bin:{}", std::env::var("PATH").unwrap());
    eprintln!("{}", crate::pytest::command(&suite_folder!(), name).env("PATH", path).ok());
}

fn server_pods_found_and_repair_their_cluster(_: &mut Room) {
    let selection = ["-k", short_or_long("founds_itself", "test_")];
    eprintln!("{}", crate::pytest::command(&suite_folder!(), "servers").args(selection).limit(seconds(1200)).ok());
}

fn volumes_survive_repeated_calls_and_killed_plugins(_: &mut Room) {
    pytest("volumes");
}

fn snapshots_are_listed_and_only_complete_copies_are_handed_out(_: &mut Room) {
    pytest("snapshots");
}

fn mounts_outlive_the_plugin_and_are_upgraded(_: &mut Room) {
    pytest("mounts");
}

fn pods_outlive_the_mounter(_: &mut Room) {
    pytest("recovery");
}

fn claims_get_their_secret_their_group_and_one_node(_: &mut Room) {
    pytest("claims");
}

fn the_chart_renders_working_command_lines(_: &mut Room) {
    pytest("chart");
}

fn the_parts_of_the_cluster_chart_fit_together(_: &mut Room) {
    pytest("cluster_chart");
}

fn an_api_server_accepts_the_chart_and_the_manual(_: &mut Room) {
    pytest("apiserver");
}
