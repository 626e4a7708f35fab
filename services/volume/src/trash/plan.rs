//! Turns a request into the entries to restore.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use crate::as_path;
use anyhow::Result;
use holdfast_common::limits::NAME_BYTES_MAX;
use holdfast_proto::bucket::STORE;
use holdfast_proto::volume::Trashed;

use super::journals::{Journals, database_of, doubtful};
use super::mark::Mark;
use super::rebuild::{Rebuild, Report};
use super::selection::{Chosen, PAUSE_NS, last_deletion, latest, start_of_deletion};
use super::{Entry, Store, entries, temporary};

/// What to restore. By default, that is the last deletion.
pub struct Request<'a, S> {
    /// The tree and its trash.
    pub store: &'a S,
    /// The former path, from the store's top.
    pub path: &'a Path,
    /// Another path to restore to.
    pub to: Option<&'a Path>,
    /// Everything since this time, except temporary files.
    pub since_ns: Option<i64>,
    /// Everything except temporary files. With `to`, only journals stay.
    pub all: bool,
    /// The deletion that ended with this entry.
    pub id: Option<u64>,
    /// The store is a versioned bucket, and the caller restores [`Plan::objects`].
    pub has_versions: bool,
}

/// The entries below the path that stay in the trash.
pub struct Left {
    /// Those of earlier deletions.
    pub earlier_count: u64,
    /// Journals, lock files and scratch files.
    pub temporary_count: u64,
    /// Versions that a rename replaced during the deletion, or since.
    pub replaced_count: u64,
}

/// A restore that has changed nothing yet.
pub struct Plan<'a> {
    /// The entries to restore, by their former paths.
    pub chosen: Chosen<'a>,
    /// The versions that S3 clients have deleted, in the order of their deletion. Several can have one path.
    pub objects: Vec<&'a Entry>,
    /// The others.
    pub left: Left,
    /// It continues an interrupted restore.
    pub is_resumed: bool,
    /// The path was a directory.
    pub is_tree: bool,
    /// Entries that were deleted just before the chosen ones have expired or were purged.
    pub may_be_incomplete: bool,
    /// A chosen directory may have had entries whose paths were too long for the trash.
    pub is_too_deep: bool,
    related: &'a [Entry],
    mark: Mark,
}

