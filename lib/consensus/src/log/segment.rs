//! Making segments ready ahead of their use: filled with zeros or recycled (R31), headed, synced, and only then named.
//!
//! A file named as a segment therefore always has a valid header; one without is damage, never a crash.

use std::io;
use std::sync::Arc;

use super::batch::SegmentHeader;
use super::record::NUMBER_MAX;
use holdfast_storage::{Directory, DiskFile, is_no_space, is_out_of_descriptors};

/// Name of a file that is no segment yet.
pub(super) const PREPARING: &str = "preparing.tmp";
/// Zeros that one write takes. The page cache keeps them in folios of that length, and each later sync looks through a whole folio.
const ZEROS_BYTES: usize = 64 << 10;
/// Zeros that one sync takes. The log's own syncs wait behind them on the disk, for tens of milliseconds behind a whole segment.
const ZEROS_SYNCED_BYTES: usize = 8 * ZEROS_BYTES;

/// The file name of a segment.
pub(crate) fn name(segment: u64) -> String {
    format!("{segment:016x}.log")
}

/// The segment a file name stands for.
pub(crate) fn parse_name(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".log").filter(|digits| digits.len() == 16)?;
    u64::from_str_radix(digits, 16).ok().filter(|segment| *segment <= NUMBER_MAX)
}

/// A segment to make.
#[derive(Debug)]
pub(crate) struct Preparation {
    pub(crate) header: SegmentHeader,
    pub(crate) bytes: u32,
    /// A file of the same size that is used again: an obsolete segment, or a spare.
    pub(crate) reused: Option<String>,
}

/// A segment that was not made.
#[derive(Debug)]
pub(crate) struct Unprepared {
    pub(crate) error: io::Error,
    /// The file that was to be used again, if there was no descriptor or space for that and nothing has happened to it.
    pub(crate) untouched: Option<String>,
}

impl From<io::Error> for Unprepared {
    fn from(error: io::Error) -> Self {
        Self { error, untouched: None }
    }
}

impl Preparation {
    /// Makes it; it is there after a crash once this has returned. An error that [passes](is_passing) only says what is missing.
    pub(crate) fn run(&self, disk: &dyn Directory) -> Result<Arc<dyn DiskFile>, Unprepared> {
        let file = match self.recycled(disk)? {
            Some(file) => file,
            None => self.filled(disk)?,
        };
        file.write_at(0, &self.header.encode())?;
        file.sync_data()?;
        disk.rename(PREPARING, &name(self.header.segment))?;
        disk.sync_names()?;
        Ok(file)
    }

    /// The file that is used again, as [`PREPARING`]. `None` if there is none, or somebody has removed it.
    fn recycled(&self, disk: &dyn Directory) -> Result<Option<Arc<dyn DiskFile>>, Unprepared> {
        let Some(reused) = &self.reused else { return Ok(None) };
        let untouched = |error| Unprepared { untouched: is_passing(&error).then(|| reused.clone()), error };
        // Opened first: without a descriptor it stays what it is.
        let file = match disk.open(reused) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(untouched(error)),
        };
        // Its name goes durably before its header changes: recovery calls a segment with a wrong header damaged.
        disk.rename(reused, PREPARING).map_err(untouched)?;
        disk.sync_names()?;
        // It may be obsolete because it was cut.
        if file.length_bytes()? < self.bytes.into() {
            file.set_length(self.bytes.into())?;
        }
        Ok(Some(file))
    }

    fn filled(&self, disk: &dyn Directory) -> io::Result<Arc<dyn DiskFile>> {
        let file = disk.create_empty(PREPARING)?;
        if let Err(error) = fill_with_zeros(&*file, self.bytes) {
            // A part of a segment must not take the last room of a full disk.
            disk.remove(PREPARING)?;
            return Err(error);
        }
        Ok(file)
    }
}

/// Overwrites a file with zeros, or fills it. The caller syncs the last ones, and removes the file after an error.
pub(super) fn fill_with_zeros(file: &dyn DiskFile, bytes: u32) -> io::Result<()> {
    let bytes = bytes as usize;
    let zeros = vec![0; ZEROS_BYTES.min(bytes)];
    let mut offset = 0_usize;
    while offset < bytes {
        if offset > 0 && offset.is_multiple_of(ZEROS_SYNCED_BYTES) {
            file.sync_data()?;
        }
        let n = zeros.len().min(bytes - offset);
        file.write_at(offset as u64, &zeros[..n])?;
        offset += n;
    }
    Ok(())
}

/// Whether an error says only that room or a file descriptor is missing, which passes: what met it is tried again. After a failed
/// sync that includes the writes, whose pages the kernel may have dropped.
pub(super) fn is_passing(error: &io::Error) -> bool {
    is_no_space(error) || is_out_of_descriptors(error)
}
