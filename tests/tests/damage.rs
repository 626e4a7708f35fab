//! Damage of every kind of file that a node keeps, at random places, while its roles run: found by a scrub or at the next start, and
//! healed from memory or from other nodes. `HOLDFAST_TEST_DAMAGES` says how much.
#![allow(clippy::unwrap_used, reason = "every function here is a test")]

use holdfast_tests::health::{is_whole, status_of};
use holdfast_tests::manifest::Manifest;
use holdfast_tests::random::{self, Random};
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Cluster, Room, Run, claims, tree, variables};
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const CLAIMS: &[Claim] = &claims![
    1800 => damage_of_any_file_is_found_and_healed,
];
/// Damaged places of one round.
const PER_ROUND: usize = 25;
/// Without another wish.
const DAMAGES: usize = 25;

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
            let (at, mut byte) = (random.below(span.max(1)), [0]);
            file.read_exact_at(&mut byte, at).ok()?;
            file.write_all_at(&[byte[0] ^ (1 << random.below(8))], at)
                .map(|()| format!("bit flipped at {at} of {length}"))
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
    wait::for_state("all is verified, and nothing is damaged any more", seconds(120), || {
        let said = cluster.admin_json(&["scrub", "status", "--json"]);
        let all = |name: &str| said[name].as_array().cloned().unwrap_or_default();
        all("disks").iter().all(|disk| disk["round_done"] == true && disk["damaged_shards"] == 0)
            && all("roles").iter().all(|role| role["round_done"] == true)
    });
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
    let wanted = std::env::var(variables::DAMAGES).map_or(DAMAGES, |text| text.parse().unwrap());
    let mut random = random::fresh("places of damage");
    let mut kinds: BTreeMap<String, usize> = BTreeMap::new();
    let mut count = 0;
    for round in 0.. {
        // As many as the code and a quorum bear: two datanodes, one metanode.
        let datanode = random.below(7);
        let roles =
            [("datanode", datanode), ("datanode", (datanode + 1) % 7), ("metanode", random.below(3)), ("volmgr", 0)];
        for _ in 0..PER_ROUND {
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
        // Some files are read by a start alone.
        let killed = roles.map(|(role, index)| (role, index, cluster.kill(role, index)));
        for (role, index, pid) in killed {
            cluster.wait_for_another(role, index, pid, seconds(60));
        }
        // The disks of a new volume are first compared when it gets its floor, after a little more than two minutes.
        wait::for_state("everything is where it belongs", seconds(240), || {
            let status = status_of(&cluster);
            is_whole(&status) && cluster.admin(&["fsck", "demo", "--verify-data"]).status.is_some_and(|s| s.success())
        });
        let cold = cluster.mount_again("demo");
        expected.assert_same(&Manifest::of(&cold.point().join("kept")), &format!("round {round}: other bytes"));
        cold.unmount();
        if count >= wanted {
            break;
        }
    }
    eprintln!("{count} places: {kinds:?}");
    cluster.stop();
    cluster.up();
    expected.assert_same(&Manifest::of(&cluster.mount().join("kept")), "other bytes after a restart");
}
