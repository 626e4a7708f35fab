//! kill -9 of everything at once, and power failures, which also take what no sync covered. What was promised is there
//! afterwards, nothing else is, and nothing hangs.

use holdfast_tests::forgetful::power::{Loss, Taken};
use holdfast_tests::posix::write_synced;
use holdfast_tests::random::{self, Random};
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::workload::{Crew, wait_for_progress};
use holdfast_tests::{Claim, Cluster, Room, Run, attribute, claims, processes, variables};
use nix::sys::signal::Signal;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// Power failures after which the test gives up finding one that takes a sector.
const POWER_FAILURES_MAX: u32 = 18;

const CLAIMS: &[Claim] = &claims![
    420 => power_failures_while_writing_lose_nothing_that_was_promised,
    180 => a_log_is_synced_without_datanodes_survives_a_power_failure_and_reaches_them_later,
    180 => a_page_that_is_synced_again_is_whole_whatever_changed_it_meanwhile,
    150 => crashes_while_coming_up_lose_nothing,
    90 => a_crash_right_after_the_first_start_is_survived,
];
/// The first needs a large log. The test of crashes while coming up also has two during writes.
const LONG_CLAIMS: &[Claim] = &claims![
    300 => a_restarted_metanode_needs_no_memory_for_a_second_log,
    420 => crashes_while_writing_lose_nothing_that_was_promised,
];

pub(crate) fn claims() -> Vec<Claim> {
    [variables::short_or_long(&[][..], LONG_CLAIMS), CLAIMS].concat()
}

/// Lets the crew write for a random time, kills everything, and brings it up again.
fn crash_while_writing(cluster: &mut Cluster, crew: &mut Crew, random: &mut Random) {
    end_while_writing(cluster, crew, random, Cluster::kill_everything);
}

/// The same with another end of everything than kill -9.
fn end_while_writing<T>(
    cluster: &mut Cluster,
    crew: &mut Crew,
    random: &mut Random,
    end: impl FnOnce(&mut Cluster) -> T,
) -> T {
    let top = cluster.mount().join("crash");
    std::fs::create_dir_all(&top).expect("a directory can be made after a restart");
    let ((killed_at, said), ends) = crew.work(&top, |signal| {
        // At least something, then any moment.
        wait_for_progress(signal, 60, seconds(40), || {});
        let moment = Instant::now() + Duration::from_millis(random.below(1500));
        wait::until(seconds(5), || (Instant::now() >= moment).then_some(()));
        let killed_at = signal.progress();
        let said = end(cluster);
        // A writer that was closing a file met the end there, where it is not told; its next call tells it.
        wait::for_state("every writer meets the end", seconds(40), || signal.at_work() == 0);
        (killed_at, said)
    });
    for (writer, end) in ends {
        assert!(end.is_err(), "the {writer} was not stopped by the crash");
    }
    let started = Instant::now();
    cluster.up();
    eprintln!("killed after {killed_at} calls, up again in {:.1} s", started.elapsed().as_secs_f64());
    said
}

fn crashes_while_writing_lose_nothing_that_was_promised(room: &mut Room) {
    let mut random = random::fresh("moments of the crashes");
    let mut crew = Crew::of_all_kinds(random.bits() >> 8);
    let cluster = room.cluster();
    for round in 1..=10 {
        eprintln!("crash {round}");
        crash_while_writing(cluster, &mut crew, &mut random);
        crew.verify(&cluster.mount().join("crash"));
    }
    cluster.stop();
    cluster.up();
    crew.verify(&cluster.mount().join("crash"));
}

