//! A volume's metadata table: a deterministic state machine over ordered copy-on-write trees (D3, D4).
//!
//! `apply` takes one command of the log and either changes everything it says or nothing: every operation first checks
//! all its preconditions, then changes. One exception: what would take away more allocated intervals than an entry may frees the
//! first of them and is refused (decision 3). Nothing here names a clock, a file, randomness or a hash map; time, ids and
//! choices ride in the command. Readers return what a linearizable read may answer once a read barrier has passed.
//!
//! This crate is internal: its API may change in any release.

mod acl;
mod allocate;
mod ancestry;
mod attributes;
mod batch;
mod census;
mod check;
mod checkpoint;
mod clock;
mod commit;
mod copy;
mod counts;
mod digest;
mod events;
mod extents;
mod facts;
mod feed;
mod fills;
mod generator;
mod group_index;
mod groups;
mod guards;
mod hasher;
mod holds;
mod import;
mod inline;
mod inspect;
mod inventory;
mod item;
mod journal;
mod key;
mod keys;
mod kinds;
mod level;
mod manage;
mod membership;
mod memory;
mod namespace;
mod needs;
mod object_lock;
mod owed;
mod packing;
mod paths;
mod personal;
mod query;
mod quota;
mod rates;
mod read;
mod records;
mod remap;
mod rename;
mod repack;
mod replica;
mod sabotage;
mod session;
mod shown;
mod slots;
mod snapshots;
mod storage;
mod subtrees;
mod tenure;
#[cfg(test)]
mod tests;
mod transact;
mod trash;
mod tree;
mod xattr;

pub use census::{Census, Wanting};
pub use check::CheckProgress;
pub use checkpoint::{Outline, RestoreError};
pub use clock::Present;
pub use extents::{ExtentMaps, Fragmented, RANGE_BYTES};
pub use fills::{Fill, SparseCursor, stripe_bytes};
pub use generator::{GeneratedFile, Generator};
pub use guards::access::{Access, Denial};
pub use inventory::{ImportLoss, Inventory};
pub use journal::{ChangeLog, LogPosition};
pub use kinds::{frees, is_leader_only};
pub use level::{
    CLOCK_LEVEL, FEATURE_LEVEL, HEALING_LEVEL, MOVED_DISKS_LEVEL, OWED_LEVEL, REFUSAL_LEVEL, REPACKING_LEVEL,
};
pub use memory::Pressure;
pub use needs::{Need, needs_of};
pub use owed::Placed;
pub use quota::{Shortage, VOLUME_ACCOUNT};
pub use rates::client_name;
pub use read::{Freed, FreedChunk};
pub use records::{Member, Owed, Run, Slot};
pub use repack::{Remnant, TAKEN_CHUNKS};
pub use sabotage::Sabotage;
pub use shown::Shown;
pub use slots::{Cause, Health, Lacks, PageLimits, SlotKey, SlotPage, Wound};
pub use snapshots::Catalog;
pub use trash::{PURGED_MAX, Trash};
pub use tree::{PageIndex, PageSink, PageSource, memory_source};

use bytes::Bytes;
use census::Stripes;
use extents::PiecesMax;
use holdfast_common::{ChunkId, DiskId, GroupId, Incarnation, InodeId, NodeId, SessionId, Uncompared, VolumeId};
use holdfast_proto::effects::Effect;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, Locking, MutateResponse};
use holdfast_proto::record::TableCommand;
use holdfast_proto::storage::Storage;
use holdfast_proto::volume::Manage;
use holdfast_proto::volume::manage::Change;
use holds::Holds;
use inline::InlineChunk;
use key::NameKey;
use records::{Chunk, Dentry, Inode, Session};
use repack::Taken;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use tree::{PackedTree, Tree};

/// The version of [`TableCommand`] that this table understands; any other halts the replica (R26).
pub const COMMAND_VERSION: u32 = 1;

