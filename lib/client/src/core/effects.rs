//! Inputs of the core, and the effects it wants.
//!
//! Effects are performed after the core's lock is let go, by whoever brought the input, so that those of two steps may be
//! performed in either order. None relies on an earlier one having been performed: where order matters, the core waits for
//! the answer.

use super::budget::Budget;
use super::cluster::members::Member;
use super::formats::records::Record;
use super::ranges::dirty::FrozenRanges;
use super::{Key, Moment};
use crate::kernel::Invalidation;
use crate::network::PathState;
use crate::{CallFailed, Error, FileHandle, OpenMode, Whence, WriteAt};
use bytes::Bytes;
use holdfast_chunk::Packed;
use holdfast_common::{ChunkId, DiskId, FileOffset, InodeId, NodeId, SessionId};
use holdfast_erasure::Geometry;
use holdfast_proto::control::Endpoint;
use holdfast_proto::data::{DiskGrant, DiskReservation, PutShardResponse};
use holdfast_proto::lease::{Census, LockAnswer, LockRequest};
use holdfast_proto::meta::{
    Attr, ChunkRecord, CreateNode, MutateRequest, MutateResponse, ReadRequest, ReadResponse, mutation, read_request,
};
use holdfast_proto::storage::Compression;
use smallvec::SmallVec;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// An operation of a caller. Numbers ascend and are never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OpId(pub(crate) u64);

/// A metadata request, over all its attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestId(pub(super) u64);

/// One sending of a metadata request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AttemptId {
    pub(crate) request: RequestId,
    pub(crate) attempt: u32,
}

/// A chunk being written, over all its attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WriteId(pub(crate) u64);

/// A flush job, over all its attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct JobId(pub(super) u64);

/// Purpose of a look-up of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reading {
    /// For read(2).
    Wanted,
    /// The same, into pages that the kernel lacks.
    Paged,
    /// Again, because what was told before was of no use: the map is asked for anew.
    Again,
    /// Ahead of a reader.
    Ahead,
    /// It neither causes readahead nor counts towards it.
    Layout,
}

/// Operation that a caller begins.
#[derive(Debug)]
pub(crate) enum Call {
    /// Opens the first session, and ends when the groups are known.
    Start,
    /// A question to the table.
    Ask(read_request::Op),
    /// A change of names or attributes that needs nothing else.
    Mutate(mutation::Op),
    /// A change of an inode that everything written before must precede, and nothing written later (R9).
    Barrier { inode: InodeId, op: mutation::Op },
    /// Makes a file and opens it, in one request.
    Create { request: CreateNode, mode: OpenMode },
    /// Opens a regular file.
    Open { inode: InodeId, mode: OpenMode },
    /// Takes data in, once there is room for it.
    Write { handle: FileHandle, at: WriteAt, data: Bytes, mtime_ns: i64, kill_suid_sgid: bool },
    /// Makes what was written durable. `closing`: tells of a lost write and leaves it to be told again.
    Flush { handle: FileHandle, closing: bool },
    /// The last close.
    Release { handle: FileHandle },
    /// Finds out where the bytes of a range are.
    Plan { handle: FileHandle, offset: FileOffset, length_bytes: u64, reading: Reading },
    /// lseek(2) for data and holes.
    Seek { handle: FileHandle, offset: FileOffset, whence: Whence },
    /// Commits what was written to an inode.
    Commit(InodeId),
    /// The same for a file that is to take the place of another. Fails once for a lost write that nobody has heard of (R22).
    Secure(InodeId),
    /// The same, followed by the rename.
    Replace(InodeId, Box<holdfast_proto::meta::Rename>),
    /// One request about locks.
    Lock(LockRequest),
    /// fsync(2) of a directory.
    SyncDirectory(InodeId),
    /// Flushes all inodes.
    Sync,
    /// Ends the session for good: no other is opened.
    Close,
    /// A step in passing the mount to another process.
    Handover(HandoverStep),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum HandoverStep {
    /// Flushes all inodes, and reports no loss.
    WriteBack,
    /// Suspends the core as soon as everything is durable and no change is in flight.
    Suspend,
    /// Renews the session of a suspended process.
    Probe(SessionId),
    /// Waits until the leader knows the open files.
    Attach,
    /// Closes the session of a crashed process.
    Fence(SessionId),
    /// Fetches the attributes of a recovered file.
    Refresh(InodeId),
}

/// Result of a caller's operation.
#[derive(Debug)]
pub(crate) enum Answer {
    Done,
    Read(Box<ReadResponse>),
    Mutated(Box<MutateResponse>),
    Opened(Box<Attr>, FileHandle),
    Plan(Vec<PlanPiece>, Advice),
    Offset(FileOffset),
    Lock(LockAnswer),
    /// A write is committed, for the file is shared.
    WrittenThrough,
    /// An overwrite had no effect: the pages that it relied on were unmapped meanwhile, so it needs more quota.
    Undercharged,
    /// A lost write, told by this handle for the last time.
    Told(FileHandle, Error),
}

/// Advice for one read. The default is to fetch only its pages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Advice {
    /// Fetch whole blocks: neighbours will be wanted.
    pub(crate) sequential: bool,
    /// The rest of those blocks belongs to other files, so they are subject to an allowance.
    pub(crate) is_small_file: bool,
    /// It belongs to a stream through a file that the cache could not hold anyway.
    pub(crate) is_scan: bool,
    /// Load this range ahead.
    pub(crate) ahead: Option<(FileOffset, FileOffset)>,
}

