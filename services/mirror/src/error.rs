//! Failures, with their remedies.

/// The result of this crate's operations.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a clone, a rollback or a step of replication has failed.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages explain them")]
pub enum Error {
    #[error("{}", holdfast_volume::describe(.0))]
    Volume(holdfast_client::Error),
    #[error("'{path}': {cause}")]
    At { path: String, cause: Box<Self> },
    #[error("it was changed or removed meanwhile")]
    Interfered,
    #[error("a snapshot was deleted while it was in use")]
    SnapshotGone,
    #[error("snapshot '{0}' is held; see 'holdfast snapshot list'")]
    Held(String),
    #[error(transparent)]
    Scratch(#[from] holdfast_spill::Error),
    #[error("the destination exists")]
    Exists,
    #[error("only the clone of a directory in a snapshot can be resumed; name a path below '.snapshots'")]
    NotResumable,
    #[error("the volume cannot resume clones yet; finish the upgrade of its metanodes")]
    CannotResume,
    #[error("another process is making this clone")]
    Busy,
    #[error("'{0}' in the destination's directory cannot be continued; remove it")]
    NoBookmark(String),
    #[error("the volume is not in read-write mode")]
    NotWritable,
    #[error("the destination's directory is immutable or append-only")]
    Protected,
    #[error("protected by Object Lock: a rollback would change a retained version; use 'holdfast clone' instead")]
    Retained,
    #[error("the destination cannot enforce Object Lock; finish the upgrade of its metanodes")]
    CannotLock,
    #[error("'.snapshots' cannot be cloned; name a snapshot in it")]
    SnapshotIndex,
    #[error("directory '{0}' would be removed, but has snapshots or schedules; delete them first")]
    NestedSnapshots(String),
    #[error("directory '{0}' is missing too; create it, or roll it back instead")]
    NoParent(String),
    #[error("snapshot '{0}' has no directory at this path")]
    NotInSnapshot(String),
    #[error(
        "directory '{0}' would move between quotas; finish the upgrade of the volume's metanodes, or remove the quota"
    )]
    CrossesQuotas(String),
    #[error("a volume cannot be replicated to itself")]
    SameVolume,
    #[error("the source is a replica; promote it first")]
    SourceIsReplica,
    #[error("a volume can have at most {0} replications")]
    TooMany(usize),
    #[error("the destination is not empty and has no snapshot in common with the source; use an empty volume")]
    Unrelated,
    #[error("the destination is a replica of another volume, {0}")]
    OtherSource(String),
    #[error("the source has lost the snapshot that the replica shows; run 'holdfast replication create' again")]
    BaseLost,
    #[error("the destination was promoted or replaced, and is no longer a replica of this volume")]
    Promoted,
    #[error("another process has taken over the replica")]
    Fenced,
    /// The source has changed so that a new round may succeed. See [`replicate`](crate::replication::replicate).
    #[error("{cause}")]
    Superseded { round: String, cause: Box<Self> },
    #[error("the volume is not a replica")]
    NotReplica,
    #[error("the volume has no replication to this destination; see 'holdfast replication list'")]
    NotConfigured,
}

impl From<holdfast_client::Error> for Error {
    fn from(error: holdfast_client::Error) -> Self {
        Self::Volume(error)
    }
}

impl Error {
    pub(crate) fn at(self, path: &[u8]) -> Self {
        Self::At { path: String::from_utf8_lossy(if path.is_empty() { b"." } else { path }).into(), cause: self.into() }
    }

    /// Shows a path below the hidden name of a clone as the user would know it.
    pub(crate) fn unhidden(self, hidden: &[u8], name: &[u8]) -> Self {
        match self {
            Self::At { path, cause } => match path.as_bytes().strip_prefix(hidden) {
                Some(rest) => cause.at(&[name, rest].concat()),
                None => Self::At { path, cause },
            },
            other => other,
        }
    }
}
