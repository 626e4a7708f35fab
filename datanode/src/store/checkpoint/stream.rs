//! Checksummed reading and writing of files that are too large to hold in memory. Both keep their first error for the end, so that
//! encoders and decoders need not handle any.

use std::io;

use holdfast_common::checksum::crc32c_append;
use holdfast_storage::DiskFile;

use crate::store::fields::Fields;
use crate::store::units::to_usize;

const PIECE_BYTES: usize = 1 << 20;
/// A longer sync would hold up the syncs of clients, and make the disk look hung.
const UNSYNCED_BYTES_MAX: u64 = 32 << 20;

/// The beginning of a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Prefix {
    pub(super) length_bytes: u64,
    pub(super) checksum: u32,
}

impl Prefix {
    /// All of a file but its last four bytes, which hold the checksum.
    pub(super) fn of_sealed(file: &dyn DiskFile) -> io::Result<Option<Self>> {
        let Some(length_bytes) = file.length_bytes()?.checked_sub(4) else { return Ok(None) };
        let mut checksum = [0; 4];
        file.read_exact_at(length_bytes, &mut checksum)?;
        Ok(Some(Self { length_bytes, checksum: u32::from_le_bytes(checksum) }))
    }

    fn extend(&mut self, bytes: &[u8]) {
        self.length_bytes += bytes.len() as u64;
        self.checksum = crc32c_append(self.checksum, bytes);
    }
}

pub(super) struct Sink<'a> {
    file: &'a dyn DiskFile,
    buffer: Vec<u8>,
    written: Prefix,
    synced_bytes: u64,
    outcome: io::Result<()>,
}

impl<'a> Sink<'a> {
    /// Continues a file after `written`.
    pub(super) fn new(file: &'a dyn DiskFile, written: Prefix) -> Self {
        Self { file, buffer: Vec::new(), written, synced_bytes: written.length_bytes, outcome: Ok(()) }
    }

    /// The buffer to append the next item to.
    pub(super) fn item(&mut self) -> &mut Vec<u8> {
        if self.buffer.len() >= PIECE_BYTES {
            self.flush(self.written.length_bytes - self.synced_bytes >= UNSYNCED_BYTES_MAX);
        }
        &mut self.buffer
    }

    fn flush(&mut self, syncs: bool) {
        if self.outcome.is_ok() {
            self.outcome = self.file.write_at(self.written.length_bytes, &self.buffer);
        }
        self.written.extend(&self.buffer);
        self.buffer.clear();
        if syncs && self.outcome.is_ok() {
            (self.outcome, self.synced_bytes) = (self.file.sync_data(), self.written.length_bytes);
        }
    }

    /// Appends the checksum of all bytes so far.
    pub(super) fn seal(&mut self) {
        let checksum = crc32c_append(self.written.checksum, &self.buffer);
        self.buffer.extend_from_slice(&checksum.to_le_bytes());
    }

    /// Makes everything durable.
    pub(super) fn finish(mut self) -> io::Result<Prefix> {
        self.flush(true);
        self.outcome?;
        Ok(self.written)
    }
}

/// Yields little-endian fields, which are unverified until [`Source::finish`].
pub(super) struct Source<'a> {
    file: &'a dyn DiskFile,
    expected: Prefix,
    read: Prefix,
    buffer: Vec<u8>,
    position: usize,
    outcome: io::Result<()>,
}

impl<'a> Source<'a> {
    pub(super) fn new(file: &'a dyn DiskFile, expected: Prefix) -> Self {
        Self { file, expected, read: Prefix::default(), buffer: Vec::new(), position: 0, outcome: Ok(()) }
    }

    fn refill(&mut self) -> Option<()> {
        let count = PIECE_BYTES.min(to_usize(self.expected.length_bytes - self.read.length_bytes));
        if count == 0 || self.outcome.is_err() {
            return None;
        }
        self.buffer.drain(..std::mem::take(&mut self.position));
        let kept = self.buffer.len();
        self.buffer.resize(kept + count, 0);
        self.outcome = self.file.read_exact_at(self.read.length_bytes, &mut self.buffer[kept..]);
        self.read.extend(&self.buffer[kept..]);
        self.outcome.is_ok().then_some(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.position == self.buffer.len() && self.read.length_bytes == self.expected.length_bytes
    }

    /// Whether all bytes were taken, and match their checksum.
    pub(super) fn finish(self) -> io::Result<bool> {
        let is_whole = self.is_empty() && self.read == self.expected;
        self.outcome.map(|()| is_whole)
    }

    /// Skips the remaining bytes, and finishes.
    pub(super) fn verify(mut self) -> io::Result<bool> {
        loop {
            self.position = self.buffer.len();
            if self.refill().is_none() {
                return self.finish();
            }
        }
    }
}

impl Fields for Source<'_> {
    fn take(&mut self, count: usize) -> Option<&[u8]> {
        while self.buffer.len() - self.position < count {
            self.refill()?;
        }
        self.position += count;
        Some(&self.buffer[self.position - count..self.position])
    }
}
