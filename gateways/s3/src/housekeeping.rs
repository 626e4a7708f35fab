//! Background work: events, lifecycle rules, and what a dead gateway has left behind. Every gateway takes part, and each step may be repeated.

mod position;
mod rules;
mod slices;

use holdfast_common::{InodeId, OrderedMap};
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use holdfast_client::{Error, Lock};
use holdfast_control::{Outcome, Periodic};
use holdfast_metrics::{Layer, Stopwatch};
use holdfast_proto::duties::{Duty, PassState};
use holdfast_proto::meta::Event;
use holdfast_proto::volume::Mode;
use s3s::{S3ErrorCode, StdError};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use crate::gateway::Gateway;
use crate::settings::lifecycle::transition;
use crate::settings::notification;
use crate::store::Bucket;

const LIFECYCLE: Duty = Duty::new("s3_lifecycle", "applying lifecycle rules").tolerating_ms(60_000);
const EVENTS: Duty = Duty::new("s3_events", "event delivery").tolerating_ms(15_000);
/// A sweep may take a week. That suffices for a billion versions at 2,000 a second.
const SWEEP_LIMIT_MS: u64 = 7 * 86_400_000;
/// A slice that takes this long hangs.
const SLICE_OVERDUE_MS: u64 = 3_600_000;
/// A failed sweep is repeated after this pause, or after this multiple of its duration if that is longer.
const REPEAT_PAUSE: Duration = Duration::from_secs(20);
const REPEAT_FACTOR: u32 = 10;
const ROUND: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const SWEEPS_PER_DAY: u32 = 24;
/// Fewer events than any full page has.
const IGNORED_MAX: usize = 32;
/// The file in `.s3` that has the lock and the position of delivery.
const DELIVERY: &str = "delivery";

/// Delivers the events of the open buckets, and closes those that are idle or gone.
pub(crate) async fn tend(gateway: Arc<Gateway>) {
    let (mut tasks, mut running) = (JoinSet::new(), OrderedMap::<_, AbortHandle>::new());
    let mut periodic = Periodic::new(&gateway.duties, ROUND);
    while periodic.next_round().await {
        while tasks.try_join_next().is_some() {}
        running.retain(|_, task| !task.is_finished());
        for bucket in gateway.buckets.all() {
            running
                .entry(bucket.fs.identity().1)
                .or_insert_with(|| tasks.spawn(tend_bucket(Arc::clone(&gateway), bucket)));
        }
    }
}

async fn tend_bucket(gateway: Arc<Gateway>, bucket: Arc<Bucket>) {
    if !gateway.buckets.verify_if_due(&bucket).await {
        gateway.duties.idle(EVENTS.on_volume(&bucket.name));
    } else if !deliver_or_report(&gateway, &bucket, usize::MAX).await {
        drop(bucket);
        sleep(RETRY_PAUSE).await;
    }
}

/// False after a failure.
async fn deliver_or_report(gateway: &Gateway, bucket: &Bucket, pages_max: usize) -> bool {
    let remedy = "start the receiver, or correct its URL in the gateway's option --webhook";
    let work = Box::pin(deliver(gateway, bucket, pages_max)).map_ok(|()| Outcome::Unchanged);
    gateway.duties.attempt(EVENTS.on_volume(&bucket.name), remedy, work).await
}

async fn deliver(gateway: &Gateway, bucket: &Bucket, pages_max: usize) -> Result<(), StdError> {
    // A position that cannot be stored would have the same events sent again and again.
    if bucket.known_settings().stored.notification.is_empty() || bucket.fs.is_frozen(InodeId::ROOT) {
        gateway.duties.idle(EVENTS.on_volume(&bucket.name));
        return Ok(());
    }
    let state = bucket.task_file(DELIVERY).await?;
    if can_wait(&bucket.fs.events_after(state.record.delivered).await?) {
        gateway.duties.idle(EVENTS.on_volume(&bucket.name));
        return Ok(());
    }
    gateway.buckets.touch(&bucket.name);
    let Some(file) = bucket.open(&state).await? else { return Ok(()) };
    let handle = file.handle().0;
    let lock = Lock {
        inode: file.inode().0,
        owner: handle,
        handle,
        is_flock: true,
        is_exclusive: true,
        last: i64::MAX.unsigned_abs(),
        ..Lock::default()
    };
    match bucket.fs.try_lock(lock).await {
        Err(Error::Lock(_)) => return Ok(()),
        locked => locked?,
    }
    for _ in 0..pages_max {
        let mut state = bucket.task_file(DELIVERY).await?;
        let (position, events) = (state.record.delivered, bucket.fs.events_after(state.record.delivered).await?);
        if can_wait(&events) {
            break;
        }
        let outcome = post(gateway, bucket, &events, &mut state.record.delivered).await;
        if state.record.delivered == position || !bucket.store_record(&state).await? || outcome.is_err() {
            return outcome;
        }
        gateway.duties.succeeded(EVENTS.on_volume(&bucket.name));
    }
    Ok(())
}

/// The position is not stored for a few events of the change feed: storing it is a change too.
fn can_wait(events: &[Event]) -> bool {
    events.len() <= IGNORED_MAX && events.iter().all(|event| event.object.is_none())
}

/// Stops at the first failure, so that the order is kept.
async fn post(gateway: &Gateway, bucket: &Bucket, events: &[Event], delivered: &mut u64) -> Result<(), StdError> {
    let settings = bucket.settings().await?;
    let rules: Vec<_> = notification::rules(&settings.notification).collect();
    for event in events {
        if event.sequence > *delivered + 1 {
            drop(Stopwatch::start(Layer::S3, "event_overflow"));
            tracing::error!(
                bucket = bucket.name,
                lost = event.sequence - *delivered - 1,
                "the event queue has overflowed"
            );
            *delivered = event.sequence - 1;
        }
        for rule in &rules {
            if event.object.as_ref().is_some_and(|it| rule.matches(&it.name, &it.key)) {
                let _measuring = Stopwatch::start(Layer::S3, "webhook");
                let webhook = gateway
                    .config
                    .webhooks
                    .get(rule.webhook)
                    .ok_or_else(|| format!("this gateway has no webhook '{}'", rule.webhook))?;
                webhook
                    .deliver(&bucket.name, rule.id, event)
                    .await
                    .map_err(|error| format!("webhook '{}': {error}", rule.webhook))?;
            }
        }
        *delivered = event.sequence;
    }
    Ok(())
}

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
        deliver_or_report(gateway, &bucket, 1).await;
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
