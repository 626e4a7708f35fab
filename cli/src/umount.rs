//! `umount.fuse.holdfast`, by which umount(8) takes a volume out: it comes back when what was written last is durable.
//!
//! The process of a mount holds a lock for as long as it lives. Who unmounts waits for it, and reads in the locked file what went wrong.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use nix::mount::MntFlags;

use crate::args::UmountArgs;
use crate::mountinfo::{self, Line};

/// Longest wait for the last flush: a mount gives up earlier.
const FLUSH_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(20);

/// The lock of a mount that this user made.
fn lock_of(device: &str) -> PathBuf {
    let user = nix::unistd::geteuid();
    let run = if user.is_root() { "/run".to_owned() } else { format!("/run/user/{user}") };
    format!("{run}/holdfast/mount-{device}").into()
}

/// The lock of a mount's process. Without the right to make it nobody waits for its end.
pub(crate) struct Lock {
    path: PathBuf,
    file: File,
}

impl Lock {
    pub(crate) fn take(point: &Path) -> Option<Self> {
        let Line { device, .. } = mountinfo::at(point).ok().flatten()?;
        let path = lock_of(&device);
        std::fs::create_dir_all(path.parent()?).ok()?;
        // One that a mount of the same number left is of a process that is gone.
        let file = File::create(&path).ok()?;
        file.try_lock().ok()?;
        Some(Self { path, file })
    }

    /// Leaves the reason why data may be lost to whoever waits.
    pub(crate) fn fail(&mut self, why: &str) {
        let _ = self.file.write_all(why.as_bytes());
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Runs the command.
pub(crate) fn run(args: &UmountArgs) -> Result<()> {
    let Some(Line { device, .. }) = mountinfo::at(&args.target)? else {
        bail!("no volume is mounted at {}", args.target.display())
    };
    let lock = File::open(lock_of(&device)).ok();
    let mut flags = MntFlags::UMOUNT_NOFOLLOW;
    flags.set(MntFlags::MNT_FORCE, args.force);
    flags.set(MntFlags::MNT_DETACH, args.lazy);
    holdfast_client_fuse::unmount(&args.target, flags).with_context(|| args.target.display().to_string())?;
    match lock {
        // One that is still used goes on, and so does its process.
        Some(lock) if !args.lazy => wait(lock, &args.target),
        _ => Ok(()),
    }
}

fn wait(mut lock: File, target: &Path) -> Result<()> {
    let deadline = Instant::now() + FLUSH_MAX;
    while lock.try_lock_shared().is_err() {
        if Instant::now() >= deadline {
            bail!("{} is unmounted, and what was written last is still not on the disks", target.display());
        }
        std::thread::sleep(PAUSE);
    }
    let mut why = String::new();
    lock.read_to_string(&mut why)?;
    if why.is_empty() { Ok(()) } else { bail!("{} is unmounted: {why}", target.display()) }
}
