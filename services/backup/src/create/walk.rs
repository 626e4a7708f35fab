//! Finds the entries of an archive, in an order that a repeated backup reproduces. Only new directories are listed.

use super::source::{Entry, Source, Visit};
use crate::archive::{Detach, Place, Record};
use crate::error::{Error, Result};
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use holdfast_client::NodeKind;
use holdfast_common::InodeId;
use holdfast_mirror::bucket::{Stored, differences};
use holdfast_mirror::names::{join, split};
use holdfast_mirror::{Cursor, Diff};
use holdfast_proto::bucket::key_below;
use holdfast_proto::snapshots::tagged;
use holdfast_spill::{Queue, Store};
use holdfast_volume::Pages;
use std::sync::Arc;
use tokio::sync::mpsc::Sender;
use tokio::task::JoinHandle;

/// Changes that are looked up at once.
const LOOKUPS_MAX: usize = 64;

struct Walk<'a> {
    source: &'a Arc<Source>,
    entries: Sender<JoinHandle<Result<Entry>>>,
}

pub(super) async fn run(source: &Arc<Source>, entries: Sender<JoinHandle<Result<Entry>>>) -> Result<()> {
    let walk = Walk { source, entries };
    let mut visits = match source.diff() {
        Some(diff) => walk.detach(diff).await?,
        None => walk.detach_all().await.map(|()| Store::default().queue())?,
    };
    walk.compare_gathered(&mut visits).await?;
    if let Some(top) = source.target.top.filter(|_| source.diff().is_none()) {
        walk.descend(top, Place::default()).await?;
    }
    while let Some(visit) = visits.pop()? {
        walk.read(&visit).await?;
        if visit.descends {
            walk.descend(InodeId(visit.inode), visit.place).await?;
        }
    }
    Ok(())
}

impl Walk<'_> {
    /// Sends the removed names, which must come first, and returns the other changes.
    async fn detach(&self, diff: Diff<'_>) -> Result<Queue<Visit>> {
        let store = Store::default();
        let (mut cursor, seen, mut visits) = (Cursor::default(), store.map(), store.queue());
        while let Some(page) = diff.next_differences(&mut cursor).await? {
            let mut unseen = Vec::new();
            for difference in page {
                if seen.insert_if_absent(&(difference.inode, difference.name.clone()), &())?.is_none() {
                    unseen.push(difference);
                }
            }
            let lookups = stream::iter(unseen).map(|difference| self.source.interpret(difference).boxed_local());
            for (detach, visit) in lookups.buffered(LOOKUPS_MAX).try_collect::<Vec<_>>().await? {
                if let Some(detach) = detach {
                    self.send_detach(detach).await?;
                }
                visit.map_or(Ok(()), |visit| visits.push(&visit))?;
            }
        }
        Ok(visits)
    }

    async fn detach_all(&self) -> Result<()> {
        let Some((base, top)) = self.source.base.as_ref().and_then(|base| Some((base, base.top?))) else {
            return Ok(());
        };
        let mut pages = Pages::of(top);
        while let Some(page) = pages.next(&self.source.fs).await? {
            for entry in page.into_iter().filter(|it| !base.is_gathered(&it.name)) {
                self.send_detach(Detach { path: entry.name, is_kept: false }).await?;
            }
        }
        Ok(())
    }

    async fn send_detach(&self, detach: Detach) -> Result<()> {
        self.send(tokio::spawn(std::future::ready(Ok(Entry::Complete(Record::Detach(detach)))))).await
    }

    /// Sends the gathered names that were removed, and queues the others. A file that has changed is replaced.
    async fn compare_gathered(&self, visits: &mut Queue<Visit>) -> Result<()> {
        let Source { fs, target, base } = &**self.source;
        let base = match base {
            Some(base) => base.gathered(fs).await?,
            None => stream::empty().boxed(),
        };
        let mut changes = differences(base, target.gathered(fs).await?);
        // The topmost directories that were last removed and added.
        let (mut removed, mut added) = (None::<Bytes>, None::<Bytes>);
        let is_in = |top: &Option<Bytes>, path: &Bytes| top.as_ref().is_some_and(|top| key_below(path, top).is_some());
        while let Some((old, new)) = changes.try_next().await? {
            let stays = old.is_some() && new.as_ref().is_some_and(|it| it.inode.is_directory());
            if let Some(Stored { path, .. }) = old.filter(|it| !stays && !is_in(&removed, &it.path)) {
                removed = Some(path.clone());
                self.send_detach(Detach { path, is_kept: false }).await?;
            }
            let Some(Stored { path, inode, .. }) = new else { continue };
            if !stays && !is_in(&added, &path) {
                added = Some(path.clone());
            }
            let anchor = added.as_ref().filter(|_| !stays).map_or(path.clone(), |top| split(top).0);
            let below = path.slice((anchor.len() + usize::from(!anchor.is_empty())).min(path.len())..);
            let gathered = Some(inode.record.unwrap_or_default().0);
            visits.push(&Visit { inode: inode.id.0, place: Place { anchor, below }, descends: false, gathered })?;
        }
        Ok(())
    }

    /// Depth first, as tar expects, and in the order of creation, in which small files share chunks.
    async fn descend(&self, top: InodeId, place: Place) -> Result<()> {
        let level =
            |inode, place| (place, Pages::of(tagged(self.source.target.snapshot.id, inode)), Vec::new().into_iter());
        let mut levels: Vec<(Place, Pages, std::vec::IntoIter<holdfast_client::DirectoryEntry>)> =
            vec![level(top, place)];
        while let Some((place, pages, listed)) = levels.last_mut() {
            if let Some(entry) = listed.next() {
                if place.anchor.is_empty() && self.source.target.is_gathered(&join(&place.below, &entry.name)) {
                    continue;
                }
                let is_directory = entry.kind == NodeKind::Directory;
                let visit = self.source.visit(entry.inode, is_directory, place.child(&entry.name)).await?;
                self.read(&visit).await?;
                if visit.descends {
                    levels.push(level(entry.inode, visit.place));
                }
            } else if let Some(page) = pages.next(&self.source.fs).await? {
                *listed = page.into_iter();
            } else {
                levels.pop();
            }
        }
        Ok(())
    }

    async fn read(&self, visit: &Visit) -> Result<()> {
        let (source, inode, place) = (Arc::clone(self.source), InodeId(visit.inode), visit.place.clone());
        let gathered = visit.gathered.clone();
        let task = tokio::spawn(async move {
            source.entry(inode, place.clone(), gathered).boxed().await.map_err(|error| error.at(&place.path()))
        });
        self.send(task).await
    }

    async fn send(&self, task: JoinHandle<Result<Entry>>) -> Result<()> {
        self.entries.send(task).await.map_err(|_| Error::Stopped)
    }
}
