//! Recalls in trouble: calls that wait for each other, holders that are busy, frozen or dead. Nothing hangs, and nobody starves.

use holdfast_tests::posix::{Mapping, errno, lock_bytes, try_flock, write_sharded, write_synced};
use holdfast_tests::processes::ProcessId;
use holdfast_tests::random::{self, Random};
use holdfast_tests::sharing::{count, number_in, on_all, open};
use holdfast_tests::steps::{self, Standing};
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Cluster, Room, Run, attribute, claims, processes, variables};
use nix::sys::signal::Signal;
use std::fs::{self, File};
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

const CLAIMS: &[Claim] = &claims![
    180 => three_hundred_calls_that_wait_for_each_other_from_both_sides_all_end,
    120 => a_bind_mount_and_an_overlay_stay_while_another_mount_changes_names,
    120 => a_lost_write_is_reported_by_close_sync_rename_and_the_next_fsync,
    120 => a_frozen_mount_loses_its_locks_and_held_data_is_told_so_and_goes_on,
    120 => a_killed_mount_leaves_a_prefix_whole_replacements_and_no_locks,
    120 => a_mount_that_is_killed_while_a_recall_waits_for_a_page_lets_its_callers_go,
];
/// The short form also has calls that wait for each other, and the storm.
const LONG_CLAIMS: &[Claim] = &claims![
    180 => one_against_eight_gets_its_turns_as_a_writer_and_as_a_reader,
    120 => writes_end_while_another_mount_truncates_without_a_pause,
    180 => a_full_write_back_is_recalled_also_without_two_datanodes,
];

pub(crate) fn claims() -> Vec<Claim> {
    let [storm] = claims![180 => a_storm_on_two_mounts_ends_and_leaves_them_equal];
    [variables::short_or_long(&[][..], LONG_CLAIMS), CLAIMS, &[Claim { limit: storm.limit + storm_time(), ..storm }]]
        .concat()
}

fn storm_time() -> Duration {
    seconds(if std::env::var_os(variables::WHOLE).is_some() { 1800 } else { 10 })
}

fn signal_datanodes(cluster: &Cluster, indices: Range<u64>, signal: Signal) {
    indices.for_each(|index| stop_or_continue(cluster.pid("datanode", index).unwrap(), signal));
}

/// Threads of a process go on for a moment after the signal was sent.
fn stop_or_continue(pid: ProcessId, signal: Signal) {
    assert!(processes::signal(pid, signal));
    let has_taken_it = || (processes::state(pid) == Some('T')) == (signal == Signal::SIGSTOP);
    wait::for_state("the signal is taken", seconds(30), has_taken_it);
}

/// The eight go on until the one has had all its turns. Its longest wait is printed, and not judged.
fn one_against_eight_gets_its_turns_as_a_writer_and_as_a_reader(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    for (name, one_writes) in [("writer", true), ("reader", false)] {
        let turn = |mount: &std::path::Path, writes| match writes {
            true => open(&mount.join(name)).write_all(&[7; 4096]).unwrap(),
            false => assert_eq!(fs::read(mount.join(name)).unwrap(), [7; 4096]),
        };
        turn(&two, true);
        let (is_over, rivals_count, mut longest) = (AtomicBool::new(false), AtomicUsize::new(0), Duration::ZERO);
        thread::scope(|scope| {
            scope.spawn(|| {
                on_all(&[&two], 8, |_, mount| {
                    while !is_over.load(SeqCst) {
                        turn(mount, !one_writes);
                        rivals_count.fetch_add(1, SeqCst);
                    }
                });
            });
            for _ in 0..50 {
                let before = rivals_count.load(SeqCst);
                wait::for_state("the eight go on", seconds(60), || rivals_count.load(SeqCst) > before + 8);
                let began = Instant::now();
                turn(&one, one_writes);
                longest = longest.max(began.elapsed());
            }
            is_over.store(true, SeqCst);
        });
        eprintln!("longest wait of one {name} against eight: {longest:.1?}");
    }
}

fn writes_end_while_another_mount_truncates_without_a_pause(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    // The second handle goes past the page cache, so that no truncation waits for a page that a write holds.
    let (cut, written, cuts_count) = (open(&two.join("file")), open(&one.join("file")), AtomicUsize::new(0));
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            wait::for_state("the truncations have begun", seconds(60), || cuts_count.load(SeqCst) > 0);
            (1..=50_u32).for_each(|number| written.write_all_at(&number.to_le_bytes(), 0).unwrap());
        });
        while !writer.is_finished() {
            cut.set_len(4096).unwrap();
            cuts_count.fetch_add(1, SeqCst);
        }
    });
    assert_eq!(number_in(&cut), 50);
}

