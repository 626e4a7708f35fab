//! Keeps SQLite's WAL index on one mount at a time (decision 24).
//!
//! The index, the file `NAME-shm`, is shared memory. A reader maps it through a read-only descriptor, which nothing distinguishes
//! from that of any other reader. But each process that maps it first tests one byte for locks, and then holds a shared lock on it.

use super::Adapter;
use super::convert::errno;
use holdfast_client::{FileHandle, Lock};
use holdfast_common::InodeId;
use holdfast_fuse::{Errno, Result};

const SUFFIX: &[u8] = b"-shm";
/// `UNIX_SHM_DMS` in SQLite's `os_unix.c`.
const USERS_BYTE: u64 = 128;

fn is_on_users_byte(lock: Lock) -> bool {
    !lock.is_flock && (lock.first, lock.last) == (USERS_BYTE, USERS_BYTE)
}

impl Adapter {
    /// F_GETLK. SQLite reports its failure at once, but repeats a failed F_SETLK for ten seconds.
    pub(super) async fn test_lock(&self, lock: Lock) -> Result<Option<Lock>> {
        let held = self.file_system.test_lock(lock).await.map_err(errno)?;
        if is_on_users_byte(lock) && self.is_used_elsewhere(lock, held) {
            Box::pin(self.refuse_wal_index(InodeId(lock.inode))).await?;
        }
        Ok(held)
    }

    /// Follows a lock that was granted. Another mount may have taken the index since the test.
    pub(super) async fn confirm_lock(&self, lock: Lock) -> Result<()> {
        if !is_on_users_byte(lock) || lock.is_exclusive || self.is_named_like_index(InodeId(lock.inode)) == Some(false)
        {
            return Ok(());
        }
        // It finds the holder that came first.
        let tested = Box::pin(self.test_lock(Lock { is_exclusive: true, ..lock })).await;
        if tested.is_err() {
            self.file_system.unlock(lock).await.map_err(errno)?;
        }
        tested.map(drop)
    }

    /// A writer that could not map the file must not lock it either, or it would turn away the mount that can.
    fn is_used_elsewhere(&self, lock: Lock, held: Option<Lock>) -> bool {
        let (fs, file) = (&self.file_system, FileHandle(lock.handle));
        let must_have_right = !self.maps_direct_handles() && fs.open_file(file).is_ok_and(|(mode, _)| mode.write);
        held.is_some_and(|held| !fs.is_own_lock(held)) || (must_have_right && !fs.take_mapping_right(file))
    }

    fn is_named_like_index(&self, inode: InodeId) -> Option<bool> {
        self.file_system.opened_name(inode).map(|name| name.ends_with(SUFFIX))
    }

    /// Fails unless the file is known to be no WAL index.
    async fn refuse_wal_index(&self, inode: InodeId) -> Result<()> {
        let name = match self.file_system.opened_name(inode) {
            None => self.file_system.paths_below(self.root, &[inode]).await.remove(&inode).flatten(),
            name => name,
        };
        if name.as_ref().is_some_and(|name| !name.ends_with(SUFFIX)) {
            return Ok(());
        }
        let name = name.as_deref().map(String::from_utf8_lossy);
        tracing::warn!(
            inode = inode.0,
            file = name.as_deref(),
            "refusing a SQLite database in WAL mode that another mount is using; use it on one mount, or with a rollback journal"
        );
        Err(Errno::EIO)
    }
}
