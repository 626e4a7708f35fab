//! The extents of a disk image under random writes of 4 KiB, with the real table and repacker.

use std::collections::BTreeSet;

use anyhow::Result;
use holdfast_common::Random;
use holdfast_proto::meta::GroupSlot;

use super::maintenance::volume::{OPEN_GROUPS, Volume};
use super::report::{Context, Method, Row};
use crate::interrupt;

const PAGE_BYTES: u32 = 4096;
/// Of a range of 4 MiB.
const RANGE_PAGES: u64 = 1024;
const FLUSH_PAGES: u64 = 64;
/// Time between two writes to a range: 65,536 writes a second for each TiB.
const WRITE_INTERVAL_S: u64 = 4;
/// Writes for each range in the first tenth of the run.
const FIRST_WRITES: u64 = 256;

pub(super) fn measure(context: &Context) -> Result<Vec<Row>> {
    let ranges_count: u64 = context.size(8, 256);
    let slot = |disk: u64| GroupSlot { disk, node: disk, ..GroupSlot::default() };
    let groups = Vec::from_iter((0..OPEN_GROUPS).map(|_| Vec::from_iter((1..=6).map(slot))));
    let (mut volume, mut random) = (Volume::new(&groups)?, Random::new(1));
    let inode = volume.write_file(ranges_count)?;
    let per_range = |volume: &Volume| (volume.leader.table.extents_count() as u64).div_ceil(ranges_count);
    let (writes_count, mut peaks) = (FIRST_WRITES * ranges_count, [0_u64; 10]);
    for peak in &mut peaks {
        for _ in 0..writes_count / FLUSH_PAGES {
            interrupt::check()?;
            let mut offsets = BTreeSet::new();
            while (offsets.len() as u64) < FLUSH_PAGES {
                offsets.insert(random.below(ranges_count * RANGE_PAGES) * u64::from(PAGE_BYTES));
            }
            volume.write(inode, &Vec::from_iter(offsets), PAGE_BYTES)?;
            *peak = per_range(&volume).max(*peak);
            volume.repack(FLUSH_PAGES * WRITE_INTERVAL_S / ranges_count);
        }
    }
    let rewritten = volume.disks.repacked_bytes as f64 / (10 * writes_count * u64::from(PAGE_BYTES)) as f64;
    volume.repack(1200);
    let (first, peak, cold) = (peaks[0], peaks.into_iter().max().unwrap_or(0), per_range(&volume));
    let subject = format!(
        "Most extents per 4 MiB of a {} MiB image during {writes_count} and {} random writes",
        4 * ranges_count,
        10 * writes_count
    );
    let measured = format!("{first} and {peak}; {rewritten:.1} bytes rewritten per byte");
    Ok(vec![
        Row::new(
            subject,
            "at most 384 of 1,024; 10 bytes",
            measured,
            Method::Simulated,
            peak <= 384 && rewritten <= 10.0,
        ),
        Row::new(
            "The same 20 minutes after the last write",
            "at most 128",
            cold.to_string(),
            Method::Simulated,
            cold <= 128,
        ),
    ])
}
