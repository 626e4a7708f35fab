//! Space: the quota and the disks are reached and recovered from, at write(2), and nothing that was there is harmed.

mod reservations;

use holdfast_tests::block::{Seen, Stamp, run_of_blocks};
use holdfast_tests::health::info_of;
use holdfast_tests::loop_disk::{self, LoopDisk};
use holdfast_tests::posix::{errno, fallocate, space, write_synced};
use holdfast_tests::random;
use holdfast_tests::shards::Disk;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::workload::blocks_of;
use holdfast_tests::{Claim, Cluster, Mounted, Room, Run, claims};
use reservations::*;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

const CLAIMS: &[Claim] = &claims![
    120 => a_full_quota_is_said_at_write_and_removing_files_makes_room,
    90 => a_changed_quota_applies_to_a_running_mount_when_the_command_returns,
    90 => overwriting_within_a_full_quota_is_possible,
    60 => statfs_of_a_volume_with_a_quota_shows_the_quota,
    60 => fallocate_beyond_the_quota_is_refused_and_one_within_it_is_not,
    60 => fallocate_beyond_what_is_free_is_refused_and_changes_nothing,
    400 => a_file_that_was_overwritten_at_random_takes_little_more_than_its_parity_in_the_end,
    300 => full_disks_of_the_datanodes_are_said_at_write_and_removing_files_makes_room,
    400 => data_that_finds_no_room_behind_its_close_is_told_by_sync_and_the_next_fsync,
];

/// Variants of the tests of quotas, repacking and full disks.
const LONG_CLAIMS: &[Claim] = &claims![
    180 => a_hundred_small_writers_and_a_large_one_fill_a_quota_and_lose_nothing,
    300 => a_file_that_was_written_once_in_random_order_is_put_in_order,
    600 => small_files_of_many_writers_are_packed_until_they_take_little_more_than_their_parity,
    180 => small_writers_that_have_reserved_the_disks_make_way_for_a_large_one,
    300 => one_full_disk_under_all_datanodes_is_said_at_write_and_removing_files_makes_room,
    400 => full_disks_of_small_files_have_most_of_the_space_back_a_minute_after_every_second_one_is_removed,
];

const MEBIBYTE: u64 = 1 << 20;
const QUOTA_MEBIBYTES: u64 = 64;
/// The local file system that a whole cluster is on; logs and reserves take a part.
const SHARED_DISK_BYTES: u64 = 2 << 30;
/// The local file system of each datanode's disk.
const OWN_DISK_BYTES: u64 = 320 << 20;

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

/// A mounted volume with a quota.
fn with_quota(room: &mut Room, name: &str) -> Mounted {
    let cluster = room.cluster();
    cluster.admin_ok(&["volume", "create", name, "--quota", &format!("{QUOTA_MEBIBYTES}M")]);
    cluster.mount_again(name)
}

/// Writes a file of stamped mebibytes until it has that many or write(2) says no; how many were accepted, and the error.
/// What was accepted must become durable.
fn fill(path: &Path, file: u64, mebibytes: u64) -> (u64, Option<i32>) {
    let mut handle = match File::create(path) {
        Ok(handle) => handle,
        Err(error) => return (0, error.raw_os_error()),
    };
    let write = |handle: &mut File, index: u64| handle.write_all(&run_of_blocks(file, index * 256, 256, 1));
    let refused = (0..mebibytes).find_map(|index| write(&mut handle, index).err().map(|error| (index, error)));
    let (accepted, error) = refused.map_or((mebibytes, None), |(index, error)| (index, error.raw_os_error()));
    if let Err(lost) = handle.sync_all() {
        panic!("{}: write(2) accepted {accepted} MiB ({error:?} after them), but fsync(2) says {lost}", path.display());
    }
    (accepted, error)
}

/// The first `mebibytes` are as written; behind them may be a part of the one that failed.
fn check(path: &Path, file: u64, mebibytes: u64) {
    let blocks = blocks_of(path);
    let count = blocks.len() as u64;
    assert!((mebibytes * 256..(mebibytes + 1) * 256 + 1).contains(&count), "{count} blocks of {mebibytes} MiB");
    for (seen, index) in blocks.into_iter().zip(0..) {
        assert_eq!(seen, Seen::Block(Stamp { file, index, generation: 1 }), "block {index} of {}", path.display());
    }
}

