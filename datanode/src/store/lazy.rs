//! A file that is opened when it is first used. Opening each segment of a full disk at the start would take minutes of seeks.

use std::io;
use std::sync::{Arc, OnceLock};

use holdfast_storage::{Directory, DiskFile, PendingRead};

pub(super) struct LazyFile {
    directory: Arc<dyn Directory>,
    /// Of the directory at the start. Another disk that is mounted in its place has files of the same names.
    identity: (u64, u64),
    name: String,
    size_bytes: u64,
    file: OnceLock<Arc<dyn DiskFile>>,
}

impl LazyFile {
    pub(super) fn new(directory: Arc<dyn Directory>, identity: (u64, u64), name: String, size_bytes: u64) -> Self {
        Self { directory, identity, name, size_bytes, file: OnceLock::new() }
    }

    fn file(&self) -> io::Result<&Arc<dyn DiskFile>> {
        if let Some(file) = self.file.get() {
            return Ok(file);
        }
        let file = self.directory.open(&self.name);
        if self.directory.identity()? != self.identity {
            return Err(io::Error::from_raw_os_error(libc::ESTALE));
        }
        let file = file?;
        file.expect_random_reads();
        // Compaction cannot scan a truncated file.
        if file.length_bytes()? < self.size_bytes {
            let path = self.directory.path(&self.name);
            tracing::warn!(path = %path.display(), "a segment is shorter than its recorded size");
            file.set_length(self.size_bytes)?;
        }
        Ok(self.file.get_or_init(|| file))
    }
}

impl DiskFile for LazyFile {
    fn length_bytes(&self) -> io::Result<u64> {
        self.file()?.length_bytes()
    }

    fn set_length(&self, bytes: u64) -> io::Result<()> {
        self.file()?.set_length(bytes)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.file()?.allocate(bytes)
    }

    fn occupied_bytes(&self) -> io::Result<u64> {
        self.file()?.occupied_bytes()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.file()?.read_at(offset, into)
    }

    fn read_direct(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.file()?.read_direct(offset, into)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file()?.write_at(offset, bytes)
    }

    fn write_direct(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file()?.write_direct(offset, bytes)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file()?.sync_data()
    }

    fn punch(&self, offset: u64, length_bytes: u64) -> io::Result<()> {
        self.file()?.punch(offset, length_bytes)
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        self.file()?.next_data(offset)
    }

    fn forget_cached(&self, offset: u64, length_bytes: u64) {
        if let Ok(file) = self.file() {
            file.forget_cached(offset, length_bytes);
        }
    }

    fn prefetch(&self, offset: u64, length_bytes: u64) {
        if let Ok(file) = self.file() {
            file.prefetch(offset, length_bytes);
        }
    }

    fn begin_read(&self, is_direct: bool) -> Option<PendingRead> {
        self.file.get()?.begin_read(is_direct)
    }

    fn read_cached(&self, offset: u64, into: &mut [u8]) -> bool {
        self.file.get().is_some_and(|file| file.read_cached(offset, into))
    }
}
