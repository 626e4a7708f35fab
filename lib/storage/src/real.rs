//! Files of the operating system. Direct writes use a second descriptor with O_DIRECT (R31), opened when it is needed, where
//! the file system accepts it.

mod btrfs;
mod cached;

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice, Seek, SeekFrom};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::time::TimeSpec;
use nix::unistd::{AccessFlags, Whence, access, lseek};

use self::btrfs::Btrfs;
use crate::BLOCK_BYTES;
use crate::descriptors::{Descriptors, Slots};
use crate::seam::concatenated;
use crate::{Directory, DiskFile, FileSystemSpace, IoMonitor, PendingRead, durable};

/// A directory of the operating system.
#[derive(Debug)]
pub struct RealDirectory {
    path: PathBuf,
    descriptors: Arc<Descriptors>,
    /// Open from the start where it can be, so that syncing names needs no descriptor when there is none left.
    handle: OnceLock<File>,
    /// Looked up at its first use.
    btrfs: OnceLock<Option<Btrfs>>,
    monitor: Arc<IoMonitor>,
}

impl RealDirectory {
    /// The directory at `path`, which exists. Its files stay open as long as their handles live.
    #[must_use]
    pub fn new(path: &Path) -> Self {
        Self::with_descriptors(path, Descriptors::new(usize::MAX))
    }

    /// The directory at `path`, which exists, whose files share bounded descriptors. A file that has been given another name
    /// while its handle lives cannot be opened again through it.
    #[must_use]
    pub fn with_descriptors(path: &Path, descriptors: Arc<Descriptors>) -> Self {
        let handle = File::open(path).map(OnceLock::from).unwrap_or_default();
        Self { path: path.to_owned(), descriptors, handle, btrfs: OnceLock::new(), monitor: Arc::default() }
    }

    /// The operations in flight on this directory and its open files. Reading or replacing a whole file is not among them,
    /// because its duration depends on the file's size.
    #[must_use]
    pub fn monitor(&self) -> &Arc<IoMonitor> {
        &self.monitor
    }

    /// Updates the directory's timestamps durably. That needs no free space, and blocks on a frozen file system or a hung device.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn probe(&self) -> io::Result<()> {
        let _pending = self.monitor.begin_sync();
        // A write error is reported once to each descriptor, and `handle` must not miss it.
        let directory = self.check_in_place().and_then(|()| File::open(&self.path))?;
        nix::sys::stat::futimens(&directory, &TimeSpec::UTIME_NOW, &TimeSpec::UTIME_NOW)?;
        directory.sync_all()
    }

    /// Fails with ESTALE if the path now leads elsewhere. After an unmount, new files would land on the parent file system.
    fn check_in_place(&self) -> io::Result<()> {
        let Some(opened) = self.handle.get().map(File::metadata).transpose()? else { return Ok(()) };
        let is_in_place = (opened.dev(), opened.ino()) == self.identity()?;
        if is_in_place { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::ESTALE)) }
    }

    fn btrfs(&self) -> Option<(&Btrfs, &File)> {
        let handle = self.handle.get()?;
        Some((self.btrfs.get_or_init(|| Btrfs::of(handle)).as_ref()?, handle))
    }

    fn statvfs(&self) -> io::Result<FileSystemSpace> {
        let stat = nix::sys::statvfs::statvfs(&self.path)?;
        Ok(FileSystemSpace {
            total_bytes: stat.blocks().saturating_mul(stat.fragment_size()),
            available_bytes: stat.blocks_available().saturating_mul(stat.fragment_size()),
            file_system: std::fs::metadata(&self.path)?.dev(),
        })
    }

    fn file(&self, name: &str, options: &OpenOptions) -> io::Result<Arc<dyn DiskFile>> {
        let _pending = self.monitor.begin();
        let (path, slots) = (self.path.join(name), Arc::<Slots>::default());
        let first = self.descriptors.get(&slots, &slots.buffered, || options.open(&path))?;
        let metadata = first.metadata()?;
        let identity = (metadata.dev(), metadata.ino());
        let (descriptors, monitor) = (self.descriptors.clone(), self.monitor.clone());
        Ok(Arc::new(RealFile {
            path,
            identity,
            slots,
            descriptors,
            monitor,
            use_direct: AtomicBool::new(true),
            is_direct_wanted: AtomicBool::new(false),
            is_random: AtomicBool::new(false),
        }))
    }
}

