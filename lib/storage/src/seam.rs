//! The two traits, and what their errors mean.

use std::io::{self, IoSlice, Read};
use std::path::PathBuf;
use std::sync::Arc;

use holdfast_common::Buffer;

use crate::PendingRead;

/// Alignment of a direct write: offset, length and memory (O_DIRECT on any disk we know).
pub const BLOCK_BYTES: u64 = 4096;
/// Bytes that a disk writes whole or not at all.
pub const SECTOR_BYTES: u64 = 512;

/// Space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileSystemSpace {
    /// Size in bytes, as statvfs(2) tells it.
    pub total_bytes: u64,
    /// Bytes this process may still allocate.
    pub available_bytes: u64,
    /// Device number (st_dev): directories that have the same one share its space.
    pub file_system: u64,
}

/// A directory. Names have no slashes.
pub trait Directory: Send + Sync + 'static {
    /// Names of its files and directories, in no order.
    ///
    /// # Errors
    /// Any I/O error.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Makes a file; one that is there is an error.
    ///
    /// # Errors
    /// `AlreadyExists`, or any I/O error.
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens a file that is there, to read and write.
    ///
    /// # Errors
    /// `NotFound`, or any I/O error.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Whether it is sure that no file has this name. Needs no descriptor.
    fn is_missing(&self, name: &str) -> bool;
    /// Gives a file another name, replacing what has it.
    ///
    /// # Errors
    /// Any I/O error.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    ///
    /// # Errors
    /// `NotFound`, or any I/O error.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes creations, renames and removals durable.
    ///
    /// # Errors
    /// Any I/O error. What is durable is then unknown for good, unless only space was lacking: then the call may be repeated.
    fn sync_names(&self) -> io::Result<()>;
    /// Makes a directory below; durable after [`Directory::sync_names`] of this one.
    ///
    /// # Errors
    /// `AlreadyExists`, or any I/O error.
    fn make_directory(&self, name: &str) -> io::Result<()>;
    /// A directory below, which is there.
    ///
    /// # Errors
    /// `NotFound`, or any I/O error.
    fn directory(&self, name: &str) -> io::Result<Arc<dyn Directory>>;
    /// Space of the file system.
    ///
    /// # Errors
    /// Any I/O error.
    fn space(&self) -> io::Result<FileSystemSpace>;
    /// Device and inode of what the directory's path leads to now.
    ///
    /// # Errors
    /// `NotFound` when the directory is gone, or any I/O error.
    fn identity(&self) -> io::Result<(u64, u64)>;
    /// Path of a name, for code that carries the file elsewhere.
    fn path(&self, name: &str) -> PathBuf;

    /// Whether a punch frees no space until all bytes of the same write are punched, as on Btrfs.
    fn frees_whole_writes(&self) -> bool {
        false
    }

    /// Makes a file, or empties the one that is there.
    ///
    /// # Errors
    /// Any I/O error.
    fn create_empty(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.discard(name)?;
        self.create(name)
    }

    /// Removes a file that nobody needs, if it is there.
    ///
    /// # Errors
    /// Any I/O error.
    fn discard(&self, name: &str) -> io::Result<()> {
        match self.remove(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// The whole content of a small file.
    ///
    /// # Errors
    /// `NotFound`, or any I/O error.
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let file = self.open(name)?;
        let length = usize::try_from(file.length_bytes()?).map_err(io::Error::other)?;
        let mut bytes = vec![0; length];
        let read = file.read_at(0, &mut bytes)?;
        bytes.truncate(read);
        Ok(bytes)
    }

    /// Replaces a small file as a whole; durable when it returns. A crash leaves the old content or the new one.
    ///
    /// # Errors
    /// Any I/O error. The old content stands unless the last step failed, the sync of the names: then either may.
    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let temporary = format!("{name}.tmp");
        let file = self.create_empty(&temporary)?;
        file.write_at(0, bytes)?;
        file.sync_data()?;
        self.rename(&temporary, name)?;
        self.sync_names()
    }
}

