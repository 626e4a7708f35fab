//! Two mounts of one volume: what one closed, the other opens, at once. Only an access time is waited for.

use holdfast_tests::manifest::Manifest;
use holdfast_tests::posix::{Exported, errno, link_open};
use holdfast_tests::variables::short_or_long;
use holdfast_tests::{Claim, Room, attribute, claims, tree};
use holdfast_tests::{Run, random, wait};
use std::fs::{self, OpenOptions};
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU8, AtomicU32, Ordering};

const CLAIMS: &[Claim] = &claims![
    120 => what_one_closed_the_other_opens_at_once,
    60 => names_that_one_changes_the_other_sees_at_once,
    60 => attributes_that_one_changes_the_other_sees_at_once,
    60 => a_way_walked_over_and_over_shows_every_change_at_once,
    120 => a_name_that_one_replaces_is_whole_for_the_other_and_stale_only_if_replaced_twice,
    60 => a_size_that_one_cuts_is_cut_for_the_other,
    60 => a_truncate_by_one_leaves_what_the_others_open_handle_writes_after_it,
    60 => a_log_that_one_cuts_takes_what_the_other_goes_on_to_append,
    60 => appends_by_turns_all_land,
    60 => both_create_in_one_directory_and_each_name_is_made_once,
    60 => a_file_removed_by_one_stays_readable_for_the_other_that_has_it_open,
    60 => a_directory_removed_by_one_is_empty_for_the_other_that_walks_it,
    90 => a_tree_made_by_one_is_the_same_tree_for_the_other,
    60 => a_read_only_mount_reads_and_refuses_to_write,
    60 => a_file_handle_opens_on_a_mount_that_has_never_seen_the_file,
    60 => the_handle_of_a_directory_in_a_snapshot_opens_on_another_mount,
    60 => a_read_on_one_becomes_the_access_time_on_the_other,
    60 => the_open_of_a_large_file_whose_pages_stay_counts_as_a_read,
    60 => a_copy_shares_its_chunks_and_outlives_its_source,
    60 => a_file_that_one_links_has_its_bytes_for_the_other,
];

pub(crate) fn claims() -> Vec<Claim> {
    CLAIMS.to_vec()
}

fn what_one_closed_the_other_opens_at_once(room: &mut Room) {
    let (one, two, second) = room.directory_twice();
    let mut random = random::fresh("closed here, opened there");
    for round in 0..short_or_long(50, 150) {
        // By turns, and the same file again and again: what the reader cached last time is always out of date.
        let (writer, reader) = if round % 2 == 0 { (&one, &two) } else { (&two, &one) };
        let name = format!("{}", round % 3);
        let length = [0, 1, 100, 4096, 70_000, 1 << 20][random.index(6)];
        let bytes = random.bytes(length);
        fs::write(writer.join(&name), &bytes).unwrap();
        assert_eq!(fs::metadata(reader.join(&name)).unwrap().len(), length as u64, "round {round}");
        assert!(fs::read(reader.join(&name)).unwrap() == bytes, "round {round}: other bytes");
    }
    for round in 0..short_or_long(20, 60) {
        let (writer, reader) = if round % 2 == 0 { (&one, &two) } else { (&two, &one) };
        // Bytes changed in the middle, the size and all else staying.
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(writer.join("middle")).unwrap();
        let (at, bytes) = (random.below(200_000), random.bytes(3000));
        file.write_all_at(&bytes, at).unwrap();
        drop(file);
        let mut found = vec![0; 3000];
        fs::File::open(reader.join("middle")).unwrap().read_exact_at(&mut found, at).unwrap();
        assert_eq!(found, bytes, "round {round}");
    }
    second.unmount();
}

