//! A copy of a table, in pieces, for `holdfast volume export-metadata` and `recover`.

use crate::core::reading;
use crate::hosted::{Context, Hosted};
use crate::machine::TableMachine;
use crate::platform::Platform;
use crate::platform::real::RealPlatform;
use crate::table_jobs::{Job, POLL_WAIT, Polled, Progress};
use holdfast_common::{Incarnation, VolumeId, random_bytes};
use holdfast_consensus::StopReason;
use holdfast_node::pieces::PIECE_BYTES;
use holdfast_proto::Wire;
use holdfast_proto::meta::{Code, ExportRequest, ExportResponse};
use holdfast_proto::record::TableCommand;
use holdfast_serving::task::spawn_blocking;
use holdfast_table::Table;
use holdfast_transport::{Refusal, Reply};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub(super) async fn export(context: &Arc<Context<RealPlatform>>, request: ExportRequest) -> Result<Reply, Refusal> {
    if request.transfer == 0 {
        return Ok(Reply::message(&prepare(context, request).await.ok_or(Refusal::Internal)?));
    }
    let context = Arc::clone(context);
    let piece = RealPlatform::blocking(move || piece(&context.platform, &request)).await.ok_or(Refusal::Internal)?;
    Ok(piece.unwrap_or_else(|error| Reply::message(&failure(&error))))
}

pub(super) fn job_of(platform: &RealPlatform, request: &ExportRequest) -> Option<Job<ExportResponse>> {
    platform.export_jobs.find((request.volume, request.job), platform.now_ms())
}

/// Has the copy written to a file. `None` if that panicked.
async fn prepare(context: &Arc<Context<RealPlatform>>, request: ExportRequest) -> Option<ExportResponse> {
    let platform = &context.platform;
    let mut job = job_of(platform, &request);
    if job.is_none() {
        if platform.exports.is_full() {
            return Some(refusal(Code::Unavailable));
        }
        let table = match freeze(context, &request).await {
            Ok(table) => table,
            Err(refused) => return Some(refused),
        };
        let context = Arc::clone(context);
        let work = move |table: &Table, progress: &Progress| {
            write(&context.platform, table, request.checks, progress).unwrap_or_else(|error| failure(&error))
        };
        if request.job == 0 {
            return RealPlatform::blocking(move || work(&table, &Progress::default())).await;
        }
        job = platform.export_jobs.start(
            ((request.volume, request.job), platform.now_ms()),
            table,
            Progress::default(),
            work,
        );
    }
    let Some(mut job) = job else { return Some(refusal(Code::Unavailable)) };
    let response = match job.poll(POLL_WAIT).await {
        Polled::Running(progress) => ExportResponse { running: Some(progress), ..ExportResponse::default() },
        Polled::Done(response) => response,
        Polled::Panicked => return None,
    };
    Some(ExportResponse { next_chunk: job.next_chunk, ..response })
}

fn failure(error: &io::Error) -> ExportResponse {
    let detail = format!("the metanode cannot store a temporary copy on its disk: {error}");
    ExportResponse { detail, ..refusal(Code::NoSpace) }
}

fn refusal(code: Code) -> ExportResponse {
    ExportResponse { code: code.into(), ..ExportResponse::default() }
}

pub(super) async fn freeze(context: &Context<RealPlatform>, request: &ExportRequest) -> Result<Table, ExportResponse> {
    let hosted = context.hosted_in(VolumeId(request.volume), Incarnation(request.incarnation));
    let hosted = hosted.ok_or_else(|| refusal(Code::NoSuchVolume))?;
    if request.any_replica {
        if let Some(StopReason::Damaged(what)) = hosted.group.status().stopped {
            let detail = format!("this metanode's replica is damaged ({what}); use another one");
            return Err(ExportResponse { detail, ..refusal(Code::NotPermitted) });
        }
        return with_whole_log(&context.platform, &hosted).await.ok_or_else(|| refusal(Code::Unavailable));
    }
    if let Err(why) = hosted.led_term() {
        let said = context.platform.known(|known| reading::not_led(&why, known));
        return Err(ExportResponse { code: said.code, leader: said.leader, ..ExportResponse::default() });
    }
    hosted.group.read_barrier().await.map_err(|_| refusal(Code::Unavailable))?;
    let frozen = hosted.group.state().read().table().clone();
    if has_failed_entry(&hosted) { Err(refusal(Code::Unavailable)) } else { Ok(frozen) }
}

