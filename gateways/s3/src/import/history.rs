//! Imports the versions of one key.

use futures::future::{BoxFuture, join_all};
use holdfast_proto::object::Record;
use holdfast_security::now_ms;

use super::error::Result;
use super::listing::{NULL, VERSIONS_MAX, Version};
use super::plan::{Plan, Yielding, merge_locks, plan};
use super::{Removal, Run, download, metadata};
use crate::error::require;
use crate::store::{Bucket, Edit, Entry, History};

pub(super) const MISSING: &str = "the volume lacks it, or has other contents";

/// Whether a directory can stand for this history.
pub(super) fn is_folder(key: &str, listed: &[Version]) -> bool {
    key.ends_with('/') && matches!(listed, [it] if it.id == NULL && it.size_bytes == 0 && it.is_latest && !it.is_marker)
}

/// Only a complete history proves that a version was deleted.
fn deletes(run: &Run, listed: &[Version]) -> bool {
    run.options.deletes && !listed.last().is_some_and(|it| it.hides_older)
}

struct Comparison<'a> {
    run: &'a Run,
    key: &'a str,
    listed: &'a [Version],
    stored: Vec<Entry>,
    plan: Plan,
}

pub(super) fn import<'a>(run: &'a Run, key: &'a str, listed: &'a [Version]) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        crate::key::check(key)?;
        require!(listed.len() < VERSIONS_MAX, InvalidRequest, "The key has {} versions or more.", VERSIONS_MAX);
        let (mut comparison, mut history) = Comparison::new(run, key, listed).await?;
        if comparison.update_metadata().await? && run.writable().is_some() {
            (comparison, history) = Comparison::new(run, key, listed).await?;
        }
        for position in &comparison.plan.conflicts {
            let message = "the volume has a newer object or an edited file; --delete replaces it";
            run.report.problem(Some(key), Some(&listed[*position].id), message);
        }
        if comparison.plan.is_superseded {
            run.report.problem(Some(key), None, "the volume has a newer version than the source; --delete removes it");
        }
        for index in &comparison.plan.retained {
            let message = "the source does not have this version, but the volume retains it by Object Lock";
            run.report.problem(Some(key), Some(comparison.stored[*index].version()), message);
        }
        match run.writable().zip(history) {
            Some((bucket, history)) => Box::pin(comparison.execute(bucket, history)).await?,
            None => comparison.rehearse().await?,
        }
        let (mut totals, count) = (run.report.totals.lock(), comparison.plan.extra.len() as u64);
        match deletes(run, listed) {
            true => totals.deleted += count,
            false => totals.extra += count,
        }
        Ok(())
    })
}

impl<'a> Comparison<'a> {
    async fn new(run: &'a Run, key: &'a str, listed: &'a [Version]) -> Result<(Self, Option<History>)> {
        let (history, mut stored) = match &run.bucket {
            Some(bucket) => Box::pin(bucket.read_history(key, VERSIONS_MAX)).await.map(|(it, all)| (Some(it), all))?,
            None => (None, Vec::new()),
        };
        // The time of a directory is that of its last new entry.
        if let Some(folder) = stored.first_mut().filter(|it| it.is_directory()) {
            folder.attr.mtime_ns = if is_folder(key, listed) { listed[0].time_ns } else { i64::MIN };
        }
        let yielding = match (deletes(run, listed), run.options.merges) {
            (true, _) => Yielding::All,
            (false, true) => Yielding::Files,
            (false, false) => Yielding::Objects,
        };
        Ok((Self { run, key, listed, plan: plan(listed, &stored, yielding, now_ms()), stored }, history))
    }

    fn batch_size(&self) -> usize {
        self.run.options.jobs.into()
    }

    /// Reports the failure of one version, so that the others can proceed.
    fn tolerate<T>(&self, position: usize, outcome: Result<T>) -> Result<Option<T>> {
        match outcome {
            Err(error) if !error.is_general() => {
                self.run.report.problem(Some(self.key), Some(&self.listed[position].id), error);
                Ok(None)
            }
            outcome => outcome.map(Some),
        }
    }

    /// Tags and retention change without a trace in the listing. Returns whether any differed.
    async fn update_metadata(&self) -> Result<bool> {
        let mut has_changed = false;
        for batch in self.plan.equal.chunks(self.batch_size()) {
            let updates: Vec<_> = batch.iter().map(|it| self.update(&self.listed[it.0], &self.stored[it.1])).collect();
            for (outcome, (position, _)) in join_all(updates).await.into_iter().zip(batch) {
                let differed = self.tolerate(*position, outcome)?;
                let mut totals = self.run.report.totals.lock();
                totals.updated += u64::from(differed == Some(true));
                totals.unchanged += u64::from(differed == Some(false));
                has_changed |= differed == Some(true);
            }
        }
        Ok(has_changed)
    }

