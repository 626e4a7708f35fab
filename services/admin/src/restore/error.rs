//! Errors of export and restore.

use std::io;
use std::path::PathBuf;

use holdfast_table::RestoreError;

pub(super) type Result<T, E = Error> = std::result::Result<T, E>;

/// Why an export or a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request failed.
    #[error(transparent)]
    Request(#[from] crate::error::Error),
    /// The export file cannot be written.
    #[error("cannot write {}: {}", .0.display(), .1)]
    Write(PathBuf, io::Error),
    /// The file cannot be imported into this volume.
    #[error("cannot import {}: {}; nothing was changed", .0.display(), .1)]
    BadFile(PathBuf, Unusable),
    /// The snapshot that a metanode sent or that is being imported is invalid.
    #[error("the metadata snapshot is unusable: {0}")]
    BadSnapshot(Unusable),
    /// A hold was refused, for this reason.
    #[error("cannot create a hold: {0}; nothing was exported")]
    NoHold(String),
    /// The hold ended before the export did.
    #[error("the hold expired or was released before the export was complete")]
    HoldEnded,
    /// The file was written, but its hold could not be completed.
    #[error("{} was written, but has no hold: {}", .0.display(), .1)]
    Unprotected(PathBuf, Box<Error>),
    /// The volume has a leader.
    #[error("volume '{0}' needs no recovery: metanode {1} is its leader")]
    NotLost(String, u64),
    /// The metanode is offline, or has no replica of the volume.
    #[error("{1} is not an online metanode of volume '{0}'; see 'holdfast volume show {0}'")]
    NoSuchReplica(String, u64),
    /// This surviving metanode has locks that the import would lose.
    #[error(
        "protected by Object Lock: metanode {1} has retained versions that this would lose; nothing was changed. Start the other metanodes, or run: holdfast volume recover {0} --from {1}"
    )]
    LaterLocks(String, u64),
    /// The import would or might destroy these intact files.
    #[error(
        "{0}. Nothing was changed. Copy these files elsewhere or use a newer export; --discard-unchanged-files imports anyway"
    )]
    WouldDestroy(String),
    /// The import is complete, but the volume manager has not learned that in time.
    #[error("its metanodes have not reported it as active")]
    NotActive,
    /// The old table is discarded, and the new one is incomplete.
    #[error("volume '{}' is not fully restored: {}; run: holdfast volume import-metadata {} {}", .0, .2, .0, .1.display())]
    Incomplete(String, PathBuf, Box<Error>),
}

/// Why a file or a snapshot is not a usable copy of a volume's metadata.
#[derive(Debug, thiserror::Error)]
pub enum Unusable {
    /// It cannot be opened.
    #[error(transparent)]
    Open(#[from] io::Error),
    /// It has no export header.
    #[error("not a file written by 'holdfast volume export-metadata'")]
    NotAnExport,
    /// Its data is in another cluster.
    #[error("it was exported from another cluster, and contains no file data")]
    OtherCluster,
    /// It belongs to the volume that had this name.
    #[error("it was exported from another volume, then named '{0}'")]
    OtherVolume(String),
    /// It cannot be decoded.
    #[error(transparent)]
    Snapshot(#[from] RestoreError),
    /// Its records violate this invariant.
    #[error("{0}")]
    Inconsistent(String),
}
