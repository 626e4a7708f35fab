//! A thin image behind a year of hourly snapshots, in a generated table.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use holdfast_common::{FileOffset, InodeId};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{self, Code, MutateResponse};
use holdfast_proto::record::TableCommand;
use holdfast_proto::snapshots::{INDEX_TAG, tagged};
use holdfast_proto::volume::Schedule;
use holdfast_proto::volume::manage::Change;
use holdfast_table::{COMMAND_VERSION, FEATURE_LEVEL, Table};

use super::report::{Context, Method, Row};

const PAGE: u64 = 4096;
const HOUR_NS: i64 = 3_600_000_000_000;
/// Blocks written after each snapshot. Those of all hours are interleaved, so every request meets every layer.
const BLOCKS: u64 = 100;
/// The table's budget of steps.
const RECORDS_MAX: u64 = 1 << 16;

#[derive(Default)]
struct Volume {
    table: Table,
    sequence: u64,
    time_ns: i64,
    longest: Duration,
}

pub(super) fn measure(context: &Context) -> Result<Vec<Row>> {
    let count: u32 = context.size(720, 8760);
    let tenth = Volume::default().clone_oldest(count / 10)?;
    let mut volume = Volume::default();
    Ok(vec![tenth, volume.clone_oldest(count)?, volume.list_and_delete()?])
}

impl Volume {
    fn apply(&mut self, op: Op) -> Result<MutateResponse> {
        self.sequence += 1;
        let command = TableCommand {
            version: COMMAND_VERSION,
            time_ns: self.time_ns,
            session: 1,
            sequence: self.sequence,
            acknowledged_below: self.sequence,
            mutation: Some(meta::Mutation { op: Some(op), uid: None }),
            reading: None,
        };
        let begun = Instant::now();
        let reply = self.table.apply(&command)?;
        self.longest = self.longest.max(begun.elapsed());
        ensure!(reply.code() == Code::Ok && reply.commits.iter().all(|it| it.code() == Code::Ok), "{reply:?}");
        Ok(reply)
    }

    fn configure(&mut self) -> Result<()> {
        self.time_ns = 500_000 * HOUR_NS;
        self.apply(Op::Configure(meta::Configure {
            volume: 1,
            incarnation: 1,
            data_shards: 2,
            parity_shards: 1,
            ..Default::default()
        }))?;
        self.apply(Op::RaiseFeatureLevel(meta::RaiseFeatureLevel { level: FEATURE_LEVEL }))?;
        self.apply(Op::OpenSession(meta::OpenSession { client_key: "client".into(), ..Default::default() }))?;
        let slots = (1..=3).map(|disk| meta::GroupSlot { disk, node: disk, ..Default::default() }).collect();
        let group = meta::BlockGroup { group: 1, epoch: 1, slots, capacity_bytes: 1 << 30, ..Default::default() };
        self.apply(Op::AddGroups(meta::AddGroups { groups: vec![group] })).map(drop)
    }

    fn create(&mut self, name: &'static str) -> Result<u64> {
        let file =
            meta::CreateNode { parent: 1, name: name.into(), kind: meta::Kind::File.into(), ..Default::default() };
        Ok(self.apply(Op::Create(file))?.attr.context("no attributes")?.inode)
    }

    fn write(&mut self, inode: u64, offsets: &[u64]) -> Result<()> {
        let chunk = self.apply(Op::ReserveChunks(meta::ReserveChunks { count: 1 }))?.first_chunk;
        let record = meta::ChunkRecord {
            chunk,
            nonce: chunk,
            group: 1,
            epoch: 1,
            length_bytes: 4096,
            data_shards: 1,
            parity_shards: 1,
            slots: (0..2).collect(),
            shard_length_bytes: 4096,
            ..Default::default()
        };
        let extents = offsets
            .iter()
            .map(|&file_offset| meta::Extent { file_offset, length_bytes: PAGE, chunk, chunk_offset: 0 })
            .collect();
        let file = meta::FileCommit {
            inode,
            extents,
            size_at_least: offsets.last().map_or(0, |last| last + PAGE),
            ..Default::default()
        };
        self.apply(Op::Commit(meta::Commit { chunks: vec![record], files: vec![file], closed: Vec::new() })).map(drop)
    }

    fn clone_oldest(&mut self, keep_count: u32) -> Result<Row> {
        self.configure()?;
        let (image, inode, count) = (self.create("image")?, self.create("clone")?, u64::from(keep_count));
        let last = count * BLOCKS * PAGE;
        self.write(image, &[last])?;
        let schedule = Schedule { directory: 1, name: "hourly".into(), period_s: 3600, keep_count };
        self.apply(Op::Manage(Change::SetSchedule(schedule.clone()).into()))?;
        for hour in 0..count {
            self.time_ns += HOUR_NS;
            ensure!(self.table.is_due(&schedule, self.time_ns), "no snapshot is due in hour {hour}");
            self.apply(Op::Maintain(Change::TakeSnapshot(schedule.snapshot_at(self.time_ns)).into()))?;
            self.write(image, &Vec::from_iter((0..BLOCKS).map(|block| (block * count + hour) * PAGE)))?;
        }
        self.longest = Duration::ZERO;
        let (from_inode, mut offset, mut entries, mut most) = (tagged(1, InodeId(image)).0, 0, 0, 0);
        while offset <= last {
            let copy = meta::CopyRange {
                inode,
                offset,
                from_inode,
                from_offset: offset,
                length_bytes: last + PAGE,
                ..meta::CopyRange::default()
            };
            let covered_bytes = self.apply(Op::CopyRange(copy))?.covered_bytes;
            ensure!(covered_bytes > 0, "the clone stops at byte {offset}");
            (offset, entries, most) = (offset + covered_bytes, entries + 1, (covered_bytes / PAGE).max(most));
        }
        let (_, map) =
            self.table.read_map(InodeId(inode), FileOffset(0), offset, 0).map_err(|code| anyhow!("{code:?}"))?;
        ensure!(map.extents.iter().map(|it| it.file_offset).eq([last]), "the clone differs from the snapshot");
        Ok(Row::new(
            format!("Cloning 4 KiB behind {count} snapshots and {} saved holes", count * BLOCKS),
            "an entry passes at most 65,536 holes, and one for each snapshot",
            format!("{most} holes; entries: {entries}, the longest {:.0?}", self.longest),
            Method::Measured,
            most <= RECORDS_MAX + count,
        ))
    }

    fn list_and_delete(&mut self) -> Result<Row> {
        let (count, index, mut listed, mut cookie) =
            (self.table.snapshots().count(), tagged(INDEX_TAG, InodeId::ROOT), 0, 0);
        loop {
            let page = self.table.read_directory(index, cookie, 1024, true).map_err(|code| anyhow!("{code:?}"))?;
            let Some(last) = page.entries.last() else { break };
            (listed, cookie) = (listed + page.entries.len() as u64, last.cookie);
        }
        let first = self.sequence;
        self.longest = Duration::ZERO;
        for id in 1..=count {
            self.apply(Op::Maintain(Change::DeleteSnapshot(id).into()))?;
        }
        while let Some(change) = self.table.due_maintenance(self.time_ns.into()).next() {
            self.apply(Op::Maintain(change.into()))?;
        }
        Ok(Row::new(
            format!("{count} hourly snapshots"),
            "taken, listed and deleted",
            format!("{listed} listed; deleted in {} entries, the longest {:.0?}", self.sequence - first, self.longest),
            Method::Measured,
            listed == count && self.table.snapshots().starting_at(0).next().is_none(),
        ))
    }
}