impl<S: Store> Request<'_, S> {
    /// Whether it asks for something other than the default.
    #[must_use]
    pub fn is_explicit(&self) -> bool {
        self.all || self.since_ns.is_some() || self.id.is_some()
    }

    fn target(&self) -> &Path {
        self.to.unwrap_or(self.path)
    }

    /// The entries above and below the path, and its journals.
    pub async fn related(&self) -> Result<Vec<Entry>> {
        let path = self.path;
        let is_related = |it: &Entry| {
            it.is_within(path)
                || it.is_container_for(path)
                || path.starts_with(&it.path)
                || database_of(&it.path) == Some(path)
        };
        entries(self.store, is_related).await
    }

    /// `None` if no entry matches.
    pub async fn plan<'a>(&self, related: &'a [Entry]) -> Result<Option<Plan<'a>>> {
        // Under another name, the S3 gateway would publish its deleted versions.
        let hides_s3 = self.to.is_some() && self.path.as_os_str().is_empty();
        let is_within = |it: &&Entry| {
            it.is_within(self.path) && !it.is_container_for(self.path) && !(hides_s3 && it.path.starts_with(STORE))
        };
        let within = Vec::from_iter(related.iter().filter(is_within));
        // Lifecycle rules remove older versions at any time, which must not count as the last deletion.
        let (mut versions, mut below): (Vec<&Entry>, Vec<&Entry>) =
            within.iter().partition(|it| it.is_older_version_of(self.path));
        if below.is_empty() || versions.iter().any(|it| Some(it.id) == self.id) {
            below = std::mem::take(&mut versions);
            below.retain(|it| self.is_explicit() || !it.is_by_gateway);
        }
        let mark = Mark::read(self.store, self.target()).await?;
        let unfinished = latest(&Vec::from_iter(within.iter().copied().filter(|it| mark.contains(it.id))));
        let is_resumed = !unfinished.is_empty() && (!self.is_explicit() || self.id == mark.last());
        let candidates = &below[..below.partition_point(|it| self.id.is_none_or(|id| it.id <= id))];
        let selected =
            if is_resumed { Some((unfinished, BTreeSet::new())) } else { self.select(candidates, unfinished).await? };
        let Some((mut chosen, temporary)) = selected else { return Ok(None) };
        let (first, last) = (chosen.values().map(|it| it.id).min(), chosen.values().map(|it| it.id).max());
        // It may have begun with older versions, and with entries that later ones at the same path hide.
        let start = start_of_deletion(&within[..within.partition_point(|it| Some(it.id) <= first)]).map(|it| it.id);
        let is_wanted =
            |it: &Entry| self.since_ns.map_or(self.all || Some(it.id) >= start, |since_ns| it.removed_ns >= since_ns);
        let left_count = versions.iter().filter(|it| !it.is_by_gateway && !is_wanted(it)).count() as u64;
        if !is_resumed {
            let pids = BTreeSet::from_iter(chosen.values().filter_map(|it| Some(it.remover.as_ref()?.pid)));
            let is_part = |it: &&Entry| match &it.remover {
                _ if self.all || self.since_ns.is_some() => is_wanted(it),
                Some(remover) => pids.contains(&remover.pid) || (is_wanted(it) && Some(it.id) < last),
                None => false,
            };
            chosen.extend(latest(&Vec::from_iter(versions.into_iter().filter(is_part))));
        }
        let is_object = |it: &&Entry| it.is_by_gateway && !it.is_directory && is_wanted(it);
        let replays = self.has_versions && self.to.is_none() && self.id.is_none();
        let objects = Vec::from_iter(within.iter().copied().filter(|_| replays).filter(is_object));
        let ids = BTreeSet::from_iter(chosen.values().chain(&objects).map(|it| it.id));
        chosen.retain(|_, it| !(replays && is_object(it)));
        if let Some(&file) = chosen.get(self.path).filter(|it| !it.is_directory) {
            let journals = Journals::beside(&file.path, related).of(self.store, &chosen).await?;
            chosen.extend(journals.into_iter().map(|it| (it.path.as_path(), it)));
        }
        let purged_ns = self.store.summary().await?.purged_ns;
        let left = Left::count(&below, &ids, &temporary);
        Ok(Some(Plan {
            left: Left { earlier_count: left.earlier_count + left_count, ..left },
            objects,
            is_resumed,
            is_tree: candidates.last().is_some_and(|it| it.is_directory || it.path != self.path),
            may_be_incomplete: chosen.values().any(|it| it.is_directory)
                && chosen
                    .values()
                    .any(|it| it.follows_purged || (0..PAUSE_NS).contains(&it.removed_ns.saturating_sub(purged_ns))),
            is_too_deep: chosen
                .values()
                .any(|it| it.is_directory && it.path.as_os_str().len() + NAME_BYTES_MAX >= Trashed::PATH_BYTES_MAX),
            chosen,
            related,
            mark: Mark::new(&within, &ids),
        }))
    }

    /// Carries out a plan. It can be repeated after a failure. `progress` is given the number of restored entries, and of all.
    pub async fn restore(&self, plan: &Plan<'_>, progress: impl FnMut(u64, u64)) -> Result<Report> {
        let Some(last) = plan.mark.last() else { return Ok(Report::default()) };
        let mut rebuild = Rebuild::new(self.store, self.target(), self.to.is_some());
        for (path, entry) in &plan.chosen {
            if entry.is_stored_in(self.path) || !entry.is_within(self.path) {
                rebuild.add(&moved(path, self.path, self.target()), entry);
            } else if let Some(path) = entry.moved_by_key(self.path, self.target()) {
                rebuild.add(&path, entry);
            }
        }
        for entry in plan.related.iter().rev().filter(|it| self.to.is_none() && it.is_container_for(self.path)) {
            rebuild.offer(&entry.path, entry);
        }
        // The first later removal of each directory above is that of the directory which had these entries.
        for entry in plan.related.iter().filter(|it| self.to.is_none() && it.is_directory && it.id > last) {
            rebuild.offer(&entry.path, entry);
        }
        let report = Box::pin(rebuild.run(&plan.mark, progress)).await?;
        // A journal must not join another database that has taken the name.
        let is_back = |database: &Path| !database.ancestors().any(|above| report.skipped.contains_key(above));
        let doubtful =
            doubtful(plan.related, &plan.chosen).into_keys().filter(|it| database_of(it).is_some_and(is_back));
        Ok(Report { doubtful: doubtful.map(Into::into).collect(), ..report })
    }

    /// The entries to restore, and the ids of those that were taken for temporary files.
    async fn select<'a>(
        &self,
        candidates: &[&'a Entry],
        unfinished: Chosen<'a>,
    ) -> Result<Option<(Chosen<'a>, BTreeSet<u64>)>> {
        let first = if self.all || self.since_ns.is_some() {
            candidates.iter().copied().find(|it| Some(it.removed_ns) >= self.since_ns)
        } else {
            start_of_deletion(candidates)
        };
        let has_end = self.id.is_none() || self.id == candidates.last().map(|it| it.id);
        let Some(first) = first.filter(|_| has_end) else { return Ok(None) };
        let (mut chosen, temporary) = self.without_temporary(candidates, first).await?;
        let is_selected = |it: &Entry| it.id >= first.id && self.id.is_none_or(|id| it.id <= id);
        for (path, entry) in unfinished.into_iter().filter(|(_, it)| is_selected(it)) {
            chosen.entry(path).or_insert(entry);
        }
        Ok(Some((chosen, temporary)))
    }

    /// An explicit selection begins with `first`.
    async fn without_temporary<'a>(&self, below: &[&'a Entry], first: &Entry) -> Result<(Chosen<'a>, BTreeSet<u64>)> {
        let journals = Journals::find(self.store, self.path, self.target(), below).await?;
        let (of_databases, mut entries): (Vec<&Entry>, Vec<&Entry>) =
            below.iter().copied().partition(|it| journals.contains(it));
        let mut temporary = temporary::find(&entries);
        let is_named = below.last().is_some_and(|it| it.path == self.path && temporary.contains(&it.id));
        if is_named || (self.all && self.to.is_some()) {
            temporary.clear();
        }
        temporary.extend(of_databases.iter().map(|it| it.id));
        entries.retain(|it| !temporary.contains(&it.id) && (!self.is_explicit() || it.id >= first.id));
        // Saving a file by a rename deletes no name. With --to, the user may be after the former version.
        let is_deletion = |it: &&Entry| !it.was_replaced || it.path == self.path;
        let wants_replaced =
            self.all || self.id.is_some() || (self.to.is_some() && self.store.find(self.path).await?.is_some());
        if !wants_replaced && entries.iter().any(is_deletion) {
            entries.retain(is_deletion);
        }
        let mut chosen = if self.is_explicit() { latest(&entries) } else { last_deletion(&entries, self.path) };
        for journal in journals.of(self.store, &chosen).await? {
            chosen.entry(&journal.path).or_insert(journal);
        }
        Ok((chosen, temporary))
    }
}

