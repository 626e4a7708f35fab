//! Three Raft replicas on simulated disks, with a state that is always checkpointed whole.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Result;
use bytes::Bytes;
use holdfast_common::{LogIndex, NodeId, RaftGroupId};
use holdfast_consensus::{Broken, Founding, NodeConfig, Snapshot, SnapshotOut, StateMachine, SteppedNode};
use holdfast_storage::SimulatedDisk;

use super::report::{Context, Method, Row};

const LARGE: RaftGroupId = RaftGroupId(6);
const TINY: RaftGroupId = RaftGroupId(9);
const COMMAND_BYTES: u64 = 64 << 10;
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// Counts its commands. Its checkpoint has the size of `blocks_count` commands.
#[derive(Clone)]
struct Ballast {
    commands_count: u64,
    blocks_count: u64,
    written_blocks: Arc<AtomicU64>,
}

impl StateMachine for Ballast {
    fn apply(&mut self, _: LogIndex, _: &[u8]) -> Result<Bytes, Broken> {
        self.commands_count += 1;
        Ok(Bytes::new())
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(self.clone())
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Broken> {
        let mut count = [0; 8];
        from.read_exact(&mut count).map_err(|error| Broken(error.to_string()))?;
        self.commands_count = u64::from_le_bytes(count);
        Ok(())
    }
}

impl Snapshot for Ballast {
    fn write_to(&self, to: &mut dyn Write) -> io::Result<()> {
        self.written_blocks.fetch_add(self.blocks_count, Ordering::Relaxed);
        to.write_all(&self.commands_count.to_le_bytes())?;
        (0..self.blocks_count).try_for_each(|_| to.write_all(&ZEROS))
    }
}

/// The first node leads, and the third falls behind.
#[derive(Default)]
struct Cluster {
    nodes: Vec<SteppedNode<Ballast>>,
    disks: Vec<SimulatedDisk>,
    written_blocks: Arc<AtomicU64>,
    ticks: u64,
    is_cut_off: bool,
    transfer_ticks: u64,
    /// With the tick of its arrival.
    transfer: Option<(u64, SnapshotOut)>,
    transfers_count: u64,
    backlog_bytes_max: u64,
}

impl Cluster {
    fn new(nodes_count: u64, blocks_count: u64) -> Result<Self> {
        let mut cluster = Self { transfer_ticks: 2 * blocks_count, ..Self::default() };
        let ids: Vec<NodeId> = (1..=nodes_count).map(NodeId).collect();
        for id in &ids {
            let config =
                NodeConfig { segment_bytes: 256 << 10, log_bytes_max: 1 << 20, ..NodeConfig::small(*id, id.0) };
            let [log, checkpoints] = [1, 2].map(SimulatedDisk::new);
            let written = Arc::clone(&cluster.written_blocks);
            let make = move |group| Ballast {
                commands_count: 0,
                blocks_count: if group == LARGE { blocks_count } else { 0 },
                written_blocks: Arc::clone(&written),
            };
            let mut node = SteppedNode::open(config, log.root(), checkpoints.root(), make)?;
            [LARGE, TINY].into_iter().try_for_each(|group| node.create_group(group, Founding::of(&ids)))?;
            cluster.nodes.push(node);
            cluster.disks.push(checkpoints);
        }
        cluster.run(5, &[])?;
        Ok(cluster)
    }

    /// Proposes one command to each group in every tick.
    fn run(&mut self, ticks: u64, groups: &[RaftGroupId]) -> Result<()> {
        for _ in 0..ticks {
            self.ticks += 1;
            groups.iter().for_each(|group| self.nodes[0].propose(*group, Bytes::from_static(&ZEROS), 0));
            if let Some((_, sent)) = self.transfer.take_if(|(arrival, _)| *arrival <= self.ticks) {
                self.nodes[2].deliver_snapshot(NodeId(1), sent.message, &sent.bytes);
                self.nodes[0].report_snapshot(LARGE, sent.to, true);
            }
            self.nodes.iter_mut().for_each(SteppedNode::tick);
            while let Some(from) =
                self.nodes.iter_mut().position(|it| it.write_snapshot() || it.has_work() || it.is_syncing())
            {
                self.step(from)?;
            }
            self.backlog_bytes_max = self.backlog_bytes_max.max(self.backlog_bytes()?);
        }
        Ok(())
    }

    fn step(&mut self, from: usize) -> Result<()> {
        let node = &mut self.nodes[from];
        let turn = if node.is_syncing() { node.synced()? } else { node.turn(self.ticks * 100_000_000)? };
        for sent in turn.snapshots {
            self.transfer = Some((self.ticks + self.transfer_ticks, sent));
            self.transfers_count += 1;
        }
        for (to, messages) in turn.messages {
            let to = usize::try_from(to.0 - 1)?;
            if !(self.is_cut_off && (from == 2 || to == 2)) {
                messages.into_iter().for_each(|message| self.nodes[to].deliver(NodeId(from as u64 + 1), message));
            }
        }
        Ok(())
    }

    fn backlog_bytes(&self) -> io::Result<u64> {
        let disk = self.disks[0].root();
        disk.list()?.iter().filter(|name| name.contains("backlog")).map(|name| disk.open(name)?.length_bytes()).sum()
    }
}

fn follower(blocks_count: u64) -> Result<[Row; 2]> {
    let (mut cluster, table_bytes) = (Cluster::new(3, blocks_count)?, blocks_count * COMMAND_BYTES);
    cluster.is_cut_off = true;
    cluster.run(blocks_count * 7 / 4, &[LARGE])?;
    let (peak_bytes, left_bytes) = (cluster.backlog_bytes_max, cluster.backlog_bytes()?);
    cluster.is_cut_off = false;
    cluster.run(cluster.transfer_ticks + 10, &[LARGE])?;
    cluster.run(5, &[])?;
    let [led, followed] = [0, 2].map(|node| cluster.nodes[node].state(LARGE).map(|it| it.commands_count));
    let (table_mib, count) = (table_bytes >> 20, cluster.transfers_count);
    Ok([
        Row::new(
            format!("Transfers of a {table_mib} MiB table, while twice as much is logged"),
            "1",
            format!("{count}, with a backlog of {} MiB", cluster.backlog_bytes_max >> 20),
            Method::Simulated,
            count == 1 && led == followed && cluster.backlog_bytes()? == 0,
        ),
        Row::new(
            format!("Log kept for a dead follower of a {table_mib} MiB table"),
            "at most the table, then none",
            format!("{} MiB, then {left_bytes}", peak_bytes >> 20),
            Method::Simulated,
            peak_bytes <= table_bytes && left_bytes == 0,
        ),
    ])
}

fn shared_log(blocks_count: u64) -> Result<Row> {
    let mut cluster = Cluster::new(1, blocks_count)?;
    cluster.run(1, &[LARGE])?;
    cluster.written_blocks.store(0, Ordering::Relaxed);
    cluster.run(blocks_count, &[LARGE, TINY, TINY])?;
    let percent = cluster.written_blocks.load(Ordering::Relaxed) * 100 / (3 * blocks_count);
    Ok(Row::new(
        format!("Full checkpoints of a table of {} times the shared log's limit", (blocks_count * COMMAND_BYTES) >> 20),
        "under 300% of the logged bytes",
        format!("{percent}%"),
        Method::Simulated,
        (1..300).contains(&percent),
    ))
}

pub(super) fn measure(context: &Context) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for blocks_count in context.size(vec![128], vec![160, 1600]) {
        rows.extend(follower(blocks_count)?);
        rows.push(shared_log(blocks_count)?);
    }
    Ok(rows)
}
