//! Two mounts that share files and directories keep batching and caching. The tests judge request counts, not durations.

use holdfast_tests::random::Random;
use holdfast_tests::sharing::{assert_batched, count, on_all, open};
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Room, Run, claims};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::{FileExt, symlink};
use std::path::Path;
use std::sync::{Barrier, mpsc};
use std::thread;

const CLAIMS: &[Claim] = &claims![
    180 => a_log_is_batched_beside_an_idle_handle_which_then_reads_every_line,
    120 => a_log_is_batched_beside_a_follower_which_misses_no_line,
    120 => writers_with_a_region_each_are_batched,
    120 => interleaved_writers_leave_the_right_bytes,
    120 => of_overlapping_writes_the_later_one_wins,
    120 => paths_are_cached_again_after_another_mount_changes_an_ancestor,
    240 => mounts_that_compete_for_names_stop_lending_them_in_all_directories,
];
/// Exceeding the lease budget takes 14,000 files.
const LONG_CLAIMS: &[Claim] = &claims![
    400 => a_second_walk_beyond_the_lease_budget_fetches_attributes_in_bulk,
];

/// Labels of all requests to metanodes.
const METADATA: &str = "layer=\"metadata\"";
const LINES: u64 = 5000;

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

fn line(number: u64) -> String {
    format!("line {number}\n")
}

/// Creates a log on one mount, and opens it for reading on the other.
fn open_log(writer: &Path, reader: &Path) -> (File, File) {
    let log = File::options().append(true).create(true).open(writer.join("log")).unwrap();
    (log, File::open(reader.join("log")).unwrap())
}

fn a_log_is_batched_beside_an_idle_handle_which_then_reads_every_line(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let ((mut log, mut idle), mut text) = (open_log(&two, &one), String::new());
    assert_batched(&[&two], LINES / 50, || {
        (0..LINES).for_each(|number| log.write_all(line(number).as_bytes()).unwrap());
        idle.read_to_string(&mut text).unwrap();
    });
    assert!(text == (0..LINES).map(line).collect::<String>(), "the log differs: {text}");
}

fn a_log_is_batched_beside_a_follower_which_misses_no_line(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let ((mut log, mut follower), mut text) = (open_log(&two, &one), String::new());
    // The writer's progress paces the follower, so that it polls equally often on any machine.
    let (progress, polls) = mpsc::channel();
    let write = move || {
        let mut written_bytes = 0;
        for number in 0..LINES {
            log.write_all(line(number).as_bytes()).unwrap();
            written_bytes += line(number).len();
            if number % 500 == 499 {
                progress.send(written_bytes).unwrap();
            }
        }
    };
    assert_batched(&[&two], LINES / 10, || {
        let (writer, mut buffer) = (thread::spawn(write), vec![0; 1 << 16]);
        for written_bytes in polls {
            while text.len() < written_bytes {
                let length = follower.read(&mut buffer).unwrap();
                assert!(length > 0, "the log ends at {} after {written_bytes} bytes were written", text.len());
                text.push_str(std::str::from_utf8(&buffer[..length]).unwrap());
            }
        }
        writer.join().unwrap();
    });
    assert!(text == (0..LINES).map(line).collect::<String>(), "the log differs: {text}");
}

#[track_caller]
fn assert_content(mounts: [&Path; 2], wanted: &[u8]) {
    for mount in mounts {
        let found = fs::read(mount.join("file")).unwrap();
        let first_difference = found.iter().zip(wanted).position(|(found, wanted)| found != wanted);
        assert_eq!((found.len(), first_difference), (wanted.len(), None), "on {mount:?}");
    }
}

/// Writes `bytes` through both handles at once. `owner` maps the index of a record to that of its handle.
fn write_records(files: &[File; 2], bytes: &[u8], record_bytes: usize, owner: fn(usize) -> usize) {
    let start = &Barrier::new(2);
    thread::scope(|scope| {
        for (writer, file) in files.iter().enumerate() {
            scope.spawn(move || {
                start.wait();
                for (index, record) in bytes.chunks(record_bytes).enumerate() {
                    if owner(index) == writer {
                        file.write_all_at(record, (index * record_bytes) as u64).unwrap();
                    }
                }
            });
        }
    });
}

fn writers_with_a_region_each_are_batched(room: &mut Room) {
    const RECORDS: usize = 2048;
    let (one, two, _second) = room.directory_twice();
    let (files, bytes) = ([&one, &two].map(|mount| open(&mount.join("file"))), Random::new(1).bytes(RECORDS * 4096));
    assert_batched(&[&one, &two], RECORDS as u64 / 10, || {
        write_records(&files, &bytes, 4096, |index| index / (RECORDS / 2));
        assert_content([&one, &two], &bytes);
    });
}

fn interleaved_writers_leave_the_right_bytes(room: &mut Room) {
    // Neighboring records share a page.
    const RECORD_BYTES: usize = 50_000;
    let (one, two, _second) = room.directory_twice();
    let files = [&one, &two].map(|mount| open(&mount.join("file")));
    // The first pass extends the file. The second overwrites what both mounts have read.
    for seed in 0..2 {
        let bytes = Random::new(seed).bytes(60 * RECORD_BYTES);
        write_records(&files, &bytes, RECORD_BYTES, |index| index % 2);
        assert_content([&one, &two], &bytes);
    }
}