fn a_bind_mount_and_an_overlay_stay_while_another_mount_changes_names(room: &mut Room) {
    let ((one, two, _second), local) = (room.directory_twice(), room.local_directory());
    let script = r#"mkdir bound upper work "$LOCAL/lower" "$LOCAL/all"
        echo below > "$LOCAL/lower/file"
        mount --bind "$LOCAL/lower" bound
        mount -t overlay none -o "lowerdir=$LOCAL/lower,upperdir=$PWD/upper,workdir=$PWD/work" "$LOCAL/all"
        for round in $(seq 20); do
            echo $round >> "$LOCAL/all/log"
            mkdir "$OTHER/new"; mv "$OTHER/new" "$OTHER/$round"; touch "$OTHER/upper" "$OTHER/bound/hidden"
            rmdir "$OTHER/bound" 2> /dev/null && exit 1
            test -d $round -a ! -e new -a "$(cat bound/file)" = below -a "$(tail -n 1 "$OTHER/upper/log")" = $round
        done
        seq 20 | cmp "$LOCAL/all/log" -"#;
    let run = Run::new("unshare").args(["-m", "sh", "-ec", script]).env("LOCAL", &local).env("OTHER", &two);
    run.within(&one).limit(seconds(100)).ok();
}

fn a_full_write_back_is_recalled_also_without_two_datanodes(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    for silent_count in [0, 2] {
        let (name, bytes) = (silent_count.to_string(), Random::new(silent_count).bytes(160 << 20));
        signal_datanodes(room.cluster(), 0..silent_count, Signal::SIGSTOP);
        let mut file = File::create(one.join(&name)).unwrap();
        file.write_all(&bytes).unwrap();
        assert!(fs::read(two.join(&name)).unwrap() == bytes, "other bytes than were written");
        signal_datanodes(room.cluster(), 0..silent_count, Signal::SIGCONT);
    }
}

/// The session expires while a close waits for frozen datanodes.
fn a_lost_write_is_reported_by_close_sync_rename_and_the_next_fsync(room: &mut Room) {
    let (one, two, mount) = room.directory_twice();
    let (heir, locked) = (open(&one.join("lock")), open(&two.join("lock")));
    locked.lock().unwrap();
    let (old, path) = (two.join("old"), two.join("file"));
    write_synced(&old, &[1; 2 << 20]).unwrap();
    signal_datanodes(room.cluster(), 0..5, Signal::SIGSTOP);
    let mut file = open(&path);
    file.write_all(&[2; 256 << 10]).unwrap();
    let closing = thread::spawn(move || nix::unistd::close(file));
    let pids = [mount.pid(), mount.worker()];
    assert!(pids.iter().all(|pid| processes::signal(*pid, Signal::SIGSTOP)));
    // The lock is free once the session has ended.
    heir.lock().unwrap();
    signal_datanodes(room.cluster(), 0..5, Signal::SIGCONT);
    assert!(pids.iter().all(|pid| processes::signal(*pid, Signal::SIGCONT)));
    assert_eq!(closing.join().unwrap(), Err(nix::Error::EIO));
    drop(locked);
    let refused = Run::holdfast().arg("sync").arg(mount.point()).end();
    assert!(refused.stderr.contains("was lost"), "{}", refused.describe());
    assert_eq!(errno(fs::rename(&path, &old)), libc::EIO);
    assert!(fs::read(old).unwrap() == [1; 2 << 20]);
    assert_eq!(errno(File::open(&path).unwrap().sync_all()), libc::EIO);
    assert!(fs::read(&path).unwrap().is_empty());
    Run::holdfast().arg("sync").arg(mount.point()).ok();
}

fn a_mount_that_is_killed_while_a_recall_waits_for_a_page_lets_its_callers_go(room: &mut Room) {
    let (one, two, second) = room.directory_twice();
    write_sharded(&one.join("file"), &[1; 4096]);
    // The release comes after close(2). Until then, a reader elsewhere would bypass its page cache.
    Run::holdfast().arg("sync").arg(&one).ok();
    let (file, cluster) = (File::open(two.join("file")).unwrap(), &*room.cluster());
    let has_asked = || {
        let requests = Run::holdfast().args(["debug", "requests", "--json"]).arg(second.point()).end().json();
        requests.as_array().unwrap().iter().any(|request| request["operation"] == "read")
    };
    signal_datanodes(cluster, 0..6, Signal::SIGSTOP);
    thread::scope(|scope| {
        let reader = scope.spawn(|| file.read_at(&mut [0], 0));
        wait::for_state("the read holds its page", seconds(30), has_asked);
        scope.spawn(|| open(&one.join("file")).set_len(1).unwrap());
        wait::for_state("the recall waits for the page", seconds(30), || {
            processes::is_blocked_notifying(second.worker())
        });
        assert!(processes::signal(second.pid(), Signal::SIGKILL));
        signal_datanodes(cluster, 0..6, Signal::SIGCONT);
        wait::for_state("the reader is let go", seconds(30), || reader.is_finished());
    });
}

