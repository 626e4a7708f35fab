//! Walks the keys of the source and of the volume, and imports several at once.

use std::io;
use std::sync::Arc;

use futures::future::join_all;
use holdfast_common::InodeId;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;

use super::client::Request;
use super::error::Result;
use super::listing::{Listing, Version};
use super::pages::{listed_history, next_page, served, settle_latest};
use super::{Run, hidden, history};
use crate::store::{Scope, Versions};

/// After this many keys in a row have failed for a general reason, the import ends.
const FAILURES_MAX: u32 = 16;
/// Directories whose times are still to be set. A key has at most 512 above it.
const FOLDERS_MAX: usize = 4096;

/// Some servers do not list in byte order, so a gap in the listing proves nothing.
async fn is_at_source(run: &Run, key: &str) -> Result<bool> {
    Ok(served(run, key).await?.is_some() || listed_history(run, key).await?.is_some())
}

/// The keys that are being imported.
struct Workers {
    run: Arc<Run>,
    /// One for each version. A long history takes all, and is therefore the only one in memory.
    permits: Arc<Semaphore>,
    tasks: JoinSet<(String, Result<()>)>,
    failures_count: u32,
    folders: Vec<(String, i64)>,
}

impl Workers {
    /// Without versions, the listing has skipped the key.
    async fn start(&mut self, key: String, mut versions: Vec<Version>) -> Result<()> {
        if self.folders.len() >= FOLDERS_MAX {
            Box::pin(self.finish(&key)).await?;
        }
        if history::is_folder(&key, &versions) {
            self.folders.push((key.clone(), versions[0].time_ns));
        }
        let weight = u16::try_from(versions.len()).unwrap_or(u16::MAX).clamp(1, self.run.options.jobs);
        let (run, permit) = (Arc::clone(&self.run), Arc::clone(&self.permits).acquire_many_owned(weight.into()).await);
        run.report.totals.lock().listed += versions.len() as u64;
        self.tasks.spawn(async move {
            let work = async {
                if versions.is_empty() && Box::pin(is_at_source(&run, &key)).await? {
                    return Ok(());
                }
                Box::pin(settle_latest(&run, &key, &mut versions, true)).await?;
                history::import(&run, &key, &versions).await
            };
            let outcome = work.await;
            drop(permit);
            (key, outcome)
        });
        while let Some(ended) = self.tasks.try_join_next() {
            self.account(ended.expect("no import of a key panics"))?;
        }
        Ok(())
    }

    async fn start_hidden(&mut self, mut found: mpsc::Receiver<io::Result<String>>) -> Result<()> {
        let (run, mut batch) = (Arc::clone(&self.run), Vec::new());
        while found.recv_many(&mut batch, run.options.jobs.into()).await > 0 {
            let mut keys = Vec::new();
            for key in std::mem::take(&mut batch) {
                match key {
                    Ok(key) => keys.push(key),
                    Err(error) => run.report.problem(None, None, format!("cannot search MinIO's drive: {error}")),
                }
            }
            let lookups: Vec<_> = keys.iter().map(|key| hidden::versions(&run, key)).collect();
            let histories = join_all(lookups).await;
            for (key, versions) in keys.into_iter().zip(histories) {
                match versions {
                    Ok(versions) => self.start(key, versions).await?,
                    Err(error) => self.account((key, Err(error)))?,
                }
            }
        }
        Ok(())
    }

    fn account(&mut self, (key, outcome): (String, Result<()>)) -> Result<()> {
        let Err(error) = outcome else {
            self.failures_count = 0;
            return Ok(());
        };
        self.run.report.problem(Some(&key), None, &error);
        self.failures_count += u32::from(error.is_general());
        if self.failures_count < FAILURES_MAX { Ok(()) } else { Err(error) }
    }

    /// Waits for all keys. New entries change the time of a directory, so those above `next_key` get theirs later.
    async fn finish(&mut self, next_key: &str) -> Result<()> {
        while let Some(ended) = self.tasks.join_next().await {
            self.account(ended.expect("no import of a key panics"))?;
        }
        for (key, time_ns) in std::mem::take(&mut self.folders) {
            if next_key.starts_with(&key) {
                self.folders.push((key, time_ns));
            } else if let Some(bucket) = self.run.writable()
                && let Some(entry) = bucket.locate(&key).await?.object(&bucket.known_settings())
                && entry.is_directory()
                && entry.attr.mtime_ns != time_ns
            {
                bucket.set_time(InodeId(entry.attr.inode), time_ns).await?;
            }
        }
        Ok(())
    }
}

/// The distinct keys of the volume.
struct StoredKeys<'a> {
    versions: Option<Versions<'a>>,
    next: Option<String>,
}

impl StoredKeys<'_> {
    async fn advance(&mut self) -> Result<Option<String>> {
        let key = self.next.take();
        while self.next.is_none()
            && let Some(versions) = &mut self.versions
            && let Some((entry, _)) = Box::pin(versions.next()).await?
        {
            self.next = Some(entry.key).filter(|it| Some(it) != key.as_ref());
        }
        Ok(key)
    }
}

pub(super) async fn import_keys(run: &Arc<Run>) -> Result<()> {
    let ((sender, mut pages), shared) = (mpsc::channel(1), Arc::clone(run));
    let unlisted = run.options.minio_drive.as_ref().map(|drive| hidden::search(drive.join(&run.source)));
    let mut lister = JoinSet::<Result<()>>::new();
    lister.spawn(async move {
        let (mut listing, base) = (Listing::new(shared.has_versions), Request::get(&shared.source));
        while let Some(keys) = next_page(&shared, &mut listing, &base).await?
            && sender.send(keys).await.is_ok()
        {}
        Ok(())
    });
    let mut stored = StoredKeys { versions: None, next: None };
    if let Some(bucket) = &run.bucket {
        stored.versions = Some(Box::pin(Versions::new(bucket, Scope::default(), None)).await?);
        stored.advance().await?;
    }
    let permits = Arc::new(Semaphore::new(run.options.jobs.into()));
    let mut workers =
        Workers { run: Arc::clone(run), permits, tasks: JoinSet::new(), failures_count: 0, folders: Vec::new() };
    while let Some(keys) = pages.recv().await {
        for (key, versions) in keys {
            while stored.next.as_ref().is_some_and(|next| *next <= key) {
                if let Some(skipped) = stored.advance().await?.filter(|it| *it != key) {
                    workers.start(skipped, Vec::new()).await?;
                }
            }
            workers.start(key, versions).await?;
        }
    }
    lister.join_all().await.into_iter().collect::<Result<()>>()?;
    while let Some(skipped) = stored.advance().await? {
        workers.start(skipped, Vec::new()).await?;
    }
    if let Some(found) = unlisted {
        Box::pin(workers.start_hidden(found)).await?;
    }
    workers.finish("").await
}
