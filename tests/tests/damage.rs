//! Damage of every kind of file that a node keeps, at random places, while its roles run: found by a scrub or at the next start, and
//! healed from memory or from other nodes. `HOLDFAST_TEST_DAMAGES` says how much.
#![allow(clippy::unwrap_used, reason = "every function here is a test")]

use holdfast_tests::block::run_of_blocks;
use holdfast_tests::health::{disk_of, is_whole, number_of, status_of, wait_until_counts_agree};
use holdfast_tests::manifest::Manifest;
use holdfast_tests::posix::write_synced;
use holdfast_tests::random::{self, Random};
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Cluster, Room, Run, claims, processes, tree, variables};
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const CLAIMS: &[Claim] = &claims![
    3600 => damage_of_any_file_is_found_and_healed,
];
/// Damaged places of one round.
const PER_ROUND: usize = 25;
/// Without another wish.
const DAMAGES: usize = 25;
/// Those of `cargo xtask torture`.
const WHOLE_DAMAGES: usize = 500;

fn main() -> ExitCode {
    holdfast_tests::room::run(CLAIMS)
}

/// Files of a role, but for the one that only says who runs it.
fn files_of(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap().flatten();
    let below = entries.flat_map(|entry| match entry.file_type().unwrap().is_dir() {
        true => files_of(&entry.path()),
        false => vec![entry.path()],
    });
    below.filter(|path| !path.ends_with("lock") && path.extension().is_none_or(|kind| kind != "tmp")).collect()
}

/// Files that are numbered are of one kind.
fn kind_of(path: &Path) -> String {
    let named = path.extension().or(path.file_name());
    named.unwrap().to_string_lossy().into_owned()
}

fn flip(file: &fs::File, at: u64, bit: u64) -> std::io::Result<()> {
    let mut byte = [0];
    file.read_exact_at(&mut byte, at)?;
    file.write_all_at(&[byte[0] ^ (1 << bit)], at)
}

/// Flips a bit, cuts the end off, or removes the file. Says what it did, unless the file was gone.
fn damage(path: &Path, random: &mut Random) -> Option<String> {
    let file = OpenOptions::new().read(true).write(true).open(path).ok()?;
    let length = file.metadata().ok()?.len();
    let done = match random.below(10) {
        0 => fs::remove_file(path).map(|()| "removed".to_owned()),
        1 => {
            let kept = random.below(length.max(1));
            file.set_len(kept).map(|()| format!("cut to {kept} of {length} bytes"))
        }
        _ => {
            // Most of what was written is at the beginning.
            let span = if random.chance(50) { length } else { length.min(64 << 10) };
            let at = random.below(span.max(1));
            flip(&file, at, random.below(8)).map(|()| format!("bit flipped at {at} of {length}"))
        }
    };
    done.ok()
}

/// Both copies of a superblock, or of the floors, are more than the redundancy bears.
fn is_copy(path: &Path) -> bool {
    path.to_string_lossy().ends_with("-copy")
}

/// Has everything verified, until nothing is damaged any more.
fn scrub(cluster: &Cluster) {
    cluster.admin_ok(&["scrub", "start"]);
    let is_over = || {
        let said = cluster.admin_json(&["scrub", "status", "--json"]);
        let all = |name: &str| said[name].as_array().cloned().unwrap_or_default();
        let is_over = all("disks").iter().all(|disk| disk["round_done"] == true && disk["damaged_shards"] == 0)
            && all("roles").iter().all(|role| role["round_done"] == true);
        is_over.then_some(())
    };
    let status = || cluster.admin_json(&["scrub", "status", "--json"]);
    assert!(wait::until(seconds(120), is_over).is_some(), "the scrub does not end: {}\n{}", status(), cluster.said());
}

/// Damage at a place that holds something.
#[derive(Clone, Copy)]
enum Aimed {
    Flip(u64),
    Cut(u64),
    Remove,
}

