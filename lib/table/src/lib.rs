//! A volume's metadata table: a deterministic state machine over ordered copy-on-write trees (D3, D4).
//!
//! `apply` takes one command of the log and either changes everything it says or nothing: every operation first checks
//! all its preconditions, then changes. One exception: what would take away more allocated intervals than an entry may frees the
//! first of them and is refused (decision 3). Nothing here names a clock, a file, randomness or a hash map; time, ids and
//! choices ride in the command. Readers return what a linearizable read may answer once a read barrier has passed.
//!
//! `state` has the owners of the table's contents. `operations` change them after `guards` have agreed, `queries` read them, and
//! `format` stores them. `level` says from which feature level each behavior applies.
//!
//! This crate is internal: its API may change in any release.

mod error;
mod format;
mod generator;
mod guards;
mod kinds;
mod level;
mod operations;
mod queries;
mod records;
mod sabotage;
mod state;
#[cfg(test)]
mod tests;
mod tree;

pub use error::{Broken, Denial, RestoreError};
pub use format::checkpoint::outline::Outline;
pub use generator::{GeneratedFile, Generator};
pub use guards::access::Access;
pub use kinds::{frees, is_leader_only};
pub use level::{
    CLOCK_LEVEL, FEATURE_LEVEL, HEALING_LEVEL, MOVED_DISKS_LEVEL, OWED_LEVEL, REFUSAL_LEVEL, REPACKING_LEVEL,
};
pub use operations::quota::shortage::{Shortage, VOLUME_ACCOUNT};
pub use operations::repack::Remnant;
pub use queries::chunks::{Freed, FreedChunk};
pub use queries::facts::ENCODED_MAP_BYTES_MAX;
pub use queries::inspect::ImportLoss;
pub use queries::memory::Pressure;
pub use queries::needs::{Need, needs_of};
pub use queries::rates::client_name;
pub use queries::read::READ_MAP_RECORDS_BYTES;
pub use queries::shown::Shown;
pub use records::{Member, Owed, Run, Slot};
pub use sabotage::Sabotage;
pub use state::{
    Ages, Catalog, Cause, Census, ChangeLog, CheckProgress, Chunks, Configuration, ExposedStripe, ExtentMaps, FileAge,
    Fill, Fragmented, Groups, Health, Inventory, Lacks, LogPosition, PURGED_MAX, PageLimits, Placed, Present,
    RANGE_BYTES, SlotKey, SlotPage, SparseCursor, TAKEN_CHUNKS, Trash, Volume, Wanting, Wound, stripe_bytes,
};
pub use tree::{PageIndex, PageSink, PageSource, memory_source};

use bytes::Bytes;
use error::{Fault, Outcome, broken};
use holdfast_common::{InodeId, SessionId, Uncompared};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, MutateResponse};
use holdfast_proto::record::TableCommand;
use operations::Scratch;
use state::{Events, Journal, Locks, Namespace, PiecesMax, Quotas, Sessions, Snapshots, View};

/// The version of [`TableCommand`] that this table understands; any other halts the replica (R26).
pub const COMMAND_VERSION: u32 = 1;

/// The metadata table. Cloning is O(1) and gives a frozen copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    volume: Volume,
    namespace: Namespace,
    extents: ExtentMaps,
    chunks: Chunks,
    sessions: Sessions,
    snapshots: Snapshots,
    quotas: Quotas,
    trash: Trash,
    locks: Locks,
    events: Events,
    journal: Uncompared<Journal>,
    scratch: Scratch,
    pieces_max: PiecesMax,
    broken_rule: Uncompared<Sabotage>,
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
        self.chunks.break_rule(rule);
    }

    /// The time, policy and holds of the volume.
    pub fn volume(&self) -> &Volume {
        &self.volume
    }

    fn view(&self) -> View<'_> {
        View { namespace: &self.namespace, snapshots: &self.snapshots, volume: &self.volume }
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
            Answer::Remembered(bytes) => holdfast_proto::Wire::decode(bytes.as_ref())
                .or_else(|error| broken(format!("a remembered reply does not decode: {error}"))),
        }
    }

    /// As [`Table::apply`], with the response encoded as the table remembers it.
    ///
    /// # Errors
    /// As [`Table::apply`].
    pub fn apply_encoded(&mut self, command: &TableCommand) -> Result<Bytes, Broken> {
        Ok(match self.answer(command)? {
            Answer::Fresh(response) => holdfast_proto::Wire::encode_to_vec(&response).into(),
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
        let rising_ns = self.volume.advance_clock(command.time_ns, command.reading, || {
            let newest_ns = [self.trash.newest_ns(), self.chunks.holds().newest_ns()].into_iter().flatten().min();
            (newest_ns, self.namespace.inodes().get(&InodeId::ROOT).map_or(0, |root| root.btime_ns))
        });
        let now_ns = if self.breaks(Sabotage::TimeGoesBack) { command.time_ns } else { rising_ns };
        if self.configuration().is_none() && !matches!(op, Op::Configure(_)) {
            return Ok(Answer::Fresh(refusal(Code::Unavailable)));
        }
        self.locks.expire(&mut self.namespace, self.volume.running_ms(), now_ns);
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