/// A part of a range that is to be read. Parts follow each other without gaps.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PlanPiece {
    /// Written here and not committed yet.
    Bytes(Bytes),
    /// Nothing was ever written there.
    Zeros(u64),
    /// `length_bytes` of a chunk, from `offset` in it on. They lie within `cacheable`, which may be loaded with them.
    Chunk { chunk: Arc<ChunkRecord>, offset: u64, length_bytes: u64, cacheable: Range<u64> },
}

#[derive(Debug)]
pub(crate) enum Response {
    Mutate(Box<MutateResponse>),
    Read(Box<ReadResponse>),
}

/// Event that steps the core.
#[derive(Debug)]
pub(crate) enum Input {
    /// The memory budget changes.
    Resize(Budget),
    /// [`Effects::wake`] has come.
    Tick,
    /// A caller begins.
    Begin { op: OpId, call: Call, uid: Option<u32> },
    /// A caller does not wait any more. What was sent goes on.
    Abandon { op: OpId },
    /// An operation ended, and its caller was gone before it could be told.
    Undelivered { outcome: Result<Answer, Error> },
    /// A request was answered, or not within its time.
    Answered { attempt: AttemptId, answer: Result<Response, CallFailed> },
    /// A chunk was compressed and encrypted.
    Packed { write: WriteId, packed: Packed },
    /// A shard was put, or not within its time.
    Put { write: WriteId, chunk: ChunkId, shard: u8, elapsed: Duration, answer: Result<PutShardResponse, CallFailed> },
    /// Addresses from the volume manager.
    Endpoints(Vec<Endpoint>),
    /// Instead of addresses: the volume manager does not know the volume, or is deleting it.
    VolumeDeleted,
    /// Instead of addresses: the volume manager did not answer, or refused.
    VolmgrFailed(CallFailed),
    /// Promises of disks, by the addresses of their hosts.
    Granted(Vec<(IpAddr, DiskGrant)>),
    /// A member did not answer a reader.
    Unanswered { disk: DiskId },
    /// A datanode did not answer a reader.
    Unreached(NodeId),
    /// A probe has ended.
    Probed { node: NodeId, state: PathState },
    /// A disk answers reads again that had not answered the one before.
    AnswersAgain { disk: DiskId },
    /// Others were quicker than this disk, again and again.
    Outrun { disk: DiskId },
    /// The kernel has dropped a cache.
    Invalidated((InodeId, u64)),
    /// The orphans of a census to which the kernel refers.
    Referenced(Census),
    /// The kernel executes the file of this handle.
    Executes(FileHandle),
    /// Groups and addresses are out of date.
    DoubtGroups,
    /// This process serves the mount from now on.
    Activate,
    /// A caller stores a number with a handle.
    Label(FileHandle, u64),
    /// A write-back of mapped pages has failed.
    PagesLost(FileHandle, Error),
}

/// A metadata request to be sent.
#[derive(Debug)]
pub(crate) struct Send {
    pub(crate) attempt: AttemptId,
    pub(crate) to: SocketAddr,
    pub(crate) request: Wire,
    pub(crate) timeout: Duration,
}

/// A metadata request as it travels.
#[derive(Debug)]
pub(crate) enum Wire {
    Mutate(Box<MutateRequest>),
    Read(Box<ReadRequest>),
}

