//! Background work: events, lifecycle rules, and what a dead gateway has left behind. Every gateway takes part, and each step may be repeated.

pub(crate) mod events;
mod position;
mod rules;
mod slices;

use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use holdfast_control::{Outcome, Periodic};
use holdfast_proto::duties::{Duty, PassState};
use holdfast_proto::volume::Mode;
use s3s::{S3ErrorCode, StdError};

use self::events::{EVENTS, deliver_or_report};
use crate::gateway::Gateway;
use crate::settings::lifecycle::transition;
use crate::store::Bucket;

const LIFECYCLE: Duty = Duty::new("s3_lifecycle", "applying lifecycle rules").tolerating_ms(60_000);
/// A sweep may take a week. That suffices for a billion versions at 2,000 a second.
const SWEEP_LIMIT_MS: u64 = 7 * 86_400_000;
/// A slice that takes this long hangs.
const SLICE_OVERDUE_MS: u64 = 3_600_000;
/// A failed sweep is repeated after this pause, or after this multiple of its duration if that is longer.
const REPEAT_PAUSE: Duration = Duration::from_secs(20);
const REPEAT_FACTOR: u32 = 10;
const ROUND: Duration = Duration::from_secs(1);
const SWEEPS_PER_DAY: u32 = 24;

/// Visits all buckets, at the start and then every hour, and continues the sweeps that take more than one slice.
pub(crate) async fn sweep_all(gateway: Arc<Gateway>) {
    futures::future::join(Box::pin(begin_sweeps(&gateway)), Box::pin(continue_sweeps(&gateway))).await;
}

async fn continue_sweeps(gateway: &Gateway) {
    let mut periodic = Periodic::new(&gateway.duties, ROUND);
    while periodic.next_round().await {
        let names = std::mem::take(&mut *gateway.unfinished_sweeps.lock());
        for name in names {
            sweep_or_report(&mut periodic, gateway, &name).await;
        }
    }
}

async fn begin_sweeps(gateway: &Gateway) {
    let mut periodic = Periodic::new(&gateway.duties, (gateway.config.day / SWEEPS_PER_DAY).max(ROUND));
    while periodic.next_round().await {
        for bucket in gateway.admin.keys(true).await.unwrap_or_default().buckets {
            sweep_or_report(&mut periodic, gateway, &bucket.name).await;
        }
    }
}

/// Without this, a failure would be reported for an hour after its cause is gone. It also opens buckets whose events wait.
pub(crate) async fn repeat_failed_sweeps(gateway: Arc<Gateway>) {
    let mut periodic = Periodic::new(&gateway.duties, REPEAT_PAUSE);
    while periodic.next_round().await {
        let begun = tokio::time::Instant::now();
        for report in gateway.duties.reports().iter().filter(|it| it.failing_ms().is_some() && !it.volume.is_empty()) {
            sweep_or_report(&mut periodic, &gateway, &report.volume).await;
        }
        periodic.set_pause(Some(REPEAT_PAUSE.max(begun.elapsed() * REPEAT_FACTOR)));
    }
}

async fn sweep_or_report(periodic: &mut Periodic, gateway: &Gateway, name: &str) {
    let key = LIFECYCLE.on_volume(name);
    let remedy = format!("check the gateway's log, the bucket's rules and 'holdfast class list {name}'");
    let work = Box::pin(sweep(gateway, name, gateway.duties.is_failing(key.clone())));
    gateway.duties.expect(key.clone(), SLICE_OVERDUE_MS, &remedy);
    let outcome_of = |state| {
        gateway.duties.note_pass(key.clone(), state);
        if state == PassState::Complete { Outcome::Done } else { Outcome::Idle }
    };
    periodic.run(key.clone(), &remedy, work.map_ok(outcome_of)).await;
}

async fn sweep(gateway: &Gateway, name: &str, has_failed: bool) -> Result<PassState, StdError> {
    let has_work =
        |bucket: &Arc<Bucket>| bucket.known_settings().directory.is_some() && !bucket.known_settings().stored.is_sealed;
    let found = match gateway.bucket(name).await {
        // A volume whose `.s3` belongs to its users has no rules.
        Err(failure) if failure.is(&S3ErrorCode::InvalidBucketState) => None,
        found => found?,
    };
    let Some(bucket) = found.filter(has_work) else {
        gateway.duties.remove(EVENTS.on_volume(name));
        return Ok(PassState::Idle);
    };
    let work = async {
        let mode = bucket.mode().await?;
        if mode >= Mode::ReadOnly {
            return Ok(PassState::Idle);
        }
        let slice = Box::pin(slices::advance(gateway, &bucket, mode, has_failed)).await?;
        if slice.has_run {
            let settings = bucket.known_settings();
            for class in &transition::classes(&settings.lifecycle) {
                bucket.class_named(class).await?;
            }
        }
        deliver_or_report(gateway, &bucket).await;
        Ok::<_, StdError>(match (slice.unfinished_for, slice.has_run) {
            (Some(age), _) => {
                PassState::Resumed { age_ms: age.as_secs().saturating_mul(1000), limit_ms: SWEEP_LIMIT_MS }
            }
            (None, true) => PassState::Complete,
            (None, false) => PassState::Idle,
        })
    };
    tokio::select! {
        outcome = work => match outcome {
            Err(_) if !Box::pin(gateway.buckets.verify(&bucket)).await => Ok(PassState::Idle),
            outcome => outcome,
        },
        () = gateway.buckets.replaced(&bucket) => Ok(PassState::Idle),
    }
}
