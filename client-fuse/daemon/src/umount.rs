//! `umount.fuse.holdfast`, the helper of umount(8): it returns when everything written so far is durable.
//!
//! A mount process holds a lock file for as long as it serves, and answers flush requests on a socket beside it. After the last
//! mount of the file system is gone, the helper waits for the lock and reads from the file what went wrong. While a bind mount or
//! another mount namespace keeps the file system, the process lives on, and the helper waits only for a flush.

pub(crate) mod flush;
mod lock;

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::FileExt as _;
use std::os::unix::net::SocketAddr;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use backon::BlockingRetryable;
use holdfast_common::Backoff;
use nix::mount::MntFlags;
use nix::unistd::geteuid;

use self::flush::{Client, Reply, SILENCE_MAX};
pub(crate) use self::lock::{Lock, keeper_socket};
use self::lock::{lock_of, socket_beside};
use holdfast_client_fuse::{Device, MountEntry, mounted_volumes};

/// Flush requests to one mount. A worker that is replaced leaves its request unanswered.
const FLUSHES_MAX: usize = 8;
const HANGS: &str = "the mount process does not respond; recent writes may not be durable yet";

/// Tells whether a file system is still mounted anywhere.
struct Superblock {
    device: Device,
    /// A sysfs attribute that the kernel removes with the superblock. Unlike the list of mounts, it covers other namespaces.
    attribute: Option<File>,
}

impl Superblock {
    fn of(device: Device) -> Self {
        Self { attribute: File::open(device.read_ahead_file()).ok(), device }
    }

    fn exists(&self) -> bool {
        match &self.attribute {
            Some(attribute) => attribute.read_at(&mut [0; 16], 0).is_ok(),
            None => mounted_volumes().is_ok_and(|mounts| mounts.iter().any(|mount| mount.device == self.device)),
        }
    }
}

/// Unmounts a volume, and waits for its flush unless the flags have `MNT_DETACH`.
pub fn unmount_and_flush(target: &Path, flags: MntFlags) -> Result<()> {
    let Some(MountEntry { device, .. }) = holdfast_client_fuse::mounted_at(target)? else {
        bail!("no volume is mounted at {}", target.display())
    };
    // All three are opened first: after the unmount, the device number may belong to another mount.
    let path = lock_of(geteuid(), device);
    let lock = File::open(&path).ok();
    let connect = || SocketAddr::from_pathname(socket_beside(&path)).ok().and_then(|address| Client::connect(&address));
    let (client, superblock) = (connect(), Superblock::of(device));
    holdfast_client_fuse::unmount(target, flags | MntFlags::UMOUNT_NOFOLLOW)
        .with_context(|| target.display().to_string())?;
    if flags.contains(MntFlags::MNT_DETACH) {
        return Ok(());
    }
    let is_in_use = superblock.exists();
    let mut reply = client.map(|it| it.flush(if is_in_use { flush::FIRST } else { flush::FINAL }));
    for _ in 1..FLUSHES_MAX {
        if reply == Some(Reply::Ended) && superblock.exists() {
            reply = connect().map(|it| it.flush(flush::REPEATED)).or(reply);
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
    outcome.with_context(|| format!("{} is unmounted", target.display()))
}

fn wait_for_exit(lock: File) -> Result<()> {
    let attempt = || lock.try_lock_shared();
    attempt.retry(Backoff::LOCAL.within(SILENCE_MAX)).call().ok().context(HANGS)?;
    read_report(lock)
}

fn read_report(mut lock: File) -> Result<()> {
    let mut error = String::new();
    lock.read_to_string(&mut error)?;
    if error.is_empty() { Ok(()) } else { bail!(error) }
}
