//! Reasons why a datanode was not formatted or did not start.

use std::error::Error;
use std::io;
use std::path::PathBuf;

use holdfast_node::superblock::SuperblockError;

use crate::store::recover::OpenError;
use crate::store::volumes::VolumesError;

/// Reason why a datanode was not formatted or did not start.
pub type StartError = holdfast_node::StartError<DiskError>;

/// The reasons that only datanodes have.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the sentences name the fields")]
pub enum DiskError {
    /// A disk does not open.
    #[error("{}: {source}", path.display())]
    Disk { path: PathBuf, source: OpenError },
    /// The node's memory for disks that are away cannot be used.
    #[error("{}: {source}; remove it only if no disk of this node has ever been offline", path.display())]
    Memory { path: PathBuf, source: VolumesError },
    /// A node stores shards on disks.
    #[error("a datanode requires at least one disk")]
    NoDisks,
    /// A disk did not answer in time.
    #[error("{} is not responding; check its drive and the kernel log", path.display())]
    Unresponsive { path: PathBuf },
    /// A disk named twice, or the node's own directory.
    #[error("{} cannot be used twice", path.display())]
    SharedDirectory { path: PathBuf },
    /// The disk was formatted with another node.
    #[error("{} belongs to another node or cluster", path.display())]
    ForeignDisk { path: PathBuf },
    /// The disk is that of another datanode of this cluster.
    #[error(
        "{} holds disk {disk} of datanode {node}; mount it where that datanode expects it, or adopt it with 'holdfast disk add'",
        path.display()
    )]
    MisplacedDisk { path: PathBuf, disk: u64, node: u64 },
    /// Formatting would overwrite shards.
    #[error("{} is not empty; a disk must be formatted in an empty directory", path.display())]
    NotEmpty { path: PathBuf },
}

/// Whether a newer version has written the disk. Serving without it would have its data rebuilt after a mistaken downgrade.
pub(crate) fn is_newer_format(error: &StartError) -> bool {
    matches!(
        error,
        StartError::Superblock(SuperblockError::Newer { .. })
            | StartError::Own(DiskError::Disk { source: OpenError::Unsupported { .. }, .. })
    )
}

/// Whether the node's user lacks a permission.
pub(crate) fn is_denied(error: &StartError) -> bool {
    std::iter::successors(error.source(), |&cause| Error::source(cause))
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| cause.kind() == io::ErrorKind::PermissionDenied)
}