/// Space is freed a little later than the file is removed.
fn wait_for_room(what: &str, attempt: impl FnMut() -> io::Result<()>) {
    let mut attempt = attempt;
    wait::for_state(what, seconds(60), || match attempt() {
        Ok(()) => true,
        Err(error) => {
            let code = error.raw_os_error();
            assert!(code == Some(libc::ENOSPC) || code == Some(libc::EDQUOT), "{error}");
            false
        }
    });
}

fn a_full_quota_is_said_at_write_and_removing_files_makes_room(room: &mut Room) {
    let mounted = with_quota(room, "full");
    let d = mounted.point().to_owned();
    let (half, none) = fill(&d.join("half"), 1, QUOTA_MEBIBYTES / 2);
    assert_eq!(none, None);
    let (rest, error) = fill(&d.join("rest"), 2, QUOTA_MEBIBYTES);
    assert_eq!(error, Some(libc::EDQUOT));
    assert!((QUOTA_MEBIBYTES / 2 - 2..=QUOTA_MEBIBYTES / 2).contains(&rest), "{rest} MiB were accepted");
    check(&d.join("half"), 1, half);
    check(&d.join("rest"), 2, rest);
    // Names and sizes take no quota, so these go on; more data does not.
    fs::create_dir(d.join("dir")).unwrap();
    fs::rename(d.join("rest"), d.join("dir/rest")).unwrap();
    File::create(d.join("sparse")).unwrap().set_len(1 << 40).unwrap();
    assert_eq!(fill(&d.join("more"), 3, 4).1, Some(libc::EDQUOT));
    fs::remove_file(d.join("half")).unwrap();
    wait_for_room("a removed file makes room", || {
        File::create(d.join("again"))?.write_all(&run_of_blocks(4, 0, 256, 1))
    });
    assert_eq!(fill(&d.join("again"), 4, QUOTA_MEBIBYTES / 2 - 4).1, None);
    check(&d.join("again"), 4, QUOTA_MEBIBYTES / 2 - 4);
    check(&d.join("dir/rest"), 2, rest);
    mounted.unmount();
}

fn overwriting_within_a_full_quota_is_possible(room: &mut Room) {
    let mounted = with_quota(room, "overwriting");
    let path = mounted.point().join("file");
    let (mebibytes, error) = fill(&path, 1, QUOTA_MEBIBYTES * 2);
    assert_eq!(error, Some(libc::EDQUOT));
    let file = fs::OpenOptions::new().write(true).open(&path).unwrap();
    for index in (0..mebibytes).step_by(5) {
        file.write_all_at(&run_of_blocks(1, index * 256, 256, 2), index * MEBIBYTE).unwrap();
    }
    file.sync_all().unwrap();
    for (seen, index) in blocks_of(&path).into_iter().zip(0..mebibytes * 256) {
        let generation = if index / 256 % 5 == 0 { 2 } else { 1 };
        assert_eq!(seen, Seen::Block(Stamp { file: 1, index, generation }));
    }
}

fn statfs_of_a_volume_with_a_quota_shows_the_quota(room: &mut Room) {
    let mounted = with_quota(room, "shown");
    let (free, total, _) = space(mounted.point()).unwrap();
    assert_eq!((free, total), (QUOTA_MEBIBYTES * MEBIBYTE, QUOTA_MEBIBYTES * MEBIBYTE));
    assert_eq!(fill(&mounted.point().join("file"), 1, 16).1, None);
    let expected = (QUOTA_MEBIBYTES - 16) * MEBIBYTE;
    wait::until(seconds(10), || (space(mounted.point()).unwrap().0 == expected).then_some(()));
    assert_eq!(space(mounted.point()).unwrap().0, expected, "what was written is taken off");
}

/// Writes files until write(2) says no; each file's number with the mebibytes that it took.
fn fill_disks(d: &Path) -> Vec<(u64, u64)> {
    let promised = space(d).unwrap().0 / MEBIBYTE;
    eprintln!("{promised} MiB are promised");
    assert!(promised > 200, "{promised} MiB leave nothing to fill");
    let (mut accepted, mut number, mut error) = (Vec::new(), 0, None);
    while error.is_none() {
        number += 1;
        assert!(number < 100, "the disks cannot be filled");
        let (mebibytes, said) = fill(&d.join(number.to_string()), number, 128);
        accepted.push((number, mebibytes));
        error = said;
    }
    let total: u64 = accepted.iter().map(|(_, mebibytes)| mebibytes).sum();
    eprintln!("{total} MiB were accepted");
    assert_eq!(error, Some(libc::ENOSPC));
    assert!(total * 10 >= promised * 8, "{total} MiB of the {promised} promised were accepted");
    accepted
}

