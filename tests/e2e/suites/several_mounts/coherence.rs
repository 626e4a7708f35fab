//! Mounts that use the same names, files and locks at the same time: a call sees all that had returned before it began.

pub(crate) mod histories;
mod lost_locks;
mod mappings;
mod owners;

use holdfast_tests::posix::{Aligned, Mapping, lock_bytes, seek};
use holdfast_tests::sharing::{count, number_in, on_all, open};
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Room, Run, claims};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, chown, symlink};
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::sync::{Barrier, RwLock};
use std::thread;

const CLAIMS: &[Claim] = &claims![
    120 => readers_of_three_mounts_see_every_change_that_has_returned,
    60 => pages_that_are_cached_or_mapped_follow_another_mounts_write,
    60 => a_store_through_a_mapping_outlives_the_recall_of_its_page,
    60 => a_mount_answers_from_memory_what_it_has_seen,
    60 => data_that_is_held_back_keeps_its_times_and_survives_a_sync_or_unmount,
    60 => files_that_tar_unpacks_share_chunks_and_keep_their_times,
    120 => appends_of_two_mounts_at_once_all_land_in_their_order,
    120 => appends_beside_another_mounts_truncations_leave_no_hole,
    60 => a_deadlock_of_two_mounts_is_refused_to_one,
    120 => a_counter_under_locks_of_two_mounts_loses_no_step,
    120 => the_end_of_a_file_is_where_the_last_holder_of_its_lock_left_it,
    60 => a_direct_write_behind_the_end_is_read_at_once_on_another_mount,
    60 => a_lock_of_another_mount_is_seen_listed_and_outlives_its_leader,
    120 => sqlite_is_written_from_two_mounts,
];

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, lost_locks::CLAIMS, mappings::CLAIMS, owners::CLAIMS, &[histories::claim()]].concat()
}

