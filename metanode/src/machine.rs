//! The table as consensus drives it: commands and snapshots as bytes.

use crate::budget::Share;
use crate::paging::Paging;
use bytes::Bytes;
use holdfast_common::{Incarnation, LogIndex, RaftGroupId, VolumeId};
use holdfast_consensus::{Broken, PageReader, Snapshot, StateMachine};
use holdfast_proto::Wire;
use holdfast_proto::control::TableDigest;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::record::TableCommand;
use holdfast_table::{Pressure, Sabotage, Table, frees};
use std::collections::VecDeque;
use std::io::Read;
use std::sync::OnceLock;

/// Entries between two fixed indices at which replicas note their digest (R26).
const DIGEST_INTERVAL: u64 = 4096;
/// Digests kept: those of a second of the busiest table, so that the reports of all replicas have one in common.
const DIGESTS_MAX: usize = 8;
/// Largest table that is unloaded. It loads in a millisecond, and in a larger one the fixed overhead hardly counts.
const UNLOADED_BYTES_MAX: u64 = 64 << 10;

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
    /// Empty while it is unloaded.
    table: OnceLock<Box<Table>>,
    /// The table as a compressed snapshot, from its unloading until its next change.
    packed: Option<Box<[u8]>>,
    /// Index of the last command, if one was applied since the last snapshot was read.
    last: Option<LogIndex>,
    /// At the last fixed indices.
    digests: VecDeque<TableDigest>,
    sabotage: Sabotage,
    /// Apply reports to it, and never depends on it.
    memory: Option<Share>,
    paging: Paging,
}

impl From<Table> for TableMachine {
    fn from(table: Table) -> Self {
        Self { table: Box::new(table).into(), ..Self::default() }
    }
}

impl TableMachine {
    /// An empty one that breaks a rule.
    pub fn sabotaged(sabotage: Sabotage) -> Self {
        Self { sabotage, ..Self::default() }
    }

    /// Sets the size in memory from which checkpoints are paged, for simulations and measurements.
    #[must_use]
    pub fn paged_from(mut self, bytes: u64) -> Self {
        self.paging.bytes_min = bytes;
        self
    }

    /// Makes it count against a memory limit.
    pub(crate) fn within(self, share: Share) -> Self {
        Self { memory: Some(share), ..self }
    }

    /// Whether the memory limit allows a command to be proposed.
    pub(crate) fn has_memory_for(&self, command: &[u8]) -> bool {
        let pressure = self.memory.as_ref().map_or(Pressure::Normal, Share::pressure);
        // A rollback has checked only an estimate, and may use the margin to finish.
        let is_rollback =
            || TableCommand::decode(command).is_ok_and(|it| self.table().volume().is_rolling_back(it.session.into()));
        pressure == Pressure::Normal
            || op_of(command).is_some_and(|op| pressure.admits(&op))
            || (pressure == Pressure::Full && is_rollback())
    }

    pub(crate) fn memory_room_bytes(&self) -> Option<u64> {
        self.memory.as_ref().map(Share::room_bytes)
    }

    fn count_memory(&mut self) {
        let bytes = self.packed.as_ref().map_or_else(|| self.table().memory_bytes(), |packed| packed.len() as u64);
        if let Some(share) = &mut self.memory {
            share.set(bytes);
        }
    }

    /// Digests to be compared with those of other replicas. A quiet table passes no fixed index, but its replicas come to the same last command.
    pub(crate) fn digests(&self) -> Vec<TableDigest> {
        self.digests.iter().copied().chain(self.last_digest()).collect()
    }

    fn last_digest(&self) -> Option<TableDigest> {
        self.last.map(|index| TableDigest { index: index.0, digest: self.table().digest() })
    }

    /// The table as of the last entry or snapshot.
    #[must_use]
    pub fn table(&self) -> &Table {
        self.table.get_or_init(|| {
            let mut table = self.packed.as_deref().map_or_else(Table::new, unpack);
            table.break_rule(self.sabotage);
            Box::new(table)
        })
    }

    fn set_table(&mut self, mut table: Table) {
        table.break_rule(self.sabotage);
        (self.table, self.packed) = (Box::new(table).into(), None);
        self.count_memory();
    }

    fn table_mut(&mut self) -> &mut Table {
        let _ = self.table();
        self.packed = None;
        self.table.get_mut().expect("it was just loaded")
    }

