//! Mounts beneath an existing mount, so that detaching that one never uncovers the directory (decision 25).
//!
//! `MOVE_MOUNT_BENEATH` needs Linux 6.5. But every supported kernel puts a *propagated* mount beneath one that is already in its place.
//! So a thread with its own mount namespace mounts on a peer of the parent mount, in which the directory is not covered.

use crate::mountinfo::{self, MountEntry};
use nix::NixPath as _;
use nix::errno::Errno;
use nix::mount::MsFlags;
use nix::sched::{CloneFlags, unshare};
use std::io::{self, ErrorKind};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::path::Path;

/// Calls `mount`, whose mount at `point` ends up beneath those that are there. After an error it was not called.
///
/// Nothing arrives if another process makes the parent mount private at that moment, so the caller must check the result.
pub(super) fn mount<T: Send>(point: &Path, mount: impl FnOnce() -> T + Send) -> io::Result<T> {
    let (parent, directory) = (parent_mount(point)?, point.parent().ok_or(ErrorKind::InvalidInput)?);
    if !parent.is_shared {
        set_propagation(&parent.point, MsFlags::MS_SHARED)?;
    }
    let outcome = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, || in_peer_of(directory, mount))?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    });
    if !parent.is_shared {
        unshare_mount(&parent.point);
    }
    outcome
}

/// Makes the new mount private if its parent is not shared, like any other mount there. To be called once it is uncovered.
pub(super) fn restore_propagation(point: &Path) {
    if parent_mount(point).is_ok_and(|parent| !parent.is_shared) {
        unshare_mount(point);
    }
}

/// Without peers, the mount becomes private, or a slave again if it has a master.
fn unshare_mount(point: &Path) {
    if let Err(error) = set_propagation(point, MsFlags::MS_SLAVE) {
        tracing::warn!(%error, "cannot restore the propagation type of {}", point.display());
    }
}

/// The mount that contains the covered directory.
fn parent_mount(point: &Path) -> io::Result<MountEntry> {
    let mounts = mountinfo::read()?;
    let downward = std::iter::successors(mountinfo::topmost(&mounts, point), |child| {
        mounts.iter().find(|it| it.id == child.parent)
    });
    downward.take(mounts.len()).find(|it| it.point != point).cloned().ok_or_else(|| ErrorKind::NotFound.into())
}

fn set_propagation(point: &Path, flags: MsFlags) -> io::Result<()> {
    Ok(nix::mount::mount(None::<&str>, point, None::<&str>, flags, None::<&str>)?)
}

/// Moves this thread to a new namespace, where `directory` is a bind mount of itself without the mounts below it.
fn in_peer_of<T>(directory: &Path, work: impl FnOnce() -> T) -> io::Result<T> {
    let root = Path::new("/");
    unshare(CloneFlags::CLONE_NEWNS)?;
    // The bind mount itself must not propagate.
    let peer = bind_mount(directory, directory, |_| set_propagation(root, MsFlags::MS_REC | MsFlags::MS_PRIVATE))?;
    if directory == root {
        // A lookup does not enter a mount over the thread's root.
        nix::unistd::fchdir(&peer)?;
        nix::unistd::chroot(".")?;
    }
    let outcome = work();
    // The namespace outlives the join of its thread by a moment, and must have no peers by then.
    let _ = set_propagation(directory, MsFlags::MS_REC | MsFlags::MS_PRIVATE);
    Ok(outcome)
}

/// Makes a bind mount, and calls `prepare` with it before it is attached.
pub fn bind_mount(source: &Path, target: &Path, prepare: impl FnOnce(RawFd) -> io::Result<()>) -> io::Result<OwnedFd> {
    attach(clone_tree(source, prepare)?, target)
}

/// The same beneath the mounts at `target`. The caller must check that it has arrived before it detaches those.
pub fn bind_beneath(source: &Path, target: &Path, prepare: impl FnOnce(RawFd) -> io::Result<()>) -> io::Result<()> {
    let tree = clone_tree(source, prepare)?;
    mount(target, || attach(tree, target).map(drop))?
}

fn clone_tree(source: &Path, prepare: impl FnOnce(RawFd) -> io::Result<()>) -> io::Result<OwnedFd> {
    use libc::{AT_FDCWD, OPEN_TREE_CLOEXEC, OPEN_TREE_CLONE, syscall};
    // SAFETY: the path is a C string that outlives the call.
    let tree = source.with_nix_path(|path| unsafe {
        syscall(libc::SYS_open_tree, AT_FDCWD, path.as_ptr(), OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC)
    })?;
    let tree = RawFd::try_from(Errno::result(tree)?).map_err(io::Error::other)?;
    // SAFETY: the descriptor is new, and has no other owner.
    let tree = unsafe { OwnedFd::from_raw_fd(tree) };
    prepare(tree.as_raw_fd()).map(|()| tree)
}

fn attach(tree: OwnedFd, target: &Path) -> io::Result<OwnedFd> {
    use libc::{AT_FDCWD, MOVE_MOUNT_F_EMPTY_PATH, syscall};
    // SAFETY: both paths are C strings that outlive the call.
    Errno::result(target.with_nix_path(|path| unsafe {
        syscall(libc::SYS_move_mount, tree.as_raw_fd(), c"".as_ptr(), AT_FDCWD, path.as_ptr(), MOVE_MOUNT_F_EMPTY_PATH)
    })?)?;
    Ok(tree)
}
