//! Applies lifecycle rules to the uploads and versions of a bucket. Each action is guarded, and may be repeated.

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, TryStreamExt as _};
use holdfast_common::InodeId;
use holdfast_metrics::{Layer, Stopwatch};
use holdfast_proto::object::Sweep;
use s3s::S3ErrorCode;
use tokio::time::Instant;

use crate::error::Result;
use crate::settings::Settings;
use crate::settings::lifecycle::{self, Candidate, Clock, Standing, transition};
use crate::settings::notification::EXPIRED;
use crate::store::{Actor, Bucket, Condition, Entry, Scope, Versions};

const BATCH_VERSIONS: usize = 256;
/// Leaves most of the session's requests to the gateway's clients.
const KEYS_AT_ONCE: usize = 16;
/// Beginnings of the attributes that `holdfast image create` and an NBD server set.
const IMAGE_XATTRS: [&[u8]; 2] = [b"user.holdfast.block_size", b"user.holdfast.nbd."];

pub(super) struct Rules<'a> {
    pub(super) bucket: &'a Bucket,
    /// As of the start of the slice.
    pub(super) clock: Clock,
    pub(super) may_delete: bool,
}

/// A version, and its place among those of its key.
struct Version {
    entry: Entry,
    standing: Standing,
    /// The birth time of the next newer one.
    newer_ns: Option<i64>,
}

