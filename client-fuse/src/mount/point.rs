//! Is this a place to mount at? Every answer is a plain sentence, and a look at a dead or hanging mount does not hang.

use super::error::MountError;
use super::{FILE_SYSTEM_TYPE, FUSE_DEVICE, MountOptions, beneath, kernel};
use crate::mountinfo::{self, Device, MountEntry};
use crate::patience::{PROBE_LIMIT, is_disconnected, within};
use nix::mount::MntFlags;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

/// Attempts to mount beneath a dead mount. Other mounts that recover at the same time can disturb one.
const REPLACEMENTS_MAX: usize = 16;

/// A directory with nothing mounted on it, or a dead mount that is to be replaced, by its real path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountPoint {
    path: PathBuf,
    /// If the dead mount is unmounted meanwhile, the volume must not come back.
    requires_dead_mount: bool,
}

impl MountPoint {
    /// Checks `path`, and creates it if it is missing and `create` is given. A dead mount of ours stays until it is replaced, so that no
    /// program writes to the directory below it. May take some seconds when a file system on the way hangs; not for an async task.
    ///
    /// # Errors
    /// Fault of the mount point, as a sentence for people.
    pub fn prepare(path: &Path, create: bool) -> Result<Self, MountError> {
        check_device()?;
        let path = resolve(path, create)?;
        if dead_mounts(&path)?.is_empty() {
            look(&path, |path| fs::read_dir(path).map(drop))?.map_err(unusable(&path))?;
        }
        Ok(Self::unchecked(path))
    }

    pub(super) fn unchecked(path: PathBuf) -> Self {
        Self { path, requires_dead_mount: false }
    }

    pub(super) fn of_dead_mount(path: PathBuf) -> Self {
        Self { path, requires_dead_mount: true }
    }

    /// Mounts in place of any dead mounts, and returns the FUSE device.
    pub(super) fn mount(&self, source: &str, options: &MountOptions) -> Result<OwnedFd, MountError> {
        let (path, dead) = (self.path(), dead_mounts(&self.path)?);
        if dead.is_empty() && self.requires_dead_mount {
            return Err(MountError::Missing(self.path.clone()));
        }
        if !dead.is_empty()
            && kernel::is_root()
            && let Some(device) = self.replace(&dead, source, options)?
        {
            return Ok(device);
        }
        // fusermount3 accepts only a directory that the user can write to.
        detach(path, &dead)?;
        // Read after the mount, so that it includes what a program creates until then.
        let below = fs::read_dir(path);
        let device = kernel::mount(source, path, options)?;
        if let Ok(Some(Ok(entry))) = below.map(|mut entries| entries.next()) {
            let (path, name) = (path.display(), entry.file_name());
            tracing::warn!("the mount point {path} is not empty; the mount hides its entries, such as {name:?}");
        }
        Ok(device)
    }

    /// Never uncovers the directory. `None` if the environment does not allow that.
    fn replace(&self, dead: &[Device], source: &str, options: &MountOptions) -> Result<Option<OwnedFd>, MountError> {
        let (path, mut failure) = (self.path(), io::Error::other("the new mount was not propagated"));
        for _ in 0..REPLACEMENTS_MAX {
            let device = kernel::open_device()?;
            match beneath::mount(path, || kernel::mount_device(device, source, path, options)) {
                Ok(Ok(device)) if devices_at(path)?.iter().any(|it| !dead.contains(it)) => {
                    detach(path, dead)?;
                    beneath::restore_propagation(path);
                    return Ok(Some(device));
                }
                Ok(mounted) => drop(mounted?),
                Err(error) => failure = error,
            }
        }
        tracing::warn!(%failure, "{} is uncovered for a moment while its dead mount is replaced", path.display());
        Ok(None)
    }

    /// Its real path: absolute, no symlinks.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}

fn check_device() -> Result<(), MountError> {
    match fs::metadata(FUSE_DEVICE) {
        Ok(found) if found.file_type().is_char_device() => Ok(()),
        Ok(_) => Err(MountError::NoFuse),
        Err(error) if error.kind() == ErrorKind::NotFound => Err(MountError::NoFuse),
        Err(error) => Err(MountError::FuseDevice(error)),
    }
}

fn unusable(path: &Path) -> impl FnOnce(io::Error) -> MountError + '_ {
    move |cause| match cause.kind() {
        ErrorKind::NotADirectory => MountError::NotADirectory(path.to_owned()),
        _ => MountError::Unusable { path: path.to_owned(), cause },
    }
}

