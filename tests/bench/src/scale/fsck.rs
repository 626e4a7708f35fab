//! The memory that checking, exporting and importing a generated table take beside the table.

use std::fs::File;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use holdfast_common::DiskId;
use holdfast_proto::data::ShardSummary;
use holdfast_table::{Generator, Inventory, Outline};

use super::report::{Context, Method, Row};

const HEAP_KIB_MAX: u64 = 512;
const SAMPLE_PAUSE: Duration = Duration::from_millis(2);

fn heap_bytes() -> u64 {
    // SAFETY: mallinfo2 takes no arguments, and locks each arena while it reads it.
    let info = unsafe { libc::mallinfo2() };
    (info.uordblks + info.hblkhd) as u64
}

/// Runs the work while it samples the heap.
fn heap_row(subject: String, work: impl FnOnce() -> Result<()> + Send) -> Result<Row> {
    let (before, mut peak, started) = (heap_bytes(), 0, Instant::now());
    std::thread::scope(|scope| {
        let worker = scope.spawn(work);
        while !worker.is_finished() {
            peak = heap_bytes().max(peak);
            std::thread::sleep(SAMPLE_PAUSE);
        }
        worker.join().map_err(|_| anyhow!("{subject}: the work panicked"))
    })??;
    let kib = peak.saturating_sub(before) >> 10;
    let measured = format!("{kib} KiB, in {:.1} s", started.elapsed().as_secs_f64());
    Ok(Row::new(subject, format!("under {HEAP_KIB_MAX} KiB"), measured, Method::Measured, kib < HEAP_KIB_MAX))
}

/// A power of two fills the inventory's capacity, whose unused part would count although it is not resident.
fn inventory_row(chunks_count: u64) -> Row {
    let (before, mut inventory) = (heap_bytes(), Inventory::default());
    for chunk in 1..=chunks_count {
        let disk = |shard| DiskId((chunk + u64::from(shard)) % 240);
        inventory
            .add((0..6_u32).map(|shard| (disk(shard), ShardSummary { chunk, shard, ..Default::default() })).collect());
    }
    let bytes = heap_bytes().saturating_sub(before) / chunks_count;
    let subject = format!("An import's inventory of {chunks_count} chunks at 4+2");
    Row::new(subject, "under 40 bytes a chunk", format!("{bytes} bytes"), Method::Measured, bytes < 40)
}

pub(super) fn measure(context: &Context) -> Result<Vec<Row>> {
    let (mut rows, path) = (Vec::new(), context.dir.join("export"));
    for files_count in context.size([5_000, 50_000], [300_000, 3_000_000]) {
        let table = Generator::new(files_count).table;
        rows.push(heap_row(format!("Memory of checking {files_count} files"), || Ok(table.check()?))?);
        rows.push(heap_row(format!("Memory of writing and verifying an export of {files_count} files"), || {
            table.save(&mut File::create(&path)?)?;
            ensure!(
                Outline::read(&mut File::open(&path)?)?.inodes_count == table.stat_fs().inodes,
                "inodes are missing"
            );
            Ok(())
        })?);
    }
    rows.push(inventory_row(context.size(1 << 14, 1 << 20)));
    Ok(rows)
}
