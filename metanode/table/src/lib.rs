//! A volume's metadata table: a deterministic state machine over ordered copy-on-write trees (D3, D4).
//!
//! `apply` takes one command of the log and either changes everything it says or nothing: every operation first checks
//! all its preconditions, then changes. One exception: what would take away more allocated intervals than an entry may frees the
//! first of them and is refused (decision 3). Nothing here names a clock, a file, randomness or a hash map; time, ids and
//! choices ride in the command. Readers return what a linearizable read may answer once a read barrier has passed.
//!
//! This crate is internal: its API may change in any release.

mod error;
mod format;
mod generator;
mod guards;
mod level;
mod operations;
mod queries;
mod records;
mod sabotage;
mod state;
#[cfg(test)]
mod tests;
mod tree;

pub use error::{Denial, RestoreError};
pub use format::checkpoint::outline::Outline;
pub use generator::{GeneratedFile, Generator};
pub use guards::access::Access;
pub use level::{
    CLOCK_LEVEL, FEATURE_LEVEL, HEALING_LEVEL, MOVED_DISKS_LEVEL, OWED_LEVEL, REFUSAL_LEVEL, REPACKING_LEVEL,
};
pub use operations::kinds::{frees, is_leader_only};
pub use operations::quota::shortage::{Shortage, VOLUME_ACCOUNT};
pub use operations::repack::{Remnant, TAKEN_CHUNKS};
pub use queries::memory::Pressure;
pub use queries::needs::{Need, needs_of};
pub use queries::read::{Freed, FreedChunk};
pub use queries::shown::Shown;
pub use records::{Member, Owed, Run, Slot};
pub use sabotage::Sabotage;
pub use state::chunks::census::{Census, Wanting};
pub use state::chunks::fills::{Fill, SparseCursor, stripe_bytes};
pub use state::chunks::groups::slots::{Cause, Health, Lacks, PageLimits, SlotKey, SlotPage, Wound};
pub use state::chunks::owed::Placed;
pub use state::extents::{ExtentMaps, Fragmented, RANGE_BYTES};
pub use state::inventory::{ImportLoss, Inventory};
pub use state::journal::{ChangeLog, LogPosition};
pub use state::progress::CheckProgress;
pub use state::snapshots::catalog::Catalog;
pub use state::trash::{PURGED_MAX, Trash};
pub use state::volume::clock::Present;
pub use state::volume::rates::client_name;
pub use tree::{PageIndex, PageSink, PageSource, memory_source};

use bytes::Bytes;
use error::{Broken, Fault, Outcome, broken};
use holdfast_common::{ChunkId, DiskId, GroupId, Incarnation, InodeId, NodeId, SessionId, Uncompared, VolumeId};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, MutateResponse};
use holdfast_proto::record::TableCommand;
use holdfast_proto::storage::Storage;
use operations::Scratch;
use operations::extents::PiecesMax;
use operations::manage::Shared;
use operations::repack::Taken;
use records::key::NameKey;
use records::{Chunk, Dentry, Inode, Session};
use state::chunks::census::Stripes;
use state::chunks::fills::Fills;
use state::chunks::groups::index::Groups;
use state::chunks::holds::Holds;
use state::chunks::inline::InlineChunk;
use state::journal::Journal;
use state::locks::Locks;
use state::namespace::ancestry::Ancestry;
use state::quotas::Quotas;
use state::sessions::reservations::Reservations;
use state::snapshots::layers::PastExtents;
use state::snapshots::versions::Versions;
use std::fmt::Debug;
use std::sync::Arc;
use tree::{PackedTree, Tree};

/// The version of [`TableCommand`] that this table understands; any other halts the replica (R26).
pub const COMMAND_VERSION: u32 = 1;

/// The volume manager's decisions about the volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Configuration {
    /// Volume of the table; also the number of its Raft group.
    pub volume: VolumeId,
    /// Life of the volume's table (R3).
    pub incarnation: Incarnation,
    /// k: data shards of a full stripe in the first layout.
    pub data_shards: u8,
    /// m: parity shards in the first layout.
    pub parity_shards: u8,
    /// Most mapped bytes; 0: no quota.
    pub quota_bytes: u64,
    /// Name that people gave the volume.
    pub name: String,
}