fn names_that_one_changes_the_other_sees_at_once(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    for round in 0..short_or_long(16, 50) {
        let (a, b) = if round % 2 == 0 { (&one, &two) } else { (&two, &one) };
        assert_eq!(errno(fs::metadata(b.join("file"))), libc::ENOENT);
        fs::write(a.join("file"), "x").unwrap();
        assert!(b.join("file").exists());
        fs::rename(a.join("file"), a.join("moved")).unwrap();
        assert!(!b.join("file").exists() && b.join("moved").exists());
        fs::create_dir(b.join("dir")).unwrap();
        fs::rename(b.join("moved"), b.join("dir/inside")).unwrap();
        assert_eq!(fs::read_dir(a.join("dir")).unwrap().count(), 1);
        assert_eq!(errno(fs::remove_dir(a.join("dir"))), libc::ENOTEMPTY);
        fs::remove_file(a.join("dir/inside")).unwrap();
        fs::remove_dir(b.join("dir")).unwrap();
        assert_eq!(errno(fs::metadata(a.join("dir"))), libc::ENOENT);
        assert_eq!((fs::read_dir(a).unwrap().count(), fs::read_dir(b).unwrap().count()), (0, 0));
    }
}

fn attributes_that_one_changes_the_other_sees_at_once(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    fs::write(one.join("file"), "x").unwrap();
    let (a, b) = (one.join("file"), two.join("file"));
    for round in 0..50_u32 {
        let mode = 0o600 + round % 64;
        fs::set_permissions(&a, fs::Permissions::from_mode(mode)).unwrap();
        assert_eq!(fs::metadata(&b).unwrap().mode() & 0o7777, mode);
        attribute::set(&b, b"user.round", round.to_string().as_bytes(), 0).unwrap();
        assert_eq!(attribute::get(&a, b"user.round").unwrap(), round.to_string().as_bytes());
        let times = |path: &PathBuf| {
            let found = fs::metadata(path).unwrap();
            (found.ino(), found.mtime(), found.mtime_nsec(), found.ctime(), found.ctime_nsec(), found.nlink())
        };
        assert_eq!(times(&a), times(&b));
    }
}

/// A path that is walked again and again is cached. The other mount changes its directories, and so does another thread on the same mount.
fn a_way_walked_over_and_over_shows_every_change_at_once(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    fs::create_dir_all(one.join("a/b/c")).unwrap();
    fs::write(one.join("a/b/c/file"), "x").unwrap();
    let mode = |path: PathBuf| fs::metadata(path).unwrap().mode() & 0o7777;
    for round in 0..short_or_long(40, 120_u32) {
        let changer = if round % 2 == 0 { one.clone() } else { two.clone() };
        let (now, next) = if round % 2 == 0 { ("a/b", "a/bb") } else { ("a/bb", "a/b") };
        let bits = 0o700 + round % 64;
        assert_eq!(fs::metadata(one.join(now).join("c/file")).unwrap().len(), 1, "round {round}");
        let change = move || {
            fs::set_permissions(changer.join(now).join("c"), fs::Permissions::from_mode(bits)).unwrap();
            fs::rename(changer.join(now), changer.join(next)).unwrap();
        };
        std::thread::spawn(change).join().unwrap();
        assert_eq!(errno(fs::metadata(one.join(now).join("c/file"))), libc::ENOENT, "round {round}");
        assert_eq!(mode(one.join(next).join("c")), bits, "round {round}");
    }
    let last = one.join("a/b");
    fs::rename(last.join("c"), last.join("c0")).unwrap();
    assert!(last.join("c0/file").exists());
    // A walker that never rests: what was reported before it begins to walk, it must see.
    let (moved, moves) = (AtomicU32::new(0), short_or_long(50, 150));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for round in 0..moves {
                let next = round + 1;
                fs::rename(two.join(format!("a/b/c{round}")), two.join(format!("a/b/c{next}"))).unwrap();
                moved.store(next, Ordering::SeqCst);
            }
        });
        for round in 0..moves {
            let way = last.join(format!("c{round}/file"));
            while moved.load(Ordering::SeqCst) <= round {
                let _ = fs::metadata(&way);
            }
            assert_eq!(errno(fs::metadata(&way)), libc::ENOENT, "round {round}");
        }
    });
    for round in 0..short_or_long(20, 60) {
        let (remover, maker) = if round % 2 == 0 { (&one, &two) } else { (&two, &one) };
        fs::create_dir(maker.join("a/b/d")).unwrap();
        assert_eq!(errno(fs::metadata(last.join("d/none"))), libc::ENOENT);
        let first = fs::metadata(last.join("d")).unwrap().ino();
        fs::remove_dir(remover.join("a/b/d")).unwrap();
        fs::create_dir(remover.join("a/b/d")).unwrap();
        assert_ne!(fs::metadata(last.join("d")).unwrap().ino(), first, "round {round}");
        fs::remove_dir(maker.join("a/b/d")).unwrap();
        assert_eq!(errno(fs::metadata(last.join("d"))), libc::ENOENT, "round {round}");
    }
}

