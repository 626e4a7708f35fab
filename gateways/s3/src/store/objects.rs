//! Finds, publishes and deletes objects and their versions. The current version is the file; the others are below `.s3/versions`.

use holdfast_client::tree::File;
use holdfast_common::InodeId;
use holdfast_proto::bucket::{history_of, name_before};
use holdfast_proto::meta::{Attr, Kind};
use holdfast_proto::object::{Record, Versioning};
use s3s::dto::ETagCondition;

use super::entry::{Entry, Path, signed};
use super::listing::Cursor;
use super::transaction::Transaction;
use super::uploads::Upload;
use super::{Bucket, random_id};
use crate::error::{Result, require};
use crate::webhook::Origin;

/// What must hold of the object that a change replaces or deletes.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Condition {
    pub(crate) if_match: Option<ETagCondition>,
    pub(crate) if_none_match: Option<ETagCondition>,
    pub(crate) size_bytes: Option<i64>,
    pub(crate) modified_s: Option<i64>,
    /// It is exactly as it was seen.
    pub(crate) unchanged: Option<Attr>,
    /// The version may be under governance retention.
    pub(crate) bypasses_governance: bool,
}

impl Condition {
    pub(crate) fn check(&self, object: Option<&Entry>) -> Result<()> {
        let Some(Entry { attr, record, .. }) = object else {
            require!(self.if_match.is_none(), NoSuchKey);
            return Ok(());
        };
        let matches = |condition: &ETagCondition| condition.as_etag().is_none_or(|etag| etag.value() == record.etag);
        let holds = self.if_match.iter().all(matches)
            && !self.if_none_match.iter().any(matches)
            && self.size_bytes.is_none_or(|size| size == signed(attr.size_bytes))
            && self.modified_s.is_none_or(|time_s| time_s == attr.mtime_ns.div_euclid(1_000_000_000))
            && self.unchanged.is_none_or(|seen| seen == *attr);
        require!(holds, PreconditionFailed);
        Ok(())
    }
}

/// Who makes a change, for its event, and under which condition.
pub(crate) struct Actor<'a> {
    pub(crate) principal: &'a str,
    pub(crate) origin: Option<Origin>,
    pub(crate) condition: Condition,
}

impl Bucket {
    /// A version, or the latest. It may be a delete marker.
    pub(crate) async fn find(&self, key: &str, version: Option<&str>) -> Result<Option<Entry>> {
        let settings = self.known_settings();
        let is_wanted = |entry: &Entry| version.is_none_or(|version| entry.version() == version);
        let path = self.locate(key).await?;
        let current =
            std::iter::once(&path).chain(&path.hidden()).filter_map(|it| it.object(&settings)).find(is_wanted);
        if current.is_some() || !settings.is_versioned() {
            return Ok(current);
        }
        let mut older = Cursor::directory(self, &self.path(&history_of(key)).await?, key, "").expecting(4);
        let found = match version {
            Some(version) => older.find_version(version).await?,
            None => older.next().await?.filter(|entry| entry.record.is_delete_marker),
        };
        // It may have become current between the two reads.
        if found.is_some() { Ok(found) } else { Ok(self.locate(key).await?.object(&settings).filter(is_wanted)) }
    }

    /// The directory of a key's older versions, and those versions. The transaction holds only while they stay.
    pub(super) async fn history(&self, transaction: &mut Transaction<'_>, key: &str) -> Result<(Path, Cursor<'_>)> {
        let path = self.path(&history_of(key)).await?;
        transaction.guard_path(&path);
        path.target().iter().for_each(|directory| transaction.guard_state(&directory.attr));
        let older = Cursor::directory(self, &path, key, "").expecting(2);
        Ok((path, older))
    }

