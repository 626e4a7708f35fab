//! Checks every replica of a volume's metadata for consistency, and the shards of every chunk against the disks.
//!
//! The volume stays in use, so a shard is reported as missing only after a second look, in the order table, disk, table.

mod outlook;
mod parts;
mod report;
mod shards;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use holdfast_proto::control::Volume;
use holdfast_proto::meta::ChunkPart;
use holdfast_proto::meta::chunk_file::Place;
use holdfast_proto::stores::is_store;

use self::report::confirmed;
pub use self::report::{Fault, Finding, Omitted, Reason, Report};
use self::shards::Disks;
use crate::client::Admin;
use crate::disk::PAGE_SHARDS;
use crate::error::Result;
use crate::event::{Event, Observer};
use crate::stores::object_url;
pub use crate::table::ReplicaState;
use crate::table::Table;

/// Chunks compared at a time.
const PAGE_CHUNKS: u32 = 512;
/// Lets writes in flight complete before the second look.
const SECOND_LOOK_PAUSE: Duration = Duration::from_secs(2);
/// Shards in one response of a second look, which needs only a few.
const SECOND_LOOK_SHARDS: u32 = 256;
/// Chunks whose files one request looks up. An earlier release scans the whole table for each.
const FILES_PAGE_CHUNKS: usize = 32 << 10;
/// Parts of chunks in one such request: they fit into a frame's header.
const FILES_PAGE_PARTS: usize = 16 << 10;

/// Checks a volume. With `verify_data`, the datanodes also read every shard and verify its checksums.
/// Readable chunks beyond `findings_max` findings are only counted.
pub async fn check(
    admin: &Admin,
    name: &str,
    verify_data: bool,
    findings_max: usize,
    observer: Observer<'_>,
) -> Result<Report> {
    let (volume, cluster) = (admin.volume(name).await?, admin.cluster().await?);
    let mut table = Table::of(admin, &volume)?;
    let mut report = Box::pin(check_metadata(&mut table, &volume, observer)).await?;
    let disks = |page_shards| Disks {
        volume: volume.volume,
        cluster: &cluster,
        verify_data,
        page_shards,
        listings: BTreeMap::new(),
    };
    let (started, mut first_look, mut next) = (Instant::now(), disks(PAGE_SHARDS), Some(0));
    let mut written_off = Vec::new();
    // The scan goes on while these wait for their second look.
    let mut suspects: VecDeque<(Instant, Vec<Finding>)> = VecDeque::new();
    while let Some(after) = next {
        let (chunks, more, chunks_count) = table.chunks(after, PAGE_CHUNKS).await?;
        next = chunks.last().filter(|_| more).map(|last| last.chunk);
        let found = first_look.check(&mut table, &chunks).await?;
        if !found.is_empty() {
            suspects.push_back((Instant::now() + SECOND_LOOK_PAUSE, found));
        }
        while let Some((due, first)) = suspects.pop_front_if(|(due, _)| next.is_none() || *due <= Instant::now()) {
            tokio::time::sleep_until(due.into()).await;
            report.add(look_again(&mut table, disks(SECOND_LOOK_SHARDS), &first).await?, findings_max);
        }
        report.count(&chunks);
        written_off.extend(chunks.iter().filter(|it| it.is_written_off()).map(parts::all_lost));
        observer(Event::Checked(report.chunks_count, chunks_count, started.elapsed()));
    }
    drop(first_look);
    // The findings are useful even without file names.
    if let Err(error) = Box::pin(name_files(&mut table, disks(SECOND_LOOK_SHARDS), written_off, &mut report)).await {
        report.lacks_verdicts = report.unreadable_count() > 0;
        observer(Event::Warning(format!("cannot list all affected files: {error}")));
    }
    if !report.findings.is_empty() {
        // The check may have taken long. If the volume managers are down by now, their first response must do.
        let (cluster, volume) = (admin.cluster().await.unwrap_or(cluster), admin.volume(name).await.unwrap_or(volume));
        let object =
            |it: &Finding| Some((it.chunk.chunk, object_url(&cluster, it.faults.first()?.disk, &volume, &it.chunk)?));
        report.objects = report.findings.iter().filter_map(object).collect();
        let unreached = report.unreachable_disks();
        report.outlook = Some(match unreached.is_empty() && report.faults().all(|it| is_store(it.disk)) {
            true => "objects have no parity, and are not rebuilt".to_owned(),
            false => outlook::of(&cluster, &volume, &unreached),
        });
    }
    Ok(report)
}