impl Rules<'_> {
    /// By the rules of this moment: a sweep can take long.
    async fn is_due(&self, candidate: Candidate<'_>) -> Result<bool> {
        Ok(candidate.has_expired(&self.bucket.settings().await?.lifecycle, &self.clock))
    }

    /// A disk is in use however long ago it was written. A file that cannot be examined waits for the next sweep.
    async fn is_image(&self, entry: &Entry) -> bool {
        if !entry.name.is_empty() || entry.is_directory() {
            return false;
        }
        let Ok(names) = Box::pin(self.bucket.fs.list_xattr(InodeId(entry.attr.inode))).await else { return true };
        names.iter().any(|name| IMAGE_XATTRS.iter().any(|start| name.starts_with(start)))
    }

    pub(super) async fn expire_upload(&self, upload: &Entry) -> Result<()> {
        if self.is_due(upload.candidate(Standing::Upload)).await? {
            unless_refused(self.bucket.abort_upload(&upload.key, &upload.name).await)?;
        }
        Ok(())
    }

    /// Also warns of destinations that have been removed since the rules were stored.
    pub(super) async fn has_transitions(&self) -> bool {
        let settings = self.bucket.known_settings();
        let classes = transition::classes(&settings.lifecycle);
        for class in &classes {
            if let Err(error) = self.bucket.class_named(class).await {
                tracing::warn!(bucket = self.bucket.name, %error, "skipping a lifecycle transition");
            }
        }
        !classes.is_empty()
    }

    fn due_class<'a>(&self, settings: &'a Settings, entry: &Entry, candidate: Candidate<'_>) -> Option<&'a str> {
        let rules = (&settings.lifecycle, settings.transition_minimum);
        candidate.transition(rules, &self.bucket.class_of(entry), &self.clock)
    }

    /// Only sets the class; the table's leader moves the data. A directory is skipped, because new objects would inherit its class.
    async fn transition(&self, entry: &Entry, candidate: Candidate<'_>) -> Result<()> {
        if entry.record.is_delete_marker || entry.is_directory() {
            return Ok(());
        }
        let settings = self.bucket.settings().await?;
        let due = self.due_class(&settings, entry, candidate);
        let Some(class) = due.and_then(|name| self.bucket.fs.storage().class_named(name)) else { return Ok(()) };
        let _measuring = Stopwatch::start(Layer::S3, "transition");
        Ok(self.bucket.fs.set_storage(&[InodeId(entry.attr.inode)], Some(class), None).await?)
    }

    /// A listing does not tell when the directories above a current version were moved. That is read only if an action seems due.
    async fn consider_moves(&self, entry: &mut Entry) -> Result<()> {
        let (settings, candidate) = (self.bucket.settings().await?, entry.candidate(Standing::Current));
        let seems_due = candidate.has_expired(&settings.lifecycle, &self.clock)
            || self.due_class(&settings, entry, candidate).is_some();
        if entry.key.contains('/') {
            // Until it is known, also to rules that change meanwhile, the object counts as new.
            entry.moved_ns = entry.moved_ns.max(self.clock.now_ns);
            if seems_due && let Some(found) = self.bucket.locate(&entry.key).await?.object(&settings) {
                entry.moved_ns = found.moved_ns;
            }
        }
        Ok(())
    }

    /// Advances a sweep until about the deadline, and by at least one key. Returns whether it is complete.
    pub(super) async fn visit_versions(&self, sweep: &mut Sweep, deadline: Instant) -> Result<bool> {
        let settings = self.bucket.known_settings();
        for prefix in lifecycle::prefixes(&settings.lifecycle) {
            let is_passed = sweep.after > prefix && !sweep.after.starts_with(&prefix);
            if !is_passed && !self.visit_prefix(prefix, sweep, deadline).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn visit_prefix(&self, prefix: String, sweep: &mut Sweep, deadline: Instant) -> Result<bool> {
        let scope = Scope { prefix, after: sweep.after.clone(), ..Scope::default() };
        let mut versions = Versions::new(self.bucket, scope, None).await?;
        let (mut next, mut newer_ns, mut newer_count) = (versions.next().await?, None, 0);
        let (mut batch, mut listed_count, mut is_late) = (Vec::new(), 0_usize, false);
        while let Some((entry, is_latest)) = next.take() {
            next = versions.next().await?;
            let is_oldest = next.as_ref().is_none_or(|(next, _)| next.key != entry.key);
            let standing = match (is_latest, entry.record.is_delete_marker) {
                (true, true) => is_oldest.then_some(Standing::LoneMarker),
                (true, false) => Some(Standing::Current),
                (false, _) => Some(Standing::Noncurrent { newer_count }),
            };
            sweep.after.clone_from(&entry.key);
            let born_ns = entry.attr.btime_ns;
            batch.extend(standing.map(|standing| Version { entry, standing, newer_ns }));
            (newer_ns, newer_count) =
                if is_oldest { (None, 0) } else { (Some(born_ns), newer_count + i32::from(!is_latest)) };
            listed_count += 1;
            if listed_count.is_multiple_of(BATCH_VERSIONS) {
                self.apply_all(std::mem::take(&mut batch)).await?;
                is_late = Instant::now() >= deadline;
            }
            if is_late && is_oldest {
                break;
            }
        }
        self.apply_all(batch).await?;
        sweep.visited_count = sweep.visited_count.saturating_add(listed_count as u64);
        Ok(next.is_none())
    }

    async fn apply_all(&self, batch: Vec<Version>) -> Result<()> {
        let mut keys = Vec::<Vec<Version>>::new();
        for version in batch {
            match keys.last_mut() {
                Some(key) if key[0].entry.key == version.entry.key => key.push(version),
                _ => keys.push(vec![version]),
            }
        }
        let mut running = FuturesUnordered::new();
        for key in keys {
            // A folder must be unchanged since the listing, so the keys below it wait.
            let others_max = if key[0].entry.is_directory() { 0 } else { KEYS_AT_ONCE - 1 };
            running.push(self.apply_in_order(key).boxed());
            while running.len() > others_max {
                running.try_next().await?;
            }
        }
        while running.try_next().await?.is_some() {}
        Ok(())
    }

    async fn apply_in_order(&self, versions: Vec<Version>) -> Result<()> {
        for version in versions {
            Box::pin(self.apply(version)).await?;
        }
        Ok(())
    }

    async fn apply(&self, Version { mut entry, standing, newer_ns }: Version) -> Result<()> {
        // Its age is unknown, and an action would end the session that is writing it.
        if entry.may_be_outdated {
            return Ok(());
        }
        let _measuring = Stopwatch::start(Layer::S3, "lifecycle");
        if entry.name.is_empty() {
            unless_refused(Box::pin(self.consider_moves(&mut entry)).await)?;
        }
        let (mut candidate, is_latest) = (entry.candidate(standing), !matches!(standing, Standing::Noncurrent { .. }));
        if !is_latest {
            // Moving a file among the older versions sets its change time; a marker is there from the start.
            // A change time in the future does not follow later changes, so it is of no use by itself.
            let alone_ns = Some(entry.attr.ctime_ns).filter(|it| *it <= self.clock.now_ns).unwrap_or(i64::MAX);
            candidate.stamps_ns = [entry.attr.ctime_ns, newer_ns.unwrap_or(alone_ns)];
        }
        // A current version only gets a delete marker.
        if !(self.may_delete && (is_latest || !entry.is_retained) && self.is_due(candidate).await?)
            || self.is_image(&entry).await
        {
            return unless_refused(self.transition(&entry, candidate).await);
        }
        let condition = Condition { unchanged: Some(entry.attr), ..Condition::default() };
        let actor = Actor { principal: "lifecycle", origin: None, condition };
        let version = (!entry.name.is_empty()).then(|| entry.version());
        unless_refused(Box::pin(self.bucket.delete(&entry.key, version, EXPIRED, &actor)).await.map(drop))
    }
}

/// An object that has changed, is gone or is immutable does not stop the sweep.
fn unless_refused(outcome: Result<()>) -> Result<()> {
    outcome.or_else(|failure| if failure.is(&S3ErrorCode::ServiceUnavailable) { Err(failure) } else { Ok(()) })
}