impl Directory for RealDirectory {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(&self.path)? {
            names.extend(entry?.file_name().into_string());
        }
        Ok(names)
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.check_in_place()?;
        self.file(name, OpenOptions::new().read(true).write(true).create_new(true).mode(0o600))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.file(name, OpenOptions::new().read(true).write(true))
    }

    fn is_missing(&self, name: &str) -> bool {
        // No stat(2), see `length_bytes`.
        access(&self.path.join(name), AccessFlags::F_OK) == Err(Errno::ENOENT)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let _pending = self.monitor.begin();
        std::fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let _pending = self.monitor.begin();
        std::fs::remove_file(self.path.join(name))
    }

    fn sync_names(&self) -> io::Result<()> {
        let _pending = self.monitor.begin_sync();
        if self.handle.get().is_none() {
            // Another thread may have been first.
            let _ = self.handle.set(File::open(&self.path)?);
        }
        self.handle.get().ok_or(io::ErrorKind::NotFound)?.sync_all()
    }

    fn make_directory(&self, name: &str) -> io::Result<()> {
        let path = self.path.join(name);
        // mkdir of what is there may say EROFS or EACCES instead of EEXIST.
        if path.is_dir() { Err(io::ErrorKind::AlreadyExists.into()) } else { std::fs::create_dir(path) }
    }

    fn directory(&self, name: &str) -> io::Result<Arc<dyn Directory>> {
        let path = self.path.join(name);
        if !std::fs::metadata(&path)?.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        Ok(Arc::new(Self::with_descriptors(&path, self.descriptors.clone())))
    }

    fn space(&self) -> io::Result<FileSystemSpace> {
        let _pending = self.monitor.begin();
        match self.btrfs() {
            Some((btrfs, handle)) => btrfs.space(handle, || self.statvfs()),
            None => self.statvfs(),
        }
    }

    fn frees_whole_writes(&self) -> bool {
        self.btrfs().is_some()
    }

    fn identity(&self) -> io::Result<(u64, u64)> {
        let metadata = std::fs::metadata(&self.path)?;
        Ok((metadata.dev(), metadata.ino()))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        std::fs::read(self.path.join(name))
    }

    /// As the trait says, and readable by its owner only.
    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.check_in_place()?;
        durable::replace_file(&self.path.join(name), bytes)
    }
}

struct RealFile {
    path: PathBuf,
    /// Device and inode at the first opening: a path that leads elsewhere later must not be taken for this file.
    identity: (u64, u64),
    slots: Arc<Slots>,
    descriptors: Arc<Descriptors>,
    monitor: Arc<IoMonitor>,
    /// Cleared when the file system refuses O_DIRECT.
    use_direct: AtomicBool,
    /// An asynchronous read found the direct descriptor closed.
    is_direct_wanted: AtomicBool,
    is_random: AtomicBool,
}

impl RealFile {
    fn reopen(&self, flags: i32) -> io::Result<File> {
        let file = OpenOptions::new().read(true).write(true).custom_flags(flags).open(&self.path)?;
        let metadata = file.metadata()?;
        if (metadata.dev(), metadata.ino()) == self.identity {
            Ok(file)
        } else {
            Err(io::Error::from_raw_os_error(libc::ESTALE))
        }
    }

    fn buffered(&self) -> io::Result<Arc<File>> {
        self.descriptors.get(&self.slots, &self.slots.buffered, || {
            let file = self.reopen(0)?;
            if self.is_random.load(Ordering::Relaxed) {
                cached::prepare(&file);
            }
            Ok(file)
        })
    }

