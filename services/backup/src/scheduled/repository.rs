//! The scheduled backups in a bucket. Reading them needs no cluster.

use super::chains::Chains;
use super::keys::Keys;
use super::layout::{
    Entry, INDEX, decode_manifest, encode_manifest, index_of, manifest_key, parse_manifest_key, part_keys, parts_prefix,
};
use crate::error::Result;
use backon::Retryable as _;
use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use holdfast_common::Backoff;
use holdfast_objects::{Bucket, Error};
use holdfast_proto::backup::Manifest;
use std::io::{self, Read};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::io::{StreamReader, SyncIoBridge};

/// Parts that are transferred at once.
pub(super) const TRANSFERS_MAX: usize = 4;
/// The same for small requests.
const REQUESTS_MAX: usize = 16;
const PAGE_KEYS: usize = 1000;
/// A request is repeated for this long after a transient failure.
const RETRY_LIMIT: Duration = Duration::from_secs(15);

/// The backups below a store's prefix.
#[derive(Clone)]
pub struct Repository(Arc<dyn Bucket>);

async fn retried<T, F: Future<Output = Result<T, Error>>>(request: impl FnMut() -> F) -> Result<T, Error> {
    request.retry(Backoff::STEADY.within(RETRY_LIMIT)).when(Error::is_transient).await
}

impl Repository {
    /// Makes no request.
    pub fn new(bucket: Arc<dyn Bucket>) -> Self {
        Self(bucket)
    }

    pub(super) fn bucket(&self) -> &dyn Bucket {
        &*self.0
    }

    /// `None` if the object is missing.
    pub(super) async fn get(&self, key: &str) -> Result<Option<Bytes>, Error> {
        match retried(|| self.0.get(key, None)).await {
            Err(error) if error.is_missing() => Ok(None),
            fetched => Ok(Some(fetched?.bytes)),
        }
    }

    pub(super) async fn put(&self, key: &str, body: Bytes) -> Result<()> {
        Ok(retried(|| self.0.put(key, body.clone())).await?)
    }

    /// Ascending.
    fn keys(&self, prefix: String) -> impl Stream<Item = Result<String, Error>> {
        let pages = stream::try_unfold((prefix, Some(String::new())), move |(prefix, after)| async move {
            let Some(after) = after else { return Ok(None) };
            let page = retried(|| self.0.list(&prefix, &after, PAGE_KEYS)).await?;
            let next = page.objects.last().filter(|_| page.is_truncated).map(|(key, _)| key.clone());
            Ok::<_, Error>(Some((stream::iter(page.objects).map(|(key, _)| Ok(key)), (prefix, next))))
        });
        pages.try_flatten()
    }

    async fn entries_below(&self, prefix: String) -> Result<Vec<Entry>> {
        let keys: Vec<_> = self.keys(prefix).try_collect().await?;
        Ok(keys.iter().filter_map(|key| parse_manifest_key(key)).collect())
    }

    /// The backups of all volumes.
    pub async fn entries(&self) -> Result<Vec<Entry>> {
        self.entries_below(INDEX.to_owned()).await
    }

    /// The manifests of one volume.
    pub async fn chains_of(&self, volume: u64) -> Result<Chains> {
        let read = async |entry: Entry| {
            let bytes = self.get(&manifest_key(entry.volume, entry.number, &entry.volume_name)).await?;
            bytes.map(|bytes| decode_manifest(&entry, &bytes)).transpose()
        };
        let entries = stream::iter(self.entries_below(index_of(volume)).await?);
        let all: Vec<_> = entries.map(read).buffered(REQUESTS_MAX).try_collect().await?;
        Ok(all.into_iter().flatten().collect())
    }

    pub(super) async fn put_manifest(&self, it: &Manifest) -> Result<()> {
        self.put(&manifest_key(it.volume, it.number, &it.volume_name), encode_manifest(it)).await
    }

    /// Whether no part of a backup is missing. A listing may be late, so each part that it lacks is fetched.
    pub(super) async fn has_parts(&self, manifest: &Manifest) -> Result<bool> {
        let mut listing = pin!(self.keys(parts_prefix(manifest)));
        let mut listed = listing.try_next().await?;
        for key in part_keys(manifest) {
            while listed.as_ref().is_some_and(|it| *it < key) {
                listed = listing.try_next().await?;
            }
            if listed.as_ref() != Some(&key) && self.get(&key).await?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Deletes what other attempts have stored under a backup's number.
    pub(super) async fn delete_strays(&self, manifest: &Manifest) -> Result<()> {
        let mut own = part_keys(manifest).peekable();
        let strays = self.keys(parts_prefix(manifest)).try_filter(|key| {
            while own.next_if(|it| it < key).is_some() {}
            std::future::ready(own.peek() != Some(key))
        });
        let delete = async |key: String| retried(|| self.0.delete(&key)).await;
        Ok(strays.try_for_each_concurrent(REQUESTS_MAX, delete).await?)
    }

    pub(super) async fn delete(&self, it: &Manifest) -> Result<()> {
        self.delete_strays(&Manifest { runs: Vec::new(), ..it.clone() }).await?;
        let key = manifest_key(it.volume, it.number, &it.volume_name);
        Ok(retried(|| self.0.delete(&key)).await?)
    }

    /// The archives of some backups, one after another. It must be read on a thread that may block.
    pub fn open(&self, chain: &[Manifest], keys: &Keys) -> Result<Box<dyn Read + Send>> {
        let backups = chain.iter().map(|it| Ok((part_keys(it), keys.of(it)?))).collect::<Result<Vec<_>>>()?;
        let parts = backups.into_iter().flat_map(|(parts, identity)| parts.map(move |key| (key, identity.clone())));
        let repository = self.clone();
        let tasks =
            stream::iter(parts).map(move |(key, identity)| tokio::spawn(repository.clone().read(key, identity)));
        let read = tasks.buffered(TRANSFERS_MAX).map(|ended| ended?);
        Ok(Box::new(SyncIoBridge::new(StreamReader::new(read.boxed()))))
    }

    async fn read(self, key: String, identity: Option<age::x25519::Identity>) -> io::Result<Bytes> {
        let failure = |what: &dyn std::fmt::Display| io::Error::other(format!("object {key}: {what}"));
        let stored = self.get(&key).await.map_err(|it| failure(&it))?.ok_or_else(|| failure(&"it is missing"))?;
        let Some(identity) = identity else { return Ok(stored) };
        let plain = tokio::task::spawn_blocking(move || age::decrypt(&identity, &stored)).await?;
        Ok(plain.map_err(|_| failure(&"it is damaged"))?.into())
    }
}
