//! System calls on mount points. A mount may hang, so whatever enters one has a thread and a deadline.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use holdfast_client_fuse::{Device, MountEntry, bind_beneath, bind_mount, mounted_at, mounted_volumes, unmount};
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2};
use nix::mount::MntFlags;
use nix::sys::statvfs::{Statvfs, statvfs};
use parking_lot::Mutex;

use crate::error::{Error, Result, optional, required};

const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Together as long as the flush of an unmount waits for the cluster.
const IDLE_WAITS_MAX: u32 = 3;
/// A hung call keeps its thread, so each path has one call at a time.
static GATES: Mutex<BTreeMap<String, Gate>> = Mutex::new(BTreeMap::new());

type Gate = Arc<tokio::sync::Mutex<()>>;

/// A path as the kernel lists it. The last component is not looked at.
pub(super) fn resolve(field: &'static str, text: &str) -> Result<String> {
    let (path, invalid) = (Path::new(required(field, text)?), || Error::invalid(field, text, "an absolute path"));
    let (parent, name) = path.parent().zip(path.file_name()).filter(|_| path.is_absolute()).ok_or_else(invalid)?;
    let parent = optional(parent.canonicalize().map_err(Error::at(parent)))?.unwrap_or_else(|| parent.to_owned());
    parent.join(name).into_os_string().into_string().map_err(|_| invalid())
}

/// The topmost Holdfast mount at a resolved path.
pub(super) fn at(path: &str) -> Result<Option<MountEntry>> {
    mounted_at(path.as_ref()).map_err(Error::at("/proc"))
}

pub(super) fn all() -> Result<Vec<MountEntry>> {
    mounted_volumes().map_err(Error::at("/proc"))
}

pub(super) fn is_read_only(mount: &MountEntry) -> bool {
    mount.flags.split(',').any(|flag| flag == "ro")
}

fn gate_of(path: &str) -> Gate {
    let mut gates = GATES.lock();
    gates.retain(|_, gate| Arc::strong_count(gate) > 1);
    Arc::clone(gates.entry(path.to_owned()).or_default())
}

pub(super) async fn enter<T: Send + 'static>(
    path: &str,
    call: impl FnOnce(&str) -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let (gate, owned) = (gate_of(path), path.to_owned());
    let calling = async {
        let turn = gate.lock_owned().await;
        let thread = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            call(&owned)
        });
        thread.await
    };
    let ended = tokio::time::timeout(CALL_TIMEOUT, calling).await;
    ended.map_err(|_| Error::TimedOut("the mount"))?.map_err(io::Error::from).flatten().map_err(Error::at(path))
}

/// Waits for the running call on a mount. False if that hangs, as it does on a hard mount for as long as an outage lasts.
pub(super) async fn becomes_idle(path: &str) -> Result<bool> {
    for _ in 0..IDLE_WAITS_MAX {
        match enter(path, |_| Ok(())).await {
            Err(Error::TimedOut(_)) => {}
            entered => return entered.map(|()| true),
        }
    }
    Ok(false)
}

/// `None` if the mount has lost its process. Unlike stat(2), this is never answered from the kernel's cache.
pub(super) async fn space(path: &str) -> Result<Option<Statvfs>> {
    enter(path, |path| match without_descriptors(|| statvfs(path))? {
        Err(Errno::ENOTCONN | Errno::ECONNABORTED) => Ok(None),
        other => Ok(Some(other?)),
    })
    .await
}

/// A thread that waits for a dead worker's answer survives SIGKILL. If it shared the held FUSE descriptors, it would wait for itself.
pub(super) fn without_descriptors<T: Send>(call: impl FnOnce() -> T + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, || {
            // SAFETY: it closes only this new thread's copies, which nothing owns. If it fails, they stay shared.
            unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_UNSHARE) };
            call()
        })?;
        Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

pub(super) async fn is_dead(path: &str) -> bool {
    matches!(space(path).await, Ok(None)) && matches!(at(path), Ok(Some(_)))
}

/// Lazily, because a hung call for statistics would keep the mount busy.
pub(super) fn detach(path: &str) -> Result<()> {
    unmount(path.as_ref(), MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)
        .map_err(io::Error::from)
        .map_err(Error::at(path))
}

/// Detaches a mount, and makes all calls on its bind mounts fail.
pub(super) fn abort(path: &str) -> Result<()> {
    let flags = MntFlags::MNT_FORCE | MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW;
    unmount(path.as_ref(), flags).map_err(io::Error::from).map_err(Error::at(path))
}

/// A file or directory that is known to be on a staged volume.
pub(super) struct Source {
    file: File,
    device: Device,
}

impl Source {
    fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.file.as_raw_fd()).into()
    }
}

/// `within` begins with a slash. Pods control it, so a path with a symbolic link counts as missing.
pub(super) async fn open_within(staging: &str, within: &Path) -> Result<Source> {
    let not_staged = || Error::NotStaged(staging.to_owned());
    let device = at(staging)?.ok_or_else(not_staged)?.device;
    let path = Path::new(staging).join(within.strip_prefix("/").map_err(|_| not_staged())?);
    let opened = enter(staging, move |_| {
        let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(ResolveFlag::RESOLVE_NO_SYMLINKS);
        let file = File::from(match openat2(AT_FDCWD, &path, how) {
            Err(Errno::ELOOP | Errno::ENOTDIR) => Err(Errno::ENOENT),
            other => other,
        }?);
        let source = Source { file, device };
        let found = without_descriptors(|| source.path().metadata())??;
        // If the mount has just ended, this is the directory below it, and the pod would write to the node's disk.
        Ok((Device::from(found.dev()) == device).then_some(source))
    });
    opened.await?.ok_or_else(not_staged)
}

pub(super) fn bind(source: &Source, target: &str, is_read_only: bool) -> Result<()> {
    bind_mount(&source.path(), target.as_ref(), |tree| protect(tree, is_read_only)).map(drop).map_err(Error::at(target))
}

/// Never uncovers the directory below a dead bind mount. Also finishes the work of a plugin that was killed in between.
pub(super) fn replace(dead: &MountEntry, source: &Source) -> Result<()> {
    let point = &dead.point;
    let has_arrived = || all().map(|table| table.iter().any(|it| it.point == *point && it.device == source.device));
    if !has_arrived()? {
        bind_beneath(&source.path(), point, |tree| protect(tree, is_read_only(dead))).map_err(Error::at(point))?;
    }
    if dead.device == source.device || !has_arrived()? {
        return Err(Error::Io(point.clone(), io::Error::other("no new mount is beneath the dead one")));
    }
    detach(&point.to_string_lossy())
}

/// Precedes the attachment. A later remount would not propagate from the plugin's container to the host.
fn protect(tree: RawFd, is_read_only: bool) -> io::Result<()> {
    use libc::{AT_EMPTY_PATH, SYS_mount_setattr, syscall};
    if is_read_only {
        let set = libc::mount_attr { attr_set: libc::MOUNT_ATTR_RDONLY, attr_clr: 0, propagation: 0, userns_fd: 0 };
        // SAFETY: the kernel reads the empty string, and the structure within its size.
        let done =
            unsafe { syscall(SYS_mount_setattr, tree, c"".as_ptr(), AT_EMPTY_PATH, &raw const set, size_of_val(&set)) };
        Errno::result(done)?;
    }
    Ok(())
}
