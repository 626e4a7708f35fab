//! The only replica of a table, on a real disk, driven step by step.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use holdfast_common::RaftGroupId;
use holdfast_consensus::{ELECTION_TICKS, NodeConfig, SteppedNode};
use holdfast_metanode::TableMachine;
use holdfast_storage::RealDirectory;

pub(crate) struct Replica {
    node: SteppedNode<TableMachine>,
    group: RaftGroupId,
    now_ns: u64,
}

impl Replica {
    /// Returns when it leads.
    pub(crate) fn open(directory: &Path, config: NodeConfig, paged_bytes_min: u64) -> Result<Self> {
        let [log, snapshots] = ["log", "snapshots"].map(|name| Arc::new(RealDirectory::new(&directory.join(name))));
        let node =
            SteppedNode::open(config, log, snapshots, move |_| TableMachine::default().paged_from(paged_bytes_min))?;
        let group = *node.groups().first().context("the log has no table")?;
        let mut replica = Self { node, group, now_ns: 0 };
        (0..4 * ELECTION_TICKS).try_for_each(|_| replica.run(Vec::new()))?;
        Ok(replica)
    }

    /// Applies commands within one tick, and writes any checkpoint that becomes due.
    pub(crate) fn run(&mut self, commands: Vec<Bytes>) -> Result<()> {
        commands.into_iter().for_each(|command| self.node.propose(self.group, command, 0));
        self.now_ns += 100_000_000;
        self.node.tick();
        while self.node.is_syncing() || self.node.has_work() || self.node.write_snapshot() {
            let turn = if self.node.is_syncing() { self.node.synced()? } else { self.node.turn(self.now_ns)? };
            ensure!(!self.node.waits_to_write(), "the disk is full");
            turn.proposals.into_iter().try_for_each(|(_, answer)| answer.map(drop))?;
        }
        Ok(())
    }

    pub(crate) fn machine(&mut self) -> Result<&mut TableMachine> {
        self.node.state_mut(self.group).context("the table is gone")
    }
}

/// The checkpoint files below a node's directory, with their lengths.
pub(crate) struct Files(BTreeMap<PathBuf, u64>);

impl Files {
    pub(crate) fn of(directory: &Path) -> Result<Self> {
        let paths = directory.join("snapshots").read_dir()?.flatten().map(|entry| entry.path());
        let paths = paths.filter(|path| path.extension().is_some_and(|it| it == "snap" || it == "pages"));
        Ok(Self(paths.filter_map(|path| path.metadata().ok().map(|it| (path, it.len()))).collect()))
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.values().sum()
    }

    /// The length of those that `other` lacks.
    pub(crate) fn bytes_beyond(&self, other: &Self) -> u64 {
        self.0.iter().filter(|(path, _)| !other.0.contains_key(*path)).map(|(_, bytes)| bytes).sum()
    }
}