/// The metadata table. Cloning is O(1) and gives a frozen copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    configuration: Option<Configuration>,
    /// At version 0 it follows from the configuration, and is not stored.
    storage: Arc<Storage>,
    counters: Counters,
    inodes: PackedTree<InodeId, Inode>,
    dentries: PackedTree<NameKey, Dentry>,
    /// (parent, cookie) to (parent, name): readdir in an order that no change disturbs.
    cookies: PackedTree<(InodeId, u64), NameKey>,
    extents: ExtentMaps,
    chunks: PackedTree<ChunkId, Chunk>,
    /// The same chunks: what a slot has is a range.
    chunks_by_group: PackedTree<(GroupId, ChunkId), ()>,
    /// Sum over the live ones of them.
    fills: Fills,
    stripes: Stripes,
    /// Chunks without shards, whose bytes are here.
    inline: Tree<ChunkId, InlineChunk>,
    /// Sum of their weights.
    inline_bytes: u64,
    /// Chunks without live bytes by (time freed, id), until they are deleted on the datanodes and forgotten.
    freed: PackedTree<(i64, ChunkId), ()>,
    xattrs: PackedTree<NameKey, Bytes>,
    /// Inodes without a name, until the leader knows that nobody has them open.
    orphans: PackedTree<InodeId, ()>,
    ancestry: Ancestry,
    /// Encoded events by sequence number.
    events: PackedTree<u64, Bytes>,
    sessions: Tree<SessionId, Session>,
    client_keys: Tree<Bytes, SessionId>,
    groups: Groups,
    /// (last change, block group): what a client has not seen yet is a range.
    group_changes: PackedTree<(u64, GroupId), ()>,
    /// Members of which chunks were forgotten before they confirmed.
    owed: Tree<DiskId, Owed>,
    /// Disks that were in a slot of some block group and left it: they may have shards of it still.
    departed: Tree<DiskId, NodeId>,
    holds: Holds,
    locks: Locks,
    governance: Shared,
    quotas: Quotas,
    reservations: Reservations,
    trash: Trash,
    snapshots: Catalog,
    versions: Versions,
    past_extents: PastExtents,
    journal: Uncompared<Journal>,
    scratch: Scratch,
    pieces_max: PiecesMax,
    broken_rule: Uncompared<Sabotage>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Counters {
    next_inode: u64,
    next_chunk: u64,
    next_session: u64,
    next_group: u64,
    /// Raised by every change of a block group's membership or state.
    groups_version: u64,
    /// Commits of chunks below are refused (R4).
    floor: u64,
    last_time_ns: i64,
    /// Pages that extents touch or that are allocated.
    mapped_pages: u64,
    /// Those of uncharged inodes. Derived.
    uncharged_pages: u64,
    /// Behaviour that apply has (R26); 0 in tables made before levels were.
    feature_level: u32,
    taken: Taken,
}

impl Default for Counters {
    fn default() -> Self {
        Self {
            next_inode: InodeId::ROOT.0 + 1,
            next_chunk: 1,
            next_session: 1,
            next_group: 1,
            groups_version: 0,
            floor: 0,
            last_time_ns: 0,
            mapped_pages: 0,
            uncharged_pages: 0,
            feature_level: 0,
            taken: Taken::default(),
        }
    }
}

/// Answer to a command: made now, or remembered from the first time (R8).
enum Answer {
    Fresh(MutateResponse),
    FreshEncoded(MutateResponse, Bytes),
    Remembered(Bytes),
}

impl Table {
    /// A table before its first entry, which must be `Configure`.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Breaks a rule from now on, in this replica: neither its contents nor its snapshots know of it.
    pub fn break_rule(&mut self, rule: Sabotage) {
        self.broken_rule = Uncompared(rule);
    }

    fn breaks(&self, rule: Sabotage) -> bool {
        self.broken_rule.0 == rule
    }

    /// Applies one command of the log.
    ///
    /// # Errors
    /// [`Broken`] if an invariant does not hold or the command is not understood; the table must not be used any more.
    pub fn apply(&mut self, command: &TableCommand) -> Result<MutateResponse, Broken> {
        match self.answer(command)? {
            Answer::Fresh(response) | Answer::FreshEncoded(response, _) => Ok(response),
            Answer::Remembered(bytes) => decode_reply(&bytes),
        }
    }

    /// As [`Table::apply`], with the response encoded as the table remembers it.
    ///
    /// # Errors
    /// As [`Table::apply`].
    pub fn apply_encoded(&mut self, command: &TableCommand) -> Result<Bytes, Broken> {
        Ok(match self.answer(command)? {
            Answer::Fresh(response) => prost::Message::encode_to_vec(&response).into(),
            Answer::FreshEncoded(_, bytes) | Answer::Remembered(bytes) => bytes,
        })
    }

    fn answer(&mut self, command: &TableCommand) -> Result<Answer, Broken> {
        if command.version != COMMAND_VERSION {
            return broken(format!("command version {}", command.version));
        }
        let Some(op) = command.mutation.as_ref().and_then(|mutation| mutation.op.as_ref()) else {
            return broken("a command that this version does not support");
        };
        if let Op::Import(piece) = op {
            // Without a time: the digest is to be the one that the importer knows.
            return Ok(Answer::Fresh(self.import(piece).map_or_else(refusal, |()| MutateResponse::default())));
        }
        let rising_ns = self.advance_clock(command.time_ns, command.reading);
        let now_ns = if self.breaks(Sabotage::TimeGoesBack) { command.time_ns } else { rising_ns };
        if self.configuration.is_none() && !matches!(op, Op::Configure(_)) {
            return Ok(Answer::Fresh(refusal(Code::Unavailable)));
        }
        self.expire_locks(now_ns);
        if is_leader_only(op) || matches!(op, Op::OpenSession(_) | Op::ChangeHold(_)) {
            return Ok(Answer::Fresh(self.execute(op, SessionId(0), now_ns)?));
        }
        self.exactly_once(command, op, now_ns)
    }
}

/// A response of this code and nothing else.
#[must_use]
pub fn refusal(code: Code) -> MutateResponse {
    MutateResponse { code: code.into(), ..MutateResponse::default() }
}

fn decode_reply(bytes: &Bytes) -> Result<MutateResponse, Broken> {
    prost::Message::decode(bytes.as_ref())
        .or_else(|error| broken(format!("a remembered reply does not decode: {error}")))
}
