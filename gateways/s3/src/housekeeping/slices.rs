//! Divides the sweep of a bucket into slices, which any gateway can continue
//! ([decision 30](../../../../docs/internals/decisions/0030-s3-gateway.md)).

use std::time::Duration;

use holdfast_control::EVENT_TARGET;
use holdfast_proto::object::Sweep;
use holdfast_proto::volume::Mode;
use holdfast_security::now_ns;
use tokio::time::Instant;

use super::SWEEPS_PER_DAY;
use super::position::Position;
use super::rules::Rules;
use crate::error::Result;
use crate::gateway::Gateway;
use crate::key;
use crate::settings::lifecycle::Clock;
use crate::store::{Bucket, Cursor, Entry, Scope};

/// The file in `.s3` that has the time and the position of the last sweep.
const SWEEP: &str = "sweep";
/// 20 s each.
const SLICES_PER_DAY: u32 = 4320;
/// A claim lasts for this many slices, and at least for this time.
const CLAIM_SLICES: u32 = 3;
const CLAIM_MIN: Duration = Duration::from_secs(5);
/// The uploads between two checks of the deadline.
const BATCH_UPLOADS: u64 = 16;

fn is_due(last: &Entry, day: Duration) -> bool {
    let age = Duration::from_nanos(now_ns().abs_diff(last.attr.ctime_ns));
    match &last.record.sweep {
        Some(sweep) => !sweep.is_claimed || age > (day / SLICES_PER_DAY * CLAIM_SLICES).max(CLAIM_MIN),
        None => last.attr.ctime_ns == last.attr.btime_ns || age > day / (2 * SWEEPS_PER_DAY),
    }
}

/// The result of [`advance`].
pub(super) struct Slice {
    /// This gateway has worked on the sweep.
    pub(super) has_run: bool,
    /// The time since an unfinished sweep began, on whichever gateway.
    pub(super) unfinished_for: Option<Duration>,
}

/// Works on one slice if one is due. An unfinished sweep is noted in the gateway.
pub(super) async fn advance(gateway: &Gateway, bucket: &Bucket, mode: Mode, has_failed: bool) -> Result<Slice> {
    let come_back = || gateway.unfinished_sweeps.lock().insert(bucket.name.clone());
    let mut last = bucket.task_file(SWEEP).await?;
    let (is_wanted, former) = (has_failed || is_due(&last, gateway.config.day), last.record.sweep.take());
    let mut sweep = Sweep { is_claimed: false, ..former.clone().unwrap_or_default() };
    if sweep.begun_ns == 0 {
        sweep.begun_ns = now_ns();
    }
    let age = Duration::from_nanos(now_ns().saturating_sub(sweep.begun_ns).try_into().unwrap_or(0));
    let has_rules = !bucket.known_settings().lifecycle.rules.is_empty();
    last.record.sweep = (has_rules || former.is_some()).then(|| Sweep { is_claimed: true, ..sweep.clone() });
    // Of several gateways, the one that renews the time does the work.
    if !is_wanted || !bucket.store_record(&last).await? {
        if former.is_some() {
            come_back();
        }
        return Ok(Slice { has_run: false, unfinished_for: former.map(|_| age) });
    }
    let is_complete = Box::pin(run_slice(gateway, bucket, mode, &mut sweep)).await?;
    if is_complete && last.record.sweep.is_none() {
        return Ok(Slice { has_run: true, unfinished_for: None });
    }
    // Another gateway may have taken over, and gone further.
    let mut now = bucket.task_file(SWEEP).await?;
    let is_own = std::mem::replace(&mut now.record.sweep, (!is_complete).then(|| sweep.clone())) == last.record.sweep;
    let is_stored = is_own && bucket.store_record(&now).await?;
    if !(is_stored && is_complete) {
        come_back();
    }
    let (name, count, stage) = (&bucket.name, sweep.visited_count, Position::decode(&sweep.after).stage());
    if is_stored && !is_complete {
        tracing::info!(target: EVENT_TARGET, "the lifecycle run of bucket '{name}' has visited {count} {stage}");
    } else if is_stored && former.is_some() {
        tracing::info!(target: EVENT_TARGET, "the lifecycle run of bucket '{name}' is complete after {count} versions");
    }
    Ok(Slice { has_run: true, unfinished_for: (!is_complete).then_some(age) })
}

/// Returns whether the sweep is complete. Each stage has its own count.
async fn run_slice(gateway: &Gateway, bucket: &Bucket, mode: Mode, sweep: &mut Sweep) -> Result<bool> {
    let (deadline, after) = (Instant::now() + gateway.config.day / SLICES_PER_DAY, sweep.after.clone());
    let mut start = Position::decode(&after);
    if let Position::Parts(name) = start {
        let mut directories = bucket.part_directories(name).await?;
        while let Some(directory) = directories.next().await? {
            Box::pin(bucket.remove_parts_if_abandoned(&directory.name)).await?;
            if !proceed(sweep, Position::Parts(&directory.name), deadline) {
                return Ok(false);
            }
        }
        (*sweep, start) = (Sweep::default(), Position::Uploads("", ""));
    }
    if bucket.known_settings().lifecycle.rules.is_empty() {
        return Ok(true);
    }
    let rules =
        Rules { bucket, clock: read_clock(bucket, gateway.day_ns()).await?, may_delete: mode == Mode::ReadWrite };
    if let Position::Uploads(after, id) = start {
        let scope = Scope { after: after.to_owned(), after_name: Some(id.to_owned()), ..Scope::default() };
        let mut uploads = Cursor::indexed(bucket, key::UPLOADS, &scope).await?;
        while let Some(upload) = uploads.next().await? {
            Box::pin(rules.expire_upload(&upload)).await?;
            if !proceed(sweep, Position::Uploads(&upload.key, &upload.name), deadline) {
                return Ok(false);
            }
        }
        *sweep = Sweep::default();
    }
    if !rules.has_transitions().await && !rules.may_delete {
        return Ok(true);
    }
    Box::pin(rules.visit_versions(sweep, deadline)).await
}

/// Records a visit, and returns whether the slice continues.
fn proceed(sweep: &mut Sweep, visited: Position<'_>, deadline: Instant) -> bool {
    (sweep.after, sweep.visited_count) = (visited.encode(), sweep.visited_count.saturating_add(1));
    !sweep.visited_count.is_multiple_of(BATCH_UPLOADS) || Instant::now() < deadline
}

/// The sweep has just renewed its file, so the table's latest timestamp is its present time.
async fn read_clock(bucket: &Bucket, day_ns: i64) -> Result<Clock> {
    let timeline = bucket.summary().await?.timeline;
    let table_ns = match timeline.as_ref().and_then(|it| it.current) {
        Some(period) => period.last_ns,
        None => bucket.task_file(SWEEP).await?.attr.ctime_ns,
    };
    let origin_ns = bucket.known_settings().directory.map_or(0, |attr| attr.btime_ns);
    Ok(Clock { now_ns: table_ns.min(now_ns()), day_ns, timeline, origin_ns })
}