fn a_killed_mount_leaves_a_prefix_whole_replacements_and_no_locks(room: &mut Room) {
    let (one, two, second) = room.directory_twice();
    let (locked, mut log, rounds_count) = (open(&two.join("locked")), open(&two.join("log")), AtomicUsize::new(0));
    assert!(try_flock(&locked).unwrap());
    lock_bytes(&locked, libc::F_SETLK, libc::F_WRLCK, (0, 0)).unwrap();
    let mut unclosed = open(&two.join("unclosed"));
    unclosed.write_all(b"unasked").unwrap();
    wait::for_state("written data goes by itself", seconds(30), || {
        count(&two, "layer=\"shards\",operation=\"put") >= 3
    });
    write_synced(&two.join("emptied"), b"former").unwrap();
    let mut round = |number: u8| {
        log.write_all(&[number; 5000])?;
        fs::write(two.join("new"), [number; 5000]).and_then(|()| fs::rename(two.join("new"), two.join("file")))
    };
    round(0).unwrap();
    let shown_bytes = thread::scope(|scope| {
        scope.spawn(|| {
            (1..=u8::MAX).try_for_each(|number| round(number).map(|()| _ = rounds_count.fetch_add(1, SeqCst)))
        });
        wait::for_state("it has begun", seconds(60), || rounds_count.load(SeqCst) >= 5);
        let shown_bytes = fs::metadata(one.join("log")).unwrap().len();
        let _standing = Standing::begin(&two, &one).unwrap();
        fs::write(two.join("emptied"), "last").unwrap();
        fs::write(two.join("closed"), "new").unwrap();
        assert!(processes::signal(second.pid(), Signal::SIGKILL));
        shown_bytes
    });
    let (began, heir) = (Instant::now(), open(&one.join("locked")));
    heir.lock().unwrap();
    lock_bytes(&heir, libc::F_SETLK, libc::F_WRLCK, (0, 0)).unwrap();
    eprintln!("the locks of a killed mount were free after {:.1?}", began.elapsed());
    drop(steps::judge(&one));
    let (left, file) = (fs::read(one.join("log")).unwrap(), fs::read(one.join("file")).unwrap());
    assert!(
        left.len() as u64 >= shown_bytes && left.iter().enumerate().all(|(at, byte)| usize::from(*byte) == at / 5000)
    );
    assert!(file == [file[0]; 5000] && usize::from(file[0]) >= rounds_count.load(SeqCst));
    assert_eq!(
        ["unclosed", "emptied", "closed"].map(|name| fs::read_to_string(one.join(name)).unwrap()),
        ["unasked", "last", "new"]
    );
}

/// More than a session has sequence numbers.
fn three_hundred_calls_that_wait_for_each_other_from_both_sides_all_end(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let together = std::sync::Barrier::new(600);
    on_all(&[&one, &two], 600, |thread, mount| {
        let (own, other) = (mount.join(thread.to_string()), mount.join((thread ^ 1).to_string()));
        let mut file = open(&own);
        together.wait();
        file.write_all(b"held back").unwrap();
        together.wait();
        open(&other).set_len(4).unwrap();
        together.wait();
        assert_eq!(fs::read(own).unwrap(), b"held");
        // Each mkdir holds its directory's lock, and waits for the other kernel to drop a name there.
        let directory = mount.join(format!("pair{}", thread / 2));
        fs::create_dir_all(&directory).unwrap();
        let [own, other] = [thread, thread ^ 1].map(|name| directory.join(name.to_string()));
        together.wait();
        assert!(!own.exists() && !other.exists());
        together.wait();
        fs::create_dir(own).unwrap();
        together.wait();
        assert!(other.exists());
    });
}

