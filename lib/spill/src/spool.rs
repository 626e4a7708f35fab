//! Bytes that move from memory to an unnamed file when they exceed a limit.

use parking_lot::Mutex;
use redb::StorageBackend;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::Path;
use tempfile::SpooledTempFile;

#[derive(Debug)]
pub(crate) struct Spool(Mutex<SpooledTempFile>);

impl Spool {
    pub(crate) fn new(directory: &Path, memory_bytes: usize) -> Self {
        Self(Mutex::new(SpooledTempFile::new_in(memory_bytes, directory)))
    }
}

impl StorageBackend for Spool {
    fn len(&self) -> io::Result<u64> {
        self.0.lock().seek(SeekFrom::End(0))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let mut file = self.0.lock();
        file.seek(SeekFrom::Start(offset))?;
        file.read_exact(out)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.0.lock().set_len(length)
    }

    /// Nothing outlives the process.
    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut file = self.0.lock();
        file.seek(SeekFrom::Start(offset))?;
        file.write_all(data)
    }
}
