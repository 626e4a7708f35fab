//! `holdfast fsck`: a volume's table against itself, and every chunk's shards against the disks.
//!
//! Shards are compared while the volume is used: what seems to be missing is looked for once more, in the order table, disk, table, before it is
//! said to be.

mod outlook;
mod report;
mod shards;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use holdfast_proto::meta::ChunkRecord;

use self::report::{Finding, Report, confirmed};
use self::shards::Disks;
use crate::admin::{cluster_of, connect, volume_of};
use crate::args::{FsckArgs, volmgr_address};
use crate::progress::Progress;
use crate::table::Table;

/// Chunks compared at a time.
const PAGE_CHUNKS: u32 = 512;
/// Pause before a second look: what is on its way has come by then.
const SECOND_LOOK_PAUSE: Duration = Duration::from_secs(2);
/// Chunks whose files one request asks for: it reads the whole table.
const FILES_PAGE_CHUNKS: usize = 32 << 10;

/// Runs the command; its exit code says what was found.
pub(crate) async fn run(args: FsckArgs) -> Result<ExitCode> {
    let mut admin = connect(&volmgr_address(args.admin.volmgr)).await?;
    let volume = volume_of(&mut admin, &args.volume).await?;
    let cluster = cluster_of(&mut admin).await?;
    let mut table = Table::of(&volume)?;
    let mut report = Report { volume: volume.name.clone(), verified: args.verify_data, ..Report::default() };
    report.contradiction = table.check().await?;
    let disks = Disks::new(&cluster.nodes, &volume, args.verify_data);
    let mut progress = Progress::begin(args.admin.json);
    let mut after = 0;
    loop {
        let (chunks, more, chunks_count) = table.chunks(after, PAGE_CHUNKS).await?;
        let Some(last) = chunks.last() else { break };
        after = last.chunk;
        let findings = compare(&mut table, &disks, &chunks).await?;
        report.note(&chunks, findings);
        progress.show(|elapsed| report::progress(report.chunks_count, chunks_count, elapsed));
        if !more {
            break;
        }
    }
    drop(progress);
    let named: Vec<u64> = report.findings.iter().map(|finding| finding.chunk.chunk).collect();
    for chunks in named.chunks(FILES_PAGE_CHUNKS) {
        match table.files(chunks.to_vec()).await {
            Ok(files) => report.files.extend(files),
            // Findings are worth more than names.
            Err(error) => {
                eprintln!("holdfast: not all files can be named: {error:#}");
                break;
            }
        }
    }
    if !report.findings.is_empty() {
        // The check may have taken long. If the volume managers have gone meanwhile, their first answer must do.
        let cluster = cluster_of(&mut admin).await.unwrap_or(cluster);
        let volume = volume_of(&mut admin, &args.volume).await.unwrap_or(volume);
        report.outlook = outlook::of(&cluster, &volume, &report.unreached_disks());
    }
    if args.admin.json {
        println!("{}", report.json());
    } else {
        print!("{}", report.text());
    }
    Ok(ExitCode::from(report.exit_code()))
}

/// Chunks that lack shards, of these.
async fn compare(table: &mut Table, disks: &Disks, chunks: &[ChunkRecord]) -> Result<Vec<Finding>> {
    let first = disks.look(table, chunks).await?;
    if first.is_empty() {
        return Ok(first);
    }
    tokio::time::sleep(SECOND_LOOK_PAUSE).await;
    // Those that are still live, as they are now.
    let mut live = Vec::new();
    for finding in &first {
        let (chunks, ..) = table.chunks(finding.chunk.chunk - 1, 1).await?;
        live.extend(chunks.into_iter().filter(|chunk| chunk.chunk == finding.chunk.chunk));
    }
    let second = disks.look(table, &live).await?;
    Ok(confirmed(&first, live, &second))
}
