//! Inputs and outputs of a stepped metanode.

use crate::sabotage::Sabotage;
use bytes::Bytes;
use holdfast_common::proof::ClusterSecret;
use holdfast_common::{ClusterId, LogIndex, NodeId, RaftGroupId, VolumeId};
use holdfast_consensus::{GroupMessage, NodeConfig, SnapshotOut, StopReason};
use holdfast_metanode::{DiskAnswer, DiskQuestion, HealAnswer, HealQuestion, Patience};
use holdfast_proto::control::{AllocateGroupsRequest, AllocateGroupsResponse, HeartbeatRequest, HeartbeatResponse};
use holdfast_proto::meta::{MutateRequest, MutateResponse, ReadRequest, ReadResponse};

/// Identity of a stepped metanode, and how it keeps its log.
#[derive(Clone, Debug)]
pub(crate) struct MetanodeOptions {
    /// Cluster it belongs to; proofs are made for it.
    pub(crate) cluster: ClusterId,
    /// Its id, also in every Raft group, whatever [`Self::consensus`] says.
    pub(crate) node: NodeId,
    /// Number of this start, higher than all before.
    pub(crate) generation: u64,
    /// The cluster's secret, for proofs.
    pub(crate) secret: ClusterSecret,
    /// Decides which credential the clients have.
    pub(crate) features: crate::scenario::Scenario,
    /// The volume that clients work on.
    pub(crate) volume: VolumeId,
    /// Milliseconds between heartbeats.
    pub(crate) heartbeat_interval_ms: u64,
    /// Settings of the log and of elections.
    pub(crate) consensus: NodeConfig,
    /// Waits of the leader's collecting.
    pub(crate) patience: Patience,
    /// Rule that this metanode breaks.
    pub(crate) sabotage: Sabotage,
}

/// The node's clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Now {
    /// Counts from anywhere, never goes back, may stand still while the machine sleeps.
    pub(crate) monotonic_ns: u64,
    /// As monotonic, and goes on while the machine sleeps: leases are counted by it.
    pub(crate) boottime_ns: u64,
    /// Since the Unix epoch; may be wrong, and jump.
    pub(crate) wall_ns: i64,
}

/// Event that steps a metanode. Tickets are the caller's for requests of clients, else those of an [`Output`].
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A tick of consensus, at least [`NodeConfig::tick`] after the last one.
    Tick,
    /// A client's mutation.
    Mutate {
        /// Comes back with the answer.
        ticket: u64,
        /// As the client sent it: nothing of it is checked yet.
        request: MutateRequest,
    },
    /// A client's read.
    Read {
        /// Comes back with the answer.
        ticket: u64,
        /// As the client sent it: nothing of it is checked yet.
        request: ReadRequest,
    },
    /// The deadline of a client's request has passed; it is answered no more. A mutation may happen all the same.
    #[cfg_attr(not(test), expect(dead_code, reason = "calls in a whole cluster time out at the caller alone"))]
    GiveUp {
        /// Ticket of the request.
        ticket: u64,
    },
    /// A message of another metanode.
    Raft {
        /// The metanode that sent it.
        from: NodeId,
        /// The sender's start; what an earlier one sent is dropped.
        generation: u64,
        /// Opaque here; it names its Raft group.
        message: GroupMessage,
    },
    /// A whole snapshot of another metanode.
    Snapshot {
        /// The metanode that sent it.
        from: NodeId,
        /// The sender's start; what an earlier one sent is dropped.
        generation: u64,
        /// Message that Raft sent with it.
        message: GroupMessage,
        /// Content of its file.
        bytes: Vec<u8>,
    },
    /// Whether an [`Output::Snapshot`] arrived and was accepted.
    SnapshotReported {
        /// The metanode the snapshot was for.
        to: NodeId,
        /// Raft group of the snapshot.
        group: RaftGroupId,
        /// False also if nobody answered in time.
        ok: bool,
    },
    /// The volume manager refuses the node for good: it serves no more, and says nothing from here on.
    Refused,
    /// The end of an [`Output::Ask`].
    Answered {
        /// Ticket of the question.
        ticket: u64,
        /// `None` if the question failed or timed out.
        answer: Option<Answer>,
    },
}

/// A question of a metanode to another node.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Question {
    /// To the volume manager. The next one is not sent before this one has ended.
    Heartbeat(HeartbeatRequest),
    /// To the volume manager, for block groups.
    Groups(AllocateGroupsRequest),
    /// To a datanode, about one of its disks.
    Disk(NodeId, DiskQuestion),
    /// To the node that the question names.
    Heal(HealQuestion),
    /// A large echo.
    Path(NodeId, std::time::Duration),
}

/// The answer to a [`Question`].
#[derive(Clone, Debug)]
pub(crate) enum Answer {
    Heartbeat(HeartbeatResponse),
    Groups(AllocateGroupsResponse),
    Disk(DiskAnswer),
    Heal(HealAnswer),
    Path,
}

/// Work that a metanode wants done, and answers.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Output {
    /// Answers a mutation.
    Mutated {
        /// Ticket of the request.
        ticket: u64,
        /// To be sent to the client as it is.
        response: MutateResponse,
    },
    /// Answers a read.
    Read {
        /// Ticket of the request.
        ticket: u64,
        /// To be sent to the client as it is.
        response: Box<ReadResponse>,
    },
    /// Messages for another metanode, under this node's id and start.
    Raft {
        /// The metanode they are for.
        to: NodeId,
        /// In the order in which they must arrive.
        messages: Vec<GroupMessage>,
    },
    /// A snapshot for another metanode, under this node's id and start. The outcome is an [`Event::SnapshotReported`].
    Snapshot(SnapshotOut),
    /// Whether an [`Event::Snapshot`] was accepted: to be reported to its sender.
    SnapshotTaken {
        /// The metanode that sent the snapshot and waits for this.
        from: NodeId,
        /// Raft group of the snapshot.
        group: RaftGroupId,
        /// False if the sender has started anew since, or the table is not served here.
        accepted: bool,
    },
    /// A question to another node. Each must be ended by an [`Event::Answered`].
    Ask {
        /// Comes back with the answer.
        ticket: u64,
        /// The question, which says whom it is for.
        question: Question,
    },
    /// A command of the log was applied; an empty one changes nothing.
    Applied {
        /// Volume of the table.
        volume: VolumeId,
        /// Index of the command's entry.
        index: LogIndex,
        /// A `TableCommand`, encoded.
        command: Bytes,
    },
    /// The state of a replica is a snapshot of its leader now.
    Installed {
        /// Volume of the table.
        volume: VolumeId,
    },
    /// A replica met a broken invariant and stands still.
    Broken {
        /// Volume of the table.
        volume: VolumeId,
        /// Reason that the status of its Raft group gives from now on, too.
        reason: StopReason,
    },
}
