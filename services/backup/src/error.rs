//! Failures, with their remedies.

use holdfast_admin::text::show_path;
use holdfast_volume::as_path;
use std::io;

/// The result of this crate's operations.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a backup cannot be created, verified or restored.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages explain them")]
pub enum Error {
    #[error(transparent)]
    Volume(#[from] holdfast_mirror::Error),
    #[error("cannot change the volume's settings: {0}; --no-settings restores without them")]
    Settings(Box<holdfast_admin::Error>),
    #[error("the volume's metanodes have not received its new settings; see 'holdfast status'")]
    SettingsPending,
    #[error("'{path}': {cause}")]
    At { path: String, cause: Box<Self> },
    #[error("cannot read the archive: {0}")]
    Read(io::Error),
    #[error("cannot write the archive: {0}")]
    Write(io::Error),
    #[error(transparent)]
    Scratch(#[from] holdfast_spill::Error),
    #[error(
        "the directory has both older S3 versions and the '.s3' of another volume; remove that, or use the whole volume"
    )]
    TwoStores,
    #[error("the base snapshot is of another directory, or from before the bucket's versioning; make a full backup")]
    OtherDirectory,
    #[error("a task has stopped unexpectedly")]
    Stopped,
    #[error("no Holdfast backup begins at byte {0} of the input; it is damaged, compressed, or a later part")]
    NotArchive(u64),
    #[error("the archive has format version {0}; use a later release of Holdfast")]
    Version(u32),
    #[error("the archive is truncated: the input ends after {0} bytes")]
    Truncated(u64),
    #[error("the archive is damaged between bytes {from} and {to} of the input, in or after '{path}'")]
    Damaged { from: u64, to: u64, path: String },
    #[error("the archive is invalid: {0}")]
    Invalid(&'static str),
    #[error("the archives are out of order: the backup of '{name}' must directly follow that of '{base}'")]
    OutOfOrder { name: String, base: String },
    #[error("the archives are out of order: the target has a later backup than that of '{0}'; use an empty directory")]
    Superseded(String),
    #[error("the snapshot after --since must be older than the one to back up")]
    BaseNotOlder,
    #[error("the snapshot shows an unfinished restore")]
    PartialSource,
    #[error("'{0}' exists, and is not the beginning of this backup; remove it, or choose another name")]
    OutputExists(String),
    #[error("the interrupted archive cannot be continued; remove it, and run the command again")]
    NotResumable,
    #[error("the target is not empty; a full backup needs an empty volume or directory")]
    NotEmpty,
    #[error("the backup of '{0}' is a second full backup; give only one, followed by its incremental backups")]
    SecondFull(String),
    #[error(
        "protected by Object Lock: the target has retained versions; restore all archives into an empty volume, \
         in one command or with --no-locks until the last one"
    )]
    Retained,
    #[error("'{0}' has changed since the last restore; --force saves the changes in a snapshot and undoes them")]
    Changed(String),
    #[error(
        "another program has changed the target; repeat the restore, which saves the changes in a snapshot and undoes them"
    )]
    Disturbed,
    #[error("the restore of another archive is unfinished; repeat it, or undo it with --force")]
    Unfinished,
    #[error("another restore or rollback of this directory is running")]
    Busy,
    #[error("the backup has no '{0}'; see 'holdfast backup list'")]
    NotInBackup(String),
    #[error("the archive refers to a file that the target lacks")]
    Missing,
    #[error("cannot use the store: {0}")]
    Store(holdfast_objects::Error),
    #[error("cannot get the store's settings: {0}")]
    StoreSettings(Box<holdfast_admin::Error>),
    #[error("the store is read-only, because this cluster does not own its prefix; see 'holdfast store set --help'")]
    ReadOnlyStore,
    #[error("the schedule has changed, or another job has taken over")]
    Replaced,
    #[error("{0}")]
    Key(String),
    #[error("the backups are encrypted; give the file of their key with --backup-key")]
    KeyNeeded,
    #[error("backup {0} is encrypted with another key than those of --backup-key")]
    OtherKey(u64),
    #[error("backup {0} cannot be restored without backup {1}, which the store lacks")]
    BaseMissing(u64, u64),
}

impl From<holdfast_client::Error> for Error {
    fn from(error: holdfast_client::Error) -> Self {
        Self::Volume(error.into())
    }
}

impl From<holdfast_admin::Error> for Error {
    fn from(error: holdfast_admin::Error) -> Self {
        Self::Settings(Box::new(error))
    }
}

impl From<tokio::task::JoinError> for Error {
    fn from(_: tokio::task::JoinError) -> Self {
        Self::Stopped
    }
}

impl Error {
    pub(crate) fn is_of_input(&self) -> bool {
        matches!(self, Self::Read(_) | Self::Truncated(_) | Self::Damaged { .. } | Self::Invalid(_))
    }

    /// Whether a file's data cannot be read from the volume.
    pub(crate) fn is_of_file(&self) -> bool {
        matches!(self, Self::At { cause, .. } if matches!(**cause, Self::Volume(_)))
    }

    pub(crate) fn at(self, path: &[u8]) -> Self {
        Self::At { path: shown(path), cause: Box::new(self) }
    }
}

/// A relative path for a message.
pub(crate) fn shown(path: &[u8]) -> String {
    show_path(as_path(if path.is_empty() { b"." } else { path }))
}

impl From<holdfast_objects::Error> for Error {
    fn from(error: holdfast_objects::Error) -> Self {
        Self::Store(error)
    }
}
