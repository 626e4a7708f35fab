//! Background work: events, lifecycle rules, and what a dead gateway has left behind. Every gateway takes part, and each step may be repeated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use holdfast_client::{Error, Lock};
use holdfast_common::InodeId;
use holdfast_control::{Outcome, Periodic};
use holdfast_metrics::{Layer, Stopwatch};
use holdfast_proto::duties::Duty;
use holdfast_proto::meta::Event;
use holdfast_proto::volume::Mode;
use holdfast_security::now_ns;
use s3s::{S3ErrorCode, StdError};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use crate::error::Result;
use crate::gateway::Gateway;
use crate::key;
use crate::settings::lifecycle::{Candidate, Clock, Standing, transition};
use crate::settings::notification::{self, EXPIRED};
use crate::store::{Actor, Bucket, Condition, Cursor, Entry, Scope, Versions};

const LIFECYCLE: Duty = Duty::new("s3_lifecycle", "applying lifecycle rules").tolerating_ms(60_000);
const EVENTS: Duty = Duty::new("s3_events", "event delivery").tolerating_ms(15_000);
/// A failed sweep is repeated after this pause, or after this multiple of its duration if that is longer.
const REPEAT_PAUSE: Duration = Duration::from_secs(20);
const REPEAT_FACTOR: u32 = 10;
const ROUND: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const SWEEPS_PER_DAY: u32 = 24;
/// Fewer events than any full page has.
const IGNORED_MAX: usize = 32;
/// The files in `.s3`: the lock and position of delivery, and the time of the last sweep.
const DELIVERY: &str = "delivery";
const SWEEP: &str = "sweep";

/// Delivers the events of the open buckets, and closes those that are idle or gone.
pub(crate) async fn tend(gateway: Arc<Gateway>) {
    let (mut tasks, mut running) = (JoinSet::new(), BTreeMap::<_, AbortHandle>::new());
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
    let remedy = "start the receiver, or correct its URL in 'holdfast s3 serve --webhook'";
    let work = Box::pin(deliver(gateway, bucket, pages_max)).map_ok(|()| Outcome::Unchanged);
    gateway.duties.attempt(EVENTS.on_volume(&bucket.name), remedy, work).await
}

