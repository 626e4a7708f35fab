//! Volumes as wholes: their metadata is exported and imported, and many of them sleep.

mod holds;

use holdfast_tests::block::run_of_blocks;
use holdfast_tests::health::{info_of, is_whole, number_of, status_of};
use holdfast_tests::posix::write_synced;
use holdfast_tests::shards::Disk;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Cluster, Room, Run, claims};
use holds::a_held_export_restores_repacked_files_and_one_without_a_hold_is_refused;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

const CLAIMS: &[Claim] = &claims![
    240 => an_import_brings_back_all_but_the_files_that_were_freed_since_and_fsck_names_these,
    300 => a_held_export_restores_repacked_files_and_one_without_a_hold_is_refused,
    90 => an_import_that_cannot_work_is_refused_and_changes_nothing,
    300 => volumes_sleep_wake_for_a_mount_or_a_loss_and_spread_their_leaders,
];
/// The short form imports into a volume that has its metanodes.
const LONG_CLAIMS: &[Claim] = &claims![
    180 => an_import_brings_a_volume_back_whose_metanodes_are_all_gone,
];

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

/// A whole stripe, which is never packed anew.
fn content(file: u64) -> Vec<u8> {
    run_of_blocks(file, 0, 256, 1)
}

fn export(cluster: &Cluster, volume: &str) -> String {
    let file = cluster.root().join(format!("{volume}.metadata")).display().to_string();
    cluster.admin_ok(&["volume", "export-metadata", volume, &file]);
    file
}

fn disks_of(cluster: &Cluster) -> impl Iterator<Item = Disk> {
    (0..7).flat_map(|index| Disk::read(&cluster.role_directory("datanode", index).join("disk")))
}

/// Chunks that the disks have, by their segment files.
fn chunks_on_disks(cluster: &Cluster) -> BTreeSet<(u64, u64, u64)> {
    disks_of(cluster).flat_map(|disk| disk.live_chunks()).collect()
}

/// Ids of a file's chunks.
fn chunks_of(path: &std::path::Path) -> Vec<u64> {
    info_of(path)["chunks"].as_array().unwrap().iter().map(|chunk| chunk["id"].as_u64().unwrap()).collect()
}

/// Kills a role for good.
fn lose(cluster: &Cluster, role: &str, index: u64) {
    fs::rename(cluster.role_directory(role, index), cluster.root().join(format!("lost-{role}-{index}"))).unwrap();
    if let Some(pid) = cluster.pid(role, index) {
        holdfast_tests::processes::signal(pid, nix::sys::signal::Signal::SIGKILL);
    }
}

fn an_import_brings_back_all_but_the_files_that_were_freed_since_and_fsck_names_these(_: &mut Room) {
    let cluster = Cluster::start(&["--datanodes", "7"]);
    // A disk that leaves a slot keeps its shards for some minutes: no slot moves until the chunks are deleted.
    cluster.admin_ok(&["task", "cancel", "balance"]);
    cluster.admin_ok(&["volume", "create", "v"]);
    let before = cluster.mount_again("v");
    (0..20).for_each(|file| write_synced(&before.point().join(file.to_string()), &content(file)).unwrap());
    // Several pieces of the export, and of the import.
    let long = "x".repeat(4000);
    (0..400).for_each(|link| std::os::unix::fs::symlink(&long, before.point().join(format!("link-{link}"))).unwrap());
    let (file, exported) = (export(&cluster, "v"), chunks_on_disks(&cluster));
    let freed: Vec<u64> = ["3", "7"].iter().flat_map(|name| chunks_of(&before.point().join(name))).collect();
    Run::shell("rm 3 && echo other > 7 && mv 5 renamed && echo later > later").within(before.point()).ok();
    before.unmount();
    wait::for_state("their chunks are deleted", seconds(90), || {
        chunks_on_disks(&cluster).iter().all(|(.., chunk)| !freed.contains(chunk))
    });
    // The export names a disk that is no more.
    cluster.admin_ok(&["node", "drain", &number_of(&cluster, 0).to_string(), "--wait"]);
    lose(&cluster, "datanode", 0);

    let said = cluster.admin_json(&["volume", "import-metadata", "v", &file, "--yes", "--json"]);
    assert_eq!([&said["unrestorable_files"], &said["unrestorable_unchanged_files"]], [2, 0]);
    let checked = cluster.admin(&["fsck", "v", "--verify-data", "--json"]);
    let found = checked.json()["findings"].as_array().unwrap().clone();
    let named: Vec<&Value> = found.iter().flat_map(|finding| finding["files"].as_array().unwrap()).collect();
    assert_eq!(named, ["/3", "/7"]);
    assert_eq!(checked.status.unwrap().code(), Some(4));
    wait::for_state("later data is deleted", seconds(60), || chunks_on_disks(&cluster).is_subset(&exported));

    let after = cluster.mount_again("v");
    assert_eq!(fs::read_dir(after.point()).unwrap().count(), 420);
    for file in 0..20 {
        let read = fs::read(after.point().join(file.to_string())).map_err(|error| error.raw_os_error());
        assert!(read == if [3, 7].contains(&file) { Err(Some(libc::EIO)) } else { Ok(content(file)) }, "file {file}");
    }
    Run::shell("rm 3 && cp 8 7 && cmp 8 7").within(after.point()).ok();
    after.unmount();
    cluster.admin_ok(&["fsck", "v", "--verify-data"]);
    let remove = || cluster.admin(&["node", "remove", &number_of(&cluster, 0).to_string()]).status.unwrap().success();
    wait::for_state("the lost datanode is removed", seconds(30), remove);
    cluster.admin_ok(&["volume", "delete", "v", "--yes"]);
    wait::for_state("all nodes have dropped it", seconds(60), || volumes(&cluster).len() == 1);
}

