//! A mount's lock file and the sockets beside it.
//!
//! They are named after the device number. The kernel reuses that at once, while the previous owner may still flush and hold its own file.

use std::fs::{File, TryLockError};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use backon::BlockingRetryable;
use holdfast_common::Backoff;
use nix::unistd::{Uid, geteuid};

use holdfast_client_fuse::{Device, run_directory};

const KEEPER_EXTENSION: &str = "keeper";
/// A process that is frozen while it holds the guard must not block other mounts.
const GUARD_TIMEOUT: Duration = Duration::from_secs(5);

/// The lock file of a mount that this user made.
pub(super) fn lock_of(user: Uid, device: Device) -> PathBuf {
    run_directory(user).join(format!("mount-{device}"))
}

pub(super) fn socket_beside(lock: &Path) -> PathBuf {
    lock.with_extension("socket")
}

/// The keeper's control socket, which is removed with the lock.
pub(crate) fn keeper_socket(user: Uid, device: Device) -> PathBuf {
    lock_of(user, device).with_extension(KEEPER_EXTENSION)
}

/// The lock of a mount process. Without the permission to create it, the helper cannot wait.
pub(crate) struct Lock {
    path: PathBuf,
    file: File,
}

impl Lock {
    pub(crate) fn take(device: Device) -> Option<Self> {
        Self::take_at(lock_of(geteuid(), device))
    }

    fn take_at(path: PathBuf) -> Option<Self> {
        std::fs::create_dir_all(path.parent()?).ok()?;
        let _guard = guard(&path);
        remove(&path);
        let file = File::create_new(&path).ok()?;
        file.try_lock().ok()?;
        Some(Self { path, file })
    }

    /// Shares the lock of another process.
    pub(crate) fn adopt(device: Device, file: File) -> Self {
        Self { path: lock_of(geteuid(), device), file }
    }

    /// Binds the socket for flush requests.
    pub(crate) fn listener(&self) -> Option<UnixListener> {
        UnixListener::bind(socket_beside(&self.path)).ok()
    }

    /// Sets the error that the helper reports if the lock is released now. Empty means success.
    pub(crate) fn report(&self, error: &str) {
        let _ = self.file.write_all_at(error.as_bytes(), 0).and_then(|()| self.file.set_len(error.len() as u64));
    }
}

impl AsFd for Lock {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        let _guard = guard(&self.path);
        if self.file.metadata().is_ok_and(|own| own.nlink() > 0) {
            remove(&self.path);
        }
    }
}

/// Keeps other mounts from replacing files until the result is dropped. Any user could lock the directory itself.
fn guard(lock: &Path) -> Option<File> {
    let file = File::options().append(true).create(true).mode(0o600).open(lock.with_file_name(".guard")).ok()?;
    let attempt = || file.try_lock();
    let _ =
        attempt.retry(Backoff::LOCAL.within(GUARD_TIMEOUT)).when(|it| matches!(it, TryLockError::WouldBlock)).call();
    Some(file)
}

fn remove(lock: &Path) {
    let _ = std::fs::remove_file(socket_beside(lock));
    let _ = std::fs::remove_file(lock.with_extension(KEEPER_EXTENSION));
    let _ = std::fs::remove_file(lock);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ending_mount_leaves_the_files_of_the_next_one() {
        let directory = tempfile::tempdir().unwrap();
        let (path, start) = (directory.path().join("mount"), std::sync::Barrier::new(2));
        for _ in 0..2000 {
            let former = Lock::take_at(path.clone()).unwrap();
            let next = std::thread::scope(|scope| {
                scope.spawn(|| drop((start.wait(), former)));
                start.wait();
                Lock::take_at(path.clone()).unwrap()
            });
            assert!(path.exists());
            drop(next);
            assert!(!path.exists());
        }
    }
}
