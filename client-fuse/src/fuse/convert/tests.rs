//! Flags against what the kernel's headers say.

use super::*;

fn opened_flags(flags: i32) -> OpenFlags {
    opened(FileHandle(1), flags).flags
}

#[test]
fn open_flags_become_what_the_file_allows() {
    let mode = |flags| open_mode(flags, false);
    assert_eq!(mode(libc::O_RDONLY), OpenMode { read: true, ..OpenMode::default() });
    assert_eq!(mode(libc::O_WRONLY), OpenMode { write: true, ..OpenMode::default() });
    assert_eq!(mode(libc::O_RDWR), OpenMode { read: true, write: true, ..OpenMode::default() });
    assert!(mode(libc::O_RDWR | libc::O_SYNC).sync && mode(libc::O_WRONLY | libc::O_DSYNC).sync);
    assert!(open_mode(libc::O_RDWR, true).sync);
}

#[test]
fn the_page_cache_is_used_without_o_direct_and_o_append_and_never_kept() {
    assert_eq!(opened_flags(libc::O_RDWR), OpenFlags::empty());
    assert_eq!(opened_flags(libc::O_RDWR | libc::O_DIRECT), OpenFlags::DIRECT_IO | OpenFlags::PARALLEL_DIRECT_WRITES);
}

#[test]
fn an_append_is_not_cached_and_its_offset_is_the_clients() {
    let (read, write) = (libc::O_RDONLY | libc::O_APPEND, libc::O_WRONLY | libc::O_APPEND);
    assert!(open_mode(write, false).append);
    assert_eq!(opened_flags(write), OpenFlags::DIRECT_IO);
    assert!(!opened_flags(read).contains(OpenFlags::DIRECT_IO));
    assert_eq!(write_at(7, write, false), WriteAt::End { believed: 7 });
    // fcntl(2) took the flag away, or a mapping's page is written back.
    assert_eq!(write_at(7, libc::O_WRONLY, false), WriteAt::Offset(7));
    assert_eq!(write_at(7, write, true), WriteAt::Mapped(7));
}

#[test]
fn rename_flags_that_are_not_known_are_refused() {
    let taken: Vec<u32> = (0..64).filter(|flags| rename_mode(*flags, Owner::ROOT).is_ok()).collect();
    assert_eq!(taken, [0, 1, 2, 4, 5]);
}

#[test]
fn fallocate_modes_that_a_volume_cannot_have_are_refused() {
    assert_eq!(fallocate_mode(0), Some(FallocateMode::Allocate { keep_size: false }));
    assert_eq!(fallocate_mode(1), Some(FallocateMode::Allocate { keep_size: true }));
    assert_eq!(fallocate_mode(2), None, "a hole that changes the size");
    assert_eq!(fallocate_mode(3), Some(FallocateMode::PunchHole));
    assert_eq!(fallocate_mode(0x10), Some(FallocateMode::ZeroRange { keep_size: false }));
    assert_eq!(fallocate_mode(0x11), Some(FallocateMode::ZeroRange { keep_size: true }));
    assert_eq!(fallocate_mode(libc::FALLOC_FL_COLLAPSE_RANGE), None);
    assert_eq!(fallocate_mode(libc::FALLOC_FL_INSERT_RANGE), None);
}
