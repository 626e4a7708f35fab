//! A cluster's condition, as `holdfast status` tells it.

use crate::command::Ended;
use crate::shards::Disk;
use crate::wait::{self, seconds};
use crate::{Cluster, Run};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;

/// The whole answer of `holdfast status --json`.
///
/// # Panics
/// If there is none.
#[track_caller]
#[must_use]
pub fn status_of(cluster: &Cluster) -> Value {
    cluster.admin(&["status", "--json"]).json()
}

/// A file's entry in the answer of `holdfast info --json`.
///
/// # Panics
/// If it fails.
#[track_caller]
#[must_use]
pub fn info_of(path: &Path) -> Value {
    let said = Run::holdfast().args(["info", "--json"]).arg(path).ok();
    serde_json::from_str::<Value>(&said).expect("info answers JSON")[0].take()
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

/// The content of a datanode's disk, by its files.
///
/// # Panics
/// If they cannot be read.
#[must_use]
pub fn shards_on(cluster: &Cluster, index: u64) -> Disk {
    Disk::read(&cluster.role_directory("datanode", index).join("disk")).expect("a disk can be read")
}

/// Waits until `status` counts as many chunks with each number of shards as the files of these datanodes have. Chunks that nothing needs any more
/// are on the disks for a while.
///
/// # Panics
/// If the counts stay apart.
#[track_caller]
pub fn wait_until_counts_agree(cluster: &Cluster, datanodes: impl Iterator<Item = u64> + Clone) {
    let (mut told, mut found) = (BTreeMap::<u64, u64>::new(), BTreeMap::<u64, u64>::new());
    let agreed = wait::until(seconds(90), || {
        let mut shards = BTreeMap::<_, u64>::new();
        let chunks = datanodes.clone().flat_map(|index| shards_on(cluster, index).live_chunks());
        chunks.for_each(|chunk| *shards.entry(chunk).or_default() += 1);
        (told, found) = Default::default();
        shards.into_values().for_each(|count| *found.entry(count).or_default() += 1);
        for row in status_of(cluster)["volumes"][0]["chunks"].as_array()? {
            *told.entry(row["present_shards"].as_u64()?).or_default() += row["count"].as_u64()?;
        }
        (told == found && !found.is_empty()).then_some(())
    });
    assert!(agreed.is_some(), "chunks by their shards: {told:?} by status, {found:?} on the disks");
}