fn check_all(d: &Path, files: &[(u64, u64)]) {
    for (number, mebibytes) in files {
        let path = d.join(number.to_string());
        // Not even the name of the last one may have found room.
        if *mebibytes > 0 || path.exists() {
            check(&path, *number, *mebibytes);
        }
    }
}

fn is_on_btrfs() -> bool {
    loop_disk::chosen_type().is_some_and(|name| name == "btrfs")
}

fn fill_and_recover(cluster: &mut Cluster) {
    let d = cluster.mount();
    let files = fill_disks(&d);
    check_all(&d, &files);
    // A full file system can be looked at and tidied, also after a restart.
    cluster.stop();
    cluster.up();
    check_all(&d, &files);
    let (removed, kept) = files.split_at(files.len() / 2);
    for (number, _) in removed {
        fs::remove_file(d.join(number.to_string())).unwrap();
    }
    // The first write waits for the removed shards. On a shared disk the metanodes may need that space for the name.
    wait_for_room("a file can be created", || File::create(d.join("first")).map(drop));
    // Btrfs reports punched blocks as free only after its next transaction.
    if is_on_btrfs() {
        wait::for_state("the space is reported", seconds(90), || space(&d).unwrap().0 >= 64 * MEBIBYTE);
    }
    assert_eq!(fill(&d.join("first"), 9998, 8), (8, None));
    wait_for_room("removed files make room", || {
        let mut file = File::create(d.join("again"))?;
        file.write_all(&run_of_blocks(9999, 0, 256 * 32, 1))?;
        file.sync_all()
    });
    check(&d.join("again"), 9999, 32);
    check_all(&d, kept);
    cluster.stop();
}

fn fallocate_beyond_the_quota_is_refused_and_one_within_it_is_not(room: &mut Room) {
    let mounted = with_quota(room, "allocated");
    let file = File::create(mounted.point().join("file")).unwrap();
    assert_eq!(errno(fallocate(&file, 0, 0, (QUOTA_MEBIBYTES + 1) * MEBIBYTE)), libc::EDQUOT);
    assert_eq!(file.metadata().unwrap().len(), 0);
    fallocate(&file, 0, 0, QUOTA_MEBIBYTES / 2 * MEBIBYTE).unwrap();
    assert_eq!(file.metadata().unwrap().len(), QUOTA_MEBIBYTES / 2 * MEBIBYTE);
    drop(file);
    mounted.unmount();
}

/// (ext4 fills the disk first and then says no.)
fn fallocate_beyond_what_is_free_is_refused_and_changes_nothing(room: &mut Room) {
    let d = room.directory();
    fs::write(d.join("file"), [7; 100_000]).unwrap();
    let file = fs::OpenOptions::new().write(true).open(d.join("file")).unwrap();
    let seen = || (file.metadata().unwrap().len(), file.metadata().unwrap().blocks());
    let (free, ..) = space(&d).unwrap();
    let before = seen();
    for mode in [0, libc::FALLOC_FL_KEEP_SIZE] {
        // Another room may free some gigabytes meanwhile.
        for length in [free + (16 << 30), 1 << 62] {
            let refused = errno(fallocate(&file, mode, 0, length));
            assert!(refused == libc::ENOSPC || refused == libc::EDQUOT, "mode {mode}, {length} bytes: errno {refused}");
        }
    }
    assert_eq!(seen(), before);
    assert_eq!(fs::read(d.join("file")).unwrap(), [7; 100_000]);
}

/// Waits until the shards of a 4+2 volume take at most 1.65 times what its files have. They are counted on the disks.
fn wait_until_packed(cluster: &Cluster, volume: &str, file_bytes: u64) {
    let shown = cluster.admin_json(&["volume", "show", volume, "--json"]);
    let id = shown["id"].as_u64().expect("a volume has a number");
    let mut seen = 0;
    wait::for_state("what little is left of chunks is packed", seconds(350), || {
        let disk = |index| Disk::read(&cluster.role_directory("datanode", index).join("disk")).unwrap();
        let bytes: u64 = (0..6).map(|index| disk(index).live_bytes(id)).sum();
        if bytes != seen {
            eprintln!("{} MiB of files take {} MiB on the disks", file_bytes / MEBIBYTE, bytes / MEBIBYTE);
            seen = bytes;
        }
        bytes * 100 <= file_bytes * 165
    });
}

