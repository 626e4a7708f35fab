//! A file that is mapped as shared memory.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::atomic::AtomicU64;

pub(super) struct Mapping {
    start: *mut libc::c_void,
    length_bytes: usize,
}

// SAFETY: a mapping belongs to no thread.
unsafe impl Send for Mapping {}
// SAFETY: the memory is only accessed as atomics.
unsafe impl Sync for Mapping {}

impl Mapping {
    /// Extends the file if it is shorter. Nobody may truncate it afterwards.
    pub(super) fn new(file: &File, words_count: usize) -> io::Result<Self> {
        let length_bytes = words_count * size_of::<AtomicU64>();
        if file.metadata()?.len() < length_bytes as u64 {
            file.set_len(length_bytes as u64)?;
        }
        let access = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: the kernel chooses the address, so no existing memory is replaced.
        let start =
            unsafe { libc::mmap(std::ptr::null_mut(), length_bytes, access, libc::MAP_SHARED, file.as_raw_fd(), 0) };
        if start == libc::MAP_FAILED { Err(io::Error::last_os_error()) } else { Ok(Self { start, length_bytes }) }
    }
}

impl AsRef<[AtomicU64]> for Mapping {
    fn as_ref(&self) -> &[AtomicU64] {
        // SAFETY: the range is page-aligned and stays mapped as long as `self`, and every bit pattern is a valid atomic.
        unsafe { std::slice::from_raw_parts(self.start.cast(), self.length_bytes / size_of::<AtomicU64>()) }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: the range came from mmap, and no reference into it outlives `self`.
        unsafe { libc::munmap(self.start, self.length_bytes) };
    }
}