    async fn update(&self, version: &Version, entry: &Entry) -> Result<bool> {
        if version.is_marker || self.run.options.is_quick {
            return Ok(false);
        }
        let Record { mut headers, mut tags, lock, .. } =
            Box::pin(metadata::inspect(self.run, self.key, version, !entry.record.tags.is_empty())).await?;
        // They cannot change on either side, but SeaweedFS states different content types for GET and HEAD.
        if entry.record.lock.is_some_and(|it| it.is_in_force(now_ms())) {
            headers.clone_from(&entry.record.headers);
        }
        let deletes = self.run.options.deletes;
        if !deletes && entry.record.tags.iter().any(|own| tags.iter().all(|it| it.key != own.key)) {
            let message = "the volume has tags that the source does not have; --delete replaces them";
            self.run.report.problem(Some(self.key), Some(&version.id), message);
            tags.clone_from(&entry.record.tags);
        }
        let record =
            Record { headers, tags, lock: merge_locks(lock, entry.record.lock, deletes), ..entry.record.clone() };
        if record.lock != lock {
            let message = "the volume keeps a retention or legal hold that the source does not have";
            self.run.report.problem(Some(self.key), Some(&version.id), message);
        }
        if self.run.options.only_verifies && record != entry.record {
            self.run.report.problem(Some(self.key), Some(&version.id), "its headers, tags or retention differ");
        }
        if let Some(bucket) = self.run.writable().filter(|_| record != entry.record) {
            Box::pin(bucket.amend(entry, &record)).await?;
        }
        Ok(record != entry.record)
    }

    async fn rehearse(&self) -> Result<()> {
        if self.run.options.only_verifies {
            for (position, _) in &self.plan.copies {
                self.run.report.problem(Some(self.key), Some(&self.listed[*position].id), MISSING);
            }
            return Ok(());
        }
        for (entry, is_replaced) in self.removals() {
            let removal = Removal { key: self.key.to_owned(), version_id: entry.version().to_owned(), is_replaced };
            self.run.report.removal(removal, entry.attr.size_bytes);
        }
        for batch in self.plan.copies.chunks(self.batch_size()) {
            let checks: Vec<_> =
                batch.iter().map(|it| metadata::inspect(self.run, self.key, &self.listed[it.0], false)).collect();
            for (outcome, (position, _)) in join_all(checks).await.into_iter().zip(batch) {
                if self.tolerate(*position, outcome)?.is_some() {
                    let mut totals = self.run.report.totals.lock();
                    totals.copied += 1;
                    totals.copied_bytes += self.listed[*position].size_bytes;
                }
            }
        }
        Ok(())
    }

    /// The stored versions that go, and whether each is replaced.
    fn removals(&self) -> impl Iterator<Item = (&Entry, bool)> {
        let deleted = self.plan.extra.iter().filter(|_| deletes(self.run, self.listed));
        let replaced = self.plan.replaced.iter().map(|it| (&self.stored[it.1], true));
        deleted.map(|index| (&self.stored[*index], false)).chain(replaced)
    }

    /// The edits that free the places of the copies.
    fn preparations(&self) -> Vec<Edit<'_>> {
        let moves = self.plan.moves.iter().map(|(index, slot)| Edit::Move(&self.stored[*index], *slot));
        self.removals().map(|(entry, _)| Edit::Remove(entry)).chain(moves).collect()
    }

    /// Nothing is removed before the first batch has arrived. That has the replacements and the latest version.
    async fn execute(&self, bucket: &Bucket, mut history: History) -> Result<()> {
        let mut preparations = self.preparations();
        for batch in self.plan.copies.chunks(self.batch_size()) {
            let downloads: Vec<_> =
                batch.iter().map(|it| download::stage(self.run, bucket, &history.path, &self.listed[it.0])).collect();
            let mut staged = Vec::new();
            for (outcome, (position, slot)) in join_all(downloads).await.into_iter().zip(batch) {
                let replaces = self.plan.replaced.iter().any(|it| it.0 == *position);
                let copy = if replaces { Some(outcome?) } else { self.tolerate(*position, outcome)? };
                staged.extend(copy.map(|copy| (copy, *slot)));
            }
            let mut edits = std::mem::take(&mut preparations);
            for (it, slot) in &staged {
                let is_only = self.plan.extra.is_empty() && it.record.lock.is_none();
                edits.push(match is_only && is_folder(self.key, self.listed) {
                    true => Edit::AddFolder(it.file.inode(), &it.record),
                    false => Edit::Add(it.file.inode(), &it.record, *slot),
                });
            }
            Box::pin(bucket.edit_history(&mut history, &edits)).await?;
            let mut totals = self.run.report.totals.lock();
            totals.copied += staged.len() as u64;
            totals.unverified += staged.iter().filter(|(it, _)| !it.is_verified).count() as u64;
        }
        Ok(Box::pin(bucket.edit_history(&mut history, &preparations)).await?)
    }
}
