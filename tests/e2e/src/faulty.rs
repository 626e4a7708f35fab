//! A disk that misbehaves from one moment on, on a machine without a device mapper.
//!
//! The processes under test run with `libholdfast_faulty.so` preloaded (the crate `tests/e2e/faulty`). It stands between them and the
//! kernel at the calls that datanodes make of their disks. As soon as a control file names a [`Fault`], calls below the disk's
//! directory meet it, and each that did is counted in another file. The product knows nothing of it.

use crate::preloaded;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Directory of the disk, absolute.
pub const DISK_VARIABLE: &str = "HOLDFAST_FAULTY_DISK";
/// Control file: it holds the word of a fault, or is not there.
pub const CONTROL_VARIABLE: &str = "HOLDFAST_FAULTY_CONTROL";
/// File that grows by a byte with every call that met the fault.
pub const MET_VARIABLE: &str = "HOLDFAST_FAULTY_MET";

/// Time that a slow disk takes for a call beyond what it needs.
pub const DELAY: Duration = Duration::from_millis(300);

/// Misbehaviour of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Reads answer EIO.
    Reads,
    /// Writes and syncs answer EIO.
    Writes,
    /// Reads, writes and syncs take [`DELAY`] longer.
    Slow,
    /// No byte is free: writes where there is nothing yet answer ENOSPC.
    Full,
}

impl Fault {
    const ALL: [Self; 4] = [Self::Reads, Self::Writes, Self::Slow, Self::Full];

    fn word(self) -> &'static str {
        match self {
            Self::Reads => "reads",
            Self::Writes => "writes",
            Self::Slow => "slow",
            Self::Full => "full",
        }
    }

    /// The fault of a control file with these bytes.
    #[must_use]
    pub fn named(bytes: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|fault| fault.word().as_bytes() == bytes)
    }
}

/// A disk that can be made to misbehave.
#[derive(Clone, Debug)]
pub struct FaultyDisk {
    directory: PathBuf,
    control: PathBuf,
    met: PathBuf,
}

impl FaultyDisk {
    /// The disk in a directory, healthy so far. What controls it is kept in another, which exists.
    #[must_use]
    pub fn new(directory: &Path, controls: &Path) -> Self {
        Self { directory: directory.to_owned(), control: controls.join("fault"), met: controls.join("met") }
    }

    /// Variables of the environment in which a process meets the disk.
    ///
    /// # Panics
    /// If the library was not built.
    #[must_use]
    pub fn environment(&self) -> [(&'static str, PathBuf); 4] {
        [
            ("LD_PRELOAD", preloaded::library("faulty")),
            (DISK_VARIABLE, self.directory.clone()),
            (CONTROL_VARIABLE, self.control.clone()),
            (MET_VARIABLE, self.met.clone()),
        ]
    }

    /// From now on it has this fault.
    ///
    /// # Panics
    /// If the control file cannot be written.
    pub fn turn(&self, fault: Fault) {
        fs::write(&self.control, fault.word()).expect("a control file can be written");
    }

    /// From now on it is healthy.
    ///
    /// # Panics
    /// If the control file cannot be written.
    pub fn end(&self) {
        fs::write(&self.control, "").expect("a control file can be written");
    }

    /// Calls that have met a fault so far.
    #[must_use]
    pub fn met(&self) -> u64 {
        fs::metadata(&self.met).map_or(0, |found| found.len())
    }
}
