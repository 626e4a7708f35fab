//! Inode numbers within snapshots: a 20-bit tag above the 44-bit live number. The tag is the low part of the snapshot's id.

use std::time::{Duration, UNIX_EPOCH};

use holdfast_common::InodeId;

use crate::origin::Origin;
use crate::volume::{NameCopies, Schedule, Snapshot};

/// The unlisted entry of a directory that leads to its snapshots.
pub const DIRECTORY_NAME: &[u8] = b".snapshots";
/// Starts the name of an unfinished clone, which bypasses the trash.
pub const CLONE_PREFIX: &str = ".holdfast-clone-";
/// The name of the hold that marks a directory while it is rolled back.
pub const ROLLBACK_HOLD: &str = "rollback";
/// The name of the hold that marks a directory while a backup is restored into it.
pub const RESTORE_HOLD: &str = "restore";
const LIVE_BITS: u32 = 44;
/// The tag of the `.snapshots` directories. Live inodes have tag 0.
pub const INDEX_TAG: u64 = u64::MAX >> LIVE_BITS;

/// The number of an inode within a snapshot, given by its id or tag.
#[must_use]
pub fn tagged(snapshot: u64, inode: InodeId) -> InodeId {
    InodeId(snapshot << LIVE_BITS | live(inode).0)
}

/// 0 for a live inode.
#[must_use]
pub fn tag_of(inode: InodeId) -> u64 {
    inode.0 >> LIVE_BITS
}

/// The number without its tag.
#[must_use]
pub fn live(inode: InodeId) -> InodeId {
    InodeId(inode.0 & !(u64::MAX << LIVE_BITS))
}

/// Checks the name of a new snapshot or schedule. Tables limit its length, but accept control characters, which stored names may have.
///
/// # Errors
/// The rule, for the user.
pub fn check_name(name: &str) -> Result<&str, &'static str> {
    let is_valid = !matches!(name, "" | "." | "..") && !name.contains(|it: char| it == '/' || it.is_control());
    is_valid.then_some(name).ok_or("the name must be a file name without '/' or control characters")
}

/// A Unix time as it appears in the names of snapshots: `YYYYMMDD-HHMMSS`, in UTC.
#[must_use]
pub fn timestamp(time_s: i64) -> String {
    let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(time_s.unsigned_abs()));
    time.to_string().replace(['-', ':', 'Z'], "").replace('T', "-")
}

impl Snapshot {
    /// Ascends in the order of creation, and is unique in its volume.
    #[must_use]
    pub fn order(&self) -> u64 {
        self.id.max(self.serial)
    }

    /// Whether a round of replication has removed its directory.
    #[must_use]
    pub fn is_detached(&self) -> bool {
        !self.former_path.is_empty()
    }

    /// Its top directory.
    #[must_use]
    pub fn root(&self) -> InodeId {
        tagged(self.id, InodeId(self.directory))
    }
}

impl NameCopies {
    /// Bounds the time for which one entry keeps the table busy.
    pub const NAMES_MAX: usize = 128;
}

impl Schedule {
    /// The origin of its snapshots.
    #[must_use]
    pub fn origin(&self) -> String {
        Origin::Schedule(&self.name).to_string()
    }

    /// The request for its snapshot at this time.
    #[must_use]
    pub fn snapshot_at(&self, time_ns: i64) -> Snapshot {
        let name = format!("{}-{}", self.name, timestamp(time_ns / 1_000_000_000));
        Snapshot { name, directory: self.directory, origin: self.origin(), ..Snapshot::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::check_name;

    #[test]
    fn a_new_name_is_a_printable_file_name() {
        for name in ["", ".", "..", "a/b", "a\nb", "\0", "\x1b[2J", "\u{9b}"] {
            assert!(check_name(name).is_err(), "{name:?}");
        }
        assert_eq!(check_name(".vor März"), Ok(".vor März"));
    }
}
