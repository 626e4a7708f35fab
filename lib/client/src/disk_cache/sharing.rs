//! The state that all sessions of a disk cache have in common if it is in a cache group (decision 44).

use holdfast_cache::{Pages, ShardKey, Store};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Memory for the requests of other members, for each kind of [`Origin`].
const SERVING_BYTES: usize = 32 << 20;

/// The place from which a request is served. None takes the memory of a faster one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Cache,
    Peer,
    Disks,
    Store,
}

pub(crate) struct Sharing {
    pub(crate) group: String,
    /// Port 0 stands for any.
    pub(crate) ports: RangeInclusive<u16>,
    memory: [Arc<Semaphore>; 4],
    /// The first page of each run that is being fetched, by its shard and its end.
    loading: Mutex<BTreeMap<(ShardKey, u16), u16>>,
    loaded: Notify,
}

/// The duty to fetch and write some pages. Others who want them wait until it is dropped.
pub(crate) struct Claim<'a> {
    sharing: &'a Sharing,
    wanted: &'a [Pages],
    /// For each wanted range, the runs that are not cached.
    pub(crate) gaps: Vec<Vec<Range<u16>>>,
}

fn runs<'a>(wanted: &'a [Pages], gaps: &'a [Vec<Range<u16>>]) -> impl Iterator<Item = (ShardKey, &'a Range<u16>)> {
    wanted.iter().zip(gaps).flat_map(|(pages, gaps)| gaps.iter().map(move |gap| (pages.shard, gap)))
}

impl Sharing {
    pub(crate) fn new(group: String, ports: RangeInclusive<u16>) -> Self {
        let memory = std::array::from_fn(|_| Arc::new(Semaphore::new(SERVING_BYTES)));
        Self { group, ports, memory, loading: Mutex::default(), loaded: Notify::new() }
    }

    /// Waits for memory, which is taken until the result is dropped.
    pub(crate) async fn reserve(&self, origin: Origin, length_bytes: u32) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.memory[origin as usize]).acquire_many_owned(length_bytes).await.ok()
    }

    /// Waits until nobody fetches any of the pages that the cache lacks. All are claimed at once, so that no two callers wait for
    /// each other.
    pub(crate) async fn claim<'a>(&'a self, store: &Store, wanted: &'a [Pages]) -> Claim<'a> {
        loop {
            let loaded = self.loaded.notified();
            if let Some(claim) = self.try_claim(store, wanted) {
                return claim;
            }
            loaded.await;
        }
    }

    fn try_claim<'a>(&'a self, store: &Store, wanted: &'a [Pages]) -> Option<Claim<'a>> {
        let mut loading = self.loading.lock();
        let gaps = Vec::from_iter(wanted.iter().map(|pages| store.gaps(pages)));
        let is_taken = |(shard, gap): (ShardKey, &Range<u16>)| {
            loading.range((shard, gap.start + 1)..=(shard, u16::MAX)).any(|(_, start)| *start < gap.end)
        };
        if runs(wanted, &gaps).any(is_taken) {
            return None;
        }
        loading.extend(runs(wanted, &gaps).map(|(shard, gap)| ((shard, gap.end), gap.start)));
        Some(Claim { sharing: self, wanted, gaps })
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        let mut loading = self.sharing.loading.lock();
        let ended = runs(self.wanted, &self.gaps).filter_map(|(shard, gap)| loading.remove(&(shard, gap.end)));
        if ended.count() > 0 {
            self.sharing.loaded.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use holdfast_cache::Writer;
    use holdfast_common::{ChunkId, ClusterId, VolumeId};

    fn pages(numbers: Range<u16>) -> [Pages; 1] {
        [Pages { shard: ShardKey::new(ClusterId([1; 16]), VolumeId(1), ChunkId(1), 0, 0), numbers }]
    }

    #[test]
    fn overlapping_reads_fetch_each_page_once() {
        let (directory, sharing) = (tempfile::tempdir().unwrap(), Sharing::new(String::new(), 0..=0));
        let store = Arc::new(Store::new(directory.path().into(), 0));
        let mut writer = Writer::new(Arc::clone(&store));
        writer.maintain().unwrap();
        let [middle, all, beside] = [2..4, 0..6, 4..5].map(pages);
        let first = sharing.claim(&store, &middle).now_or_never().unwrap();
        let mut second = Box::pin(sharing.claim(&store, &all));
        assert!(second.as_mut().now_or_never().is_none());
        assert!(sharing.claim(&store, &beside).now_or_never().is_some());
        writer.write(&middle[0], &[0; 8192]).unwrap();
        drop(first);
        let second = second.now_or_never().unwrap();
        assert_eq!(second.gaps, [[0..2, 4..6]]);
        assert!(sharing.claim(&store, &middle).now_or_never().is_some(), "a hit waits for nothing");
    }
}
