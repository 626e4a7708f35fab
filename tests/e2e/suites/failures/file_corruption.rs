//! Damage of every kind of file that a node keeps, at random places, while its roles run: found by a scrub or at the next start, and
//! healed from memory or from other nodes. `HOLDFAST_TEST_DAMAGES` says how much.
//! Only the long form runs it, because healing waits for minutes. The suite `shard_corruption` damages shards in the short form.

use holdfast_tests::block::run_of_blocks;
use holdfast_tests::health::{disk_of, info_of, is_whole, number_of, shards_on, status_of, wait_until_counts_agree};
use holdfast_tests::manifest::Manifest;
use holdfast_tests::posix::{write_sharded, write_synced};
use holdfast_tests::random::{self, Random};
use holdfast_tests::shards::{Disk, Record};
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Cluster, Room, Run, attribute, claims, processes, tree, variables};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const CLAIMS: &[Claim] = &claims![
    3600 => damage_of_any_file_is_found_and_healed,
];
/// Part of a role's files that a round damages.
const FILES_PERCENT: u64 = 85;
/// Reported damages at which a round ends by default.
const DAMAGES: usize = 250;

pub(crate) fn claims() -> Vec<Claim> {
    variables::short_or_long(Vec::new(), CLAIMS.to_vec())
}

