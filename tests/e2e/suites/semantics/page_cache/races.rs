//! Writers that bypass the page cache, while readers keep filling it.

use super::aio::Aio;
use super::{PAGE, open_with};
use holdfast_tests::posix::Aligned;
use holdfast_tests::{Claim, Room, claims, variables};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

pub(super) const CLAIMS: &[Claim] = &claims![
    200 => readers_beside_an_appender_see_no_wrong_byte,
    200 => readers_beside_an_appender_of_another_mount_see_no_wrong_byte,
    200 => cached_readers_see_each_direct_write_that_has_returned,
    200 => cached_readers_see_each_asynchronous_direct_write_that_has_returned,
    200 => more_asynchronous_writes_than_the_kernel_queues_end_beside_cached_readers,
];

const READERS: usize = 2;
/// It does not divide a page.
const RECORD_BYTES: usize = 97;

fn rounds(short: usize) -> usize {
    variables::short_or_long(short, 20 * short)
}

/// Calls `write` for the rounds 1 to `rounds_count`. Meanwhile a thread for each reader calls `check` again and again, with the last
/// round that has returned.
fn race(path: &Path, rounds_count: usize, mut write: impl FnMut(usize) + Send, check: impl Fn(&File, usize) + Sync) {
    // Opened first: a handle from after another mount's open would bypass the cache.
    let readers = [(); READERS].map(|()| File::open(path).unwrap());
    let returned = AtomicUsize::new(0);
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for round in 1..=rounds_count {
                write(round);
                returned.store(round, Ordering::SeqCst);
            }
        });
        thread::scope(|inner| {
            for reader in &readers {
                inner.spawn(|| {
                    while !writer.is_finished() {
                        check(reader, returned.load(Ordering::SeqCst));
                        thread::yield_now();
                    }
                    check(reader, returned.load(Ordering::SeqCst));
                });
            }
        });
    });
}

/// Never zero.
fn byte_of(round: usize) -> u8 {
    u8::try_from(round % 255 + 1).unwrap()
}

/// Appends records through one path, while they are read through the other. Record 0 is there before.
fn append_beside_readers(written: &Path, read: &Path, rounds_count: usize) {
    fs::write(read, [byte_of(0); RECORD_BYTES]).unwrap();
    let mut appenders = [None, None];
    let append = |round: usize| {
        // Those of a descriptor that can be mapped go through the page cache.
        let reads = round > rounds_count / 2;
        let open = || File::options().read(reads).append(true).open(written).unwrap();
        let file = appenders[usize::from(reads)].get_or_insert_with(open);
        file.write_all(&[byte_of(round); RECORD_BYTES]).unwrap();
    };
    race(read, rounds_count, append, |reader, returned| {
        // The kernel learns sizes by these too, while the other reader uses the last page.
        let size_bytes = usize::try_from(reader.metadata().unwrap().len()).unwrap();
        assert!(size_bytes >= (returned + 1) * RECORD_BYTES);
        let (from, mut bytes) = (returned * RECORD_BYTES, [0; 8 * RECORD_BYTES]);
        let length_bytes = reader.read_at(&mut bytes, from as u64).unwrap();
        // Beside another mount's append, a read may find the end where it was before.
        assert!(written != read || length_bytes >= RECORD_BYTES, "record {returned} is missing");
        for (at, byte) in (from..).zip(&bytes[..length_bytes]) {
            assert_eq!(*byte, byte_of(at / RECORD_BYTES), "byte {at}, after record {returned}");
        }
    });
    let records: Vec<u8> = (0..=rounds_count).flat_map(|round| [byte_of(round); RECORD_BYTES]).collect();
    assert!(fs::read(read).unwrap() == records);
}

fn readers_beside_an_appender_see_no_wrong_byte(room: &mut Room) {
    let path = room.directory().join("log");
    append_beside_readers(&path, &path, rounds(500));
}

fn readers_beside_an_appender_of_another_mount_see_no_wrong_byte(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    append_beside_readers(&one.join("log"), &two.join("log"), rounds(60));
}

/// `write` fills a file of so many pages with one page, each word of which is the number of the round.
fn overwrite_beside_readers(path: &Path, pages_count: usize, rounds_count: usize, write: impl Fn(&File, &[u8]) + Sync) {
    fs::write(path, vec![0; pages_count * PAGE]).unwrap();
    let (direct, mut page) = (open_with(path, libc::O_DIRECT), Aligned::zeroed(PAGE));
    let overwrite = |round: usize| {
        page.bytes().copy_from_slice(&round.to_ne_bytes().repeat(PAGE / size_of::<usize>()));
        write(&direct, page.bytes());
    };
    race(path, rounds_count, overwrite, |reader, returned| {
        for index in 0..pages_count {
            let mut word = [0; size_of::<usize>()];
            reader.read_exact_at(&mut word, (index * PAGE) as u64).unwrap();
            let seen = usize::from_ne_bytes(word);
            assert!((returned..=rounds_count).contains(&seen), "page {index} shows round {seen} after {returned}");
        }
    });
}

fn cached_readers_see_each_direct_write_that_has_returned(room: &mut Room) {
    let write = |file: &File, page: &[u8]| file.write_all_at(page, 0).unwrap();
    overwrite_beside_readers(&room.directory().join("file"), 1, rounds(500), write);
}

fn cached_readers_see_each_asynchronous_direct_write_that_has_returned(room: &mut Room) {
    let aio = Aio::new(2);
    overwrite_beside_readers(&room.directory().join("file"), 2, rounds(200), |file, page| aio.fill(file, page, 2));
}

/// These writes take all of the kernel's background slots, and wait for pages whose read-ahead needs one.
fn more_asynchronous_writes_than_the_kernel_queues_end_beside_cached_readers(room: &mut Room) {
    const DEPTH: usize = 300;
    let aio = Aio::new(DEPTH);
    let write = |file: &File, page: &[u8]| aio.fill(file, page, DEPTH);
    overwrite_beside_readers(&room.directory().join("file"), DEPTH, rounds(2), write);
}