    /// Frees the key's name for a new version, and sets that version's ID. A delete marker is also stored.
    async fn supersede(&self, transaction: &mut Transaction<'_>, path: &Path, new: &mut Record) -> Result<()> {
        let (mut current, versioning) = (path.object(&transaction.settings), transaction.settings.stored.versioning());
        new.version = if versioning == Versioning::Enabled { random_id()? } else { String::new() };
        if let Some(replaced) =
            current.take_if(|it| versioning == Versioning::Unversioned || it.record.version == new.version)
        {
            transaction.vacate(path, &replaced);
        }
        if versioning == Versioning::Unversioned {
            return Ok(());
        }
        let (history, mut older) = self.history(transaction, &path.key).await?;
        let name = name_before(older.peek().await?.map_or("", |newest| &newest.name));
        // A directory cannot move among the versions. If it is the only one, an empty file takes its record.
        if let Some(folder) = current.take_if(|it| it.is_directory()) {
            transaction.guard_state(&folder.attr);
            transaction.vacate(path, &folder);
            if !new.is_delete_marker && older.peek().await?.is_none() {
                let directory = transaction.make_directory(&history)?;
                transaction.create((directory, &name), Kind::File, &history, &folder.record);
            }
        }
        if new.version.is_empty()
            && let Some(null) = older.find_version("null").await?
        {
            transaction.unlink(history.deepest().attr.inode, &null.name, &null);
        }
        if current.is_some() || new.is_delete_marker {
            let directory = transaction.make_directory(&history)?;
            if let Some(current) = current {
                transaction.guard_state(&current.attr);
                transaction.record(current.attr.inode, &current.record);
                transaction.rename((path.parent(), path.name()), (directory, &name));
            }
            if new.is_delete_marker {
                transaction.create((directory, &name_before(&name)), Kind::File, &history, new);
            }
        }
        Ok(())
    }