/// An invariant does not hold, or a command is not understood: the replica must stop this table (R26).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("metadata table is inconsistent: {0}")]
pub struct Broken(pub String);

/// Reason why an operation did not happen. `Refused` has changed nothing.
#[derive(Debug, PartialEq, Eq)]
enum Fault {
    Refused(Code),
    Denied(Denial),
    Broken(Broken),
}
impl From<Code> for Fault {
    fn from(code: Code) -> Self {
        Self::Refused(code)
    }
}
impl From<Denial> for Fault {
    fn from(denial: Denial) -> Self {
        Self::Denied(denial)
    }
}
impl From<Broken> for Fault {
    fn from(broken: Broken) -> Self {
        Self::Broken(broken)
    }
}
type Outcome<T> = Result<T, Fault>;

fn broken<T>(what: impl Into<String>) -> Result<T, Broken> {
    Err(Broken(what.into()))
}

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
    fills: fills::Fills,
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
    ancestry: ancestry::Ancestry,
    /// Encoded events by sequence number.
    events: PackedTree<u64, Bytes>,
    sessions: Tree<SessionId, Session>,
    client_keys: Tree<Bytes, SessionId>,
    groups: group_index::Groups,
    /// (last change, block group): what a client has not seen yet is a range.
    group_changes: PackedTree<(u64, GroupId), ()>,
    /// Members of which chunks were forgotten before they confirmed.
    owed: Tree<DiskId, Owed>,
    /// Disks that were in a slot of some block group and left it: they may have shards of it still.
    departed: Tree<DiskId, NodeId>,
    holds: Holds,
    locks: object_lock::Locks,
    governance: manage::Shared,
    quotas: quota::Quotas,
    reservations: quota::Reservations,
    trash: Trash,
    snapshots: Catalog,
    versions: snapshots::Versions,
    past_extents: snapshots::PastExtents,
    journal: Uncompared<journal::Journal>,
    scratch: Scratch,
    pieces_max: PiecesMax,
    broken_rule: Uncompared<Sabotage>,
}