/// A role, a part of the names of its files, their damage, and what a line of the logs must say of it. Random places mostly hold nothing.
const AIMED: &[(&str, u64, &str, Aimed, &[&str])] = &[
    ("datanode", 0, "disk/bulk-", Aimed::Flip(20_000), &["damaged shard found", "disk=", "chunk: c", "offset: 8192"]),
    ("datanode", 0, "disk/volumes", Aimed::Flip(9), &["a damaged file", "disk=", "file=\"volumes\""]),
    ("datanode", 0, "disk/superblock", Aimed::Flip(20), &["a damaged copy", "data-1/disk/superblock"]),
    ("datanode", 0, "data-1/superblock", Aimed::Cut(20), &["a damaged copy", "data-1/superblock"]),
    ("datanode", 0, "data-1/disks", Aimed::Flip(20), &["the disks of", "data-1 is damaged"]),
    ("datanode", 1, "disk/bulk-", Aimed::Cut(1 << 20), &["a segment is shorter", "disk=", "bulk-"]),
    ("datanode", 1, "disk/superblock", Aimed::Remove, &["a missing copy", "data-2/disk/superblock"]),
    ("metanode", 0, ".log", Aimed::Flip(530), &["a damaged file", "meta-1/consensus/log/"]),
    ("metanode", 0, "superblock", Aimed::Remove, &["a missing copy", "meta-1/superblock"]),
    ("metanode", 0, "neighbours", Aimed::Flip(20), &["the neighbours of", "meta-1 is damaged"]),
    ("volmgr", 0, ".log", Aimed::Flip(530), &["a damaged file", "volmgr/consensus/log/"]),
    ("volmgr", 0, "superblock", Aimed::Remove, &["a missing copy", "volmgr/superblock"]),
];

fn damage_aimed(cluster: &Cluster) {
    for (role, index, name, aimed, _) in AIMED {
        let mut files = files_of(&cluster.role_directory(role, *index));
        files.retain(|path| !is_copy(path) && path.to_string_lossy().contains(name));
        assert!(!files.is_empty(), "{role} {index} has no {name}");
        for path in files {
            let file = OpenOptions::new().read(true).write(true).open(&path).unwrap();
            match aimed {
                Aimed::Flip(at) => flip(&file, *at, 0).unwrap(),
                Aimed::Cut(kept) => file.set_len(*kept).unwrap(),
                Aimed::Remove => fs::remove_file(path).unwrap(),
            }
        }
    }
}

/// Removes the segments of small shards of a datanode.
fn remove_small_segments(cluster: &Cluster, datanode: u64) {
    let mut files = files_of(&cluster.role_directory("datanode", datanode));
    files.retain(|path| path.to_string_lossy().contains("disk/small-"));
    files.iter().for_each(|path| fs::remove_file(path).unwrap());
}

/// Starts these roles anew, since some files are read by a start alone, and waits until all is healed.
fn heal(cluster: &Cluster, roles: [(&str, u64); 4], expected: &Manifest) {
    let killed = roles.map(|(role, index)| (role, index, cluster.kill(role, index)));
    for (role, index, pid) in killed {
        let again = wait::until(seconds(60), || cluster.pid(role, index).filter(|now| *now != pid));
        assert!(again.is_some(), "{role} {index} does not start again:\n{}", cluster.said());
    }
    // The disks of a new volume are first compared when it gets its floor, after a little more than two minutes.
    wait::for_state("everything is where it belongs", seconds(240), || {
        let status = status_of(cluster);
        is_whole(&status) && cluster.admin(&["fsck", "demo", "--verify-data"]).status.is_some_and(|s| s.success())
    });
    let cold = cluster.mount_again("demo");
    expected.assert_same(&Manifest::of(&cold.point().join("kept")), "other bytes after damage");
    cold.unmount();
}