/// A look at `path` that ends, whatever is mounted there.
fn look<T: Send + 'static>(
    path: &Path,
    at: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<io::Result<T>, MountError> {
    let asked = path.to_owned();
    within(PROBE_LIMIT, move || at(&asked)).ok_or_else(|| MountError::Hangs(path.to_owned()))
}

fn resolve(path: &Path, create: bool) -> Result<PathBuf, MountError> {
    match look(path, |path| path.canonicalize())? {
        Ok(real) => Ok(real),
        Err(error) if error.kind() == ErrorKind::NotFound && create => {
            let failed = |cause| MountError::Create { path: path.to_owned(), cause };
            look(path, |path| fs::create_dir_all(path))?.map_err(failed)?;
            look(path, |path| path.canonicalize())?.map_err(unusable(path))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Err(MountError::Missing(path.to_owned())),
        Err(error) => Err(unusable(path)(error)),
    }
}

/// The file systems at `path`. Propagation can list one several times.
fn devices_at(path: &Path) -> Result<Vec<Device>, MountError> {
    let mut devices = Vec::new();
    for mount in mountinfo::occupying(mountinfo::read().map_err(unusable(path))?, path) {
        if !devices.contains(&mount.device) {
            devices.push(mount.device);
        }
    }
    Ok(devices)
}

/// Fails if anything else is mounted at `path`.
fn dead_mounts(path: &Path) -> Result<Vec<Device>, MountError> {
    let devices = devices_at(path)?;
    for mount in mountinfo::occupying(mountinfo::read().map_err(unusable(path))?, path).iter().rev() {
        if !is_dead(mount)? {
            let by = format!("{} ({})", mount.source.display(), mount.kind);
            return Err(MountError::AlreadyMounted { path: path.to_owned(), by });
        }
    }
    Ok(devices)
}

/// They must be the topmost mounts.
fn detach(path: &Path, dead: &[Device]) -> Result<(), MountError> {
    for _ in dead {
        if devices_at(path)?.iter().any(|device| dead.contains(device)) {
            tracing::info!(mount_point = %path.display(), "detaching a disconnected mount");
            super::unmount(path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)
                .map_err(|errno| unusable(path)(errno.into()))?;
        }
    }
    Ok(())
}

/// A mount of ours whose process is gone: every access says ENOTCONN.
pub(super) fn is_dead(mount: &MountEntry) -> Result<bool, MountError> {
    if mount.kind != FILE_SYSTEM_TYPE {
        return Ok(false);
    }
    is_disconnected(&mount.point).ok_or_else(|| MountError::Hangs(mount.point.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_must_be_a_directory_without_a_mount() {
        let root = tempfile::tempdir().unwrap();
        let (file, full, empty) = (root.path().join("file"), root.path().join("full"), root.path().join("empty"));
        fs::write(&file, b"x").unwrap();
        fs::create_dir(&full).unwrap();
        fs::write(full.join("inside"), b"x").unwrap();
        fs::create_dir(&empty).unwrap();
        let error = |path: &Path| MountPoint::prepare(path, true).unwrap_err().to_string();
        assert!(error(&file).ends_with("file is not a directory"), "{}", error(&file));
        assert!(error(&file.join("below")).contains("below is not a directory"), "{}", error(&file.join("below")));
        assert_eq!(MountPoint::prepare(&full, false).unwrap().path(), full.canonicalize().unwrap());
        assert!(
            error(Path::new("/proc")).contains("already mounted at /proc: proc (proc)"),
            "{}",
            error(Path::new("/proc"))
        );
        let link = root.path().join("link");
        std::os::unix::fs::symlink(&empty, &link).unwrap();
        let real = empty.canonicalize().unwrap();
        assert_eq!(MountPoint::prepare(&link, false).unwrap().path(), real);
    }

    #[test]
    fn a_missing_mount_point_is_made_only_when_told_to() {
        let root = tempfile::tempdir().unwrap();
        let missing = root.path().join("a/b");
        let error = MountPoint::prepare(&missing, false).unwrap_err();
        assert!(matches!(error, MountError::Missing(_)), "{error}");
        assert!(!root.path().join("a").exists());
        let made = MountPoint::prepare(&missing, true).unwrap();
        assert_eq!(made.path(), missing.canonicalize().unwrap());
    }
}