/// A frozen copy of the table as this replica has applied it. The replica need not be the leader.
pub(super) fn freeze_applied(context: &Context<RealPlatform>, request: &ExportRequest) -> Result<Table, Code> {
    let hosted = context.hosted_in(VolumeId(request.volume), Incarnation(request.incarnation));
    let hosted = hosted.ok_or(Code::NoSuchVolume)?;
    let frozen = hosted.group.state().read().table().clone();
    if hosted.group.status().stopped.is_some() { Err(Code::Unavailable) } else { Ok(frozen) }
}

/// Whether the table in memory may be half changed. Ask after reading it: a replica stops before it unlocks its table.
fn has_failed_entry(hosted: &Hosted<RealPlatform>) -> bool {
    hosted.group.status().stopped.is_some_and(|reason| reason.failed_entry().is_some())
}

/// The table that the replica's checkpoint and log give, up to the first entry that fails.
async fn from_disk(platform: &RealPlatform, hosted: &Hosted<RealPlatform>) -> Option<Table> {
    let stored = platform.node.stored(hosted.group.id()).await?;
    let replay = move || stored.replay(stored.last_index(), TableMachine::default);
    let rebuilt = spawn_blocking(replay).await.ok()?;
    let rebuilt = rebuilt.inspect_err(|error| tracing::error!(%error, "cannot rebuild a stopped replica")).ok()?;
    Some(rebuilt.state.table().clone())
}

/// The table with all that this replica's log has: a follower hears of a commit late, and forgets it in a restart. `None` if it has changed meanwhile.
async fn with_whole_log(platform: &RealPlatform, hosted: &Hosted<RealPlatform>) -> Option<Table> {
    let unapplied = hosted.group.unapplied().await;
    let mut table = hosted.group.state().read().table().clone();
    if has_failed_entry(hosted) {
        return from_disk(platform, hosted).await;
    }
    if hosted.group.unapplied().await != unapplied {
        return None;
    }
    for command in unapplied.unwrap_or_default().commands {
        let before = table.clone();
        let apply = || TableCommand::decode_shared(&command).is_ok_and(|command| table.apply_encoded(&command).is_ok());
        if !catch_unwind(AssertUnwindSafe(apply)).unwrap_or(false) {
            return Some(before);
        }
    }
    Some(table)
}

/// A file that counts its bytes for a job, and fails once that is cancelled.
struct Counted<'a>(&'a File, &'a Progress);

impl io::Write for Counted<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.1.check.is_cancelled() {
            return Err(io::Error::other("the export was abandoned"));
        }
        self.0.write_all_at(bytes, self.1.written_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write(platform: &RealPlatform, table: &Table, checks: bool, progress: &Progress) -> io::Result<ExportResponse> {
    if checks && let Err(wrong) = table.check_with(&progress.check) {
        return Ok(ExportResponse { inconsistency: Some(wrong.to_string()), ..ExportResponse::default() });
    }
    let file = tempfile::tempfile_in(platform.node.snapshot_directory())?;
    table.save(&mut Counted(&file, progress))?;
    let (transfer, snapshot_bytes) = (u64::from_le_bytes(random_bytes()?) | 1, file.metadata()?.len());
    platform.exports.keep(transfer, file, snapshot_bytes, platform.now_ms());
    Ok(ExportResponse {
        transfer,
        snapshot_bytes,
        inconsistency: checks.then(String::new),
        ..ExportResponse::default()
    })
}

fn piece(platform: &RealPlatform, request: &ExportRequest) -> io::Result<Reply> {
    let end_offset = request.offset.saturating_add(PIECE_BYTES as u64);
    let Some(file) = platform.exports.get(request.transfer, end_offset, platform.now_ms()) else {
        return Ok(Reply::message(&refusal(Code::Stale)));
    };
    let mut piece = vec![0; PIECE_BYTES];
    let length = file.read_at(&mut piece, request.offset)?;
    piece.truncate(length);
    Ok(Reply::with_body(&ExportResponse::default(), vec![piece.into()]))
}