/// Files of a role, but for the one that only says who runs it.
fn files_of(directory: &Path) -> Vec<PathBuf> {
    let below = tree::files_below(directory).into_iter();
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

/// Damage that was done, and what tells of it.
struct Damage {
    /// Role and kind of file.
    kind: String,
    what: String,
    /// A line of the logs tells of it if it has all words of one of these.
    reports: Vec<Vec<String>>,
    /// Count of such lines before.
    told_before: usize,
    need: Need,
}

/// Whether damage has to be reported.
enum Need {
    Surely,
    /// Unless the shard was deleted or moved before anybody read it.
    OfShard {
        directory: PathBuf,
        disk: Value,
        hit: Record,
    },
    /// The place may hold nothing, or the file be written anew unread. The next start shows that.
    Perhaps,
}

impl Damage {
    fn told_count(&self, said: &str) -> usize {
        let tells = |line: &&str| self.reports.iter().any(|words| words.iter().all(|word| line.contains(word)));
        said.lines().filter(tells).count()
    }

    fn is_needed(&self, cluster: &Cluster) -> bool {
        let Need::OfShard { directory, disk, hit } = &self.need else { return matches!(self.need, Need::Surely) };
        let mut records = Disk::read(directory).unwrap().live_records();
        records.retain(|record| record.shard == hit.shard);
        let is_moved = records.iter().any(|record| record != hit && record.version == hit.version);
        !is_moved && is_placed(cluster, hit.shard.0.2, disk)
    }
}

/// Whether a file needs a disk's shard of a chunk. The disk's files cannot tell: a tombstone may have been in a segment that was removed.
fn is_placed(cluster: &Cluster, chunk: u64, disk: &Value) -> bool {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let files = files_of(&cluster.mount()).into_iter().filter(|path| path.symlink_metadata().unwrap().is_file());
    let mut chunks = files.flat_map(|path| list(&info_of(&path)["chunks"]));
    chunks.find(|it| it["id"] == chunk).is_some_and(|it| list(&it["shards"]).iter().any(|shard| shard["disk"] == *disk))
}

/// A random live shard in a segment file, of which the disk has no other record.
fn shard_in(path: &Path, random: &mut Random) -> Option<Record> {
    let name = path.file_name()?.to_str()?.strip_suffix(".seg")?;
    let number: u32 = name.split_once('-')?.1.parse().ok()?;
    let all = Disk::read(path.parent()?).unwrap().live_records();
    let is_single = |record: &Record| all.iter().filter(|other| other.shard == record.shard).count() == 1;
    let own: Vec<&Record> = all.iter().filter(|record| record.segment == number && is_single(record)).collect();
    (!own.is_empty()).then(|| own[random.index(own.len())].clone())
}

/// Words of the lines that name a file, or the shard in it. `disk` is the number of the role's disk, if it has one.
fn reports_of(cluster: &Cluster, path: &Path, disk: &Value, hit: Option<&Record>) -> Vec<Vec<String>> {
    let name = path.file_name().unwrap().to_string_lossy();
    let directory = path.parent().unwrap().strip_prefix(cluster.data()).unwrap().display();
    let mut reports =
        vec![vec![format!("{directory}/{name}")], vec![format!("the {name} of"), format!("{directory} is")]];
    if path.parent().unwrap().ends_with("disk") {
        let disk = format!(" disk={disk}");
        let named = if name == "checkpoint" { name.to_string() } else { format!("\"{name}\"") };
        reports.push(vec![disk.clone(), named]);
        // Compaction may have moved it, with its damage.
        let shard = |hit: &Record| format!("chunk: c{} }}, shard: {} ", hit.shard.0.2, hit.shard.1);
        reports.extend(hit.map(|hit| vec![disk, shard(hit), "offset: ".to_owned()]));
    }
    reports
}

/// Flips a bit, cuts the end off, or removes the file. In a segment it is at a live shard, if there is one. Nothing if the file was gone.
fn damage(cluster: &Cluster, (role, disk): (&str, &Value), path: &Path, random: &mut Random) -> Option<Damage> {
    let file = OpenOptions::new().read(true).write(true).open(path).ok()?;
    let (length, hit) = (file.metadata().ok()?.len(), shard_in(path, random));
    // Most of what was written is at the beginning.
    let span = if random.chance(20) { length } else { length.min(4 << 10) };
    let places = hit.as_ref().map_or(0..span.max(1), |hit| hit.payload.clone());
    let at = places.start + random.below(places.end - places.start);
    let reports = reports_of(cluster, path, disk, hit.as_ref());
    let need = match hit {
        Some(hit) => Need::OfShard { directory: path.parent()?.to_owned(), disk: disk.clone(), hit },
        None if kind_of(path).starts_with("superblock") => Need::Surely,
        None => Need::Perhaps,
    };
    let kind = format!("{role} {}", kind_of(path));
    let mut damage = Damage { kind, what: String::new(), reports, told_before: 0, need };
    damage.told_before = damage.told_count(&cluster.said());
    let done = match random.below(10) {
        0 => fs::remove_file(path).map(|()| "removed".to_owned()),
        1 => file.set_len(at).map(|()| format!("cut to {at} of {length} bytes")),
        _ => flip(&file, at, random.below(8)).map(|()| format!("bit flipped at {at} of {length}")),
    };
    damage.what = format!("{}: {}", path.strip_prefix(cluster.data()).unwrap().display(), done.ok()?);
    Some(damage)
}

/// Damages most files of a role, each once, so that each has a report of its own. Both copies of a superblock, or of the floors, are more than the
/// redundancy bears.
fn damage_role(cluster: &Cluster, (role, index): (&str, u64), random: &mut Random) -> Vec<Damage> {
    let disk = || disk_of(&status_of(cluster), number_of(cluster, index))["id"].clone();
    let disk = if role == "datanode" { disk() } else { Value::Null };
    let mut files = files_of(&cluster.role_directory(role, index));
    files.retain(|path| !is_copy(path) && random.chance(FILES_PERCENT));
    let damage_one = |path: PathBuf| {
        let copy = PathBuf::from(format!("{}-copy", path.display()));
        let path = if copy.exists() && random.chance(50) { copy } else { path };
        damage(cluster, (role, &disk), &path, random)
    };
    files.into_iter().filter_map(damage_one).collect()
}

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

/// A byte behind the header of a snapshot.
const SNAPSHOT_FLIP_AT: u64 = 600;

/// A role, a part of the names of its files, their damage, and what a line of the logs must say of it.
const AIMED: &[(&str, u64, &str, Aimed, &[&str])] = &[
    ("datanode", 0, "disk/bulk-", Aimed::Flip(20_000), &["damaged shard found", "disk=", "chunk: c", "offset: 8192"]),
    ("datanode", 0, "disk/volumes", Aimed::Flip(9), &["a damaged file", "disk=", "file=\"volumes\""]),
    ("datanode", 0, "disk/superblock", Aimed::Flip(20), &["a damaged copy", "data-1/disk/superblock"]),
    ("datanode", 0, "data-1/superblock", Aimed::Cut(20), &["a damaged copy", "data-1/superblock"]),
    ("datanode", 0, "data-1/disks", Aimed::Flip(20), &["the disks of", "data-1 is damaged"]),
    ("datanode", 1, "disk/bulk-", Aimed::Cut(1 << 20), &["a segment is shorter", "disk=", "bulk-"]),
    ("datanode", 1, "disk/superblock", Aimed::Remove, &["a missing copy", "data-2/disk/superblock"]),
    ("metanode", 0, ".log", Aimed::Flip(530), &["a damaged file", "meta-1/consensus/log/"]),
    ("metanode", 0, ".snap", Aimed::Flip(SNAPSHOT_FLIP_AT), &["a damaged file", "meta-1/consensus/snapshots/"]),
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

/// Writes so much log that each metanode has a snapshot.
fn outgrow_log(cluster: &Cluster) {
    const LOG_BYTES: usize = 66 << 20;
    let value = [7; 60 << 10];
    for _ in 0..LOG_BYTES / value.len() {
        attribute::set(&cluster.mount().join("large"), b"user.filler", &value, 0).unwrap();
    }
    // A snapshot has its name before it has its bytes.
    let is_snapshot =
        |path: &PathBuf| kind_of(path) == "snap" && path.metadata().is_ok_and(|it| it.len() > SNAPSHOT_FLIP_AT);
    let has_snapshot = |index| files_of(&cluster.role_directory("metanode", index)).iter().any(is_snapshot);
    wait::for_state("the metanodes have snapshots", seconds(60), || (0..3).all(has_snapshot));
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
    // Every file is damaged in turn, and nothing repairs an admin credential or a CA key without its administrator.
    let mut cluster = Cluster::start(&["--open", "--datanodes", "7"]);
    let local = room.local_directory();
    tree::grow(&local, 300, 31);
    let expected = Manifest::of(&local);
    let kept = cluster.mount().join("kept");
    fs::create_dir(&kept).unwrap();
    // Inline files would reach the disks only after the damage has begun.
    let copier = cluster.mount_with("demo", &["-o", "noinline,asyncdirs"]);
    Run::new("cp").arg("-a").arg(local.join(".")).arg(copier.point().join("kept")).ok();
    Run::holdfast().arg("sync").arg(copier.point()).ok();
    copier.unmount();
    write_synced(&cluster.mount().join("large"), &run_of_blocks(77, 0, 8192, 1)).unwrap();
    (0..30).for_each(|file| write_sharded(&cluster.mount().join(format!("small-{file}")), b"small"));
    outgrow_log(&cluster);
    let disk = disk_of(&status_of(&cluster), number_of(&cluster, 1))["id"].clone();
    let is_known = |record: &Record| is_placed(&cluster, record.shard.0.2, &disk);
    assert!(shards_on(&cluster, 1).live_records().iter().any(is_known), "no damage would have to be reported");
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
    let wanted = std::env::var(variables::DAMAGES).map_or(DAMAGES, |text| text.parse().unwrap());
    let mut random = random::fresh("places of damage");
    // By kind of file: places that were reported, and those that held nothing which anybody needed.
    let mut kinds: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    let mut count = 0;
    while count < wanted {
        // As many as the code and a quorum bear: two datanodes, one metanode.
        let datanode = random.below(7);
        let roles =
            [("datanode", datanode), ("datanode", (datanode + 1) % 7), ("metanode", random.below(3)), ("volmgr", 0)];
        let damages: Vec<Damage> = roles.iter().flat_map(|role| damage_role(&cluster, *role, &mut random)).collect();
        damages.iter().for_each(|damage| eprintln!("{}", damage.what));
        scrub(&cluster);
        heal(&cluster, roles, &expected);
        let said = cluster.said();
        for damage in damages {
            let is_told = damage.told_count(&said) > damage.told_before;
            assert!(
                is_told || !damage.is_needed(&cluster),
                "not reported: {}, by any of {:?}:\n{said}",
                damage.what,
                damage.reports
            );
            let (told, untold) = kinds.entry(damage.kind).or_default();
            *if is_told { told } else { untold } += 1;
            count += usize::from(is_told);
        }
    }
    wait_until_counts_agree(&cluster, 0..7);
    // The shards of a datanode that hangs are on its disk, and count for nothing.
    assert!(processes::signal(cluster.pid("datanode", 6).unwrap(), Signal::SIGSTOP));
    wait_until_counts_agree(&cluster, 0..6);
    assert!(processes::signal(cluster.pid("datanode", 6).unwrap(), Signal::SIGCONT));
    eprintln!("{count} places were reported; reported and not, by kind: {kinds:?}");
    cluster.stop();
    cluster.up();
    expected.assert_same(&Manifest::of(&cluster.mount().join("kept")), "other bytes after a restart");
}