/// A chunk to be compressed and encrypted, answered by [`Input::Packed`].
#[derive(Debug)]
pub(crate) struct PackChunk {
    pub(crate) write: WriteId,
    pub(crate) pieces: Vec<Bytes>,
    pub(crate) compression: Compression,
}

/// A chunk to be encoded and sent to its members, each shard answered by [`Input::Put`].
#[derive(Debug)]
pub(crate) struct PutChunk {
    pub(crate) write: WriteId,
    pub(crate) record: ChunkRecord,
    pub(crate) geometry: Geometry,
    /// One for each shard, in the order of shards.
    pub(crate) members: Vec<Member>,
    pub(crate) pieces: Vec<Bytes>,
    /// It does not wait for the window: it comes from an fsync, a close or a stalled lane, and few jobs run at once.
    pub(crate) is_small: bool,
    pub(crate) session: SessionId,
    pub(crate) timeout: Duration,
}

/// Reservations of space to be asked for, answered by one [`Input::Granted`].
#[derive(Debug)]
pub(crate) struct Reserve {
    pub(crate) session: SessionId,
    pub(crate) disks: Vec<(SocketAddr, Vec<DiskReservation>)>,
    pub(crate) lease: Duration,
    pub(crate) timeout: Duration,
    /// Nodes that are not expected to answer, and the shorter wait for them.
    pub(crate) dead: Vec<SocketAddr>,
    pub(crate) dead_timeout: Duration,
}

/// Work for the shell, in any order. Mostly it is one send or one outcome, which are kept without an allocation.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub(crate) sends: SmallVec<[Send; 1]>,
    /// So many of them, the first, follow from what this step took in; the rest from the time that has come.
    pub(crate) own_sends: usize,
    pub(crate) packs: Vec<PackChunk>,
    pub(crate) puts: Vec<PutChunk>,
    pub(crate) reserve: Option<Reserve>,
    /// Each is answered by [`Input::Probed`].
    pub(crate) probes: Vec<(NodeId, SocketAddr)>,
    /// The volume manager is to be asked for addresses.
    pub(crate) ask_volmgr: bool,
    pub(crate) outcomes: SmallVec<[(OpId, Result<Answer, Error>); 1]>,
    /// Each is answered by [`Input::Invalidated`] with its key, unless it fails.
    pub(crate) invalidations: Vec<((InodeId, u64), Invalidation)>,
    /// Answered by [`Input::Referenced`].
    pub(crate) census: Option<Census>,
    /// Waits for locks that may ask again.
    pub(crate) woken_locks: Vec<u64>,
    /// Changes of the ledger. Unlike other effects, they are performed in order and under the lock.
    pub(crate) records: Vec<(Key, Option<Record>)>,
    /// Committed data, which is freed outside the lock: that may return pages to the kernel.
    pub(crate) spent: Vec<Arc<FrozenRanges>>,
    /// Lines for the log.
    pub(crate) notes: Vec<Note>,
    /// When the core wants [`Input::Tick`]; `None`: never. Of two steps the later one's holds.
    pub(crate) wake: Option<Moment>,
}

/// Event that is logged for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Note {
    Denied(Error),
    /// The mount's tenure has ended.
    Fenced,
    /// Written data will never reach the disks.
    Lost {
        inode: InodeId,
        name: Option<Bytes>,
        bytes: u64,
        error: Error,
    },
    /// The same for stores through a mapping whose write-back has failed.
    PagesLost {
        inode: InodeId,
        name: Option<Bytes>,
        error: Error,
    },
    /// The inode had unflushed data or deferred changes when the previous process crashed.
    LostInCrash(InodeId),
    /// So many deferred changes may never reach the table.
    ChangesLost(usize),
    /// The table has refused a deferred change.
    BatchRefused(Error),
    /// Pages of a shared mapping may undo another client's write. It is only counted unless it `warns`.
    MappingConflict {
        inode: InodeId,
        name: Option<Bytes>,
        warns: bool,
    },
    /// The table has ended the session.
    SessionLost(SessionId),
    /// The session's lease ran out without an answer.
    SessionUnsure(SessionId),
    /// The leader has confirmed such a session.
    SessionResumed(SessionId),
    /// A mount with strict locks has lost one.
    ChangesRefused,
    /// A node has stopped answering probes, or answers them again.
    Path {
        address: SocketAddr,
        state: PathState,
    },
    /// A request is tried again.
    Again(String),
}