async fn deliver(gateway: &Gateway, bucket: &Bucket, pages_max: usize) -> std::result::Result<(), StdError> {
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
async fn post(
    gateway: &Gateway,
    bucket: &Bucket,
    events: &[Event],
    delivered: &mut u64,
) -> std::result::Result<(), StdError> {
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

/// Visits all buckets, at the start and then every hour.
pub(crate) async fn sweep_all(gateway: Arc<Gateway>) {
    let mut periodic = Periodic::new(&gateway.duties, (gateway.config.day / SWEEPS_PER_DAY).max(ROUND));
    while periodic.next_round().await {
        for bucket in gateway.admin.keys(true).await.unwrap_or_default().buckets {
            sweep_or_report(&mut periodic, &gateway, &bucket.name).await;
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
    periodic.run(key, &remedy, work.map_ok(|()| Outcome::Idle)).await;
}

async fn sweep(gateway: &Gateway, name: &str, has_failed: bool) -> std::result::Result<(), StdError> {
    let has_work =
        |bucket: &Arc<Bucket>| bucket.known_settings().directory.is_some() && !bucket.known_settings().stored.is_sealed;
    let Some(bucket) = gateway.bucket(name).await?.filter(has_work) else {
        gateway.duties.remove(EVENTS.on_volume(name));
        return Ok(());
    };
    let work = async {
        let mode = bucket.mode().await?;
        if mode >= Mode::ReadOnly {
            return Ok(());
        }
        let last = bucket.task_file(SWEEP).await?;
        let is_due = last.attr.ctime_ns == last.attr.btime_ns
            || now_ns().abs_diff(last.attr.ctime_ns) > gateway.day_ns().unsigned_abs() / u64::from(2 * SWEEPS_PER_DAY);
        // Of several gateways, the one that renews the time does the work.
        if (is_due || has_failed) && bucket.store_record(&last).await? {
            bucket.remove_abandoned_parts().await?;
            if !bucket.known_settings().lifecycle.rules.is_empty() {
                let sweep = Sweep { bucket: &bucket, clock: read_clock(&bucket, gateway.day_ns()).await? };
                sweep.expire_uploads().await?;
                if sweep.has_transitions().await || mode == Mode::ReadWrite {
                    Box::pin(sweep.visit_versions(mode == Mode::ReadWrite)).await?;
                }
                let settings = bucket.known_settings();
                for class in &transition::classes(&settings.lifecycle) {
                    bucket.class_named(class).await?;
                }
            }
            gateway.duties.succeeded(LIFECYCLE.on_volume(name));
        }
        deliver_or_report(gateway, &bucket, 1).await;
        Ok::<(), StdError>(())
    };
    tokio::select! {
        outcome = work => outcome,
        () = gateway.buckets.replaced(&bucket) => Ok(()),
    }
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

struct Sweep<'a> {
    bucket: &'a Bucket,
    /// As of its start.
    clock: Clock,
}

impl Sweep<'_> {
    /// By the rules of this moment: a sweep can take long.
    async fn is_due(&self, candidate: Candidate<'_>) -> Result<bool> {
        Ok(candidate.has_expired(&self.bucket.settings().await?.lifecycle, &self.clock))
    }

    async fn expire_uploads(&self) -> Result<()> {
        let mut uploads = Cursor::indexed(self.bucket, key::UPLOADS, &Scope::default()).await?;
        while let Some(upload) = uploads.next().await? {
            if self.is_due(upload.candidate(Standing::Upload)).await? {
                unless_refused(self.bucket.abort_upload(&upload.key, &upload.name).await)?;
            }
        }
        Ok(())
    }

    /// Also warns of destinations that have been removed since the rules were stored.
    async fn has_transitions(&self) -> bool {
        let settings = self.bucket.known_settings();
        let classes = transition::classes(&settings.lifecycle);
        for class in &classes {
            if let Err(error) = self.bucket.class_named(class).await {
                tracing::warn!(bucket = self.bucket.name, %error, "skipping a lifecycle transition");
            }
        }
        !classes.is_empty()
    }

    /// Only sets the class; the table's leader moves the data. A directory is skipped, because new objects would inherit its class.
    async fn transition(&self, entry: &Entry, candidate: Candidate<'_>) -> Result<()> {
        if entry.record.is_delete_marker || entry.is_directory() {
            return Ok(());
        }
        let settings = self.bucket.settings().await?;
        let due = candidate.transition(&settings.lifecycle, &self.bucket.class_of(entry), &self.clock);
        let Some(class) = due.and_then(|name| self.bucket.fs.storage().class_named(name)) else { return Ok(()) };
        let _measuring = Stopwatch::start(Layer::S3, "transition");
        Ok(self.bucket.fs.set_storage(&[InodeId(entry.attr.inode)], Some(class), None).await?)
    }

    /// A listing does not tell when the directories above a current version were moved. That is read only if an action seems due.
    async fn consider_moves(&self, entry: &mut Entry) -> Result<()> {
        let (settings, candidate) = (self.bucket.settings().await?, entry.candidate(Standing::Current));
        let seems_due = candidate.has_expired(&settings.lifecycle, &self.clock)
            || candidate.transition(&settings.lifecycle, &self.bucket.class_of(entry), &self.clock).is_some();
        if entry.key.contains('/') {
            // Until it is known, also to rules that change meanwhile, the object counts as new.
            entry.moved_ns = entry.moved_ns.max(self.clock.now_ns);
            if seems_due && let Some(found) = self.bucket.locate(&entry.key).await?.object(&settings) {
                entry.moved_ns = found.moved_ns;
            }
        }
        Ok(())
    }

    async fn visit_versions(&self, may_delete: bool) -> Result<()> {
        let mut versions = Versions::new(self.bucket, Scope::default(), None).await?;
        let (mut next, mut newer, mut newer_count) = (versions.next().await?, None::<Entry>, 0);
        while let Some((mut entry, is_latest)) = next {
            if entry.name.is_empty() {
                unless_refused(Box::pin(self.consider_moves(&mut entry)).await)?;
            }
            next = versions.next().await?;
            let is_oldest = next.as_ref().is_none_or(|(next, _)| next.key != entry.key);
            let candidate = match (is_latest, entry.record.is_delete_marker) {
                (true, true) => is_oldest.then(|| entry.candidate(Standing::LoneMarker)),
                (true, false) => Some(entry.candidate(Standing::Current)),
                (false, _) => {
                    // Moving a file among the older versions sets its change time; a marker is there from the start.
                    // A change time in the future does not follow later changes, so it is of no use by itself.
                    let alone_ns = Some(entry.attr.ctime_ns).filter(|it| *it <= self.clock.now_ns).unwrap_or(i64::MAX);
                    let stamps_ns = [entry.attr.ctime_ns, newer.map_or(alone_ns, |newer| newer.attr.btime_ns)];
                    Some(Candidate { stamps_ns, ..entry.candidate(Standing::Noncurrent { newer_count }) })
                }
            };
            if let Some(candidate) = candidate
                && may_delete
                // A current version only gets a delete marker.
&& (is_latest || !entry.is_retained)
                && self.is_due(candidate).await?
            {
                let actor = Actor {
                    principal: "lifecycle",
                    condition: Condition { unchanged: Some(entry.attr), ..Condition::default() },
                };
                let version = (!entry.name.is_empty()).then(|| entry.version());
                unless_refused(Box::pin(self.bucket.delete(&entry.key, version, EXPIRED, &actor)).await.map(drop))?;
            } else if let Some(candidate) = candidate {
                unless_refused(self.transition(&entry, candidate).await)?;
            }
            (newer, newer_count) =
                if is_oldest { (None, 0) } else { (Some(entry), newer_count + i32::from(!is_latest)) };
        }
        Ok(())
    }
}

/// An object that has changed, is gone or is immutable does not stop the sweep.
fn unless_refused(outcome: Result<()>) -> Result<()> {
    outcome.or_else(|failure| if failure.is(&S3ErrorCode::ServiceUnavailable) { Err(failure) } else { Ok(()) })
}
