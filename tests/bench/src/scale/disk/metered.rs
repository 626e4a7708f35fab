//! A real directory that counts what a rotating disk without any cache would have to do.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use holdfast_storage::descriptors::Descriptors;
use holdfast_storage::{Directory, DiskFile, FileSystemSpace, RealDirectory};

const DESCRIPTORS_MAX: usize = 256;
const NAMES_PER_BLOCK: u64 = 64;
/// Checkpoints are transferred in pieces of this size. The heap is sampled at the 1st, 2nd, 4th and so on, because a
/// sample takes longer than a piece.
const SAMPLED_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) opens: u64,
    pub(crate) reads: u64,
    pub(crate) seeks: u64,
    pub(crate) bytes: u64,
    pub(crate) heap_bytes_max: u64,
    pieces: u64,
    /// The file and the offset at which the last transfer ended.
    head: (u64, u64),
}

#[derive(Default)]
struct Meter {
    counts: Mutex<Counts>,
    files_count: AtomicU64,
}

impl Meter {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn seek(&self, count: u64) {
        let mut counts = self.counts();
        counts.seeks += count;
        counts.head = (u64::MAX, 0);
    }

    fn transfer(&self, file: u64, offset: u64, bytes: usize) {
        let counts = &mut *self.counts();
        counts.seeks += u64::from(counts.head != (file, offset));
        counts.head = (file, offset + bytes as u64);
        counts.bytes += bytes as u64;
        counts.pieces += u64::from(bytes >= SAMPLED_BYTES);
        if bytes >= SAMPLED_BYTES && counts.pieces.is_power_of_two() {
            counts.heap_bytes_max = counts.heap_bytes_max.max(heap_bytes());
        }
    }
}

/// Bytes that this process has allocated, with the allocator's headers.
pub(super) fn heap_bytes() -> u64 {
    // SAFETY: mallinfo2 takes no arguments, and locks each arena that it reads.
    let info = unsafe { libc::mallinfo2() };
    (info.uordblks + info.hblkhd) as u64
}

pub(crate) struct Metered {
    inner: RealDirectory,
    meter: Arc<Meter>,
}

impl Metered {
    /// Creates the directory.
    pub(crate) fn new(path: &Path) -> io::Result<Arc<Self>> {
        std::fs::create_dir(path)?;
        let inner = RealDirectory::with_descriptors(path, Descriptors::new(DESCRIPTORS_MAX));
        Ok(Arc::new(Self { inner, meter: Arc::default() }))
    }

    /// The counts since the last call.
    pub(crate) fn take(&self) -> Counts {
        std::mem::take(&mut *self.meter.counts())
    }

    /// One seek for the inode, and one for its extents.
    fn opened(&self, inner: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        self.meter.seek(2);
        self.meter.counts().opens += 1;
        Arc::new(File { inner, number: self.meter.files_count.fetch_add(1, Relaxed), meter: self.meter.clone() })
    }
}

struct File {
    inner: Arc<dyn DiskFile>,
    number: u64,
    meter: Arc<Meter>,
}

impl Directory for Metered {
    fn list(&self) -> io::Result<Vec<String>> {
        self.inner.list().inspect(|names| self.meter.seek(1 + names.len() as u64 / NAMES_PER_BLOCK))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.opened(self.inner.create(name)?))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.opened(self.inner.open(name)?))
    }

    fn sync_names(&self) -> io::Result<()> {
        self.meter.seek(2);
        self.inner.sync_names()
    }

    fn is_missing(&self, name: &str) -> bool {
        self.inner.is_missing(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.inner.remove(name)
    }

    fn make_directory(&self, name: &str) -> io::Result<()> {
        self.inner.make_directory(name)
    }

    fn directory(&self, name: &str) -> io::Result<Arc<dyn Directory>> {
        self.inner.directory(name)
    }

    fn space(&self) -> io::Result<FileSystemSpace> {
        self.inner.space()
    }

    fn identity(&self) -> io::Result<(u64, u64)> {
        self.inner.identity()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.inner.path(name)
    }
}

impl DiskFile for File {
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.meter.counts().reads += 1;
        self.meter.transfer(self.number, offset, into.len());
        self.inner.read_at(offset, into)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.meter.transfer(self.number, offset, bytes.len());
        self.inner.write_at(offset, bytes)
    }

    fn write_direct(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_at(offset, bytes)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.meter.seek(2);
        self.inner.sync_data()
    }

    fn length_bytes(&self) -> io::Result<u64> {
        self.inner.length_bytes()
    }

    fn set_length(&self, bytes: u64) -> io::Result<()> {
        self.inner.set_length(bytes)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.inner.allocate(bytes)
    }

    fn occupied_bytes(&self) -> io::Result<u64> {
        self.inner.occupied_bytes()
    }

    fn punch(&self, offset: u64, length_bytes: u64) -> io::Result<()> {
        self.inner.punch(offset, length_bytes)
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        self.inner.next_data(offset)
    }
}
