//! `umount.fuse.holdfast`, the helper of umount(8): it returns when everything written so far is durable.
//!
//! A mount process holds a lock file for as long as it serves, and answers flush requests on a socket beside it. After the last
//! mount of the file system is gone, the helper waits for the lock and reads from the file what went wrong. While a bind mount or
//! another mount namespace keeps the file system, the process lives on, and the helper waits only for a flush.

pub(crate) mod flush;

use std::fs::File;
use std::io::Read as _;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use holdfast_client_fuse::{Device, MountEntry, mounted_volumes};
use nix::mount::MntFlags;
use nix::unistd::{Uid, geteuid};

use self::flush::{Client, Reply, SILENCE_MAX};
use crate::args::UmountArgs;
use crate::mountinfo;

const KEEPER_EXTENSION: &str = "keeper";
/// Flush requests to one mount. A worker that is replaced leaves its request unanswered.
const FLUSHES_MAX: usize = 8;
const PAUSE: Duration = Duration::from_millis(20);
const HANGS: &str = "the mount process does not respond; recent writes may not be durable yet";

/// The lock file of a mount that this user made.
fn lock_of(user: Uid, device: Device) -> PathBuf {
    let run = if user.is_root() { "/run".to_owned() } else { format!("/run/user/{user}") };
    format!("{run}/holdfast/mount-{device}").into()
}

fn socket_beside(lock: &Path) -> PathBuf {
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
        let path = lock_of(geteuid(), device);
        std::fs::create_dir_all(path.parent()?).ok()?;
        // The kernel reuses a device number at once, while the previous owner may still flush and hold its own file.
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
        if self.file.metadata().is_ok_and(|own| own.nlink() > 0) {
            remove(&self.path);
        }
    }
}

fn remove(lock: &Path) {
    let _ = std::fs::remove_file(socket_beside(lock));
    let _ = std::fs::remove_file(lock.with_extension(KEEPER_EXTENSION));
    let _ = std::fs::remove_file(lock);
}

/// Tells whether a file system is still mounted anywhere.
struct Superblock {
    device: Device,
    /// A sysfs attribute that the kernel removes with the superblock. Unlike the list of mounts, it covers other namespaces.
    attribute: Option<File>,
}

impl Superblock {
    fn of(device: Device) -> Self {
        Self { attribute: File::open(format!("/sys/class/bdi/{device}/read_ahead_kb")).ok(), device }
    }

    fn exists(&self) -> bool {
        match &self.attribute {
            Some(attribute) => attribute.read_at(&mut [0; 16], 0).is_ok(),
            None => mounted_volumes().is_ok_and(|mounts| mounts.iter().any(|mount| mount.device == self.device)),
        }
    }
}

/// Runs the command.
pub(crate) fn run(args: &UmountArgs) -> Result<()> {
    let Some(MountEntry { device, .. }) = mountinfo::at(&args.target)? else {
        bail!("no volume is mounted at {}", args.target.display())
    };
    // All three are opened first: after the unmount, the device number may belong to another mount.
    let path = lock_of(geteuid(), device);
    let lock = File::open(&path).ok();
    let connect = || SocketAddr::from_pathname(socket_beside(&path)).ok().and_then(|address| Client::connect(&address));
    let (client, superblock) = (connect(), Superblock::of(device));
    let mut flags = MntFlags::UMOUNT_NOFOLLOW;
    flags.set(MntFlags::MNT_FORCE, args.force);
    flags.set(MntFlags::MNT_DETACH, args.lazy);
    holdfast_client_fuse::unmount(&args.target, flags).with_context(|| args.target.display().to_string())?;
    if args.lazy {
        return Ok(());
    }
    let is_in_use = superblock.exists();
    let mut reply = client.map(if is_in_use { Client::flush } else { Client::flush_final });
    for _ in 1..FLUSHES_MAX {
        if reply == Some(Reply::Ended) && superblock.exists() {
            reply = connect().map(Client::flush_again).or(reply);
        }
    }
    let outcome = match (reply, is_in_use) {
        (Some(Reply::Silent), _) => Err(anyhow::anyhow!(HANGS)),
        (Some(Reply::Failed(error)), true) => Err(anyhow::anyhow!(error)),
        (Some(Reply::Flushed), true) => Ok(()),
        // Nobody listens while a crashed mount is being mounted again.
        (None, true) => lock.map_or(Ok(()), read_report),
        (Some(Reply::Ended), _) | (_, false) => lock.map_or(Ok(()), wait_for_exit),
    };
    outcome.with_context(|| format!("{} is unmounted", args.target.display()))
}

fn wait_for_exit(lock: File) -> Result<()> {
    let deadline = Instant::now() + SILENCE_MAX;
    while lock.try_lock_shared().is_err() {
        if Instant::now() >= deadline {
            bail!(HANGS);
        }
        std::thread::sleep(PAUSE);
    }
    read_report(lock)
}

fn read_report(mut lock: File) -> Result<()> {
    let mut error = String::new();
    lock.read_to_string(&mut error)?;
    if error.is_empty() { Ok(()) } else { bail!(error) }
}