/// The new path of an entry at or below `from`, or of a journal of `from`.
fn moved(path: &Path, from: &Path, to: &Path) -> PathBuf {
    match path.strip_prefix(from) {
        Ok(below) => to.iter().chain(below).collect(),
        Err(_) => {
            let suffix = path.as_os_str().as_bytes().get(from.as_os_str().len()..).unwrap_or_default();
            as_path(&[to.as_os_str().as_bytes(), suffix].concat()).into()
        }
    }
}

impl Left {
    fn count(below: &[&Entry], chosen: &BTreeSet<u64>, temporary: &BTreeSet<u64>) -> Self {
        let paths = BTreeSet::from_iter(below.iter().filter(|it| chosen.contains(&it.id)).map(|it| &it.path));
        let is_earlier =
            |it: &Entry| Some(&it.id) < if paths.contains(&it.path) { chosen.first() } else { chosen.last() };
        let start_ns = below.iter().find(|it| chosen.contains(&it.id)).map(|it| it.removed_ns.saturating_sub(PAUSE_NS));
        let is_replaced = |it: &Entry| it.was_replaced && !paths.contains(&it.path) && Some(it.removed_ns) >= start_ns;
        Self {
            replaced_count: below.iter().filter(|it| !temporary.contains(&it.id) && is_replaced(it)).count() as u64,
            earlier_count: below
                .iter()
                .filter(|it| !temporary.contains(&it.id) && is_earlier(it) && !is_replaced(it))
                .count() as u64,
            temporary_count: temporary.difference(chosen).count() as u64,
        }
    }
}