/// Checks the leader, and then one follower after another. Any of them may lead next.
async fn check_metadata(table: &mut Table, volume: &Volume, observer: Observer<'_>) -> Result<Report> {
    let led = table.check(observer).await?;
    let (inconsistency, inline_files_count) = (led.inconsistency.clone(), led.inline_files_count);
    let mut report = Report { inconsistency, inline_files_count, ..Report::default() };
    for metanode in &volume.metanodes {
        let state = match metanode.address.parse().ok() {
            Some(address) if Some(address) == led.replica => {
                led.inconsistency.clone().map_or(ReplicaState::Consistent, ReplicaState::Inconsistent)
            }
            Some(address) if metanode.alive => table.check_replica(address, observer).await,
            _ => ReplicaState::Unchecked("it is offline".to_owned()),
        };
        if let ReplicaState::Unchecked(reason) = &state {
            observer(Event::Warning(format!("cannot check the replica on metanode {}: {reason}", metanode.node)));
        }
        report.add_replica(metanode.node, state);
    }
    // Each may be consistent in itself. The volume manager compares their digests.
    if volume.replicas_differ {
        report.inconsistency.get_or_insert_with(|| "its replicas differ; see 'holdfast status'".to_owned());
    }
    Ok(report)
}

/// The findings that still hold.
async fn look_again(table: &mut Table, mut disks: Disks<'_>, first: &[Finding]) -> Result<Vec<Finding>> {
    let mut live = Vec::new();
    for finding in first {
        let (chunks, ..) = table.chunks(finding.chunk.chunk - 1, 1).await?;
        live.extend(chunks.into_iter().filter(|chunk| chunk.chunk == finding.chunk.chunk));
    }
    let second = disks.check(table, &live).await?;
    Ok(confirmed(first, live, &second))
}

/// `parts` are those of the chunks that are written off.
async fn name_files(table: &mut Table, disks: Disks<'_>, mut parts: Vec<ChunkPart>, report: &mut Report) -> Result<()> {
    let written_off = BTreeSet::from_iter(parts.iter().map(|it| it.chunk));
    for finding in report.findings.iter().filter(|finding| !finding.is_readable()) {
        let (bad_pages, id) = (disks.bad_pages(table, finding).await, finding.chunk.chunk);
        let may_return = |disk| parts::may_return(disks.cluster, disk);
        let returns = |it: &&Fault| matches!(it.reason, Reason::Unreachable | Reason::Archived) && may_return(it.disk);
        let returning_count = finding.faults.iter().filter(returns).count();
        if finding.shards_left() + returning_count < finding.chunk.data_shards as usize {
            report.beyond_repair.insert(id);
        }
        parts.extend(parts::of(finding, &bad_pages, may_return));
    }
    parts.sort_by_key(|it| (it.chunk, it.start));
    // A chunk whose parts are in two requests has each of its names twice. The worse verdict counts.
    for page in parts.chunks(FILES_PAGE_PARTS) {
        let Some(names) = table.names_in(page).await? else {
            (report.lacks_verdicts, report.files) = (true, BTreeMap::new());
            break;
        };
        for name in names {
            if name.place() == Place::Snapshot && written_off.contains(&name.chunk) {
                report.accepted.insert(name.path);
            } else {
                report.files.entry(name.chunk).or_default().push(name);
            }
        }
    }
    let unjudged = report.findings.iter().filter(|finding| finding.is_readable());
    for chunks in Vec::from_iter(unjudged.map(|finding| finding.chunk.chunk)).chunks(FILES_PAGE_CHUNKS) {
        for file in table.files(chunks.to_vec()).await? {
            report.files.entry(file.chunk).or_default().push(file);
        }
    }
    Ok(())
}