fn of_overlapping_writes_the_later_one_wins(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let files = [&one, &two].map(|mount| open(&mount.join("file")));
    let (mut random, mut wanted) = (Random::new(2), Vec::<u8>::new());
    for _ in 0..5 {
        for _ in 0..30 {
            let (offset, length) = (random.index(60_000), 1 + random.index(20_000));
            let bytes = random.bytes(length);
            files[random.index(2)].write_all_at(&bytes, offset as u64).unwrap();
            wanted.resize(wanted.len().max(offset + length), 0);
            wanted[offset..offset + length].copy_from_slice(&bytes);
        }
        assert_content([&one, &two], &wanted);
    }
}

fn paths_are_cached_again_after_another_mount_changes_an_ancestor(room: &mut Room) {
    const WALKS: u64 = 300;
    let (one, two, _second) = room.directory_twice();
    fs::create_dir_all(one.join("lib/package")).unwrap();
    File::create(one.join("lib/package/module")).unwrap();
    let requests_of_walks = || {
        let before = count(&two, METADATA);
        for _ in 0..WALKS {
            assert!(two.join("lib/package/module").exists() && !two.join("lib/absent").exists());
        }
        count(&two, METADATA) - before
    };
    wait::for_state("the paths are cached", seconds(30), || requests_of_walks() < 10);
    for name in ["a", "b", "c", "d", "e"] {
        File::create(one.join(name)).unwrap();
        assert!(two.join(name).exists());
        // Counted from the change on: waiting for a quiet pass would also accept a period without caching.
        let requests = requests_of_walks();
        assert!(requests < WALKS / 10, "{requests} requests for {WALKS} walks after '{name}' was created");
    }
}

fn a_second_walk_beyond_the_lease_budget_fetches_attributes_in_bulk(room: &mut Room) {
    // A mount with 32 MiB holds about 9,300 leases.
    const FILES: usize = 14_000;
    const DIRECTORIES: usize = 28;
    // Only the setup uses asyncdirs, to save time.
    let (_, top, builder) = room.directory_twice_with(&["-o", "asyncdirs"]);
    on_all(&[&top], DIRECTORIES, |index, top| {
        let directory = top.join(index.to_string());
        fs::create_dir(&directory).unwrap();
        (0..FILES / DIRECTORIES).for_each(|number| drop(open(&directory.join(number.to_string()))));
    });
    builder.unmount();
    let (_, two, _second) = room.directory_twice_with(&["-o", "memory=32M"]);
    let [cold, again] = [(); 2].map(|()| {
        let before = count(&two, METADATA);
        let listed = Run::shell("find . -type f -ls | wc -l").within(&two).ok();
        assert_eq!(listed.trim(), FILES.to_string());
        count(&two, METADATA) - before
    });
    eprintln!("{FILES} files: {cold} requests for the first walk, {again} for the second");
    assert!(cold > 0 && again < FILES as u64 / 10);
}

/// A mount can wait for another one's kernel only when that has the name, so this counts invalidations.
fn mounts_that_compete_for_names_stop_lending_them_in_all_directories(room: &mut Room) {
    const QUEUES: u64 = 10;
    const JOBS: u64 = 8;
    for (top, options) in [("default", &[][..]), ("deferred", &["-o", "asyncdirs"][..])] {
        let mounted = [(); 2].map(|()| room.directory_twice_with(options));
        let (origin, mounts) = (mounted[0].0.join(top), [mounted[0].1.as_path(), mounted[1].1.as_path()]);
        for queue in (0..QUEUES).map(|queue| origin.join(queue.to_string())) {
            fs::create_dir_all(queue.join("claimed")).unwrap();
            // New regular files would not be lent at all.
            (0..JOBS).for_each(|job| symlink(".", queue.join(job.to_string())).unwrap());
        }
        let together = Barrier::new(2);
        on_all(&mounts, 2, |worker, mount| {
            for queue in (0..QUEUES).map(|queue| mount.join(format!("{top}/{queue}"))) {
                assert_eq!(fs::read_dir(&queue).unwrap().count() as u64, JOBS + 1);
                together.wait();
                for job in (0..JOBS).skip(worker).step_by(2) {
                    fs::rename(queue.join(job.to_string()), queue.join(format!("claimed/{job}"))).unwrap();
                }
                together.wait();
                assert!((0..JOBS).all(|job| !queue.join(job.to_string()).exists()));
            }
        });
        let invalidations = || mounts.iter().map(|mount| count(mount, "operation=\"invalidate_name\"")).sum::<u64>();
        let of_claims = invalidations();
        assert!((1..=2 * JOBS).contains(&of_claims), "{of_claims} invalidations for {QUEUES} queues");
        // Either mount may still have the first two queues with their entries, and the hot name of the top.
        on_all(&mounts, 4, |_, mount| drop(Run::new("rm").arg("-rf").arg(mount.join(top)).end()));
        let of_removal = invalidations() - of_claims;
        assert!(of_removal <= 4 * JOBS, "{of_removal} invalidations for the removal");
        assert!(!origin.exists() && mounts.iter().all(|mount| !mount.join(top).exists()));
    }
}
