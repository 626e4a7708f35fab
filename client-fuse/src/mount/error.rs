//! The failures of mounting.

use super::FUSE_DEVICE;
use std::io;
use std::path::PathBuf;

/// Reason why nothing was mounted. Nothing was changed either. Each message includes its cause.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the sentences name the fields")]
pub enum MountError {
    /// No FUSE in this kernel or container.
    #[error(
        "{FUSE_DEVICE} does not exist: load the fuse kernel module (modprobe fuse), or pass the device to the container"
    )]
    NoFuse,
    /// It is there and cannot be opened.
    #[error("{FUSE_DEVICE} cannot be opened: {0}")]
    FuseDevice(io::Error),
    /// mount(2) is not allowed, as in a container.
    #[error("mounting is not permitted: CAP_SYS_ADMIN is required")]
    NotPermitted,
    /// Other users than root have no way to mount.
    #[error("mounting requires root or fusermount3: install the package fuse3")]
    NoFusermount,
    /// The machine does not let users open their mounts to others.
    #[error(
        "the option allow_other requires 'user_allow_other' in /etc/fuse.conf; add that line as root, or mount without the option"
    )]
    OthersNotAllowed,
    /// The option `syncfs` cannot be used.
    #[error("the option syncfs requires a loop device: {0}")]
    NoBlockDevice(io::Error),
    /// There is no such directory.
    #[error("the mount point {} does not exist", .0.display())]
    Missing(PathBuf),
    /// It could not be made.
    #[error("the mount point {} cannot be created: {cause}", .path.display())]
    Create { path: PathBuf, cause: io::Error },
    /// It is no directory.
    #[error("the mount point {} is not a directory", .0.display())]
    NotADirectory(PathBuf),
    /// Something is mounted there.
    #[error("a file system is already mounted at {}: {by}", .path.display())]
    AlreadyMounted {
        path: PathBuf,
        /// Type and source of that mount.
        by: String,
    },
    /// Something on the way does not answer.
    #[error("the mount point {} is not responding; 'umount --lazy' detaches a hung file system", .0.display())]
    Hangs(PathBuf),
    /// It cannot be looked at.
    #[error("the mount point {} cannot be used: {cause}", .path.display())]
    Unusable { path: PathBuf, cause: io::Error },
    /// mount(2) failed.
    #[error("mounting at {} failed: {cause}", .path.display())]
    Failed { path: PathBuf, cause: io::Error },
}