    /// Keeps a small table only as the bytes of its snapshot. The next use loads it again.
    pub fn unload(&mut self) {
        if self.packed.is_none() {
            let mut bytes = Vec::new();
            if self.table().memory_bytes() > UNLOADED_BYTES_MAX || self.table().save(&mut bytes).is_err() {
                return;
            }
            self.packed = Some(lz4_flex::compress_prepend_size(&bytes)[..].into());
        }
        self.table.take();
        self.count_memory();
    }
}

fn unpack(packed: &[u8]) -> Table {
    let snapshot = lz4_flex::decompress_size_prepended(packed).expect("this process compressed it");
    Table::restore(&mut &snapshot[..]).expect("this process encoded it")
}

fn op_of(command: &[u8]) -> Option<Op> {
    TableCommand::decode(command).ok()?.mutation?.op
}

impl StateMachine for TableMachine {
    const IS_REPLACEABLE: bool = true;

    fn apply(&mut self, index: LogIndex, command: &[u8]) -> Result<Bytes, Broken> {
        let command =
            TableCommand::decode(command).map_err(|error| Broken(format!("cannot decode the command: {error}")))?;
        // A failure can leave the table half changed, and a report may read it before the replica is known to have stopped.
        self.last = None;
        let answer = self.table_mut().apply_encoded(&command).map_err(|broken| Broken(broken.0))?;
        self.last = Some(index);
        self.count_memory();
        if index.0.is_multiple_of(DIGEST_INTERVAL) {
            self.digests.extend(self.last_digest());
            self.digests.drain(..self.digests.len().saturating_sub(DIGESTS_MAX));
        }
        Ok(answer)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        // An unloaded table stays unloaded.
        let unpacked = self.packed.as_deref().map(unpack);
        self.paging.freeze(unpacked.unwrap_or_else(|| self.table().clone()))
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Broken> {
        self.set_table(Table::restore(from).map_err(|error| Broken(error.to_string()))?);
        Ok(())
    }

    fn restore_paged(&mut self, from: &mut dyn Read, pages: &PageReader) -> Result<(), Broken> {
        let table = self.paging.restore(from, pages).map_err(|error| Broken(error.to_string()))?;
        self.set_table(table);
        Ok(())
    }

    fn frees(command: &[u8]) -> bool {
        op_of(command).is_some_and(|op| frees(&op))
    }

    fn size_bytes(&self) -> u64 {
        self.table().memory_bytes()
    }

    fn digest(&self) -> u64 {
        self.table().digest()
    }
}

#[cfg(test)]
mod tests {
    mod paged;

    use super::*;
    use holdfast_proto::meta::{Configure, Mutation};

    #[test]
    fn a_table_has_no_digest_for_the_entry_before_one_that_failed() {
        let mut machine = TableMachine { last: Some(LogIndex(8)), ..TableMachine::default() };
        assert_eq!(machine.digests().len(), 1);
        let unknown = TableCommand { version: u32::MAX, ..TableCommand::default() };
        machine.apply(LogIndex(9), &unknown.encode_to_vec()).unwrap_err();
        assert_eq!(machine.digests(), []);
    }

    #[test]
    fn a_table_that_is_unloaded_between_commands_equals_one_that_is_not() {
        let (mut unloaded, mut loaded) = (TableMachine::default(), TableMachine::default());
        for index in 1..=3 {
            let configure = Configure {
                volume: 9,
                incarnation: 1,
                data_shards: 4,
                parity_shards: 2,
                quota_bytes: index << 20,
                ..Configure::default()
            };
            let mutation = Some(Mutation { op: Some(Op::Configure(configure)), uid: None });
            let command =
                TableCommand { version: holdfast_table::COMMAND_VERSION, mutation, ..TableCommand::default() }
                    .encode_to_vec();
            assert_eq!(unloaded.apply(LogIndex(index), &command), loaded.apply(LogIndex(index), &command));
            unloaded.unload();
            let mut snapshot = Vec::new();
            unloaded.snapshot().write_to(&mut snapshot).unwrap();
            assert!(unloaded.table.get().is_none());
            assert_eq!(&Table::restore(&mut &snapshot[..]).unwrap(), loaded.table());
        }
        assert_eq!(unloaded.table().configuration().unwrap().quota_bytes, 3 << 20);
        assert_eq!(unloaded.digests(), loaded.digests());
    }
}
