//! Rolling upgrades from earlier releases, under checked load. Only in the long run.

mod ballast;
mod formats;
mod mixed;
pub(crate) mod previous;

use formats::large_tables_and_disks_are_converted_node_by_node_and_survive_kills;
use holdfast_common::limits::PROTOCOL_LEVEL;
use holdfast_tests::command::{Ended, holdfast_binary};
use holdfast_tests::load::{PROGRESS_LIMIT, under_fio_at};
use holdfast_tests::posix::{read_uncached, write_synced};
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::workload::{Signal, wait_for_progress};
use holdfast_tests::{Claim, Room, Run, claims, suite_folder, variables};
use mixed::{Mixed, ROLES, admin};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

const CLAIMS: &[Claim] = &claims![
    2400 => the_previous_release_is_upgraded_host_by_host_under_mounts_of_both_releases,
    2400 => large_tables_and_disks_are_converted_node_by_node_and_survive_kills,
    2400 => a_cluster_is_upgraded_under_an_old_mount_and_then_refuses_old_builds,
    2400 => a_new_mount_works_on_an_old_cluster_whose_volume_managers_are_upgraded_first,
    2400 => an_old_client_is_refused_only_by_volumes_with_storage_settings,
];

/// Calls that must succeed after each restart.
const CALLS_PER_STEP: u64 = 100;

pub(crate) fn claims() -> Vec<Claim> {
    if std::env::var_os(variables::WHOLE).is_some() { CLAIMS.to_vec() } else { Vec::new() }
}

fn upgrade(cluster: &mut Mixed, nodes: impl Iterator<Item = usize>, signal: &Signal) {
    for index in nodes {
        cluster.restart(index, &holdfast_binary());
        wait_for_progress(signal, CALLS_PER_STEP, PROGRESS_LIMIT, || {});
    }
}

/// Waits for the lowest levels of volume managers, metanodes, datanodes and clients.
fn wait_for_levels([volmgrs, metanodes, datanodes, clients]: [Option<u32>; 4]) {
    let wanted = json!({ "volmgrs": volmgrs, "metanodes": metanodes, "datanodes": datanodes, "clients": clients });
    let status = || admin(&holdfast_binary(), "status --json").end();
    let is_shown = |status: Value| (status["levels"]["lowest"] == wanted).then_some(());
    let shown = wait::until(seconds(60), || serde_json::from_str(&status().stdout).ok().and_then(is_shown));
    assert!(shown.is_some(), "{wanted} is expected: {}", status().describe());
}

/// Waits until a note of this kind names one client, which is this mount.
fn wait_until_status_names(kind: &str, mount: &Path) {
    let clients = admin(&holdfast_binary(), "client list demo --json").end().json();
    let is_mount = |client: &&Value| client["mount"].as_str().unwrap().contains(mount.to_str().unwrap());
    let name = format!("client {} of volume", clients.as_array().unwrap().iter().find(is_mount).unwrap()["id"]);
    wait::for_state(kind, seconds(60), || {
        let status = admin(&holdfast_binary(), "status --json").end().json();
        let texts = status["problems"].as_array().unwrap().iter().filter(|it| it["kind"] == kind);
        let mut texts = texts.filter_map(|it| it["text"].as_str());
        texts.any(|it| it.contains(&name) && it.matches("of volume").count() == 1)
    });
}

#[track_caller]
fn assert_refused(ended: &Ended, words: &str) {
    let has_failed = ended.status.is_some_and(|status| !status.success());
    assert!(has_failed && ended.stderr.contains(words), "'{words}' is expected: {}", ended.describe());
}

fn require(flags: &str) -> Run {
    admin(&holdfast_binary(), &format!("cluster require-level 1 {flags}"))
}

/// Both builds apply each kind of operation. The volume managers compare the replicas' digests, and fsck fails if they differ.
fn assert_replicas_agree(mount: &Path, name: &str) {
    /// A metanode reports its digest with each heartbeat.
    const REPORTED_WITHIN: Duration = seconds(3);
    let script = Run::new("bash").arg(suite_folder!().join("operations.sh")).arg(mount).arg(name);
    script.env("HOLDFAST_BIN", holdfast_binary()).env("HOLDFAST_VOLMGR", mixed::volmgrs()).ok();
    let differs = || admin(&holdfast_binary(), "status --json").end().stdout.contains("replicas_differ").then_some(());
    assert_eq!(wait::until(REPORTED_WITHIN, differs), None, "the replicas differ");
    admin(&holdfast_binary(), "fsck demo").ok();
}

fn the_previous_release_is_upgraded_host_by_host_under_mounts_of_both_releases(room: &mut Room) {
    let (old, new) = (previous::binary(), holdfast_binary());
    let mut cluster = Mixed::start(room.local_directory(), &old);
    admin(&old, "volume set demo --trash 1d --change-feed on").ok();
    let (old_mount, new_mount) = (cluster.mount(&old, "old"), cluster.mount(&new, "new"));
    let host = |number| (number..ROLES.len()).step_by(3);
    let mut first = under_fio_at(&new_mount, 1, |signal, _| upgrade(&mut cluster, host(0), signal));
    admin(&new, "snapshot create demo mixed").ok();
    assert_replicas_agree(&new_mount, "one-upgraded");
    let mut second = under_fio_at(&old_mount, 2, |signal, _| {
        upgrade(&mut cluster, host(1), signal);
        assert_replicas_agree(&new_mount, "two-upgraded");
        upgrade(&mut cluster, host(2), signal);
    });
    first.verify(&old_mount);
    second.verify(&new_mount);
    admin(&old, "volume create later --code 4+2").ok();
    admin(&old, "fsck demo --verify-data").ok();
    wait_until_status_names("older_clients", &old_mount);
    Run::new(&new).arg("upgrade-mount").arg(&old_mount).arg("--binary").arg(&new).ok();
    wait_until_status_names("older_mounts", &old_mount);
    wait_for_levels([Some(PROTOCOL_LEVEL); 4]);
    second.verify(&old_mount);
}

