//! The kernel's page cache beside appends, direct transfers and mappings, which kernels treat differently. The suite `kernels` runs
//! this one on older kernels, so that it also has a little ordinary work.

mod aio;
mod races;

use holdfast_tests::posix::{Aligned, Mapping, read_uncached, write_synced};
use holdfast_tests::random::Random;
use holdfast_tests::sharing::open;
use holdfast_tests::wait::{for_state, seconds};
use holdfast_tests::{Claim, Room, Run, claims};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

const CLAIMS: &[Claim] = &claims![
    180 => appended_bytes_replace_the_zeros_of_a_cached_page,
    60 => a_direct_overwrite_replaces_cached_and_mapped_pages,
    60 => direct_transfers_follow_stores_through_a_mapping,
    120 => read_only_descriptors_and_those_of_the_first_writing_mount_can_be_mapped,
    120 => a_wide_stripe_is_written_and_read_back,
    120 => tail_follows_a_log_and_cp_copies_a_tree,
    180 => a_short_fsx_reads_what_it_wrote,
];

const PAGE: usize = 4096;

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, races::CLAIMS].concat()
}

fn open_with(path: &Path, flags: i32) -> File {
    File::options().read(true).write(true).custom_flags(flags).open(path).unwrap()
}

fn write_page(file: &File, byte: u8) {
    let mut page = Aligned::zeroed(PAGE);
    page.bytes().fill(byte);
    file.write_all_at(page.bytes(), 0).unwrap();
}

fn first_byte(file: &File) -> u8 {
    let mut page = Aligned::zeroed(PAGE);
    file.read_exact_at(page.bytes(), 0).unwrap();
    page.bytes()[0]
}

fn appended_bytes_replace_the_zeros_of_a_cached_page(room: &mut Room) {
    let path = room.directory().join("log");
    // Only the appends of a descriptor that can be mapped go through the page cache.
    for reads in [false, true] {
        let append = |line| File::options().read(reads).append(true).open(&path).unwrap().write_all(line).unwrap();
        fs::write(&path, "a\n").unwrap();
        let (mut reader, mut seen) = (File::open(&path).unwrap(), String::new());
        reader.read_to_string(&mut seen).unwrap();
        append(b"b\n");
        reader.read_to_string(&mut seen).unwrap();
        assert_eq!(seen, "a\nb\n");
        drop(reader);
        // The second read sets no access time, so that the next open keeps the page.
        (0..2).for_each(|_| assert_eq!(fs::read_to_string(&path).unwrap(), seen));
        append(b"c\n");
        assert_eq!(fs::read_to_string(&path).unwrap(), "a\nb\nc\n");
    }
}

fn a_direct_overwrite_replaces_cached_and_mapped_pages(room: &mut Room) {
    let path = room.directory().join("file");
    fs::write(&path, [0; PAGE]).unwrap();
    let (cached, direct) = (open(&path), open_with(&path, libc::O_DIRECT));
    let mut map = Mapping::new(&cached, PAGE, true).unwrap();
    for round in 1..4 {
        assert_eq!([first_byte(&cached), map.bytes()[0]], [round - 1; 2]);
        write_page(&direct, round);
    }
}

fn direct_transfers_follow_stores_through_a_mapping(room: &mut Room) {
    let path = room.directory().join("file");
    fs::write(&path, [0; PAGE]).unwrap();
    let (cached, direct) = (open(&path), open_with(&path, libc::O_DIRECT));
    let mut map = Mapping::new(&cached, PAGE, true).unwrap();
    map.bytes()[0] = 1;
    assert_eq!(first_byte(&direct), 1, "the read missed a dirty page");
    map.bytes()[0] = 2;
    write_page(&direct, 3);
    map.sync().unwrap();
    assert_eq!([map.bytes()[0], first_byte(&direct)], [3; 2], "a dirty page overwrote the later write");
}