/// The way in which programs replace a file: a new one is written and renamed. Every byte of it is its version.
fn a_name_that_one_replaces_is_whole_for_the_other_and_stale_only_if_replaced_twice(room: &mut Room) {
    const VERSION_LAST: u8 = 250;
    const FILE_BYTES: usize = 5000;
    /// The writer is at most this many versions ahead of the reader, so that both surely run at the same time.
    const LEAD_MAX: u8 = 10;
    let (one, two, _second) = room.directory_twice();
    let (begun, ended, read) = (AtomicU8::new(0), AtomicU8::new(0), AtomicU8::new(0));
    let replace = |version| {
        wait::for_state("the reader follows", wait::seconds(30), || version - read.load(Ordering::SeqCst) <= LEAD_MAX);
        fs::write(one.join("new"), [version; FILE_BYTES]).unwrap();
        begun.store(version, Ordering::SeqCst);
        fs::rename(one.join("new"), one.join("name")).unwrap();
        ended.store(version, Ordering::SeqCst);
    };
    replace(0);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| (1..=VERSION_LAST).for_each(replace));
        while !writer.is_finished() {
            let oldest = ended.load(Ordering::SeqCst);
            let opened = fs::File::open(two.join("name"));
            let newest = begun.load(Ordering::SeqCst);
            if opened.is_err() {
                assert_eq!(errno(opened), libc::ESTALE);
                assert!(newest - oldest >= 2, "stale between the versions {oldest} and {newest}");
                continue;
            }
            let mut content = Vec::new();
            opened.unwrap().read_to_end(&mut content).unwrap();
            let is_whole = (oldest..=newest).any(|version| content == [version; FILE_BYTES]);
            assert!(is_whole, "{} bytes from {:?}, not {oldest} to {newest}", content.len(), content.first());
            read.store(content[0], Ordering::SeqCst);
        }
    });
    assert_eq!(fs::read(two.join("name")).unwrap(), [VERSION_LAST; FILE_BYTES]);
}

fn a_size_that_one_cuts_is_cut_for_the_other(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    fs::write(one.join("file"), vec![7; 1 << 20]).unwrap();
    let open_there = fs::File::open(two.join("file")).unwrap();
    let mut buffer = vec![0; 4096];
    assert_eq!(open_there.read_at(&mut buffer, 500_000).unwrap(), 4096);
    OpenOptions::new().write(true).open(one.join("file")).unwrap().set_len(1000).unwrap();
    assert_eq!(fs::metadata(two.join("file")).unwrap().len(), 1000);
    assert_eq!(fs::read(two.join("file")).unwrap(), vec![7; 1000]);
    OpenOptions::new().write(true).open(two.join("file")).unwrap().set_len(2000).unwrap();
    let grown = fs::read(one.join("file")).unwrap();
    assert!(grown.len() == 2000 && grown[1000..].iter().all(|b| *b == 0));
}

fn a_truncate_by_one_leaves_what_the_others_open_handle_writes_after_it(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    for (round, at) in [(0, 0), (1, 10_000), (2, 4096)] {
        let (writer, cutter) = (one.join(format!("{round}")), two.join(format!("{round}")));
        let file = OpenOptions::new().write(true).create_new(true).open(&writer).unwrap();
        file.write_all_at(&[1; 10_000], 0).unwrap();
        file.sync_all().unwrap();
        drop(OpenOptions::new().write(true).truncate(true).open(&cutter).unwrap());
        file.write_all_at(&[2; 5000], at).unwrap();
        file.sync_all().unwrap_or_else(|error| panic!("round {round}: the writer's fsync: {error}"));
        let expected = [vec![0; usize::try_from(at).unwrap()], vec![2; 5000]].concat();
        assert!(fs::read(&cutter).unwrap() == expected, "round {round}: the other mount reads something else");
        // And again, after the first answer has told the writer of the cut.
        file.write_all_at(&[3; 100], at).unwrap();
        file.sync_all().unwrap();
        drop(file);
        let expected = [vec![0; usize::try_from(at).unwrap()], vec![3; 100], vec![2; 4900]].concat();
        assert!(fs::read(&cutter).unwrap() == expected && fs::read(&writer).unwrap() == expected, "round {round}");
    }
}