fn power_failures_while_writing_lose_nothing_that_was_promised(room: &mut Room) {
    let mut random = random::fresh("moments of the power failures, and what they take");
    let mut crew = Crew::of_all_kinds(random.bits() >> 8);
    room.drop_cluster();
    let mut cluster = Cluster::prepare(&[]);
    cluster.set_forgetful();
    cluster.up();
    let mut sum = Taken::default();
    // A moment may have nothing unsynced. If all were such, more are tried.
    for round in 1..=POWER_FAILURES_MAX {
        if round > variables::short_or_long(2, 6) && sum.sectors > 0 {
            break;
        }
        // Half of them take all that was not synced, the others a random part of it.
        let loss = if round % 2 == 0 { Loss::Everything } else { Loss::Anything(Random::new(random.bits())) };
        let taken = end_while_writing(&mut cluster, &mut crew, &mut random, |cluster| cluster.fail_power(loss));
        eprintln!("power failure {round}: {taken:?}");
        sum.sectors += taken.sectors;
        sum.syncs += taken.syncs;
        crew.verify(&cluster.mount().join("crash"));
    }
    assert!(sum.sectors > 0 && sum.syncs > 0, "the power failures took nothing, or nothing was synced: {sum:?}");
    cluster.stop();
    cluster.up();
    crew.verify(&cluster.mount().join("crash"));
}

fn has_inline_chunks(path: &Path) -> bool {
    let layout = Run::holdfast().args(["info", "--json"]).arg(path).end().json();
    layout[0]["chunks"].as_array().expect("a file has a list of chunks").iter().any(|chunk| chunk["is_inline"] == true)
}

/// Whether the second sync of a new file goes inline.
fn syncs_inline(path: &Path) -> bool {
    let mut file = File::create_new(path).expect("a file can be made");
    (0..2).for_each(|_| file.write_all(b"record").and_then(|()| file.sync_data()).expect("a record can be synced"));
    let is_inline = has_inline_chunks(path);
    fs::remove_file(path).expect("a file can be removed");
    is_inline
}

/// A cluster whose power can fail, once it takes inline data.
fn cluster_with_inline(arguments: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(arguments);
    cluster.set_forgetful();
    cluster.up();
    // The table's feature level rises soon after its start.
    wait::for_state("a record goes inline", seconds(60), || syncs_inline(&cluster.mount().join("probe")));
    cluster
}

fn a_log_is_synced_without_datanodes_survives_a_power_failure_and_reaches_them_later(room: &mut Room) {
    let mut random = random::fresh("records of the log");
    room.drop_cluster();
    let mut cluster = cluster_with_inline(&["--asyncdirs"]);
    let (path, mut written) = (cluster.mount().join("log"), Vec::new());
    let mut log = File::create(&path).expect("a file can be made");
    let mut append = || {
        let length = random.index(20_000) + 1;
        let record = random.bytes(length);
        log.write_all(&record).and_then(|()| log.sync_data()).expect("a record can be synced");
        written.extend(record);
    };
    append();
    for index in 0..6 {
        assert!(processes::signal(cluster.pid("datanode", index).expect("it runs"), Signal::SIGSTOP));
    }
    // More than one map holds, and more than one batch of a spill.
    (0..100).for_each(|_| append());
    // The sync of a new file carries its deferred create.
    let spool = cluster.mount().join("spool");
    fs::create_dir(&spool).expect("a directory can be made");
    let mails = Vec::from_iter((0..20).map(|number| (spool.join(number.to_string()), random.bytes(4096))));
    mails.iter().for_each(|(path, mail)| write_synced(path, mail).expect("a new file can be synced"));
    cluster.fail_power(Loss::Everything);
    drop(log);
    cluster.up();
    assert!(fs::read(&path).expect("the log can be read") == written, "a synced record is lost");
    assert!(mails.iter().all(|(path, mail)| fs::read(path).is_ok_and(|read| read == *mail)), "a synced file is lost");
    wait::for_state("all is spilled", seconds(90), || !has_inline_chunks(&path));
    let second = cluster.mount_with("demo", &["-o", "noinline"]);
    assert!(fs::read(second.point().join("log")).expect("the log can be read") == written, "a spill has altered it");
    assert!(!syncs_inline(&second.point().join("probe")));
}