fn an_import_brings_a_volume_back_whose_metanodes_are_all_gone(_: &mut Room) {
    let cluster = Cluster::start(&[]);
    write_synced(&cluster.mount().join("file"), &content(1)).unwrap();
    let file = export(&cluster, "demo");
    (0..3).for_each(|index| lose(&cluster, "metanode", index));
    let is_silent = |metanode: &Value| metanode["alive"] == false;
    wait::for_state("they are missed", seconds(30), || {
        volumes(&cluster)[0]["metanodes"].as_array().unwrap().iter().all(is_silent)
    });
    let import = || cluster.admin(&["volume", "import-metadata", "demo", &file, "--yes"]);
    assert!(import().stderr.contains("needs 3 online metanodes"));
    let _new = [(); 3].map(|()| cluster.add_metanode());
    wait::for_state("it is imported", seconds(60), || import().status.unwrap().success());
    let mounted = cluster.mount_again("demo");
    assert!(fs::read(mounted.point().join("file")).unwrap() == content(1));
    mounted.unmount();
}

fn an_import_that_cannot_work_is_refused_and_changes_nothing(_: &mut Room) {
    let cluster = Cluster::start(&[]);
    cluster.admin_ok(&["volume", "create", "other"]);
    let (demo, other) = (export(&cluster, "demo"), export(&cluster, "other"));
    let refused = |arguments: &[&str], words: &str| {
        let ended = cluster.admin(&[&["volume", "import-metadata"], arguments].concat());
        assert!(ended.status.unwrap().code() == Some(1) && ended.stderr.contains(words), "{}", ended.describe());
    };
    refused(&["demo", &demo, "--yes"], "is mounted");
    refused(&["other", &other], "--yes");
    refused(&["other", &demo, "--yes"], "another volume, then named 'demo'");
    let whole = fs::read(&other).unwrap();
    let flipped = |at: usize| [&whole[..at], &[!whole[at]], &whole[at + 1..]].concat();
    let cut = whole[..whole.len() - 1].to_vec();
    for (bytes, words) in
        [(vec![], "export-metadata"), (flipped(9), "another cluster"), (flipped(99), "damaged"), (cut, "damaged")]
    {
        fs::write(&other, bytes).unwrap();
        refused(&["other", &other, "--yes"], words);
    }
    assert!(volumes(&cluster).iter().all(|volume| volume["incarnation"] == 1));
}

fn volumes(cluster: &Cluster) -> Vec<Value> {
    cluster.admin(&["volume", "list", "--json"]).json().as_array().unwrap().clone()
}

fn volumes_sleep_wake_for_a_mount_or_a_loss_and_spread_their_leaders(_: &mut Room) {
    const COUNT: usize = 29;
    let cluster = Cluster::start(&["--datanodes", "7"]);
    (0..COUNT).for_each(|number| drop(cluster.admin_ok(&["volume", "create", &format!("v{number}")])));
    let come_to_rest = || {
        wait::for_state("all but the mounted one sleep, and each metanode leads a third", seconds(120), || {
            let (all, mut led) = (volumes(&cluster), BTreeMap::<String, usize>::new());
            all.iter().for_each(|volume| *led.entry(volume["leader_node"].to_string()).or_default() += 1);
            all.iter().all(|volume| volume["asleep"] == (volume["name"] != "demo")) && led.into_values().eq([10; 3])
        });
    };
    come_to_rest();
    let killed = cluster.kill("metanode", 0);
    (0..COUNT).for_each(|number| drop(cluster.admin_ok(&["client", "list", &format!("v{number}")])));
    cluster.wait_for_another("metanode", 0, killed, seconds(30));
    come_to_rest();

    let lost = number_of(&cluster, 0);
    cluster.admin_ok(&["cluster", "set", "--grace", "0"]);
    lose(&cluster, "datanode", 0);
    wait::for_state("no volume needs it", seconds(120), || {
        !holdfast_tests::health::holds_data(&cluster, lost) && is_whole(&status_of(&cluster))
    });
    come_to_rest();
    let mounted = cluster.mount_again("v0");
    fs::write(mounted.point().join("file"), content(1)).unwrap();
    mounted.unmount();
}