/// As logs are rotated: one appends and syncs, the other copies and truncates. What was synced after a cut is there, and no hole.
fn a_log_that_one_cuts_takes_what_the_other_goes_on_to_append(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let mut log = OpenOptions::new().append(true).create(true).open(one.join("log")).unwrap();
    for round in 0..5 {
        let mut expected = String::new();
        for number in 0..20 {
            let line = format!("round {round} line {number}\n");
            log.write_all(line.as_bytes()).unwrap();
            log.sync_all().unwrap_or_else(|error| panic!("round {round} line {number}: {error}"));
            expected.push_str(&line);
        }
        let found = fs::read(two.join("log")).unwrap();
        assert_eq!(String::from_utf8_lossy(&found), expected, "round {round}");
        drop(OpenOptions::new().write(true).truncate(true).open(two.join("log")).unwrap());
    }
}

fn appends_by_turns_all_land(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let mut expected = String::new();
    for round in 0..100 {
        let directory = if round % 2 == 0 { &one } else { &two };
        let line = format!("round {round}\n");
        let mut file = OpenOptions::new().append(true).create(true).open(directory.join("log")).unwrap();
        file.write_all(line.as_bytes()).unwrap();
        expected.push_str(&line);
    }
    assert_eq!(fs::read_to_string(one.join("log")).unwrap(), expected);
    assert_eq!(fs::read_to_string(two.join("log")).unwrap(), expected);
}

fn both_create_in_one_directory_and_each_name_is_made_once(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let create = |directory: &PathBuf| {
        let made = (0..150).filter(|name| {
            let new = OpenOptions::new().write(true).create_new(true).open(directory.join(format!("{name}")));
            new.is_ok_and(|mut file| file.write_all(b"mine").is_ok())
        });
        made.count()
    };
    let (first, other) = std::thread::scope(|scope| {
        let threads = (scope.spawn(|| create(&one)), scope.spawn(|| create(&two)));
        (threads.0.join().unwrap(), threads.1.join().unwrap())
    });
    assert_eq!(first + other, 150, "{first} by one and {other} by the other");
    assert_eq!((fs::read_dir(&one).unwrap().count(), fs::read_dir(&two).unwrap().count()), (150, 150));
    assert!((0..150).all(|name| fs::read(two.join(format!("{name}"))).unwrap() == b"mine"));
}

fn a_file_removed_by_one_stays_readable_for_the_other_that_has_it_open(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    fs::write(one.join("file"), vec![5; 300_000]).unwrap();
    let open = fs::File::open(two.join("file")).unwrap();
    fs::remove_file(one.join("file")).unwrap();
    assert_eq!(errno(fs::metadata(two.join("file"))), libc::ENOENT);
    let mut bytes = vec![0; 300_000];
    open.read_exact_at(&mut bytes, 0).unwrap();
    assert!(bytes.iter().all(|b| *b == 5));
}

fn a_directory_removed_by_one_is_empty_for_the_other_that_walks_it(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    Run::shell("mkdir -p tree/sub; touch tree/file").within(&one).ok();
    let (open, mut listing) = (fs::File::open(two.join("tree")).unwrap(), fs::read_dir(two.join("tree")).unwrap());
    assert_eq!(listing.by_ref().count(), 2);
    fs::remove_dir_all(one.join("tree")).unwrap();
    let tree = PathBuf::from(format!("/proc/self/fd/{}", open.as_raw_fd()));
    assert_eq!(errno(fs::remove_file(tree.join("file"))), libc::ENOENT);
    assert_eq!(errno(fs::remove_dir(tree.join("sub"))), libc::ENOENT);
    assert_eq!(open.metadata().unwrap().nlink(), 0);
    assert_eq!(fs::read_dir(tree).unwrap().count(), 0);
}

fn a_tree_made_by_one_is_the_same_tree_for_the_other(room: &mut Room) {
    let (one, two, second) = room.directory_twice();
    tree::grow(&one, short_or_long(100, 300), 31);
    Manifest::of(&one).assert_same(&Manifest::of(&two), "the other mount sees another tree");
    second.unmount();
}

