//! One process after another is killed, and kept dead for a while, under load: reads and writes go on within 30 s, and
//! the node comes back and is used again.

use holdfast_tests::block::run_of_blocks;
use holdfast_tests::health::{holds_data, info_of, is_whole, number_in_role, number_of, status_of, wait_until_well};
use holdfast_tests::load::{self, PROGRESS_LIMIT, under_load};
use holdfast_tests::posix::{read_uncached, write_synced};
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::workload::{Signal, wait_for_progress};
use holdfast_tests::{Claim, Cluster, Room, claims, processes, tree};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

const CLAIMS: &[Claim] = &claims![
    240 => any_one_metanode_may_die_and_comes_back,
    150 => the_volume_manager_may_die_and_comes_back,
    120 => a_metanode_and_two_datanodes_may_die_at_once,
    150 => nodes_that_hang_without_dying_hold_nobody_up,
    150 => a_metanode_that_lost_its_log_comes_back_by_itself_and_votes,
    180 => a_lost_write_is_reported_to_its_writer_although_a_reader_closed_first,
    90 => a_mount_that_cannot_flush_ends_in_time_names_the_file_and_fails,
    300 => a_datanode_that_is_gone_for_good_is_replaced_and_then_two_others_may_die,
    150 => a_volume_of_one_metanode_gets_two_more_and_then_the_first_may_die,
];
/// The short form kills these roles together. The suites `drill` and `hosts` add, drain and replace nodes with less data.
const LONG_CLAIMS: &[Claim] = &claims![
    200 => each_volume_manager_that_leads_may_die_and_one_that_is_gone_for_good_is_replaced,
    300 => any_two_datanodes_may_die_and_come_back,
    240 => a_metanode_that_is_gone_for_good_is_replaced_and_then_each_other_may_die,
    300 => two_datanodes_join_two_others_are_emptied_under_load_and_thrown_away_and_two_more_may_die,
];

/// A killed role is started again after a second; a busy machine gets more.
const RESTART_LIMIT: Duration = seconds(30);
/// Calls that must succeed while the nodes are dead.
const CALLS_WHILE_DEAD: u64 = 40;

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

/// Kills these, keeps them dead until reads and writes have gone on, and lets them come back.
fn kill_and_let_come_back(cluster: &Cluster, victims: &[(&str, u64)], signal: &Signal, reads: &AtomicU64) {
    let mut last: Vec<u32> = victims.iter().map(|(role, index)| cluster.kill(role, *index)).collect();
    let mut keep_dead = || {
        for ((role, index), pid) in victims.iter().zip(&mut last) {
            if cluster.pid(role, *index).is_some_and(|now| now != *pid) {
                *pid = cluster.kill(role, *index);
            }
        }
    };
    let reads_goal = reads.load(Ordering::Relaxed) + CALLS_WHILE_DEAD / 4;
    let stall = wait_for_progress(signal, 1, PROGRESS_LIMIT, &mut keep_dead);
    wait_for_progress(signal, CALLS_WHILE_DEAD, PROGRESS_LIMIT, &mut keep_dead);
    wait::for_state("reads go on", PROGRESS_LIMIT, || {
        keep_dead();
        reads.load(Ordering::Relaxed) >= reads_goal
    });
    eprintln!("{victims:?} dead: the first call succeeded after {:.2} s", stall.as_secs_f64());
    for ((role, index), pid) in victims.iter().zip(&last) {
        cluster.wait_for_another(role, *index, *pid, RESTART_LIMIT);
        // The volume manager has nothing to do with calls; its claim asks it itself.
        if *role != "volmgr" {
            wait_until_used(cluster, role, *index);
        }
    }
}

/// A role is used again when something new is in its files: every metanode logs every change, and every datanode takes
/// its share of new chunks.
fn wait_until_used(cluster: &Cluster, role: &str, index: u64) {
    let directory = match role {
        "datanode" => cluster.role_directory(role, index).join("disk"),
        _ => cluster.role_directory(role, index),
    };
    let since = (SystemTime::now(), bytes_below(&directory));
    let started = Instant::now();
    wait::for_state(&format!("{role} {index} is used again"), seconds(60), || {
        let now = bytes_below(&directory);
        now != since.1 || newest_change(&directory).is_some_and(|change| change > since.0)
    });
    eprintln!("{role} {index} is used again after {:.2} s", started.elapsed().as_secs_f64());
}

fn bytes_below(directory: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    tree::files_below(directory).iter().flat_map(|path| path.metadata()).map(|found| found.blocks()).sum()
}

