//! The work of repacking, of comparisons and of an idle leader, beside n and 10n unrelated extents and block groups on 240 disks.

pub(super) mod volume;

use anyhow::{Result, anyhow, ensure};
use holdfast_common::meter::records_read;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Fallocate, FallocateMode, GroupSlot};

use super::rebuild::placed_groups;
use super::report::{Context, Method, Row};
use crate::interrupt;
use volume::Volume;

const SPARSE_CHUNKS: u64 = 100;
/// Of an unrelated file, which fills one chunk.
const FILE_EXTENTS: u64 = 4096;
/// A new leader has read every reference by then, and the floor has passed every chunk.
const SETTLE_S: u64 = 400;

pub(super) fn measure(context: &Context) -> Result<Vec<Row>> {
    let (extents, groups) = context.size((8_000, 100), (1_000_000, 2_900));
    let placed = placed_groups(10 * groups)?;
    let (few, many) = (work(extents, &placed[..placed.len() / 10])?, work(10 * extents, &placed)?);
    let first = format!(
        "Records read to reclaim 100 chunks on 240 disks, beside {extents} extents in {groups} block groups, and ten times both"
    );
    let subjects =
        [first.as_str(), "Shards listed after that", "Records read and disk requests in an idle minute after that"];
    let row = |(subject, (few, many)): (&str, (u64, u64))| {
        let is_same = few > 0 && many * 100 <= few * 102;
        Row::new(subject, "the same", format!("{few} and {many}"), Method::Simulated, is_same)
    };
    Ok(subjects.into_iter().zip(few.into_iter().zip(many)).map(row).collect())
}

fn work(extents_count: u64, groups: &[Vec<GroupSlot>]) -> Result<[u64; 3]> {
    let mut volume = Volume::new(groups)?;
    ensure!(volume.leader.table.disks().len() == 240, "some disks are unused");
    let offsets = Vec::from_iter((0..FILE_EXTENTS).map(|index| index << 22));
    for _ in 0..extents_count.div_ceil(FILE_EXTENTS) {
        interrupt::check()?;
        let inode = volume.create()?;
        volume.write(inode, &offsets, 64)?;
    }
    let inode = volume.write_file(SPARSE_CHUNKS)?;
    settle(&mut volume)?;
    for index in 0..SPARSE_CHUNKS {
        let (offset, mode) = (index << 22, FallocateMode::PunchHole.into());
        let hole = Fallocate { inode, offset, length_bytes: 1 << 20, mode, keep_size: true, ..Fallocate::default() };
        volume.apply(Op::Fallocate(hole))?;
    }
    let (former_reads, former_listed) = (records_read(), volume.disks.listed_count);
    volume.repack(60);
    let (reads_count, whole) = (records_read() - former_reads, volume.leader.table.whole_fill());
    ensure!(whole.stored_bytes == whole.needed_bytes, "waste is left: {whole:?}");
    settle(&mut volume)?;
    Ok([reads_count, volume.disks.listed_count - former_listed, idle_minute(&mut volume)?])
}

fn settle(volume: &mut Volume) -> Result<()> {
    volume.run(SETTLE_S);
    ensure!(volume.workers.is_idle(&mut volume.leader), "maintenance does not come to rest");
    Ok(())
}

/// Runs every worker as in a volume that a mount keeps awake.
fn idle_minute(volume: &mut Volume) -> Result<u64> {
    // A new healer reads all groups once.
    volume.leader.heal();
    let former_count = records_read() + volume.disks.requests_count;
    for _ in 0..60 {
        volume.run(1);
        volume.leader.heal();
        volume.workers.is_idle(&mut volume.leader);
        for _ in 0..2 {
            volume.leader.keep_up(|_| Err(anyhow!("an idle volume asks for block groups")))?;
            ensure!(volume.workers.report(&volume.leader).ready, "the volume is not ready");
        }
    }
    Ok(records_read() + volume.disks.requests_count - former_count)
}