/// Ways to keep a rising number under a name: to write it, and to read it.
type Register = (&'static str, fn(&Path, u32), fn(&Path) -> u32);
const REGISTERS: [Register; 6] = [
    (
        "data",
        |path, number| open(path).write_all(&number.to_le_bytes()).unwrap(),
        |path| number_in(&File::open(path).unwrap()),
    ),
    (
        "size",
        |path, number| open(path).set_len(number.into()).unwrap(),
        |path| fs::metadata(path).unwrap().len().try_into().unwrap(),
    ),
    (
        "owner",
        |path, number| fs::create_dir_all(path).and_then(|()| chown(path, Some(number), None)).unwrap(),
        |path| fs::metadata(path).unwrap().uid(),
    ),
    (
        "link",
        |path, number| {
            // A second name keeps each link from being freed under a reader.
            let (kept, new) = (path.with_extension(number.to_string()), path.with_extension("new"));
            symlink(number.to_string(), &kept)
                .and_then(|()| fs::hard_link(&kept, &new))
                .and_then(|()| fs::rename(new, path))
                .unwrap();
        },
        |path| fs::read_link(path).unwrap().to_str().unwrap().parse().unwrap(),
    ),
    (
        "listing",
        |path, number| fs::create_dir_all(path.join(number.to_string())).unwrap(),
        |path| u32::try_from(fs::read_dir(path).unwrap().count()).unwrap() - 1,
    ),
    (
        "absence",
        |path, number| drop(open(&path.with_extension(number.to_string()))),
        |path| (0..u32::MAX).find(|number| !path.with_extension((number + 1).to_string()).exists()).unwrap(),
    ),
];

fn readers_of_three_mounts_see_every_change_that_has_returned(room: &mut Room) {
    const LAST: u32 = 6;
    let (one, two, second) = room.directory_twice();
    let third = room.cluster().mount_again("demo");
    let mounts = [&*one, &two, &third.point().join(two.strip_prefix(second.point()).unwrap())];
    // Each round has a directory of its own: a contested one is not cached any more.
    for (round, (name, write, read)) in REGISTERS.iter().cycle().take(short_or_long(18, 60)).enumerate() {
        let (path, returned) = (format!("{round}/{name}"), AtomicU32::new(0));
        fs::create_dir(one.join(round.to_string())).unwrap();
        write(&one.join(&path), 0);
        mounts.iter().for_each(|mount| assert_eq!(read(&mount.join(&path)), 0));
        // While a kernel truncates a file it shows the size that it knew before, whatever the mount answers.
        let (truncating, truncates) = ([(); 3].map(RwLock::new), *name == "size");
        on_all(&mounts, 4, |thread, mount| {
            for number in (1..=LAST).filter(|_| thread == 0) {
                let writer = (round / 6 + number as usize / 2) % 3;
                let _alone = truncates.then(|| truncating[writer].write());
                write(&mounts[writer].join(&path), number);
                returned.store(number, SeqCst);
            }
            let mut least = 0;
            while least < LAST {
                least = returned.load(SeqCst);
                let seen = truncating[thread % 3].read().map(|_apart| read(&mount.join(&path))).unwrap();
                assert!(seen >= least, "{path} on {mount:?}: {seen}, after {least} has returned");
                thread::yield_now();
            }
        });
    }
}

fn pages_that_are_cached_or_mapped_follow_another_mounts_write(room: &mut Room) {
    let (one, two, _second) = room.directory_twice_with(&["-o", "sharedmaps"]);
    fs::write(one.join("file"), [0; 4096]).unwrap();
    let files = [open(&one.join("file")), open(&two.join("file"))];
    let mut maps = files.each_ref().map(|file| Mapping::new(file, 4096, true).unwrap());
    for round in 1..=100_u8 {
        let (writer, reader) = (usize::from(round % 2), usize::from(1 - round % 2));
        if round % 3 == 0 {
            maps[writer].bytes()[0] = round;
            maps[writer].sync().unwrap();
        } else {
            files[writer].write_all_at(&[round], 0).unwrap();
        }
        assert_eq!((maps[reader].bytes()[0], files.each_ref().map(number_in)), (round, [round.into(); 2]));
        let (behind, mut byte) = (5000 + 700 * u64::from(round), [0]);
        files[writer].write_all_at(&[round], behind).unwrap();
        assert_eq!((files[reader].read_at(&mut byte, behind).unwrap(), byte), (1, [round]), "a write behind the end");
    }
}

/// The page is dirty in the first kernel when the other mount writes the next one.
fn a_store_through_a_mapping_outlives_the_recall_of_its_page(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    for round in 1..=20_u8 {
        let name = (round / 4).to_string();
        let file = open(&one.join(&name));
        file.set_len(8192).unwrap();
        let mut map = Mapping::new(&file, 8192, true).unwrap();
        map.bytes()[0] = round;
        open(&two.join(&name)).write_all_at(&[round], 4096).unwrap();
        assert_eq!([map.bytes()[0], map.bytes()[4096]], [round; 2]);
        match round % 3 {
            0 => map.sync().unwrap(),
            1 => file.sync_all().unwrap(),
            _ => drop(file),
        }
        assert_eq!(fs::read(two.join(&name)).map(|bytes| [bytes[0], bytes[4096]]).unwrap(), [round; 2]);
    }
}

fn a_mount_answers_from_memory_what_it_has_seen(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    (0..200).for_each(|number| fs::write(one.join(number.to_string()), [7; 100]).unwrap());
    let counts = || ["layer=\"metadata\"", "layer=\"fuse\",operation=\"read\""].map(|labels| count(&two, labels));
    // Access times and renewals are under way too.
    wait::for_state("a pass asks the leader next to nothing, and reads kept pages", seconds(30), || {
        let before = counts();
        Run::shell("ls -l; cat *; for name in *; do test ! -e absent$name; done").within(&two).ok();
        let after = counts();
        before[0] > 0 && after[0] - before[0] < 20 && before[1] >= 200 && after[1] == before[1]
    });
}

fn data_that_is_held_back_keeps_its_times_and_survives_a_sync_or_unmount(room: &mut Room) {
    let (one, two, second) = room.directory_twice_with(&["-o", "asyncdirs"]);
    let shown =
        |path: &Path| fs::metadata(path).map(|it| (it.len(), it.blocks(), it.mtime_nsec(), it.ctime_nsec())).unwrap();
    fs::write(two.join("synced"), [1; 5000]).unwrap();
    let before = shown(&two.join("synced"));
    Run::holdfast().arg("sync").arg(&two).ok();
    assert!(count(&two, "layer=\"shards\",operation=\"put") >= 3);
    assert_eq!([shown(&two.join("synced")), shown(&one.join("synced"))], [before; 2]);
    fs::write(two.join("closed"), "last").unwrap();
    second.unmount();
    assert_eq!(fs::read(one.join("closed")).unwrap(), b"last");
    let refused = Run::holdfast().arg("sync").arg(room.local_directory()).end();
    assert!(refused.stderr.contains("not on a mounted Holdfast volume"), "{}", refused.describe());
}

fn files_that_tar_unpacks_share_chunks_and_keep_their_times(room: &mut Room) {
    let ((one, two, _second), local) = (room.directory_twice(), room.local_directory());
    let made =
        "for n in $(seq 200); do seq $n > $n; touch -d @$n $n; done; chown 7:8 1*; chmod 4750 2; tar cf tar [0-9]*";
    Run::shell(made).within(&local).ok();
    Run::new("tar").arg("xf").arg(local.join("tar")).within(&two).ok();
    let shown = |place: &Path| Run::shell("stat -c '%n %a %u:%g %s %Y' [0-9]*; cat [0-9]*").within(place).ok();
    assert_eq!(shown(&two), shown(&local));
    Run::holdfast().arg("sync").arg(&two).ok();
    assert_eq!([shown(&one), shown(&two)], [shown(&local), shown(&local)]);
    // Each chunk is three puts at least.
    assert!(count(&two, "layer=\"shards\",operation=\"put") < 3 * 200);
}

fn appends_of_two_mounts_at_once_all_land_in_their_order(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    on_all(&[&one, &two], 4, |thread, mount| {
        // Two keep the file open, two open it for each line. One on each mount sets the flag later, as fdopen(3) does.
        for lines in Vec::from_iter(0..150).chunks(if thread < 2 { 150 } else { 1 }) {
            let is_late = thread == 0 || thread == 3;
            let open =
                File::options().write(true).append(!is_late).create(true).truncate(false).open(mount.join("log"));
            let mut log = open.unwrap();
            nix::fcntl::fcntl(&log, nix::fcntl::FcntlArg::F_SETFL(nix::fcntl::OFlag::O_APPEND)).unwrap();
            lines.iter().for_each(|line| log.write_all(format!("{thread} {line}\n").as_bytes()).unwrap());
        }
    });
    on_all(&[&one, &two], 4, |thread, mount| {
        let (log, mark) = (fs::read_to_string(mount.join("log")).unwrap(), format!("{thread} "));
        let own = log.lines().filter_map(|line| line.strip_prefix(&mark)?.parse::<u32>().ok());
        assert!(own.eq(0..150) && log.lines().count() == 600, "{log}");
    });
}

fn appends_beside_another_mounts_truncations_leave_no_hole(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let (cut, mut log) = (open(&two.join("log")), File::options().append(true).open(one.join("log")).unwrap());
    let written = AtomicU32::new(0);
    thread::scope(|scope| {
        let cutter = scope.spawn(|| {
            for _ in 0..50 {
                let before = written.load(SeqCst);
                cut.set_len(0).unwrap();
                let after = written.load(SeqCst);
                wait::for_state("the appends go on", seconds(60), || written.load(SeqCst) > after + 1);
                let bytes = fs::read(two.join("log")).unwrap();
                let numbers: Vec<u32> = bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
                // Those that began after the cut are there, and none that had returned before it.
                assert!((before + 1..=after + 2).contains(&numbers[0]), "{numbers:?} after {before} and {after}");
                assert!(numbers.iter().copied().eq((numbers[0]..).take(bytes.len().div_ceil(4))), "{numbers:?}");
            }
        });
        while !cutter.is_finished() {
            log.write_all(&(written.load(SeqCst) + 1).to_le_bytes()).unwrap();
            written.fetch_add(1, SeqCst);
        }
    });
}

/// A process is another owner on each mount.
fn a_deadlock_of_two_mounts_is_refused_to_one(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let (together, refused_count) = (Barrier::new(2), AtomicU32::new(0));
    on_all(&[&one, &two], 2, |thread, mount| {
        let file = open(&mount.join("file"));
        lock_bytes(&file, libc::F_SETLK, libc::F_WRLCK, (thread as u64, 1)).unwrap();
        together.wait();
        if let Err(error) = lock_bytes(&file, libc::F_SETLKW, libc::F_WRLCK, (thread as u64 ^ 1, 1)) {
            assert_eq!(error.raw_os_error(), Some(libc::EDEADLK));
            refused_count.fetch_add(1, SeqCst);
        }
    });
    assert_eq!(refused_count.into_inner(), 1);
}

fn a_counter_under_locks_of_two_mounts_loses_no_step(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let step = |counter: &File| counter.write_all_at(&(number_in(counter) + 1).to_le_bytes(), 0).unwrap();
    on_all(&[&one, &two], 2, |_, mount| {
        let counter = open(&mount.join("counter"));
        for _ in 0..100 {
            lock_bytes(&counter, libc::F_SETLKW, libc::F_WRLCK, (0, 4)).unwrap();
            step(&counter);
            lock_bytes(&counter, libc::F_SETLK, libc::F_UNLCK, (0, 4)).unwrap();
        }
    });
    // A lock file that its holder removes: the lock counts if the name still leads to it.
    on_all(&[&one, &two], 4, |_, mount| {
        let (path, mut steps) = (mount.join("lock"), 0);
        while steps < 25 {
            let lock = open(&path);
            lock.lock().unwrap();
            if fs::metadata(&path).is_ok_and(|named| named.ino() == lock.metadata().unwrap().ino()) {
                step(&open(&mount.join("counter")));
                fs::remove_file(&path).unwrap();
                steps += 1;
            }
        }
    });
    assert_eq!(number_in(&open(&one.join("counter"))), 300);
}

/// The first handle goes through the page cache, for it was opened before the file was shared.
fn the_end_of_a_file_is_where_the_last_holder_of_its_lock_left_it(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let files = [&one, &two].map(|mount| open(&mount.join("records")));
    files[0].set_len(4).unwrap();
    on_all(&[&one, &two], 2, |thread, _| {
        let file = &files[thread];
        for _ in 0..short_or_long(50, 200) {
            file.lock().unwrap();
            let count = number_in(file);
            file.write_all_at(&(count + 1).to_le_bytes(), 0).unwrap();
            let end = seek(file, 0, libc::SEEK_END).unwrap();
            assert_eq!(end, 4 + u64::from(count));
            file.write_all_at(b"x", end).and_then(|()| file.unlock()).unwrap();
        }
    });
}

fn a_direct_write_behind_the_end_is_read_at_once_on_another_mount(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let reader = open(&two.join("file"));
    let writer = File::options().write(true).custom_flags(libc::O_DIRECT).open(one.join("file")).unwrap();
    let (mut page, mut seen) = (Aligned::zeroed(4096), [0; 4096]);
    for round in 1..=20_u8 {
        page.bytes().fill(round);
        writer.write_all_at(page.bytes(), u64::from(round) * 8192).unwrap();
        reader.read_exact_at(&mut seen, u64::from(round) * 8192).unwrap();
        assert_eq!(seen, [round; 4096]);
    }
}

fn a_lock_of_another_mount_is_seen_listed_and_outlives_its_leader(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let (holder, other, cluster) = (open(&one.join("file")), open(&two.join("file")), room.cluster());
    lock_bytes(&holder, libc::F_SETLK, libc::F_WRLCK, (10, 5)).unwrap();
    let killed = [0, 1, 2].map(|index| (index, cluster.kill("metanode", index)));
    killed.into_iter().for_each(|(index, pid)| cluster.wait_for_another("metanode", index, pid, seconds(30)));
    let seen = lock_bytes(&other, libc::F_GETLK, libc::F_RDLCK, (0, 0)).unwrap();
    assert_eq!((seen.l_type.into(), seen.l_start, seen.l_len, seen.l_pid), (libc::F_WRLCK, 10, 5, 0));
    let listed = cluster.admin_json(&["lock", "list", "demo", "--json"]);
    let is_held = |lock: &serde_json::Value| {
        lock["family"] == "fcntl" && lock["kind"] == "exclusive" && lock["first_byte"] == 10 && lock["last_byte"] == 14
    };
    assert!(listed.as_array().unwrap().iter().any(is_held), "{listed}");
    drop(holder);
    lock_bytes(&other, libc::F_SETLK, libc::F_WRLCK, (0, 0)).unwrap();
}

fn sqlite_is_written_from_two_mounts(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let sqlite = |mount: &Path, script: &str| {
        Run::new("sqlite3").args(["-bail", "-cmd", ".timeout 90000", "db", script]).within(mount).ok()
    };
    sqlite(&one, "CREATE TABLE t(n UNIQUE, v);");
    let step = "BEGIN IMMEDIATE; INSERT INTO t SELECT count(*), randomblob(2000) FROM t; COMMIT;";
    on_all(&[&one, &two], 4, |_, mount| (0..5).for_each(|_| _ = sqlite(mount, &step.repeat(5))));
    assert_eq!(sqlite(&two, "SELECT count(*) FROM t; PRAGMA integrity_check;"), "100\nok\n");
}