fn newest_change(directory: &Path) -> Option<SystemTime> {
    tree::files_below(directory).iter().flat_map(|path| path.metadata()?.modified()).max()
}

fn any_one_metanode_may_die_and_comes_back(room: &mut Room) {
    let cluster = room.cluster();
    under_load(cluster, 1, |signal, reads| {
        // One after the other, the first one twice: a metanode that did not really come back would leave the next death
        // without a majority.
        for index in [0, 1, 2, 0] {
            kill_and_let_come_back(cluster, &[("metanode", index)], signal, reads);
        }
    });
}

fn the_volume_manager_may_die_and_comes_back(room: &mut Room) {
    let cluster = room.cluster();
    under_load(cluster, 2, |signal, reads| {
        kill_and_let_come_back(cluster, &[("volmgr", 0)], signal, reads);
    });
    let shown = cluster.admin_ok(&["volume", "list", "--json"]);
    assert!(shown.contains("demo"), "{shown}");
    cluster.admin_ok(&["volume", "create", "after"]);
    let mounted = cluster.mount_again("after");
    write_synced(&mounted.point().join("file"), b"works").expect("a new volume can be written");
    mounted.unmount();
}

fn any_two_datanodes_may_die_and_come_back(room: &mut Room) {
    let cluster = room.cluster();
    under_load(cluster, 3, |signal, reads| {
        // What was written while the first two were away must be readable without the next two.
        for pair in [[0, 1], [2, 3], [4, 5], [1, 4]].into_iter().take(short_or_long(2, 4)) {
            kill_and_let_come_back(cluster, &pair.map(|index| ("datanode", index)), signal, reads);
            // From a mount that has cached nothing.
            let cold = cluster.mount_again("demo");
            load::check_old_files(cold.point(), 3);
            cold.unmount();
        }
    });
}

fn a_metanode_and_two_datanodes_may_die_at_once(room: &mut Room) {
    let cluster = room.cluster();
    under_load(cluster, 4, |signal, reads| {
        kill_and_let_come_back(cluster, &[("metanode", 2), ("datanode", 0), ("datanode", 5)], signal, reads);
    });
}

/// Without its log it must not serve; with a new one it carries the quorum when another one dies.
fn a_metanode_that_lost_its_log_comes_back_by_itself_and_votes(room: &mut Room) {
    let cluster = room.cluster();
    let directory = cluster.role_directory("metanode", 1);
    under_load(cluster, 6, |signal, reads| {
        std::fs::rename(directory.join("consensus"), directory.join("mislaid")).expect("a log can be mislaid");
        let killed = cluster.kill("metanode", 1);
        wait_for_progress(signal, CALLS_WHILE_DEAD, PROGRESS_LIMIT, || {});
        cluster.wait_for_another("metanode", 1, killed, RESTART_LIMIT);
        wait_until_well(|| cluster.admin(&["status", "--json"]));
        kill_and_let_come_back(cluster, &[("metanode", 0)], signal, reads);
    });
}

/// A silent mount has data that it could not flush, and another needs the file. The data is lost with the session, and the
/// writer's fsync says so once, whoever closed the file meanwhile.
fn a_lost_write_is_reported_to_its_writer_although_a_reader_closed_first(room: &mut Room) {
    use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};
    let cluster = room.cluster();
    let second = cluster.mount_again("demo");
    let path = second.point().join("reported");
    let bytes = run_of_blocks(7, 0, 256, 1);
    let writer = std::fs::File::create(&path).expect("a file can be made");
    let reader = std::fs::File::open(&path).expect("a file can be opened");
    let pids: Vec<_> = (0..5).filter_map(|index| cluster.pid("datanode", index)).collect();
    assert_eq!(pids.len(), 5);
    pids.iter().for_each(|pid| assert!(processes::signal(*pid, SIGSTOP)));
    std::os::unix::fs::FileExt::write_all_at(&writer, &bytes, 0).expect("a write is taken in");
    // The keeper would replace a worker that is frozen alone.
    let mount = [second.pid(), second.worker()];
    assert!(mount.iter().all(|pid| processes::signal(*pid, SIGSTOP)));
    // An open ends the session. A stat would not.
    assert_eq!(std::fs::read(cluster.mount().join("reported")).expect("the file exists"), b"");
    assert!(mount.iter().all(|pid| processes::signal(*pid, SIGCONT)));
    drop(reader);
    let lost = writer.sync_all().expect_err("what was written is lost, and fsync says that all is well");
    assert_eq!(lost.raw_os_error(), Some(libc::EIO), "{lost}");
    writer.sync_all().expect("a loss is told once");
    pids.iter().for_each(|pid| assert!(processes::signal(*pid, SIGCONT)));
    std::os::unix::fs::FileExt::write_all_at(&writer, &bytes, 0).expect("a write is taken in");
    writer.sync_all().expect("what is written anew is kept");
    drop(writer);
    // From a mount that has cached nothing.
    let cold = cluster.mount_again("demo");
    let found = std::fs::read(cold.point().join("reported")).expect("the file can be read");
    assert!(found == bytes, "{} of {} bytes are there", found.len(), bytes.len());
    cold.unmount();
    second.unmount();
}

