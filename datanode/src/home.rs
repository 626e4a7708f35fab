//! A disk's directory while it serves: it may be removed or replaced, and the store would go on through open files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_common::{DiskId, NodeId};
use holdfast_node::superblock::{Copies, SuperblockError};
use holdfast_storage::Directory;

use crate::superblock::DiskSuperblock;

/// Directory of a disk, with the superblock that was there when it was opened.
pub(crate) struct Home {
    path: PathBuf,
    directory: Arc<dyn Directory>,
    identity: (u64, u64),
    superblock: DiskSuperblock,
}

/// Reason why a disk's directory is not the one that it was opened from.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DiskLost {
    #[error("{} no longer exists", .0.display())]
    Gone(PathBuf),
    #[error("{} was replaced by another directory", .0.display())]
    Replaced(PathBuf),
    #[error("{} is now disk {disk} of node {node}", path.display())]
    Taken { path: PathBuf, disk: DiskId, node: NodeId },
    #[error(transparent)]
    Superblock(#[from] SuperblockError),
}

impl Home {
    /// Looks at what is there now, and replaces a copy of the superblock that is missing. Blocks.
    ///
    /// # Errors
    /// The directory or its superblock cannot be read.
    pub(crate) fn of(path: &Path, directory: Arc<dyn Directory>) -> Result<Self, SuperblockError> {
        let io_error = |source| SuperblockError::Io { path: path.to_owned(), source };
        let identity = directory.identity().map_err(io_error)?;
        let copies = DiskSuperblock::read_copies(path)?;
        copies.complete();
        Ok(Self { path: path.to_owned(), directory, identity, superblock: copies.newest })
    }

    /// Looks whether it is still there: the store would serve on through open files for ever. Blocks.
    ///
    /// # Errors
    /// [`DiskLost`]. A directory or superblock that cannot be read says nothing.
    pub(crate) fn check(&self) -> Result<(), DiskLost> {
        let path = || self.path.clone();
        match self.directory.identity() {
            Ok(identity) if identity == self.identity => {}
            Ok(_) => return Err(DiskLost::Replaced(path())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Err(DiskLost::Gone(path())),
            Err(_) => return Ok(()),
        }
        match DiskSuperblock::read_copies(&self.path) {
            Ok(copies) if copies.newest == self.superblock => {
                copies.mend();
                Ok(())
            }
            Ok(Copies { newest, .. }) => Err(DiskLost::Taken { path: path(), disk: newest.disk, node: newest.node }),
            Err(error @ (SuperblockError::NotFormatted { .. } | SuperblockError::OtherKind { .. })) => {
                Err(error.into())
            }
            Err(_) => Ok(()),
        }
    }
}