fn a_read_only_mount_reads_and_refuses_to_write(room: &mut Room) {
    let one = room.directory();
    fs::write(one.join("file"), "x").unwrap();
    let cluster = room.cluster();
    let second = cluster.mount_with("demo", &["-o", "ro"]);
    let two = second.point().join(one.strip_prefix(cluster.mount()).unwrap());
    assert_eq!(fs::read(two.join("file")).unwrap(), b"x");
    assert_eq!(errno(fs::write(two.join("other"), "y")), libc::EROFS);
    assert_eq!(errno(fs::remove_file(two.join("file"))), libc::EROFS);
    second.unmount();
}

fn a_file_handle_opens_on_a_mount_that_has_never_seen_the_file(room: &mut Room) {
    let (one, two, second) = room.directory_twice();
    Run::shell("mkdir -p a/b/c; echo kept > a/file; touch gone").within(&one).ok();
    let [file, directory, gone] = ["a/file", "a/b/c", "gone"].map(|name| Exported::of(&one.join(name)).unwrap());
    fs::remove_file(one.join("gone")).unwrap();
    assert_eq!(std::io::read_to_string(file.open(second.point()).unwrap()).unwrap(), "kept\n");
    let directory = directory.open(second.point()).unwrap();
    assert_eq!(fs::read_link(format!("/proc/self/fd/{}", directory.as_raw_fd())).unwrap(), two.join("a/b/c"));
    assert_eq!(errno(gone.open(second.point())), libc::ESTALE);
}

fn the_handle_of_a_directory_in_a_snapshot_opens_on_another_mount(room: &mut Room) {
    let (one, two, second) = room.directory_twice();
    fs::create_dir_all(one.join("a/b")).unwrap();
    Run::holdfast().args(["snapshot", "create"]).arg(&one).arg("past").ok();
    for name in [".snapshots/past/a/b", "a/b"] {
        let directory = Exported::of(&one.join(name)).unwrap().open(second.point()).unwrap();
        assert_eq!(fs::read_link(format!("/proc/self/fd/{}", directory.as_raw_fd())).unwrap(), two.join(name));
    }
    assert_eq!(fs::read_dir(&two).unwrap().count(), 1, "programs do not see .snapshots");
}

fn a_read_on_one_becomes_the_access_time_on_the_other(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    Run::shell("echo x | tee read set; touch -a -d @7 read set; cat set; touch -a -d @8 set; cat read")
        .within(&one)
        .ok();
    let atime = |name| fs::metadata(two.join(name)).unwrap().atime();
    wait::for_state("the time of the read arrives", wait::seconds(30), || atime("read") > 7);
    assert_eq!(atime("set"), 8, "a time that was set after a read stays");
}

fn the_open_of_a_large_file_whose_pages_stay_counts_as_a_read(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    Run::shell("truncate -s 1M large; truncate -s 4K small; wc -l large small; touch -a -d @7 large small; true < small < large")
        .within(&one)
        .ok();
    let atime = |name| fs::metadata(two.join(name)).unwrap().atime();
    wait::for_state("the time of the open arrives", wait::seconds(30), || atime("large") > 7);
    assert_eq!(atime("small"), 7);
}

fn a_copy_shares_its_chunks_and_outlives_its_source(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let bytes = random::Random::new(3).bytes(8 << 20);
    fs::write(one.join("source"), &bytes).unwrap();
    Run::shell("cp --reflink=auto source copy").within(&one).ok();
    let chunks = |name| Run::holdfast().args(["info", "--json", name]).within(&one).end().json()[0]["chunks"].take();
    assert_eq!(chunks("copy").as_array().unwrap(), chunks("source").as_array().unwrap());
    fs::write(one.join("source"), "other").unwrap();
    assert!(fs::read(two.join("copy")).unwrap() == bytes);
}

fn a_file_that_one_links_has_its_bytes_for_the_other(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let mut file = OpenOptions::new().write(true).custom_flags(libc::O_TMPFILE).open(&one).unwrap();
    file.write_all(b"whole").and_then(|()| link_open(&file, &one.join("file"))).unwrap();
    assert_eq!(fs::read(two.join("file")).unwrap(), b"whole");
}