fn a_mount_that_cannot_flush_ends_in_time_names_the_file_and_fails(room: &mut Room) {
    use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};
    let cluster = room.cluster();
    let second = cluster.mount_again("demo");
    let mut file = std::fs::File::create(second.point().join("unflushed")).expect("a file can be made");
    let pids: Vec<_> = (0..5).filter_map(|index| cluster.pid("datanode", index)).collect();
    assert_eq!(pids.len(), 5);
    pids.iter().for_each(|pid| assert!(processes::signal(*pid, SIGSTOP)));
    std::io::Write::write_all(&mut file, b"never on a disk").expect("a write is taken in");
    let (status, said) = second.terminate();
    pids.iter().for_each(|pid| assert!(processes::signal(*pid, SIGCONT)));
    let status = status.unwrap_or_else(|| panic!("it did not end in time: {said}"));
    assert!(!status.success() && said.contains("/unflushed"), "{status}: {said}");
}

/// Stopped by a signal, a node accepts connections and answers nothing: the slow way to be dead.
fn nodes_that_hang_without_dying_hold_nobody_up(room: &mut Room) {
    use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};
    let cluster = room.cluster();
    under_load(cluster, 5, |signal, reads| {
        for hung in
            [[("metanode", 0), ("datanode", 1)], [("metanode", 1), ("datanode", 4)], [("metanode", 2), ("datanode", 5)]]
        {
            let pids =
                hung.map(|(role, index)| cluster.pid(role, index).unwrap_or_else(|| panic!("{role} {index} is dead")));
            pids.iter().for_each(|pid| assert!(processes::signal(*pid, SIGSTOP)));
            let reads_goal = reads.load(Ordering::Relaxed) + CALLS_WHILE_DEAD / 4;
            let stall = wait_for_progress(signal, 1, PROGRESS_LIMIT, || {});
            wait_for_progress(signal, CALLS_WHILE_DEAD, PROGRESS_LIMIT, || {});
            wait::for_state("reads go on", PROGRESS_LIMIT, || reads.load(Ordering::Relaxed) >= reads_goal);
            eprintln!("{hung:?} hung: the first call succeeded after {:.2} s", stall.as_secs_f64());
            pids.iter().for_each(|pid| assert!(processes::signal(*pid, SIGCONT)));
            hung.iter().for_each(|(role, index)| wait_until_used(cluster, role, *index));
        }
    });
}

/// Nothing of its directory is left; a seventh datanode takes its place. No time is given, so that whoever dies later is replaced as well, or
/// gets its place back.
fn a_datanode_that_is_gone_for_good_is_replaced_and_then_two_others_may_die(room: &mut Room) {
    use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};
    const GONE: u64 = 2;
    room.drop_cluster();
    let cluster = Cluster::start(&["--datanodes", "7"]);
    cluster.admin_ok(&["cluster", "set", "--grace", "0"]);
    let id = number_of(&cluster, GONE);
    under_load(&cluster, 8, |signal, reads| {
        cluster.destroy("datanode", GONE);
        let since = Instant::now();
        wait::for_state("what it had is on other disks", seconds(120), || {
            !holds_data(&cluster, id) && is_whole(&status_of(&cluster))
        });
        eprintln!("a lost datanode was replaced within {:.1} s", since.elapsed().as_secs_f64());
        for pair in [[0, 1], [3, 4], [5, 6]].into_iter().take(short_or_long(1, 3)) {
            kill_and_let_come_back(&cluster, &pair.map(|index| ("datanode", index)), signal, reads);
        }
        // For so long that they lose their places, which no other disk can take.
        let hung = [0, 5].map(|index| cluster.pid("datanode", index).expect("it runs again"));
        hung.iter().for_each(|pid| assert!(processes::signal(*pid, SIGSTOP)));
        wait::for_state("their places are given up", seconds(60), || {
            status_of(&cluster)["volumes"][0]["open_slots"] != 0
        });
        wait_for_progress(signal, CALLS_WHILE_DEAD, PROGRESS_LIMIT, || {});
        hung.iter().for_each(|pid| assert!(processes::signal(*pid, SIGCONT)));
        wait::for_state("they have their places again", seconds(120), || is_whole(&status_of(&cluster)));
    });
    cluster.admin_ok(&["node", "remove", &id.to_string()]);
    wait_until_well(|| cluster.admin(&["status", "--json"]));
}