    /// Syncs a staged file and makes it the current version. With an upload, it also ends that. `path` may be outdated.
    pub(crate) async fn publish(
        &self,
        mut path: Path,
        (file, record): (&File, Record),
        (event, actor): (&str, &Actor<'_>),
        upload: Option<(&Upload, &[u64])>,
    ) -> Result<Entry> {
        file.sync().await?;
        let mut new = Entry {
            key: path.key.clone(),
            attr: self.fs.raw_attributes(file.inode()).await?,
            record: Record { moved_ns: 0, ..record },
            ..Entry::default()
        };
        let (_turn, mut count) = (self.turns.take(&new.key).await, 0);
        let mut creating = None;
        if let Some(directory) = path.plain().missing_directory() {
            creating = self.turn_to_create(&directory).await;
            if creating.is_none() {
                path = self.locate(&new.key).await?;
            }
        }
        loop {
            let mut transaction = self.attempt(&mut count).await?;
            if !path.hidden().is_empty() {
                Box::pin(self.retire_hidden(transaction, &path)).await?;
                path = self.locate(&new.key).await?;
                continue;
            }
            let current = path.object(&transaction.settings);
            actor.condition.check(current.as_ref())?;
            current
                .iter()
                .filter(|_| actor.condition != Condition::default())
                .for_each(|it| transaction.guard_state(&it.attr));
            if let Some((upload, part_inodes)) = upload {
                transaction.uncharge(part_inodes);
                self.upload(&new.key, &upload.entry.name).await?.end(&mut transaction);
            }
            if new.attr.size_bytes == 0
                && new.record.lock.is_none()
                && Box::pin(self.is_folder(&mut transaction, &path)).await?
            {
                transaction.guard_path(&path);
                current.iter().filter(|it| !it.is_directory()).for_each(|it| transaction.vacate(&path, it));
                let directory = transaction.make_directory(path.plain())?;
                new.record.version.clear();
                new.record.moved_ns = path.plain().target().map_or(0, |it| it.moved_ns);
                transaction.record(directory, &new.record);
            } else {
                self.inherit(&mut transaction, current.as_ref(), file.inode()).await?;
                self.supersede(&mut transaction, &path, &mut new.record).await?;
                let (parent, name) = self.make_place(&mut transaction, &path).await?;
                transaction.link(InodeId(new.attr.inode), (parent, &name), &new.record);
            }
            transaction.announce(event, (actor.principal, actor.origin), &new);
            let is_done = transaction.commit().await?;
            drop(creating.take());
            if is_done {
                if current.is_some() && path.is_escaped() {
                    self.prune_above(&path).await;
                }
                return Ok(new);
            }
            path = self.locate(&new.key).await?;
        }
    }

    /// Returns what was deleted, or the new delete marker. `events` has the names for these two cases.
    pub(crate) async fn delete(
        &self,
        key: &str,
        version: Option<&str>,
        events: [&str; 2],
        actor: &Actor<'_>,
    ) -> Result<Option<Entry>> {
        let (_turn, mut count) = (self.turns.take(key).await, 0);
        loop {
            let (mut transaction, path) = (self.attempt(&mut count).await?, self.locate(key).await?);
            if !path.hidden().is_empty() {
                Box::pin(self.retire_hidden(transaction, &path)).await?;
                continue;
            }
            let current = path.object(&transaction.settings);
            let is_versioned =
                transaction.settings.is_versioned() && !Box::pin(self.is_folder(&mut transaction, &path)).await?;
            transaction.guard_path(&path);
            let is_exact = version.is_some() || actor.condition != Condition::default();
            current.iter().filter(|it| is_exact || it.is_directory()).for_each(|it| transaction.guard_state(&it.attr));
            let marks = is_versioned && version.is_none() && (current.is_some() || !is_exact);
            let (subject, outcome) = match version {
                Some(version) if is_versioned => {
                    let deleted =
                        self.plan_version_deletion(&mut transaction, &path, version, &actor.condition).await?;
                    (deleted.clone(), deleted)
                }
                _ if marks => {
                    let mut record = Record { is_delete_marker: true, ..Record::default() };
                    self.supersede(&mut transaction, &path, &mut record).await?;
                    (current, Some(Entry { key: key.to_owned(), record, ..Entry::default() }))
                }
                // A condition is compared with the delete marker, if there is one.
                None if is_versioned => (self.find(key, None).await?, None),
                _ => {
                    let deleted = current.filter(|it| version.is_none_or(|version| it.version() == version));
                    if let Some(entry) = &deleted {
                        self.remove(&mut transaction, &path, entry).await?;
                    }
                    (deleted.clone(), deleted)
                }
            };
            subject.iter().try_for_each(|subject| actor.condition.check(Some(subject)))?;
            if transaction.settings.stored.object_lock.is_some() {
                outcome.iter().try_for_each(|it| it.check_deletable(actor.condition.bypasses_governance))?;
                transaction.bypass_governance(actor.condition.bypasses_governance);
            }
            outcome.iter().for_each(|entry| {
                transaction.announce(events[usize::from(marks)], (actor.principal, actor.origin), entry)
            });
            // That a version is absent is known only if both places were as they were read.
            if (outcome.is_none() && !is_versioned) || transaction.commit().await? {
                self.prune_above(&path).await;
                if is_versioned && !marks {
                    self.prune(&history_of(key)).await;
                }
                return Ok(outcome);
            }
        }
    }

    /// If it was the latest, the next one becomes current.
    async fn plan_version_deletion(
        &self,
        transaction: &mut Transaction<'_>,
        path: &Path,
        version: &str,
        condition: &Condition,
    ) -> Result<Option<Entry>> {
        let (history, mut older) = self.history(transaction, &path.key).await?;
        let (current, directory) = (path.object(&transaction.settings), history.deepest().attr.inode);
        let newest = older.peek().await?.filter(|newest| newest.record.is_delete_marker);
        let was_latest = current.as_ref().or(newest).is_some_and(|latest| latest.version() == version);
        let deleted = match current.filter(|_| was_latest) {
            Some(current) => Some(current).inspect(|it| transaction.vacate(path, it)),
            None => older.find_version(version).await?.inspect(|it| {
                transaction.guard_state(&it.attr);
                transaction.unlink(directory, &it.name, it);
            }),
        };
        if was_latest && let Some(next) = older.next().await?.filter(|next| !next.record.is_delete_marker) {
            // A lifecycle rule has seen a newer version, and must not bring an object back.
            require!(condition.unchanged.is_none(), PreconditionFailed);
            // Object Lock fixes the permissions of a version too.
            let replaced = deleted.as_ref().filter(|it| !it.record.is_delete_marker && !next.is_retained);
            self.inherit(transaction, replaced, InodeId(next.attr.inode)).await?;
            let (parent, name) = self.make_place(transaction, path).await?;
            transaction.rename((directory, &next.name), (parent, &name));
        }
        Ok(deleted)
    }

    /// A directory that has entries or settings stays, but is no longer an object.
    async fn remove(&self, transaction: &mut Transaction<'_>, path: &Path, entry: &Entry) -> Result<()> {
        match entry.is_directory() && !self.is_disposable(path).await? {
            true => transaction.vacate(path, entry),
            false => transaction.unlink(path.parent(), path.name(), entry),
        }
        Ok(())
    }
}