/// The first byte of a file through a read-only shared mapping, or the error of mmap(2).
fn mapped_byte(file: &File) -> Result<u8, i32> {
    // SAFETY: a new mapping at an address of the kernel's choice overlaps nothing.
    let address =
        unsafe { libc::mmap(std::ptr::null_mut(), PAGE, libc::PROT_READ, libc::MAP_SHARED, file.as_raw_fd(), 0) };
    if address == libc::MAP_FAILED {
        return Err(nix::errno::Errno::last_raw());
    }
    // SAFETY: the file is not empty, and the mapping is not used afterwards.
    unsafe {
        let byte = address.cast::<u8>().read_volatile();
        libc::munmap(address, PAGE);
        Ok(byte)
    }
}

fn read_only_descriptors_and_those_of_the_first_writing_mount_can_be_mapped(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let (here, there, limited) = (one.join("file"), two.join("file"), Err(libc::ENODEV));
    let writer = open(&here);
    write_page(&writer, 7);
    for (flags, wanted) in [(libc::O_APPEND, Ok(7)), (libc::O_DIRECT, limited)] {
        assert_eq!(mapped_byte(&open_with(&here, flags)), wanted);
        assert_eq!(mapped_byte(&File::options().read(true).custom_flags(flags).open(&here).unwrap()), Ok(7));
    }
    assert_eq!(mapped_byte(&open(&there)), limited, "another mount is writing");
    let reader = File::open(&there).unwrap();
    for byte in [8, 9] {
        write_page(&writer, byte);
        assert_eq!((mapped_byte(&reader), first_byte(&reader)), (Ok(byte), byte));
    }
    fs::write(two.join("other"), [5; PAGE]).unwrap();
    let reader = File::open(two.join("other")).unwrap();
    // The leader hears of the other mount's close a moment after it.
    let mut map = None;
    for_state("a file that another mount only reads can be mapped", seconds(30), || {
        map = Mapping::new(&open(&one.join("other")), PAGE, true).ok();
        map.is_some()
    });
    let mut map = map.unwrap();
    map.bytes()[0] = 6;
    map.sync().unwrap();
    assert_eq!(first_byte(&reader), 6);
}

/// Parity is computed only for a chunk of several data shards.
fn a_wide_stripe_is_written_and_read_back(room: &mut Room) {
    let (one, two, _second) = room.directory_twice();
    let bytes = Random::new(1).bytes(2_000_000);
    write_synced(&one.join("file"), &bytes).unwrap();
    assert!(read_uncached(&two.join("file")).unwrap() == bytes);
}

fn tail_follows_a_log_and_cp_copies_a_tree(room: &mut Room) {
    let script = r#"
        echo 0 > log
        coproc tail -f -s 0.05 log
        for number in $(seq 0 10); do
            read -r -t 30 line <&"${COPROC[0]}" || true
            test "$line" = "$number" || { echo "line $number is '$line'" >&2; kill $!; exit 1; }
            echo $((number + 1)) >> log
        done
        kill $!
        mkdir -p "$LOCAL/tree/below"
        for number in $(seq 10); do seq $((number * 700)) > "$LOCAL/tree/below/$number"; done
        ln -s below/1 "$LOCAL/tree/link"; ln "$LOCAL/tree/below/2" "$LOCAL/tree/same"; chown 7:8 "$LOCAL/tree/same"
        cp -a "$LOCAL/tree" first; cp -a first second
        list() { cd "$1"; find . -printf '%p %M %U:%G %n %l %T@\n' | sort; }
        diff -r "$LOCAL/tree" second
        diff <(list "$LOCAL/tree") <(list second)"#;
    Run::shell(script).env("LOCAL", room.local_directory()).within(&room.directory()).ok();
}

fn a_short_fsx_reads_what_it_wrote(room: &mut Room) {
    let fsx = r#"PATH=$PATH:${CARGO_HOME:-~/.cargo}/bin; fsx -S 1 -N 150 -P "$LOCAL" file"#;
    Run::shell(fsx).env("LOCAL", room.local_directory()).within(&room.directory()).ok();
}
