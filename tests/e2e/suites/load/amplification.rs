//! Bytes that a mount fetches for each byte that a program reads, with the kernel's readahead in between.

use holdfast_tests::block::{BLOCK_BYTES, Seen, Stamp, identify, run_of_blocks};
use holdfast_tests::posix::{Mapping, write_synced};
use holdfast_tests::random::Random;
use holdfast_tests::{Claim, Room, attribute, claims};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

const CLAIMS: &[Claim] = &claims![
    120 => sequential_reads_fetch_the_file_once,
    120 => strided_reads_fetch_less_than_ten_times_their_bytes,
    120 => random_records_fetch_less_than_ten_times_their_bytes,
    120 => random_faults_of_a_mapping_fetch_less_than_ten_times_their_pages,
];

const NAME: &str = "data";
/// 192 MiB.
const FILE_BLOCKS: usize = 49_152;

pub(crate) fn claims() -> Vec<Claim> {
    CLAIMS.to_vec()
}

fn fetched_bytes(mount: &Path) -> usize {
    let measured = String::from_utf8(attribute::get(mount, b"holdfast.measured").unwrap()).unwrap();
    let lines = measured.lines().filter(|line| line.contains(r#"transferred_bytes_total{layer="shards""#));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap()).sum()
}

fn expect_below(factor: f64, room: &mut Room, pattern: &str, read: impl FnOnce(&File) -> usize) {
    expect_with("defaults", factor, room, pattern, read);
}

/// Opens the file on a new mount for `read`, which returns a count of blocks. Less than `factor` times as many may be fetched.
fn expect_with(options: &str, factor: f64, room: &mut Room, pattern: &str, read: impl FnOnce(&File) -> usize) {
    let written = room.cluster().mount().join(NAME);
    if !written.exists() {
        write_synced(&written, &run_of_blocks(1, 0, FILE_BLOCKS as u64, 1)).unwrap();
    }
    let mounted = room.cluster().mount_with("demo", &["-o", options]);
    let read_bytes = read(&File::open(mounted.point().join(NAME)).unwrap()) * BLOCK_BYTES;
    let ratio = fetched_bytes(mounted.point()) as f64 / read_bytes as f64;
    eprintln!("{pattern}: {ratio:.1} times");
    assert!((0.9..factor).contains(&ratio), "{pattern}: {ratio:.1} times the bytes were fetched");
    mounted.unmount();
}

fn verify(bytes: &[u8], first: usize) {
    for (block, index) in bytes.chunks(BLOCK_BYTES).zip(first as u64..) {
        assert_eq!(identify(block), Seen::Block(Stamp { file: 1, index, generation: 1 }));
    }
}

/// Reads `length` blocks from each of these on, and returns the total.
fn read_at(file: &File, firsts: impl Iterator<Item = usize>, length: usize) -> usize {
    let mut bytes = vec![0; length * BLOCK_BYTES];
    let read = |first| {
        file.read_exact_at(&mut bytes, (first * BLOCK_BYTES) as u64).unwrap();
        verify(&bytes, first);
        length
    };
    firsts.map(read).sum()
}

fn random_blocks(count: usize, length: usize) -> impl Iterator<Item = usize> {
    let mut random = Random::new(1);
    (0..count).map(move |_| random.index(FILE_BLOCKS - length))
}

/// The margin is for reads around datanodes that a busy machine delays.
fn sequential_reads_fetch_the_file_once(room: &mut Room) {
    let firsts = || (0..FILE_BLOCKS).step_by(16);
    expect_below(1.5, room, "forwards", |file| read_at(file, firsts(), 16));
    expect_below(1.5, room, "backwards", |file| read_at(file, firsts().rev(), 16));
}

fn strided_reads_fetch_less_than_ten_times_their_bytes(room: &mut Room) {
    for (length, stride) in [(1, 16), (1, 64), (1, 256), (16, 256)] {
        let pattern = format!("{length} of every {stride} pages");
        expect_below(10.0, room, &pattern, |file| read_at(file, (0..FILE_BLOCKS).step_by(stride), length));
    }
}

fn random_records_fetch_less_than_ten_times_their_bytes(room: &mut Room) {
    for (calls, length) in [(1, 32), (2, 2), (3, 1), (4, 16)] {
        let firsts = random_blocks(50, calls * length).flat_map(|first| (first..).step_by(length).take(calls));
        expect_below(10.0, room, &format!("{calls} calls of {length} pages"), |file| read_at(file, firsts, length));
    }
}

fn fault(file: &File, count: usize) -> usize {
    let mut mapping = Mapping::new(file, FILE_BLOCKS * BLOCK_BYTES, false).unwrap();
    for index in random_blocks(count, 1) {
        verify(&mapping.bytes()[index * BLOCK_BYTES..][..BLOCK_BYTES], index);
    }
    count
}

/// By default, the kernel's own reads around the faults exceed that (decision 19).
fn random_faults_of_a_mapping_fetch_less_than_ten_times_their_pages(room: &mut Room) {
    for count in [100, 2000] {
        expect_with("readahead=32K", 10.0, room, &format!("{count} faults"), |file| fault(file, count));
    }
}