fn a_storm_on_two_mounts_ends_and_leaves_them_equal(room: &mut Room) {
    let (one, two, _second) = room.directory_twice_with(&["-o", "sharedmaps"]);
    let ends = Instant::now() + storm_time();
    // The first mount has no such option, and must be the first writer.
    let first = open(&one.join("file"));
    first.write_all_at(&[0; 8192], 0).unwrap();
    let seed = random::fresh("storm").bits();
    on_all(&[&one, &two], 6, |thread, mount| {
        let (mut random, file) = (Random::new(seed ^ thread as u64), open(&mount.join("file")));
        let (mut map, mut calls_count) = (Mapping::new(&file, 4096, true).unwrap(), 0);
        while Instant::now() < ends {
            let [path, other] = [(); 2].map(|()| mount.join(["a", "b", "c"][random.index(3)]));
            map.bytes()[thread] = random.bytes(1)[0];
            let outcome = match random.below(8) {
                0 => fs::create_dir(path),
                1 => fs::remove_dir(path),
                2 => fs::rename(path, other),
                3 => attribute::set(&path, b"user.a", b"b", 0),
                4 => file.set_len(4096 + random.below(9000)),
                5 => file.write_all_at(&random.bytes(100), random.below(12_000)),
                6 => map.sync(),
                _ => fs::read(mount.join("file")).map(drop),
            };
            let is_race = |code| [libc::ENOENT, libc::EEXIST, libc::ESTALE].contains(&code);
            outcome
                .or_else(|error| if error.raw_os_error().is_some_and(is_race) { Ok(()) } else { Err(error) })
                .unwrap();
            calls_count += 1;
        }
        map.sync().unwrap();
        eprintln!("thread {thread} made {calls_count} calls");
    });
    let [first, second] = [&one, &two].map(|mount| Run::shell("ls -li --full-time; cksum file").within(mount).ok());
    assert_eq!(first, second);
}

fn a_frozen_mount_loses_its_locks_and_held_data_is_told_so_and_goes_on(room: &mut Room) {
    let (one, two, second) = room.directory_twice();
    let (locked, read, mut held) = (open(&two.join("locked")), open(&two.join("read")), open(&two.join("held")));
    read.write_all_at(&[1], 0).and_then(|()| read.sync_all()).unwrap();
    assert!(try_flock(&locked).unwrap() && number_in(&read) == 1);
    let (ranged, also_held) = (open(&two.join("ranged")), open(&two.join("held")));
    ranged.write_all_at(&[1], 0).and_then(|()| ranged.sync_all()).unwrap();
    lock_bytes(&ranged, libc::F_OFD_SETLK, libc::F_RDLCK, (0, 1)).unwrap();
    let heir = open(&one.join("locked"));
    let standing = Standing::begin(&two, &one).unwrap();
    assert!(!two.join("meanwhile").exists());
    held.write_all(b"unsynced").unwrap();
    [second.pid(), second.worker()].into_iter().for_each(|pid| stop_or_continue(pid, Signal::SIGSTOP));
    fs::create_dir(one.join("meanwhile")).unwrap();
    assert!(!try_flock(&heir).unwrap(), "a name has waited for the end of the session");
    heir.lock().and_then(|()| heir.unlock()).unwrap();
    lock_bytes(&open(&one.join("ranged")), libc::F_SETLK, libc::F_WRLCK, (0, 1)).unwrap();
    fs::write(one.join("read"), [2]).unwrap();
    let (left, left_of_steps) = (fs::read(one.join("held")).unwrap(), steps::judge(&one));
    [second.pid(), second.worker()].into_iter().for_each(|pid| stop_or_continue(pid, Signal::SIGCONT));
    assert!(two.join("meanwhile").exists());
    for handle in [&held, &also_held] {
        // On a slow machine the data may have gone before the mount was stopped.
        let told = handle.sync_all().map_err(|error| error.raw_os_error());
        assert!(told == Err(Some(libc::EIO)) || (told.is_ok() && left == b"unsynced"), "{told:?} of {left:?}");
        handle.sync_all().unwrap();
    }
    assert_eq!([errno(locked.write_at(b"x", 0)), errno(locked.lock())], [libc::EIO; 2]);
    wait::for_state("its pages are dropped", seconds(30), || number_in(&read) == 2);
    wait::for_state("a lost lock ends reads", seconds(30), || ranged.read_at(&mut [0], 0).is_err());
    assert_eq!(errno(ranged.read_at(&mut [0], 0)), libc::EIO);
    assert_eq!(fs::read(two.join("held")).unwrap(), left);
    open(&two.join("locked")).lock().unwrap();
    standing.hear_losses(&two, &left_of_steps);
}
