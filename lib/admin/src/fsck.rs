//! Checks a volume's metadata for consistency, and the shards of every chunk against the disks.
//!
//! The volume stays in use, so a shard is reported as missing only after a second look, in the order table, disk, table.

mod outlook;
mod report;
mod shards;

use std::time::{Duration, Instant};

use holdfast_proto::meta::ChunkRecord;

use self::report::confirmed;
pub use self::report::{Fault, Finding, Reason, Report};
use self::shards::Disks;
use crate::client::Admin;
use crate::error::Result;
use crate::event::{Event, Observer};
use crate::table::Table;

/// Chunks compared at a time.
const PAGE_CHUNKS: u32 = 512;
/// Lets writes in flight complete before the second look.
const SECOND_LOOK_PAUSE: Duration = Duration::from_secs(2);
/// Chunks whose files one request looks up: each request scans the whole table.
const FILES_PAGE_CHUNKS: usize = 32 << 10;

/// Checks a volume. With `verify_data`, the datanodes also read every shard and verify its checksums.
pub async fn check(admin: &Admin, name: &str, verify_data: bool, observer: Observer<'_>) -> Result<Report> {
    let (volume, cluster) = (admin.volume(name).await?, admin.cluster().await?);
    let mut table = Table::of(admin, &volume)?;
    let mut report = Report { inconsistency: table.check().await?, ..Report::default() };
    let disks = Disks { volume: volume.volume, nodes: &cluster.nodes, verify_data };
    let (started, mut after) = (Instant::now(), 0);
    loop {
        let (chunks, more, chunks_count) = table.chunks(after, PAGE_CHUNKS).await?;
        let Some(last) = chunks.last() else { break };
        after = last.chunk;
        report.add(&chunks, compare(&mut table, &disks, &chunks).await?);
        observer(Event::Checked(report.chunks_count, chunks_count, started.elapsed()));
        if !more {
            break;
        }
    }
    // The findings are useful even without file names.
    if let Err(error) = name_files(&mut table, &mut report).await {
        observer(Event::Warning(format!("cannot list all affected files: {error}")));
    }
    if !report.findings.is_empty() {
        // The check may have taken long. If the volume managers are down by now, their first response must do.
        let (cluster, volume) = (admin.cluster().await.unwrap_or(cluster), admin.volume(name).await.unwrap_or(volume));
        report.outlook = Some(outlook::of(&cluster, &volume, &report.unreachable_disks()));
    }
    Ok(report)
}

/// Those of these chunks that have faults.
async fn compare(table: &mut Table, disks: &Disks<'_>, chunks: &[ChunkRecord]) -> Result<Vec<Finding>> {
    let first = disks.check(table, chunks).await?;
    if first.is_empty() {
        return Ok(first);
    }
    tokio::time::sleep(SECOND_LOOK_PAUSE).await;
    let mut live = Vec::new();
    for finding in &first {
        let (chunks, ..) = table.chunks(finding.chunk.chunk - 1, 1).await?;
        live.extend(chunks.into_iter().filter(|chunk| chunk.chunk == finding.chunk.chunk));
    }
    let second = disks.check(table, &live).await?;
    Ok(confirmed(&first, live, &second))
}

async fn name_files(table: &mut Table, report: &mut Report) -> Result<()> {
    for findings in report.findings.chunks(FILES_PAGE_CHUNKS) {
        for file in table.files(findings.iter().map(|finding| finding.chunk.chunk).collect()).await? {
            report.files.entry(file.chunk).or_default().push(file);
        }
    }
    Ok(())
}
