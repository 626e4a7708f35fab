//! A mount that is killed, or loses its session, leaves a prefix of its directory operations.

use holdfast_tests::manifest::Manifest;
use holdfast_tests::sharing::open;
use holdfast_tests::{Claim, Room, claims, processes};
use nix::sys::signal::Signal;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

pub(super) const CLAIMS: &[Claim] = &claims![
    180 => a_killed_mount_leaves_a_prefix_with_everything_before_an_fsync,
    300 => a_frozen_mount_that_loses_its_session_reports_it_by_one_fsync,
    180 => the_source_of_a_lost_link_or_copy_cannot_be_removed_unawares,
];

/// Steps before the fsync.
const SYNCED: usize = 100;

enum Step {
    Mkdir(PathBuf),
    Create(PathBuf),
    Symlink(PathBuf),
    Rename(PathBuf, PathBuf),
    Rmdir(PathBuf),
    Unlink(PathBuf),
}

/// An endless sequence over several directories, in which every prefix leaves a different set of paths.
fn step(index: usize) -> Step {
    let path = |suffix: &str| PathBuf::from(format!("{}{suffix}", index / 7));
    match index % 7 {
        0 => Step::Mkdir(path("")),
        1 => Step::Create(path(".new")),
        2 => Step::Mkdir(path("/directory")),
        3 => Step::Rename(path(".new"), path("/file")),
        4 => Step::Symlink(path(".link")),
        5 => Step::Rmdir(path("/directory")),
        _ => Step::Unlink(path(".link")),
    }
}

fn perform(top: &Path, steps: Range<usize>) {
    for next in steps.map(step) {
        let outcome = match next {
            Step::Mkdir(path) => fs::create_dir(top.join(path)),
            Step::Create(path) => File::create(top.join(path)).map(drop),
            Step::Symlink(path) => symlink("target", top.join(path)),
            Step::Rename(from, to) => fs::rename(top.join(from), top.join(to)),
            Step::Rmdir(path) => fs::remove_dir(top.join(path)),
            Step::Unlink(path) => fs::remove_file(top.join(path)),
        };
        outcome.unwrap();
    }
}

/// The number of steps that a tree shows. Panics unless they are a prefix that includes the synced steps.
fn surviving_steps(top: &Path, performed: usize) -> usize {
    let found: BTreeSet<PathBuf> = Manifest::of(top).0.into_keys().collect();
    let mut paths = BTreeSet::new();
    for index in 0..=performed {
        if paths == found {
            assert!(index >= SYNCED, "only {index} of {SYNCED} synced steps survived in {top:?}");
            return index;
        }
        match step(index) {
            Step::Mkdir(path) | Step::Create(path) | Step::Symlink(path) => paths.insert(path),
            Step::Rename(from, to) => paths.remove(&from) && paths.insert(to),
            Step::Rmdir(path) | Step::Unlink(path) => paths.remove(&path),
        };
    }
    panic!("{top:?} shows no prefix of the steps: {found:?}");
}

fn a_killed_mount_leaves_a_prefix_with_everything_before_an_fsync(room: &mut Room) {
    // The synced file and directory are the oldest, so the fsync must cover changes elsewhere. The last case spans several batches.
    let cases = [("file", "0/file", SYNCED + 10), ("directory", "0", SYNCED + 10), ("long", ".", SYNCED + 700)];
    let one = room.directory();
    cases.iter().for_each(|(name, ..)| fs::create_dir(one.join(name)).unwrap());
    // All are killed before any is checked, so that their sessions expire together.
    let _mounts = cases.map(|(name, synced, performed)| {
        let (_, two, mount) = room.directory_twice();
        let top = two.join(name);
        perform(&top, 0..SYNCED);
        File::open(top.join(synced)).unwrap().sync_all().unwrap();
        perform(&top, SYNCED..performed);
        assert!(processes::signal(mount.pid(), Signal::SIGKILL));
        mount
    });
    for (name, _, performed) in cases {
        eprintln!("{name}: {} of {performed} steps survived", surviving_steps(&one.join(name), performed));
    }
}

fn a_frozen_mount_that_loses_its_session_reports_it_by_one_fsync(room: &mut Room) {
    // On a slow machine the last batch may leave before the mount is frozen.
    assert!((0..4).any(|attempt| loses_steps_while_frozen(room, attempt)), "no attempt left a change unsent");
}

fn loses_steps_while_frozen(room: &mut Room, attempt: u32) -> bool {
    const PERFORMED: usize = SYNCED + 10;
    let (one, two, second) = room.directory_twice();
    let (heir, locked) = (open(&one.join("lock")), open(&two.join("lock")));
    locked.lock().unwrap();
    let [seen, top] = [one, two].map(|mount| mount.join(attempt.to_string()));
    fs::create_dir(&top).unwrap();
    perform(&top, 0..SYNCED);
    let directory = File::open(&top).unwrap();
    directory.sync_all().unwrap();
    perform(&top, SYNCED..PERFORMED);
    assert!([second.pid(), second.worker()].iter().all(|pid| processes::signal(*pid, Signal::SIGSTOP)));
    // The lock is free once the session has ended.
    heir.lock().unwrap();
    assert!([second.pid(), second.worker()].iter().all(|pid| processes::signal(*pid, Signal::SIGCONT)));
    let reported = directory.sync_all().map_err(|error| error.raw_os_error());
    let survived = surviving_steps(&seen, PERFORMED);
    let is_lost = survived < PERFORMED;
    assert!(reported == Err(Some(libc::EIO)) || (reported.is_ok() && !is_lost), "{reported:?} with {survived} steps");
    // Until then, this process could change nothing.
    drop(locked);
    directory.sync_all().unwrap();
    assert_eq!(surviving_steps(&top, PERFORMED), survived, "the mount still shows what it lost");
    perform(&top, survived..PERFORMED);
    assert_eq!(surviving_steps(&seen, PERFORMED), PERFORMED);
    is_lost
}

fn the_source_of_a_lost_link_or_copy_cannot_be_removed_unawares(room: &mut Room) {
    for links in [true, false] {
        // On a slow machine the batch may leave before the worker is killed.
        assert!((0..8).any(|attempt| loses_second_name(room, links, attempt)), "no attempt left a change unsent");
    }
}

fn loses_second_name(room: &mut Room, links: bool, attempt: u32) -> bool {
    let [old, new] = ["old", "new"].map(|it| PathBuf::from(format!("{links}-{attempt}/{it}/file")));
    let (_, top, earlier) = room.directory_twice();
    [&old, &new].iter().for_each(|path| fs::create_dir_all(top.join(path.parent().unwrap())).unwrap());
    fs::write(top.join(&old), "precious").unwrap();
    earlier.unmount();
    let (other, top, mount) = room.directory_twice();
    let seen = other.join(&new);
    // The first change reserves inode numbers.
    fs::create_dir(top.join(new.with_file_name("first"))).unwrap();
    let ([old, new], worker) = ([old, new].map(|it| top.join(it)), mount.worker());
    if links { fs::hard_link(&old, &new) } else { fs::copy(&old, &new).map(drop) }.unwrap();
    assert!(processes::signal(worker, Signal::SIGKILL));
    // A call that the dead worker had taken would fail in any case.
    fs::read(&old).or_else(|_| fs::read(&old)).unwrap();
    let removed = fs::remove_file(&old).map_err(|error| error.raw_os_error());
    let is_lost = !seen.exists();
    assert!(!is_lost || removed == Err(Some(libc::EIO)), "the last name was removed: {removed:?}");
    is_lost
}