/// Numbers of the metanodes that have the table of the volume.
fn hosts_of_table(cluster: &Cluster) -> BTreeSet<u64> {
    let volume = cluster.admin_json(&["volume", "show", "demo", "--json"]);
    let metanodes = volume["metanodes"].as_array().into_iter().flatten();
    metanodes.filter_map(|metanode| metanode["node"].as_u64()).collect()
}

/// Nothing of its directory is left; a fourth metanode takes the table.
fn a_metanode_that_is_gone_for_good_is_replaced_and_then_each_other_may_die(room: &mut Room) {
    room.drop_cluster();
    let cluster = Cluster::start(&["--metanodes", "4"]);
    let numbers: Vec<u64> = (0..4).map(|index| number_in_role(&cluster, "metanode", index)).collect();
    let before = hosts_of_table(&cluster);
    let gone = (0..4).find(|index| before.contains(&numbers[*index])).expect("one of them has the table");
    under_load(&cluster, 10, |signal, reads| {
        cluster.destroy("metanode", gone as u64);
        let since = Instant::now();
        let said = cluster.admin_json(&["metanode", "replace", &numbers[gone].to_string(), "--json"]);
        assert_eq!(said["volumes"], serde_json::json!(["demo"]));
        wait::for_state("another one has the table", seconds(60), || {
            let hosts = hosts_of_table(&cluster);
            hosts.len() == 3 && !hosts.contains(&numbers[gone])
        });
        eprintln!("a lost metanode was replaced within {:.1} s", since.elapsed().as_secs_f64());
        for index in (0..4).filter(|index| *index != gone) {
            kill_and_let_come_back(&cluster, &[("metanode", index as u64)], signal, reads);
        }
    });
    let again = cluster.admin_json(&["metanode", "replace", &numbers[gone].to_string(), "--json"]);
    assert_eq!(again["volumes"], serde_json::json!([]));
    cluster.admin_ok(&["node", "remove", &numbers[gone].to_string()]);
    wait_until_well(|| cluster.admin(&["status", "--json"]));
    let refused = cluster.admin(&["metanode", "replace", &hosts_of_table(&cluster).first().unwrap_or(&0).to_string()]);
    assert!(refused.stderr.contains("no other online metanode"), "{}", refused.describe());
}

fn a_volume_of_one_metanode_gets_two_more_and_then_the_first_may_die(room: &mut Room) {
    room.drop_cluster();
    let cluster = Cluster::start(&["--metanodes", "1"]);
    let status = cluster.admin_json(&["status", "--json"]);
    assert!(status["problems"].as_array().unwrap().iter().any(|problem| problem["kind"] == "lone_replica"), "{status}");
    let mut added = Vec::new();
    under_load(&cluster, 14, |signal, reads| {
        added.extend([cluster.add_metanode(), cluster.add_metanode()]);
        wait::for_state("three metanodes are to have the table", seconds(60), || hosts_of_table(&cluster).len() == 3);
        wait_until_well(|| cluster.admin(&["status", "--json"]));
        kill_and_let_come_back(&cluster, &[("metanode", 0)], signal, reads);
    });
}

/// Volume managers by index, with whether they lead.
fn volmgrs(cluster: &Cluster) -> Vec<(u64, bool)> {
    let all = cluster.admin_json(&["volmgr", "list", "--json"]);
    let all = all.as_array().into_iter().flatten();
    all.map(|volmgr| (volmgr["id"].as_u64().unwrap_or(0), volmgr["part"] == "leader")).collect()
}

