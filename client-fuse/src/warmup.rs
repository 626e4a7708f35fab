//! Both sides of the ioctl that loads a part of an open file into the mount's disk cache. Opening the file has checked the permissions.

mod steps;

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;

use bytes::Bytes;
use holdfast_cache::Status;
pub use holdfast_cache::Unavailable;
use holdfast_client::{Error, FileHandle, FileSystem};
use holdfast_common::InodeId;
use holdfast_common::limits::FILE_BYTES_MAX;
use holdfast_fuse::request::Control;

pub use self::steps::{Failure, files, load_all, open};

/// The request is an offset in the first word. The answer has the fields of [`Warmed`], or zeros without a cache.
type Words = [u64; 6];
pub(crate) const COMMAND: libc::Ioctl = libc::_IOWR::<Words>(b'h' as u32, 0xc0);
/// Bytes of a file that one call loads.
pub const STEP_BYTES: u32 = 4 << 20;

/// The outcome of one call.
#[derive(Clone, Copy, Debug)]
pub struct Warmed {
    /// The bytes that were not cached before.
    pub fetched_bytes: Result<u64, Unavailable>,
    /// The cache afterwards.
    pub status: Status,
}

/// Loads [`STEP_BYTES`] of a file on a Holdfast mount. Without an offset it loads nothing, and accepts a directory too.
/// Returns `None` if the mount has no disk cache.
///
/// # Errors
/// The data cannot be read.
pub fn warm(file: &File, offset: Option<u64>) -> io::Result<Option<Warmed>> {
    let mut words: Words = [offset.unwrap_or(u64::MAX), 0, 0, 0, 0, 0];
    // SAFETY: the command's number has the size of `words`, and the kernel accesses no more than that.
    match nix::Error::result(unsafe { libc::ioctl(file.as_raw_fd(), COMMAND, words.as_mut_ptr()) }) {
        // A mount of an earlier release.
        Err(nix::Error::ENOTTY) => return Ok(None),
        outcome => outcome?,
    };
    let [fetched_bytes, errno, capacity_bytes, used_bytes, clock, evicted_use] = words;
    let fetched_bytes =
        if errno == 0 { Ok(fetched_bytes) } else { Err(Unavailable(errno.try_into().unwrap_or(libc::EIO))) };
    let status = Status { capacity_bytes, used_bytes, clock, evicted_use };
    Ok((capacity_bytes > 0).then_some(Warmed { fetched_bytes, status }))
}

pub(crate) async fn serve(file_system: &FileSystem, inode: InodeId, request: Control) -> Result<Bytes, Error> {
    let (handle, offset) = (FileHandle(request.handle.0), request.input.first_chunk().copied().map(u64::from_ne_bytes));
    let fetched_bytes = match offset.filter(|offset| *offset < FILE_BYTES_MAX) {
        None => {
            file_system.begin_warmup();
            Ok(0)
        }
        // The handle of a directory may have the number of another user's file.
        Some(_) if file_system.open_file(handle)?.1.inode != inode => return Err(Error::BadHandle),
        Some(offset) => file_system.warm(handle, offset, STEP_BYTES).await?,
    };
    let errno = fetched_bytes.err().map_or(0, |reason| reason.0.unsigned_abs().into());
    let Status { capacity_bytes, used_bytes, clock, evicted_use } = file_system.disk_cache_status().unwrap_or_default();
    let words: Words = [fetched_bytes.unwrap_or(0), errno, capacity_bytes, used_bytes, clock, evicted_use];
    Ok(words.into_iter().flat_map(u64::to_ne_bytes).collect())
}
