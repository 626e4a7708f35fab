//! A cluster's condition, as `holdfast status` tells it.

use crate::Cluster;
use crate::command::Ended;
use crate::wait::{self, seconds};
use serde_json::Value;

/// The whole answer of `holdfast status --json`.
///
/// # Panics
/// If there is none.
#[track_caller]
#[must_use]
pub fn status_of(cluster: &Cluster) -> Value {
    cluster.admin(&["status", "--json"]).json()
}

/// Waits until `status --json` has only notes. A slow disk is no problem here: other tests use the same disk, and no test may depend on timing.
///
/// # Panics
/// If a problem stays; it is named.
#[track_caller]
pub fn wait_until_well(status: impl Fn() -> Ended) {
    let is_well = || {
        let status: Value = serde_json::from_str(&status().stdout).ok()?;
        let is_harmless = |problem: &Value| problem["grade"] == "healthy" || problem["kind"] == "slow_disk";
        status["problems"].as_array()?.iter().all(is_harmless).then_some(())
    };
    assert!(wait::until(seconds(90), is_well).is_some(), "not all is well: {}", status().describe());
}

/// Whether every slot of the volume has a member that serves.
#[must_use]
pub fn is_whole(status: &Value) -> bool {
    let volume = &status["volumes"][0];
    volume["open_slots"] == 0 && volume["bare_groups"] == 0
}

/// A datanode's number in the cluster.
///
/// # Panics
/// If status does not show it.
#[track_caller]
#[must_use]
pub fn number_of(cluster: &Cluster, index: u64) -> u64 {
    number_in_role(cluster, "datanode", index)
}

/// A metanode's or datanode's number in the cluster.
///
/// # Panics
/// If status does not show it.
#[track_caller]
#[must_use]
pub fn number_in_role(cluster: &Cluster, role: &str, index: u64) -> u64 {
    let process = cluster.ready().processes.iter().find(|process| process.role == role && process.index == index);
    let address = process.map(|process| process.address.clone()).expect("there are as many");
    let nodes = status_of(cluster)["nodes"].as_array().cloned().unwrap_or_default();
    let node = nodes.into_iter().find(|node| node["address"] == address.as_str());
    node.and_then(|node| node["id"].as_u64()).expect("status shows all nodes")
}

/// The first disk of the datanode with this number.
#[must_use]
pub fn disk_of(status: &Value, number: u64) -> Value {
    let node = status["nodes"].as_array().into_iter().flatten().find(|node| node["id"] == number);
    node.map(|node| node["disks"][0].clone()).unwrap_or_default()
}

/// Whether a slot is its first disk's.
#[must_use]
pub fn holds_data(cluster: &Cluster, number: u64) -> bool {
    disk_of(&status_of(cluster), number)["holds_data"] == true
}
