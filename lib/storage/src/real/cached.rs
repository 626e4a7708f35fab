//! Reads from the page cache that start no I/O. Starting it can block: on a full device queue, or to read an extent tree.
//!
//! On a miss, `RWF_NOWAIT` starts readahead in recent kernels. All of those have cachestat(2), which is asked first.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::sync::LazyLock;

use nix::fcntl::{FcntlArg, OFlag, fcntl};

/// The same on x86-64 and AArch64.
const SYS_CACHESTAT: libc::c_long = 451;
/// The first version with cachestat(2).
const CACHESTAT_LINUX: [u32; 2] = [6, 5];

static IS_OLDER_KERNEL: LazyLock<bool> = LazyLock::new(|| {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease");
    release.is_ok_and(|release| release.split('.').map_while(|part| part.parse::<u32>().ok()).lt(CACHESTAT_LINUX))
});

static PAGE_BYTES: LazyLock<u64> = LazyLock::new(|| {
    // SAFETY: sysconf takes no pointer.
    let bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    bytes.cast_unsigned()
});

/// Keeps cache hits from continuing readahead and from writing the inode. Only the file's owner may do the latter.
pub(super) fn prepare(file: &File) {
    let _ = fcntl(file, FcntlArg::F_SETFL(OFlag::O_NOATIME));
    // SAFETY: the descriptor is open for as long as `file`; posix_fadvise touches no memory of ours.
    unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_RANDOM) };
}

/// Returns whether all of `into` was read.
pub(super) fn read(file: &File, offset: u64, into: &mut [u8]) -> bool {
    if !is_resident(file, offset, into.len() as u64).unwrap_or_else(|| *IS_OLDER_KERNEL) {
        return false;
    }
    let Ok(offset) = offset.try_into() else { return false };
    let vector = libc::iovec { iov_base: into.as_mut_ptr().cast(), iov_len: into.len() };
    // SAFETY: the descriptor is open for as long as `file`, and `vector` describes `into`, which is borrowed mutably.
    let read = unsafe { libc::preadv2(file.as_raw_fd(), &raw const vector, 1, offset, libc::RWF_NOWAIT) };
    usize::try_from(read) == Ok(into.len())
}

fn is_resident(file: &File, offset: u64, length_bytes: u64) -> Option<bool> {
    let (range, mut counts) = ([offset, length_bytes], [0_u64; 5]);
    // SAFETY: the arrays have the layouts of `cachestat_range` and `cachestat`, and outlive the call.
    let result = unsafe { libc::syscall(SYS_CACHESTAT, file.as_raw_fd(), range.as_ptr(), counts.as_mut_ptr(), 0) };
    (result == 0).then(|| counts[0] >= (offset + length_bytes).div_ceil(*PAGE_BYTES) - offset / *PAGE_BYTES)
}