/// State of the entry that is being applied; empty between entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Scratch {
    /// The entry moves data without changing any file.
    is_relocating: bool,
    /// Of a transaction whose sender knows Object Lock.
    locking: Option<Box<Locking>>,
    /// The inodes in the trash that it has changed.
    trashed: BTreeSet<InodeId>,
    /// The entry belongs to a rollback, which has checked its final usage.
    ignores_quotas: bool,
    /// The entry runs on a copy to measure its demand, and the volume's quota does not refuse it.
    is_trial: bool,
    /// The last search for the snapshot that keeps a file's data, and its result.
    keeper: Option<((InodeId, u64), Option<u64>)>,
    /// The saved extents and holes in the ranges that it has changed.
    saved_count: usize,
    /// Of the inodes that it has changed, from before.
    footprints: BTreeMap<InodeId, quota::Footprint>,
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

    /// Runs the operation; a refusal becomes its response.
    fn execute(&mut self, op: &Op, session: SessionId, now_ns: i64) -> Result<MutateResponse, Broken> {
        let (ignores_quotas, effects) = (self.is_rolling_back(session), op.effects());
        let before = (self.is_limited(&effects) && !ignores_quotas).then(|| self.clone());
        self.scratch.ignores_quotas = ignores_quotas;
        let outcome = self.dispatch(op, &effects, session, now_ns);
        let Scratch { footprints, trashed, .. } = std::mem::take(&mut self.scratch);
        trashed.into_iter().for_each(|inode| self.recount_trashed(inode));
        if !self.book(footprints)?
            && outcome.is_ok()
            && let Some(before) = before
        {
            *self = before;
            return Ok(refusal(Code::Quota));
        }
        match outcome {
            // Background work takes a new time for a change, and would survey the table again.
            Ok(response) if matches!(op, Op::Maintain(Manage { change: Some(Change::Tick(_)) })) => Ok(response),
            Ok(response) if tenure::is_refusal(op, &response) => Ok(response),
            Ok(response) => {
                // A batch may have brought later times.
                let brought_ns = if matches!(op, Op::Batch(_)) { self.counters.last_time_ns } else { now_ns };
                self.counters.last_time_ns = brought_ns.max(now_ns);
                Ok(response)
            }
            Err(Fault::Refused(code)) => Ok(refusal(code)),
            Err(Fault::Denied(denial)) if self.stores_kinds() => Ok(denial.into()),
            Err(Fault::Denied(denial)) => Ok(MutateResponse { reason: 0, ..denial.into() }),
            Err(Fault::Broken(broken)) => Err(broken),
        }
    }

    fn dispatch(
        &mut self,
        op: &Op,
        effects: &[Effect<'_>],
        session: SessionId,
        now_ns: i64,
    ) -> Outcome<MutateResponse> {
        self.check_guards(op, effects, session, false)?;
        let response = match op {
            Op::Manage(op) | Op::Maintain(op) => self.manage(op, session, now_ns),
            Op::OpenSession(op) => self.open_session(op, now_ns),
            Op::BindSession(op) => self.bind_session(op),
            Op::CloseSession(_) => self.close_session(session),
            Op::Create(op) => self.create(op, now_ns),
            Op::Link(op) => self.link(op, now_ns),
            Op::Unlink(op) => self.unlink(op, now_ns),
            Op::Rename(op) => self.rename(op, now_ns),
            Op::SetAttr(op) => self.set_attr(op, now_ns),
            Op::Commit(op) => self.commit(op, session, now_ns),
            Op::Fallocate(op) => self.fallocate(op, now_ns),
            Op::SetXattr(op) => self.set_xattr(op, now_ns),
            Op::RemoveXattr(op) => self.remove_xattr(op, now_ns),
            Op::SetAcl(op) => self.set_acl(op, now_ns),
            Op::Protect(op) => self.protect(op, now_ns),
            Op::SetStorage(op) => self.set_storage(op),
            Op::CopyRange(op) => self.copy_range(op, now_ns),
            Op::NoteAccesses(op) => self.note_accesses(op, now_ns),
            Op::ReserveChunks(op) => self.reserve_chunks(op, session),
            Op::ReserveInodes(op) => self.reserve_inodes(op, session),
            Op::Batch(op) => self.batch(op, session, now_ns),
            Op::Transact(op) => self.transact(op, session, now_ns),
            Op::ReserveQuota(op) => self.reserve_quota(op, session),
            Op::Refuse(op) if op.is_recalling && self.gives_leases() => Err(Code::Recalling.into()),
            Op::Refuse(_) => Err(Code::NoSpace.into()),
            Op::ExpireSessions(op) => self.expire_sessions(op),
            Op::ReapOrphans(op) => self.reap_orphans(op, now_ns),
            Op::AddGroups(op) => self.add_groups(op),
            Op::VacateSlot(op) => self.vacate_slot(op),
            Op::SetGroupState(op) => self.set_group_state(op),
            Op::ForgetChunks(op) => self.forget_chunks(op),
            Op::RaiseFloor(op) => self.raise_floor(op),
            Op::Configure(op) => self.configure(op, now_ns),
            Op::RaiseFeatureLevel(op) => self.raise_feature_level(op),
            Op::FreeDead(op) => self.free_dead(op, now_ns),
            Op::Swept(op) => self.swept(op),
            Op::AssignSlot(op) => self.assign_slot(op),
            Op::FillSlot(op) => self.fill_slot(op),
            Op::TakeChunks(_) => self.take_chunks(),
            Op::Repack(op) => self.repack(op, now_ns),
            Op::MoveDisk(op) => self.move_disk(op),
            Op::ChangeHold(op) => self.change_hold(op, now_ns),
            Op::ExpireHolds(op) => self.expire_holds(op, now_ns),
            Op::Import(_) => Ok(broken("an import has a session")?),
        }?;
        self.feed(effects, &response, now_ns);
        Ok(response)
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