fn small_files_of_many_writers_are_packed_until_they_take_little_more_than_their_parity(room: &mut Room) {
    const WRITERS: u64 = 8;
    const FILES: u64 = 600;
    room.drop_cluster();
    let cluster = &Cluster::start_with_short_timers();
    cluster.admin_ok(&["volume", "create", "small"]);
    let mounted = cluster.mount_with("small", &["-o", "noinline"]);
    let path = |file: u64| mounted.point().join(file.to_string());
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            scope.spawn(move || {
                for file in writer * FILES..(writer + 1) * FILES {
                    write_synced(&path(file), &run_of_blocks(file, 0, 1, 1)).unwrap();
                }
            });
        }
    });
    wait_until_packed(cluster, "small", WRITERS * FILES * 4096);
    mounted.unmount();
    let cold = cluster.mount_again("small");
    for file in 0..WRITERS * FILES {
        let seen = blocks_of(&cold.point().join(file.to_string()));
        assert_eq!(seen, [Seen::Block(Stamp { file, index: 0, generation: 1 })], "file {file}");
    }
    cold.unmount();
}

fn a_file_that_was_overwritten_at_random_takes_little_more_than_its_parity_in_the_end(room: &mut Room) {
    const BLOCKS: u64 = 16_384;
    room.drop_cluster();
    let cluster = &Cluster::start_with_short_timers();
    cluster.admin_ok(&["volume", "create", "overwritten"]);
    let mounted = cluster.mount_again("overwritten");
    let path = mounted.point().join("file");
    fs::write(&path, run_of_blocks(1, 0, BLOCKS, 1)).unwrap();
    let file = fs::OpenOptions::new().write(true).open(&path).unwrap();
    let mut random = random::fresh("places that are overwritten");
    let mut generations = vec![1; usize::try_from(BLOCKS).unwrap()];
    for written in 0..2 * BLOCKS {
        let index = random.below(BLOCKS);
        let generation = &mut generations[usize::try_from(index).unwrap()];
        *generation += 1;
        file.write_all_at(&Stamp { file: 1, index, generation: *generation }.block(), index * 4096).unwrap();
        if written % 1000 == 0 {
            file.sync_all().unwrap();
        }
    }
    file.sync_all().unwrap();
    drop(file);
    wait_until_packed(cluster, "overwritten", BLOCKS * 4096);
    mounted.unmount();
    let cold = cluster.mount_again("overwritten");
    for ((seen, index), generation) in blocks_of(&cold.point().join("file")).into_iter().zip(0..).zip(generations) {
        assert_eq!(seen, Seen::Block(Stamp { file: 1, index, generation }), "block {index}");
    }
    cold.unmount();
}

fn a_file_that_was_written_once_in_random_order_is_put_in_order(room: &mut Room) {
    const BLOCKS: u64 = 4096;
    room.drop_cluster();
    let cluster = &Cluster::start_with_short_timers();
    cluster.admin_ok(&["volume", "create", "split"]);
    cluster.admin_ok(&["pause-healing"]);
    let mounted = cluster.mount_again("split");
    let path = mounted.point().join("file");
    let file = File::create(&path).unwrap();
    for turn in [2, 0, 3, 1] {
        for index in (turn..BLOCKS).step_by(4) {
            file.write_all_at(&Stamp { file: 1, index, generation: 1 }.block(), index * 4096).unwrap();
        }
        file.sync_all().unwrap();
    }
    drop(file);
    let extents_count = || info_of(&path)["extents"].as_array().unwrap().len();
    assert!(extents_count() > 1000);
    cluster.admin_ok(&["resume-healing"]);
    wait::for_state("the file is in order", seconds(250), || extents_count() <= 16);
    mounted.unmount();
    let cold = cluster.mount_again("split");
    assert!(fs::read(cold.point().join("file")).unwrap() == run_of_blocks(1, 0, BLOCKS, 1), "other bytes");
    cold.unmount();
}

fn one_full_disk_under_all_datanodes_is_said_at_write_and_removing_files_makes_room(room: &mut Room) {
    room.drop_cluster();
    let disk = LoopDisk::new(SHARED_DISK_BYTES, &room.local_directory());
    let mut cluster = Cluster::prepare(&[]);
    cluster.set_data(&disk.point.join("data"));
    cluster.up();
    fill_and_recover(&mut cluster);
}