fn damage_of_any_file_is_found_and_healed(room: &mut Room) {
    room.drop_cluster();
    let mut cluster = Cluster::start(&["--datanodes", "7"]);
    let local = room.local_directory();
    tree::grow(&local, 300, 31);
    let expected = Manifest::of(&local);
    let kept = cluster.mount().join("kept");
    fs::create_dir(&kept).unwrap();
    Run::new("cp").arg("-a").arg(local.join(".")).arg(&kept).ok();
    write_synced(&cluster.mount().join("large"), &run_of_blocks(77, 0, 8192, 1)).unwrap();
    Run::holdfast().arg("sync").arg(&kept).ok();
    (0..30).for_each(|file| write_synced(&cluster.mount().join(format!("small-{file}")), b"small").unwrap());
    let disk = disk_of(&status_of(&cluster), number_of(&cluster, 1))["id"].clone();
    damage_aimed(&cluster);
    remove_small_segments(&cluster, 0);
    scrub(&cluster);
    wait::for_state("removed segments are reported", seconds(60), || {
        cluster.said().lines().any(|line| line.contains("a segment was removed") && line.contains("small-"))
    });
    remove_small_segments(&cluster, 1);
    heal(&cluster, [("datanode", 0), ("datanode", 1), ("metanode", 0), ("volmgr", 0)], &expected);
    let said = cluster.said();
    for (role, index, name, _, words) in AIMED {
        let tells = |line: &str| words.iter().all(|word| line.contains(word));
        assert!(said.lines().any(tells), "the damage of {name} of {role} {index} was not reported");
    }
    // Shards that are gone without a trace are missed by their table, after the start.
    let (_, since_start) = said.split_once("a segment is shorter").unwrap();
    assert!(
        since_start.lines().any(|line| line.contains("shards rebuilt") && line.contains(&format!(" disk={disk} ")))
    );
    assert!(cluster.role_directory("datanode", 1).join("disk/superblock").exists());
    let usual = if std::env::var_os(variables::WHOLE).is_some() { WHOLE_DAMAGES } else { DAMAGES };
    let wanted = std::env::var(variables::DAMAGES).map_or(usual, |text| text.parse().unwrap());
    let mut random = random::fresh("places of damage");
    let mut kinds: BTreeMap<String, usize> = BTreeMap::new();
    let mut count = 0;
    for round in 0.. {
        // As many as the code and a quorum bear: two datanodes, one metanode.
        let datanode = random.below(7);
        let roles =
            [("datanode", datanode), ("datanode", (datanode + 1) % 7), ("metanode", random.below(3)), ("volmgr", 0)];
        while count < (round + 1) * PER_ROUND {
            let (role, index) = roles[random.index(roles.len())];
            let mut files = files_of(&cluster.role_directory(role, index));
            files.retain(|path| !is_copy(path));
            let path = &files[random.index(files.len())];
            if let Some(what) = damage(path, &mut random) {
                eprintln!(
                    "round {round}: {role} {index}: {}: {what}",
                    path.strip_prefix(cluster.data()).unwrap().display()
                );
                *kinds.entry(format!("{role} {}", kind_of(path))).or_default() += 1;
                count += 1;
            }
        }
        scrub(&cluster);
        heal(&cluster, roles, &expected);
        if count >= wanted {
            break;
        }
    }
    wait_until_counts_agree(&cluster, 0..7);
    // The shards of a datanode that hangs are on its disk, and count for nothing.
    assert!(processes::signal(cluster.pid("datanode", 6).unwrap(), Signal::SIGSTOP));
    wait_until_counts_agree(&cluster, 0..6);
    assert!(processes::signal(cluster.pid("datanode", 6).unwrap(), Signal::SIGCONT));
    eprintln!("{count} places: {kinds:?}");
    cluster.stop();
    cluster.up();
    expected.assert_same(&Manifest::of(&cluster.mount().join("kept")), "other bytes after a restart");
}