/// Commands are answered all the time, and do what they are asked once.
fn each_volume_manager_that_leads_may_die_and_one_that_is_gone_for_good_is_replaced(room: &mut Room) {
    room.drop_cluster();
    let cluster = Cluster::start(&["--volmgrs", "3"]);
    let numbers: Vec<u64> = (0..3).map(|index| number_in_role(&cluster, "volmgr", index)).collect();
    let leader = || {
        let leading = volmgrs(&cluster).into_iter().find(|(_, leads)| *leads).expect("one answers, so that one leads");
        numbers.iter().position(|number| *number == leading.0).expect("it is one of these") as u64
    };
    let drill = |name: &str| {
        cluster.admin_ok(&["volume", "create", name, "--code", "2+1"]);
        assert_eq!(cluster.admin_json(&["volume", "show", name, "--json"])["state"], "active");
        cluster.admin_ok(&["volume", "delete", name, "--yes"]);
    };
    under_load(&cluster, 12, |signal, reads| {
        for round in 0..short_or_long(2, 4) {
            let killed = cluster.kill("volmgr", leader());
            drill(&format!("round-{round}"));
            eprintln!("the leader, process {killed}, is dead, and a volume was made and deleted");
        }
        let gone = leader();
        cluster.destroy("volmgr", gone);
        let added = cluster.add_volmgr();
        wait::for_state("another volume manager has registered", seconds(30), || volmgrs(&cluster).len() == 4);
        let (by, _) = volmgrs(&cluster).into_iter().find(|(id, _)| !numbers.contains(id)).expect("it is the fourth");
        let gone = numbers[usize::try_from(gone).expect("one of three")];
        cluster.admin_ok(&["volmgr", "replace", &gone.to_string(), "--by", &by.to_string()]);
        assert!(volmgrs(&cluster).iter().all(|(id, _)| *id != gone));
        drill("replaced");
        kill_and_let_come_back(&cluster, &[("metanode", 0)], signal, reads);
        drop(added);
        drill("two-of-three");
    });
}

/// Count of a file's shards on the fullest disk over the mean of so many disks.
fn fullest_over_mean(path: &Path, disks_count: usize) -> f64 {
    let info = info_of(path);
    let mut counts: BTreeMap<u64, f64> = BTreeMap::new();
    let chunks = info["chunks"].as_array().into_iter().flatten();
    for disk in chunks.flat_map(|chunk| chunk["shards"].as_array().into_iter().flatten()) {
        *counts.entry(disk["disk"].as_u64().unwrap_or(0)).or_default() += 1.0;
    }
    let (fullest, sum) =
        counts.values().fold((0.0, 0.0), |(most, sum): (f64, f64), count| (most.max(*count), sum + count));
    fullest * f64::from(u32::try_from(disks_count).unwrap_or(u32::MAX)) / sum
}

fn two_datanodes_join_two_others_are_emptied_under_load_and_thrown_away_and_two_more_may_die(room: &mut Room) {
    const GONE: [u64; 2] = [1, 4];
    const BLOCKS: u64 = 65_536;
    room.drop_cluster();
    let cluster = Cluster::start(&[]);
    // Eight datanodes on one disk would share a quarter of its time.
    cluster.admin_ok(&["task", "rate", "100"]);
    let (big, bytes) = (cluster.mount().join("big"), run_of_blocks(77, 0, BLOCKS, 1));
    write_synced(&big, &bytes).expect("a file can be written");
    let (numbers, mut added) = (GONE.map(|index| number_of(&cluster, index)), Vec::new());
    under_load(&cluster, 9, |signal, reads| {
        added.extend([cluster.add_datanode(), cluster.add_datanode()]);
        let (since, mut was_shown) = (Instant::now(), false);
        wait::for_state("data is spread over all", seconds(120), || {
            was_shown |= status_of(&cluster)["healing"]["balance"]["places_left"].as_u64() > Some(0);
            fullest_over_mean(&big, 8) <= 1.05
        });
        assert!(was_shown, "status did not say how far the balance is");
        eprintln!("two datanodes had their part within {:.1} s", since.elapsed().as_secs_f64());
        for (index, number) in GONE.into_iter().zip(numbers) {
            let since = Instant::now();
            let said = cluster.admin_json(&["node", "drain", &number.to_string(), "--wait", "--json"]);
            assert_eq!(said["state"], "done");
            assert!(!holds_data(&cluster, number) && is_whole(&status_of(&cluster)));
            eprintln!("a datanode was emptied within {:.1} s", since.elapsed().as_secs_f64());
            cluster.destroy("datanode", index);
        }
        kill_and_let_come_back(&cluster, &[("datanode", 0), ("datanode", 5)], signal, reads);
    });
    assert!(fullest_over_mean(&big, 6) <= 1.05);
    assert!(read_uncached(&big).expect("it can be read") == bytes, "other bytes than were written");
    let said = cluster.admin_json(&["fsck", "demo", "--verify-data", "--json"]);
    assert!(said["verified"] == true && said["findings"] == serde_json::json!([]), "{said}");
    let refused = cluster.admin(&["node", "drain", &number_of(&cluster, 0).to_string()]);
    assert!(refused.stderr.contains("add datanodes first"), "{}", refused.describe());
    for number in numbers {
        cluster.admin_ok(&["node", "remove", &number.to_string()]);
    }
    wait_until_well(|| cluster.admin(&["status", "--json"]));
    drop((cluster, added));
}