fn a_cluster_is_upgraded_under_an_old_mount_and_then_refuses_old_builds(room: &mut Room) {
    let (old, new) = (previous::before_levels(), holdfast_binary());
    let mut cluster = Mixed::start(room.local_directory(), &old);
    let old_mount = cluster.mount(&old, "old");
    // The manual's order: datanodes, metanodes, volume managers.
    let mut load = under_fio_at(&old_mount, 1, |signal, _| {
        upgrade(&mut cluster, (3..ROLES.len()).rev(), signal);
        assert_refused(&require("--yes").end(), "upgrade it first");
        upgrade(&mut cluster, 0..3, signal);
        wait_for_levels([PROTOCOL_LEVEL, PROTOCOL_LEVEL, PROTOCOL_LEVEL, 0].map(Some));
        assert_refused(&require("--yes").end(), "of volume 'demo' (");
        wait::for_state("all nodes have reported", seconds(30), || {
            require("--yes --nodes-only").end().stderr.is_empty()
        });
    });
    let new_mount = cluster.mount(&new, "new");
    load.verify(&new_mount);
    admin(&old, "volume create later --code 4+2").ok();
    admin(&old, "fsck demo --verify-data").ok();

    Run::new("umount").arg(&old_mount).ok();
    wait_for_levels([Some(PROTOCOL_LEVEL); 4]);
    wait::for_state("the minimum is recorded", seconds(30), || require("--yes").end().stderr.is_empty());
    assert_old_builds_are_refused(&cluster, &old);
    load.verify(&new_mount);
    admin(&new, "fsck demo --verify-data").ok();
}

fn assert_old_builds_are_refused(cluster: &Mixed, old: &Path) {
    const REASON: &str = "has protocol level 0, and the cluster requires level 1";
    // This command reads without a session.
    let is_refused = || admin(old, "client list demo").end().stderr.contains(REASON);
    wait::for_state("the metanodes know the minimum", seconds(30), is_refused);
    assert_refused(&Run::new(old).args(cluster.mounting("refused").1).end(), REASON);
    for (number, role) in ["volmgr", "metanode", "datanode"].into_iter().enumerate() {
        assert_refused(&cluster.try_to_add(old, number, role), REASON);
    }
}

fn a_new_mount_works_on_an_old_cluster_whose_volume_managers_are_upgraded_first(room: &mut Room) {
    let (old, new) = (previous::before_levels(), holdfast_binary());
    let mut cluster = Mixed::start(room.local_directory(), &old);
    let new_mount = cluster.mount(&new, "new");
    let mut first = under_fio_at(&new_mount, 1, |signal, _| {
        wait_for_progress(signal, 10 * CALLS_PER_STEP, seconds(120), || {});
    });
    let old_mount = cluster.mount(&old, "old");
    first.verify(&old_mount);
    admin(&new, "fsck demo --verify-data").ok();

    // Hosts with all roles in one service meet this order too.
    let mut second = under_fio_at(&new_mount, 2, |signal, _| {
        upgrade(&mut cluster, 0..3, signal);
        wait_for_levels([Some(PROTOCOL_LEVEL), Some(0), Some(0), None]);
        assert_refused(&require("--yes").end(), "metanode");
        upgrade(&mut cluster, 3..ROLES.len(), signal);
    });
    first.verify(&new_mount);
    second.verify(&old_mount);
    admin(&new, "fsck demo --verify-data").ok();
}

fn an_old_client_is_refused_only_by_volumes_with_storage_settings(room: &mut Room) {
    const REASON: &str = "storage classes, compression or encryption; upgrade holdfast";
    let (old, new) = (previous::before_levels(), holdfast_binary());
    let mut cluster = Mixed::start(room.local_directory(), &new);
    let text = "a line that compresses\n".repeat(10_000);
    admin(&new, "volume create packed --code 4+2 --compression zstd").ok();
    let (_, mut mounting) = cluster.mounting("refused");
    mounting[1] = format!("{}/packed", mixed::volmgrs());
    assert_refused(&Run::new(&old).args(mounting).end(), REASON);
    // This command reads without a session.
    assert_refused(&admin(&old, "client list packed").end(), REASON);

    let old_mount = cluster.mount(&old, "old");
    wait_for_levels([PROTOCOL_LEVEL, PROTOCOL_LEVEL, PROTOCOL_LEVEL, 0].map(Some));
    let compress = || admin(&new, "volume set demo --compression zstd").end();
    assert_refused(&compress(), "level 0");
    write_synced(&old_mount.join("file"), text.as_bytes()).unwrap();
    assert!(read_uncached(&old_mount.join("file")).unwrap() == text.as_bytes());
    Run::new("umount").arg(&old_mount).ok();
    wait::for_state("the old session has ended", seconds(60), || compress().status.is_some_and(|it| it.success()));
    assert_refused(&Run::new(&old).args(cluster.mounting("refused").1).end(), REASON);
    assert!(read_uncached(&cluster.mount(&new, "new").join("file")).unwrap() == text.as_bytes());
}