fn full_disks_of_the_datanodes_are_said_at_write_and_removing_files_makes_room(room: &mut Room) {
    let (_disks, mut cluster) = on_own_disks(room);
    fill_and_recover(&mut cluster);
}

fn full_disks_of_small_files_have_most_of_the_space_back_a_minute_after_every_second_one_is_removed(room: &mut Room) {
    const BLOCKS: u64 = 50;
    let (_disks, mut cluster) = on_own_disks(room);
    let d = cluster.mount();
    let content = |file| run_of_blocks(file, 0, BLOCKS, 1);
    let count =
        (0..).take_while(|file: &u64| fs::write(d.join(file.to_string()), content(*file)).is_ok()).count() as u64;
    Run::holdfast().arg("sync").arg(&d).limit(seconds(90)).ok();
    let before = space(&d).unwrap().0;
    (0..count).step_by(2).for_each(|file| fs::remove_file(d.join(file.to_string())).unwrap());
    let removed_bytes = count / 2 * BLOCKS * 4096;
    assert!(removed_bytes > 300 * MEBIBYTE, "only {count} files were written");
    // Btrfs frees space only at a commit, which can take 30 s once the disks are no longer nearly full.
    let limit = seconds(if is_on_btrfs() { 120 } else { 60 });
    wait::for_state("two thirds of the space are back", limit, || {
        space(&d).unwrap().0 >= before + removed_bytes / 3 * 2
    });
    for file in (1..count).step_by(2) {
        assert!(fs::read(d.join(file.to_string())).unwrap() == content(file), "file {file}");
    }
    cluster.stop();
}

/// Another program takes the room that the mount has reserved.
fn data_that_finds_no_room_behind_its_close_is_told_by_sync_and_the_next_fsync(room: &mut Room) {
    let (disks, mut cluster) = on_own_disks(room);
    // Any other close would report the loss itself.
    let mounted = cluster.mount_with("demo", &["-o", "asyncdirs"]);
    let path = |number: u64| mounted.point().join(number.to_string());
    let fillers: Vec<_> = disks.iter().map(|disk| disk.point.join("filler")).collect();
    // The mount may hear of it first; then write(2) or close(2) says so, and the attempt is repeated.
    wait::for_state("a closed file is lost", seconds(200), || {
        fillers.iter().for_each(|filler| _ = fs::remove_file(filler));
        wait_for_room("the disks have room", || write_synced(&path(0), &run_of_blocks(0, 0, 256, 1)));
        fillers.iter().for_each(|filler| loop_disk::fill(filler));
        let close = |number| {
            let mut file = File::create(path(number))?;
            file.write_all(&run_of_blocks(number, 0, 256, 1))?;
            Ok::<_, io::Error>(nix::unistd::close(file)?)
        };
        let closed_count = (1..200).take_while(|number| close(*number).is_ok()).count() as u64;
        let synced = Run::holdfast().arg("sync").arg(mounted.point()).limit(seconds(90)).end();
        let is_lost = |number: &u64| match File::open(path(*number)).unwrap().sync_all() {
            Ok(()) => {
                check(&path(*number), *number, 1);
                false
            }
            told => errno(told) == libc::ENOSPC || panic!("file {number} is lost for another reason"),
        };
        let lost_count = (1..=closed_count).filter(is_lost).count();
        eprintln!("{lost_count} of {closed_count} closed files were lost");
        assert!(lost_count == 0 || synced.stderr.contains("was lost"), "{}", synced.describe());
        (1..=closed_count + 1).for_each(|number| _ = fs::remove_file(path(number)));
        lost_count > 0
    });
    drop(mounted);
    cluster.kill_everything();
}

/// A cluster of which each datanode has a small file system. Bound in this order, it is dropped before them.
fn on_own_disks(room: &mut Room) -> (Vec<LoopDisk>, Cluster) {
    room.drop_cluster();
    let base = room.local_directory();
    let mut disks = Vec::new();
    let mut cluster = Cluster::start(&[]);
    cluster.stop();
    // Each disk, as it was formatted, moves to a file system of its own.
    for datanode in 0..6 {
        let place = cluster.role_directory("datanode", datanode).join("disk");
        let kept = base.join(format!("kept-{datanode}"));
        fs::rename(&place, &kept).unwrap();
        disks.push(LoopDisk::new(OWN_DISK_BYTES, &place));
        Run::new("cp").arg("-a").arg(kept.join(".")).arg(&place).ok();
    }
    cluster.up();
    (disks, cluster)
}