fn a_page_that_is_synced_again_is_whole_whatever_changed_it_meanwhile(room: &mut Room) {
    let mut random = random::fresh("bytes of the pages");
    room.drop_cluster();
    let mut cluster = cluster_with_inline(&[]);
    let second = cluster.mount_with("demo", &[]);
    let other = |name: &str| File::options().write(true).open(second.point().join(name));
    let mut written = Vec::new();
    for name in ["left", "cut", "overwritten", "copied over", "cut elsewhere", "overwritten elsewhere"] {
        let (path, mut page) = (cluster.mount().join(name), random.bytes(8192));
        let mut log = File::create_new(&path).expect("a file can be made");
        for record in 0..12 {
            let changed = match name {
                _ if record != 6 => Ok(()),
                "cut" => log.set_len(100),
                "overwritten" => log.write_all_at(&random.bytes(1 << 20), 0).and_then(|()| log.sync_data()),
                "copied over" => File::open(cluster.mount().join("left"))
                    .and_then(|mut from| io::copy(&mut from, &mut log))
                    .map(drop),
                "cut elsewhere" => other(name).and_then(|file| file.set_len(100)),
                "overwritten elsewhere" => other(name).and_then(|file| file.write_all_at(b"other", 0)),
                _ => Ok(()),
            };
            changed.expect("the file can be changed");
            page[record * 600..][..600].copy_from_slice(&random.bytes(600));
            log.write_all_at(&page, 0).and_then(|()| log.sync_data()).expect("a page can be synced");
        }
        written.push((path, page));
    }
    drop(second);
    cluster.fail_power(Loss::Everything);
    cluster.up();
    for (path, page) in written {
        assert!(fs::read(&path).expect("a log can be read").starts_with(&page), "{} differs", path.display());
    }
}

fn crashes_while_coming_up_lose_nothing(room: &mut Room) {
    let mut random = random::fresh("moments of the crashes while coming up");
    let mut crew = Crew::of_all_kinds(random.bits() >> 8);
    room.drop_cluster();
    let cluster = room.cluster();
    crash_while_writing(cluster, &mut crew, &mut random);
    cluster.kill_everything();
    for _ in 0..variables::short_or_long(3, 5) {
        let mut child = cluster.spawn();
        let moment = Instant::now() + Duration::from_millis(random.below(2000));
        wait::until(seconds(5), || (Instant::now() >= moment).then_some(()));
        processes::signal(child.id(), nix::sys::signal::Signal::SIGKILL);
        child.wait().expect("a killed child ends");
        let rest = processes::tagged(&cluster.tag());
        assert!(processes::kill_all(&rest, seconds(20)).is_empty(), "killed processes are still there");
    }
    cluster.up();
    crew.verify(&cluster.mount().join("crash"));
    crash_while_writing(cluster, &mut crew, &mut random);
    crew.verify(&cluster.mount().join("crash"));
}

fn a_crash_right_after_the_first_start_is_survived(room: &mut Room) {
    room.drop_cluster();
    let cluster = room.cluster();
    let id = cluster.ready().cluster.clone();
    cluster.kill_everything();
    cluster.up();
    assert_eq!(cluster.ready().cluster, id, "another cluster was made");
    std::fs::write(cluster.mount().join("file"), "works").expect("the volume works");
}

fn a_restarted_metanode_needs_no_memory_for_a_second_log(room: &mut Room) {
    /// Almost the 64 MiB that cause a checkpoint.
    const LOG_BYTES: u64 = 60 << 20;
    const VALUE: &[u8] = &[7; 60 << 10];
    room.drop_cluster();
    let cluster = Cluster::start(&["--metanodes=1", "--datanodes=3", "--code=2+1"]);
    let resident_after_a_long_log = || {
        for _ in 0..LOG_BYTES / VALUE.len() as u64 {
            attribute::set(&cluster.mount(), b"user.filler", VALUE, 0).unwrap();
        }
        processes::resident_bytes(cluster.pid("metanode", 0).unwrap()).unwrap().0
    };
    let before = resident_after_a_long_log();
    cluster.wait_for_another("metanode", 0, cluster.kill("metanode", 0), seconds(60));
    let after = resident_after_a_long_log();
    eprintln!("resident: {} MiB before the restart, {} MiB after it", before >> 20, after >> 20);
    assert!(after < before + LOG_BYTES / 2);
}
