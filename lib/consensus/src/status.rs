//! A Raft group's report of itself, and its reasons to refuse.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_common::{LogIndex, NodeId, RaftGroupId, ReplicaId, Term};

use crate::machine::Broken;
use crate::members::Members;
use crate::stop::StopReason;

/// Part that a replica plays in its Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Role {
    /// Follows a leader, or waits for one.
    #[default]
    Follower,
    /// Asks for votes.
    Candidate,
    /// Orders commands and answers.
    Leader,
    /// Takes part no more on this node: dropped, broken, or its log failed.
    Stopped,
}

/// A replica's view of its Raft group.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct GroupStatus {
    /// This replica; 0 until it is known.
    pub replica: ReplicaId,
    /// Part that this replica plays.
    pub role: Role,
    /// Term that it is in.
    pub term: Term,
    /// Leader of that term, if known.
    pub leader: Option<NodeId>,
    /// Index of the last command in the state.
    pub applied: LogIndex,
    /// Index of the last entry known to be committed.
    pub commit: LogIndex,
    /// Members as of `applied`, or shortly before: as a restart would find them.
    pub members: Arc<Members>,
    /// Nobody needs the group, and it costs nothing until somebody does.
    pub is_asleep: bool,
    /// Reason why it is [`Role::Stopped`].
    pub stopped: Option<StopReason>,
    /// It cannot catch up, because its disk has room for the leader's snapshot only without this replica's own files.
    pub is_cramped: bool,
}

impl GroupStatus {
    /// The view of a Raft group that stopped. A reason that is there already stays.
    pub(crate) fn stopped_by(&self, reason: &StopReason) -> Self {
        let stopped = self.stopped.clone().or_else(|| Some(reason.clone()));
        Self { role: Role::Stopped, leader: None, is_asleep: false, stopped, ..self.clone() }
    }
}

/// The end of a replica's log. Without a majority nobody says whether it is committed, and it may have been answered.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Unapplied {
    /// Index of the last entry in the state.
    pub after: LogIndex,
    /// Commands behind it, in their order.
    pub commands: Vec<Bytes>,
}

/// Reason why a proposal has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Certainly not executed: another replica leads, or none does.
    #[error("not the leader")]
    NotLeader {
        /// Leader, if known.
        leader: Option<NodeId>,
    },
    /// It may have happened or may still happen: retry under the same sequence number.
    #[error("the outcome is unknown")]
    Unknown,
    /// Certainly not executed: too much is waiting.
    #[error("too many proposals are waiting")]
    Overloaded,
    /// Certainly not executed: the disk of the leader's log is nearly full, and the command does not free anything.
    #[error("the Raft log disk is full")]
    NoSpace,
    /// Certainly not executed, and never will be: longer than [`crate::COMMAND_BYTES_MAX`].
    #[error("the command is too large")]
    TooLarge,
    /// Certainly not executed: this replica takes part no more.
    #[error("the group is stopped on this node")]
    Stopped,
}

/// Reason why a read may not go ahead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Another replica leads, or none does.
    #[error("not the leader")]
    NotLeader {
        /// Leader, if known.
        leader: Option<NodeId>,
    },
    /// Too much is waiting.
    #[error("too many reads are waiting")]
    Overloaded,
    /// This replica takes part no more.
    #[error("the group is stopped on this node")]
    Stopped,
}

/// Reason why a Raft group was not created or dropped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// There are no founders, or one is named twice, or is 0.
    #[error("the initial members of a group must be distinct and non-zero")]
    BadVoters,
    /// The group is there, with other founders, or another replica of it.
    #[error("group {0} already exists with different voters")]
    Exists(RaftGroupId),
    /// The node was shut down or its log failed.
    #[error("the node is stopped")]
    Stopped,
}

/// Reason why a node did not open.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the sentences name the fields")]
pub enum OpenError {
    /// A file operation failed.
    #[error("{}: {source}", path.display())]
    Io {
        /// Directory that was worked in.
        path: PathBuf,
        /// Error of the system.
        source: io::Error,
    },
    /// There is no log where there must be one: this replica must not vote and has to be rebuilt (R23).
    #[error("{}: there is no log; this replica must be rebuilt from the others", path.display())]
    Missing {
        /// Directory that was looked in.
        path: PathBuf,
    },
    /// Another log than the one expected: this replica must not vote and has to be rebuilt (R23).
    #[error("{}: the log is not this node's current log; this replica must be rebuilt from the others", path.display())]
    Foreign {
        /// Directory that was looked in.
        path: PathBuf,
    },
    /// A log that holds something is no new one.
    #[error("{}: a non-empty log already exists; check which node owns it, and move it away before creating a new one", path.display())]
    InUse {
        /// Directory that was looked in.
        path: PathBuf,
    },
    /// The log or a snapshot is damaged where it was durable: this replica must not vote and has to be rebuilt (R24).
    #[error("{}: {what}; this replica must be rebuilt from the others", path.display())]
    Damaged {
        /// Directory that was worked in.
        path: PathBuf,
        /// Damaged file, and how.
        what: String,
    },
    /// Written by a newer version.
    #[error("{}: format version {found} is newer than the latest supported version ({known})", path.display())]
    NewerVersion {
        /// Directory that was worked in.
        path: PathBuf,
        found: u32,
        /// Newest version known.
        known: u32,
    },
    /// A state machine refused its snapshot.
    #[error("group {group}: {reason}")]
    Restore { group: RaftGroupId, reason: Broken },
}

impl OpenError {
    /// Whether what this replica promised is lost: it must not take part again before it was recovered from the others.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        match self {
            Self::Missing { .. } | Self::Foreign { .. } | Self::Damaged { .. } => true,
            Self::Io { .. } | Self::InUse { .. } | Self::NewerVersion { .. } | Self::Restore { .. } => false,
        }
    }
}