    /// The descriptor for direct reads and writes; none where they are not possible.
    fn direct(&self) -> io::Result<Option<Arc<File>>> {
        if !self.use_direct.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let direct = self.descriptors.get(&self.slots, &self.slots.direct, || self.reopen(libc::O_DIRECT));
        match direct {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                self.use_direct.store(false, Ordering::Relaxed);
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    /// posix_fadvise(2). It is only advice, so a failure is ignored.
    fn advise(&self, offset: u64, length_bytes: u64, advice: i32) {
        if let (Ok(file), Ok(offset), Ok(length_bytes)) = (self.buffered(), offset.try_into(), length_bytes.try_into())
        {
            // SAFETY: the descriptor is open for as long as `file`; posix_fadvise touches no memory of ours.
            unsafe { libc::posix_fadvise(file.as_raw_fd(), offset, length_bytes, advice) };
        }
    }

    /// The buffered descriptor, held open until the next sync has succeeded.
    fn to_change(&self) -> io::Result<Arc<File>> {
        let file = self.buffered()?;
        self.slots.begin_write();
        Ok(file)
    }
}

impl Drop for RealFile {
    fn drop(&mut self) {
        self.descriptors.forget(&self.slots);
    }
}

impl DiskFile for RealFile {
    fn length_bytes(&self) -> io::Result<u64> {
        // No stat(2): after it, Linux gives the next write a fine time stamp, and its sync may have to write the inode too.
        (&*self.buffered()?).seek(SeekFrom::End(0))
    }

    fn set_length(&self, bytes: u64) -> io::Result<()> {
        let _pending = self.monitor.begin();
        self.to_change()?.set_len(bytes)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let file = self.to_change()?;
        allocate(&file, FallocateFlags::empty(), 0, bytes)
    }

    fn occupied_bytes(&self) -> io::Result<u64> {
        Ok(self.buffered()?.metadata()?.blocks() * 512)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let _pending = self.monitor.begin();
        let file = self.buffered()?;
        if self.is_direct_wanted.swap(false, Ordering::Relaxed) {
            let _ = self.direct();
        }
        let mut done = 0;
        while done < into.len() {
            match file.read_at(&mut into[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn read_cached(&self, offset: u64, into: &mut [u8]) -> bool {
        self.descriptors.peek(&self.slots.buffered).is_some_and(|file| cached::read(&file, offset, into))
    }

    fn expect_random_reads(&self) {
        self.is_random.store(true, Ordering::Relaxed);
        if let Ok(file) = self.buffered() {
            cached::prepare(&file);
        }
    }

    fn begin_read(&self, is_direct: bool) -> Option<PendingRead> {
        let is_direct = is_direct && self.use_direct.load(Ordering::Relaxed);
        let file = self.descriptors.peek(if is_direct { &self.slots.direct } else { &self.slots.buffered });
        if is_direct && file.is_none() {
            self.is_direct_wanted.store(true, Ordering::Relaxed);
        }
        file.map(|file| self.monitor.begin_read(file))
    }

    fn read_direct(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let _pending = self.monitor.begin();
        // The buffered descriptor may be open where another cannot be had: the file was removed, or descriptors are short.
        let Ok(Some(direct)) = self.direct() else { return self.read_exact_at(offset, into) };
        match direct.read_exact_at(into, offset) {
            // Also behind a short read of a file that was cut, which says nothing of the file system.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => self.read_exact_at(offset, into),
            result => result,
        }
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let _pending = self.monitor.begin();
        self.to_change()?.write_all_at(bytes, offset)
    }

    fn write_direct(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let _pending = self.monitor.begin();
        let direct = self.direct()?;
        // The sync goes through the buffered descriptor, which must be open from before the write on.
        let buffered = self.to_change()?;
        if let Some(direct) = direct {
            match direct.write_all_at(bytes, offset) {
                Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                    self.use_direct.store(false, Ordering::Relaxed);
                }
                result => return result,
            }
        }
        buffered.write_all_at(bytes, offset)
    }

    fn write_gathered(&self, offset: u64, pieces: &[IoSlice<'_>]) -> io::Result<()> {
        let _pending = self.monitor.begin();
        if pieces.iter().all(|piece| ((piece.as_ptr().addr() | piece.len()) as u64).is_multiple_of(BLOCK_BYTES)) {
            let (direct, buffered) = (self.direct()?, self.to_change()?);
            let length_bytes: usize = pieces.iter().map(|piece| piece.len()).sum();
            match nix::sys::uio::pwritev(direct.as_ref().unwrap_or(&buffered), pieces, offset.cast_signed()) {
                Ok(written) if written == length_bytes => return Ok(()),
                // The plain write finds the reason, or does without O_DIRECT.
                Ok(_) | Err(Errno::EINVAL | Errno::EINTR) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        self.write_direct(offset, &concatenated(pieces))
    }

    fn sync_data(&self) -> io::Result<()> {
        let _pending = self.monitor.begin_sync();
        let mark = self.slots.begin_sync();
        self.buffered()?.sync_data()?;
        self.slots.end_sync(mark);
        Ok(())
    }

    fn punch(&self, offset: u64, length_bytes: u64) -> io::Result<()> {
        let _pending = self.monitor.begin();
        let file = self.to_change()?;
        let mode = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        allocate(&file, mode, offset, length_bytes)
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        let from = i64::try_from(offset).map_err(|_| io::Error::from_raw_os_error(libc::EFBIG))?;
        let file = self.buffered()?;
        match lseek(&*file, from, Whence::SeekData) {
            Ok(found) => Ok(Some(found.cast_unsigned())),
            Err(Errno::ENXIO) => Ok(None),
            Err(Errno::EINVAL | Errno::EOPNOTSUPP) => Ok(Some(offset)),
            Err(errno) => Err(errno.into()),
        }
    }

    fn forget_cached(&self, offset: u64, length_bytes: u64) {
        // Of pages that are covered in part nothing is dropped.
        let (start, end) = (offset / BLOCK_BYTES * BLOCK_BYTES, (offset + length_bytes).next_multiple_of(BLOCK_BYTES));
        self.advise(start, end - start, libc::POSIX_FADV_DONTNEED);
    }

    fn prefetch(&self, offset: u64, length_bytes: u64) {
        self.advise(offset, length_bytes, libc::POSIX_FADV_WILLNEED);
    }
}

/// Calls fallocate in a mode after which the range reads as zeros.
fn allocate(file: &File, mode: FallocateFlags, offset: u64, length_bytes: u64) -> io::Result<()> {
    let signed = |n: u64| i64::try_from(n).map_err(|_| io::Error::from_raw_os_error(libc::EFBIG));
    match fallocate(file, mode, signed(offset)?, signed(length_bytes)?) {
        Err(Errno::EOPNOTSUPP) => zero(file, offset, length_bytes),
        result => Ok(result?),
    }
}

/// Writes zeros where there are no holes: they say the same to a reader, only the space stays.
fn zero(file: &File, offset: u64, length_bytes: u64) -> io::Result<()> {
    const ZEROS: [u8; 4096] = [0; 4096];
    let mut done = 0;
    while done < length_bytes {
        let step = usize::try_from(length_bytes - done).unwrap_or(ZEROS.len()).min(ZEROS.len());
        file.write_all_at(&ZEROS[..step], offset + done)?;
        done += step as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
