//! The table as consensus drives it: commands and snapshots as bytes.

use crate::budget::Share;
use crate::sabotage::Sabotage;
use crate::table::{FrozenTable, Pressure, Table, frees};
use bytes::Bytes;
use holdfast_common::{Incarnation, LogIndex, RaftGroupId, VolumeId};
use holdfast_consensus::{Broken, Snapshot, StateMachine};
use holdfast_proto::control::TableDigest;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::record::TableCommand;
use prost::Message;
use std::collections::VecDeque;
use std::io::{self, Read, Write};

/// Entries between two fixed indices at which replicas note their digest (R26).
const DIGEST_INTERVAL: u64 = 4096;
/// Digests kept: those of a second of the busiest table, so that the reports of all replicas have one in common.
const DIGESTS_MAX: usize = 8;

/// The Raft group of a life of a volume's table (D4). Each life has its own, so that replicas which were given up never reach the new ones.
pub fn raft_group(volume: VolumeId, incarnation: Incarnation) -> RaftGroupId {
    RaftGroupId(incarnation.first_id() | volume.0)
}

/// The volume whose table a Raft group of a metanode is.
pub fn volume_of(group: RaftGroupId) -> VolumeId {
    VolumeId(group.0 - incarnation_of(group).first_id())
}

/// The life of that table.
pub(crate) fn incarnation_of(group: RaftGroupId) -> Incarnation {
    Incarnation::of_id(group.0)
}

/// One replica of a metadata table: takes entries of the log and snapshots as the bytes that they come as.
#[derive(Debug, Default)]
pub struct TableMachine {
    table: Table,
    /// Index of the last command, if one was applied since the last snapshot was read.
    last: Option<LogIndex>,
    /// At the last fixed indices.
    digests: VecDeque<TableDigest>,
    sabotage: Sabotage,
    /// Apply reports to it, and never depends on it.
    memory: Option<Share>,
}

impl TableMachine {
    /// An empty one that breaks a rule.
    pub fn sabotaged(sabotage: Sabotage) -> Self {
        let mut table = Table::new();
        table.break_rule(sabotage);
        Self { table, sabotage, ..Self::default() }
    }

    /// An empty one that counts against a memory limit.
    pub(crate) fn within(share: Share) -> Self {
        Self { memory: Some(share), ..Self::default() }
    }

    /// Whether the memory limit allows a command to be proposed.
    pub(crate) fn has_memory_for(&self, command: &[u8]) -> bool {
        let pressure = self.memory.as_ref().map_or(Pressure::Normal, Share::pressure);
        pressure == Pressure::Normal || op_of(command).is_some_and(|op| pressure.admits(&op))
    }

    fn count_memory(&mut self) {
        if let Some(share) = &mut self.memory {
            share.set(self.table.memory_bytes());
        }
    }

    /// Digests to be compared with those of other replicas. A quiet table passes no fixed index, but its replicas come to the same last command.
    pub(crate) fn digests(&self) -> Vec<TableDigest> {
        self.digests.iter().copied().chain(self.last_digest()).collect()
    }

    fn last_digest(&self) -> Option<TableDigest> {
        self.last.map(|index| TableDigest { index: index.0, digest: self.table.digest() })
    }

    /// The table as of the last entry or snapshot.
    #[must_use]
    pub fn table(&self) -> &Table {
        &self.table
    }
}

fn op_of(command: &[u8]) -> Option<Op> {
    TableCommand::decode(command).ok()?.mutation?.op
}

struct FrozenMachine(FrozenTable);

impl Snapshot for FrozenMachine {
    fn write_to(&self, to: &mut dyn Write) -> io::Result<()> {
        self.0.write_to(to)
    }
}

impl StateMachine for TableMachine {
    fn apply(&mut self, index: LogIndex, command: &[u8]) -> Result<Bytes, Broken> {
        let command =
            TableCommand::decode(command).map_err(|error| Broken(format!("cannot decode the command: {error}")))?;
        let answer = self.table.apply_encoded(&command).map_err(|broken| Broken(broken.0))?;
        self.last = Some(index);
        self.count_memory();
        if index.0.is_multiple_of(DIGEST_INTERVAL) {
            self.digests.extend(self.last_digest());
            self.digests.drain(..self.digests.len().saturating_sub(DIGESTS_MAX));
        }
        Ok(answer)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(FrozenMachine(self.table.freeze()))
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Broken> {
        self.table = Table::restore(from).map_err(|error| Broken(error.to_string()))?;
        self.table.break_rule(self.sabotage);
        self.count_memory();
        Ok(())
    }

    fn frees(command: &[u8]) -> bool {
        op_of(command).is_some_and(|op| frees(&op))
    }

    fn digest(&self) -> u64 {
        self.table.digest()
    }
}