/// A file of a [`Directory`].
pub trait DiskFile: Send + Sync + 'static {
    /// Its length.
    ///
    /// # Errors
    /// Any I/O error.
    fn length_bytes(&self) -> io::Result<u64>;
    /// Sets its length; what is gained reads as zeros.
    ///
    /// # Errors
    /// Any I/O error.
    fn set_length(&self, bytes: u64) -> io::Result<()>;
    /// Gives an empty file a length and the blocks for it, so that later writes within it need no space; it reads as zeros.
    /// ZFS only sets the length: [`DiskFile::occupied_bytes`] tells.
    ///
    /// # Errors
    /// A full file system (see [`is_no_space`]), or any other I/O error; a part may be allocated then.
    fn allocate(&self, bytes: u64) -> io::Result<()>;
    /// Space that the file takes on the disk (`st_blocks`).
    ///
    /// # Errors
    /// Any I/O error.
    fn occupied_bytes(&self) -> io::Result<u64>;
    /// Turns off readahead and access times. Either could make [`Self::read_cached`] wait for the disk.
    fn expect_random_reads(&self) {}
    /// A descriptor for an asynchronous read, if one is open; otherwise [`Self::read_at`] opens it. Does not wait.
    /// With `is_direct`, the read must be aligned as for [`Self::read_direct`].
    fn begin_read(&self, _is_direct: bool) -> Option<PendingRead> {
        None
    }
    /// Fills `into` from the page cache, without waiting for the disk. Returns whether that was possible.
    fn read_cached(&self, offset: u64, into: &mut [u8]) -> bool {
        let _ = (offset, into);
        false
    }
    /// Reads until `into` is full or the file ends; says how much it read.
    ///
    /// # Errors
    /// Any I/O error.
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize>;
    /// Writes all of `bytes` through the page cache.
    ///
    /// # Errors
    /// Any I/O error; a part may be written then.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Writes past the page cache where the file system allows it. Offset, length and memory are aligned to
    /// [`BLOCK_BYTES`].
    ///
    /// # Errors
    /// Any I/O error; a part may be written then.
    fn write_direct(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// As [`Self::write_direct`], of consecutive pieces. They are copied unless each is aligned.
    ///
    /// # Errors
    /// Any I/O error; a part may be written then.
    fn write_gathered(&self, offset: u64, pieces: &[IoSlice<'_>]) -> io::Result<()> {
        self.write_direct(offset, &concatenated(pieces))
    }
    /// Makes everything written before it was called durable (fdatasync).
    ///
    /// # Errors
    /// Any I/O error. The kernel may have dropped the dirty pages then, also after ENOSPC, and would call the next sync a
    /// success. A later sync covers only what was written again.
    fn sync_data(&self) -> io::Result<()>;
    /// Gives the blocks of a range back; it reads as zeros. Durable after [`DiskFile::sync_data`].
    ///
    /// # Errors
    /// Any I/O error.
    fn punch(&self, offset: u64, length_bytes: u64) -> io::Result<()>;
    /// The first offset from `offset` on that may hold something other than zeros; `None` if there is none.
    ///
    /// # Errors
    /// Any I/O error.
    fn next_data(&self, offset: u64) -> io::Result<Option<u64>>;
    /// Has later reads of a range come from the disk, as far as the system can be asked for it. What was not synced stays.
    fn forget_cached(&self, _offset: u64, _length_bytes: u64) {}
    /// Asks the system to bring a range into the page cache, and does not wait for that.
    fn prefetch(&self, _offset: u64, _length_bytes: u64) {}

    /// Reads exactly `into`, past the page cache where the file system allows it. All is aligned as for [`Self::write_direct`].
    ///
    /// # Errors
    /// `UnexpectedEof` past the end, or any I/O error.
    fn read_direct(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(offset, into)
    }

    /// Reads exactly `into`.
    ///
    /// # Errors
    /// `UnexpectedEof` past the end, or any I/O error.
    fn read_exact_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        if self.read_at(offset, into)? == into.len() { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }
}

pub(crate) fn concatenated(pieces: &[IoSlice<'_>]) -> Buffer {
    let (mut buffer, mut start) = (Buffer::new(pieces.iter().map(|piece| piece.len()).sum()), 0);
    for piece in pieces {
        buffer[start..start + piece.len()].copy_from_slice(piece);
        start += piece.len();
    }
    buffer
}

/// Whether the file system is full, rather than broken.
#[must_use]
pub fn is_no_space(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT | libc::EFBIG))
}

/// Whether the process or the machine has no file descriptor left. Nothing was done then, and the disk is as good as before.
#[must_use]
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

/// Reads a file in order, from an offset on.
pub struct Cursor<'a> {
    file: &'a dyn DiskFile,
    offset: u64,
}

impl<'a> Cursor<'a> {
    /// From `offset` on.
    #[must_use]
    pub fn new(file: &'a dyn DiskFile, offset: u64) -> Self {
        Self { file, offset }
    }
}

impl Read for Cursor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.file.read_at(self.offset, buffer)?;
        self.offset += n as u64;
        Ok(n)
    }
}
