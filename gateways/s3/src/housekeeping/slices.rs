//! Divides the sweep of a bucket into slices, which any gateway can continue
//! ([decision 96](../../../../docs/internals/decisions/0096-jobs-keep-their-place.md)).

use std::time::Duration;

use holdfast_proto::object::Sweep;
use holdfast_proto::volume::Mode;
use holdfast_security::now_ns;

use super::SWEEPS_PER_DAY;
use super::rules::Rules;
use crate::error::Result;
use crate::gateway::Gateway;
use crate::settings::lifecycle::Clock;
use crate::store::{Bucket, Entry};

/// The file in `.s3` that has the time and the position of the last sweep.
const SWEEP: &str = "sweep";
/// 20 s each.
const SLICES_PER_DAY: u32 = 4320;
/// A claim lasts for this many slices, and at least for this time.
const CLAIM_SLICES: u32 = 3;
const CLAIM_MIN: Duration = Duration::from_secs(5);

fn is_due(last: &Entry, day: Duration) -> bool {
    let age = Duration::from_nanos(now_ns().abs_diff(last.attr.ctime_ns));
    match &last.record.sweep {
        Some(sweep) => !sweep.is_claimed || age > (day / SLICES_PER_DAY * CLAIM_SLICES).max(CLAIM_MIN),
        None => last.attr.ctime_ns == last.attr.btime_ns || age > day / (2 * SWEEPS_PER_DAY),
    }
}

/// Works on one slice if one is due, and returns whether it did. An unfinished sweep is noted in the gateway.
pub(super) async fn advance(gateway: &Gateway, bucket: &Bucket, mode: Mode, has_failed: bool) -> Result<bool> {
    let come_back = || gateway.unfinished_sweeps.lock().insert(bucket.name.clone());
    let mut last = bucket.task_file(SWEEP).await?;
    let (is_wanted, former) = (has_failed || is_due(&last, gateway.config.day), last.record.sweep.take());
    let mut sweep = Sweep { is_claimed: false, ..former.clone().unwrap_or_default() };
    let has_rules = !bucket.known_settings().lifecycle.rules.is_empty();
    last.record.sweep = has_rules.then(|| Sweep { is_claimed: true, ..sweep.clone() });
    // Of several gateways, the one that renews the time does the work.
    if !is_wanted || !bucket.store_record(&last).await? {
        if former.is_some() {
            come_back();
        }
        return Ok(false);
    }
    if sweep.after.is_empty() {
        bucket.remove_abandoned_parts().await?;
    }
    if !has_rules {
        return Ok(true);
    }
    let is_complete = Box::pin(apply_rules(gateway, bucket, mode, &mut sweep)).await?;
    if !is_complete || former.is_some() {
        tracing::info!(bucket = bucket.name, versions = sweep.visited_count, is_complete, "applying lifecycle rules");
    }
    // Another gateway may have taken over, and gone further.
    let mut now = bucket.task_file(SWEEP).await?;
    let is_own = std::mem::replace(&mut now.record.sweep, (!is_complete).then_some(sweep)) == last.record.sweep;
    if !(is_own && bucket.store_record(&now).await? && is_complete) {
        come_back();
    }
    Ok(true)
}

/// Returns whether the sweep is complete.
async fn apply_rules(gateway: &Gateway, bucket: &Bucket, mode: Mode, sweep: &mut Sweep) -> Result<bool> {
    let rules =
        Rules { bucket, clock: read_clock(bucket, gateway.day_ns()).await?, may_delete: mode == Mode::ReadWrite };
    if sweep.after.is_empty() {
        rules.expire_uploads().await?;
    }
    if !rules.has_transitions().await && !rules.may_delete {
        return Ok(true);
    }
    Box::pin(rules.visit_versions(sweep, gateway.config.day / SLICES_PER_DAY)).await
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
