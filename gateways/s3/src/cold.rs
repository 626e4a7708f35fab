//! Moves requests that wait for an object store out of the gateway's shared memory, and bounds their number (decision 41).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_client::store_waits::{Store, StoreMemory, fits_share};
use parking_lot::Mutex;
use s3s::s3_error;
use tokio::sync::OwnedSemaphorePermit;

use crate::config::Config;
use crate::error::{Failure, Result};
use crate::guard::headers_of;

/// The memory of each store, as a fraction of that for transfers.
const MEMORY_DIVISOR: usize = 4;

/// The requests that read from each store, by bucket. Each keeps a connection and its bucket open.
struct Readers {
    counts: BTreeMap<Store, (usize, BTreeMap<String, usize>)>,
    connections_max: usize,
    buckets_max: usize,
}

impl Readers {
    fn admit(&mut self, store: Store, bucket: &str) -> bool {
        let all_count = self.counts.values().map(|(count, _)| count).sum();
        let all_buckets_count = self.counts.values().map(|(_, buckets)| buckets.len()).sum();
        let (count, buckets) = self.counts.entry(store).or_default();
        let fits = fits_share(1, *count, all_count, self.connections_max)
            && (buckets.contains_key(bucket) || fits_share(1, buckets.len(), all_buckets_count, self.buckets_max));
        if fits {
            *count += 1;
            *buckets.entry(bucket.to_owned()).or_default() += 1;
        }
        fits
    }

    fn leave(&mut self, store: Store, bucket: &str) {
        let (count, buckets) = self.counts.get_mut(&store).expect("it was admitted");
        *count -= 1;
        if let Some(count @ 2..) = buckets.remove(bucket) {
            buckets.insert(bucket.to_owned(), count - 1);
        }
    }
}

/// The state that all reads from stores share.
pub(crate) struct Cold {
    memory: StoreMemory,
    readers: Mutex<Readers>,
}

impl Cold {
    pub(crate) fn new(config: &Config) -> Arc<Self> {
        let (connections_max, buckets_max) = (config.connections_max(), config.open_buckets);
        Arc::new(Self {
            memory: StoreMemory::new(config.transfer_bytes() / MEMORY_DIVISOR),
            readers: Mutex::new(Readers { counts: BTreeMap::new(), connections_max, buckets_max }),
        })
    }
}

/// A request's place among the readers of a store.
struct Place {
    cold: Arc<Cold>,
    store: Store,
    bucket: String,
}

impl Drop for Place {
    fn drop(&mut self) {
        self.cold.readers.lock().leave(self.store, &self.bucket);
    }
}

/// The connection is closed, because it is what the gateway is short of.
fn too_many() -> Failure {
    let mut error = s3_error!(SlowDown, "Too many requests are waiting for the object store that has this data.");
    error.set_headers(headers_of([
        ("connection", Some("close".into())),
        ("content-type", Some("application/xml".into())),
    ]));
    error.into()
}

/// The resources of a request that reads data. `H` is what it shares with other requests, until it first waits for a store.
pub(crate) struct Reads<H> {
    cold: Arc<Cold>,
    shared: Option<H>,
    place: Option<Place>,
    /// For the latest piece.
    memory: Option<OwnedSemaphorePermit>,
}

impl<H> Reads<H> {
    pub(crate) fn new(cold: &Arc<Cold>, shared: Option<H>) -> Self {
        Self { cold: Arc::clone(cold), shared, place: None, memory: None }
    }

    /// Whether each piece takes the memory of a store.
    pub(crate) fn is_cold(&self) -> bool {
        self.place.is_some()
    }

    /// Gives up all memory, and holds `shared` instead.
    pub(crate) fn hold(&mut self, shared: Option<H>) {
        (self.shared, self.memory) = (shared, None);
    }

    /// Reads a piece of up to `length_bytes`. The previous one must have been passed on.
    pub(crate) async fn piece<F: Future<Output = Result<Bytes>>>(
        &mut self,
        (bucket, length_bytes): (&str, u32),
        read: impl Fn() -> F,
    ) -> Result<Bytes> {
        let Self { cold, shared, place, memory } = self;
        let known = place.as_ref().map(|it| it.store);
        let move_to = |store| {
            (*shared, *place) = (None, None);
            if !cold.readers.lock().admit(store, bucket) {
                return Err(too_many());
            }
            *place = Some(Place { cold: Arc::clone(cold), store, bucket: bucket.to_owned() });
            Ok(())
        };
        *memory = None;
        let (piece, taken) = cold.memory.read((known, length_bytes), read, move_to).await?;
        *memory = taken;
        piece
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_leaves_connections_and_buckets_for_the_others() {
        let mut readers = Readers { counts: BTreeMap::new(), connections_max: 16, buckets_max: 4 };
        assert_eq!(["a", "b", "c"].map(|bucket| readers.admit(1, bucket)), [true, true, false]);
        assert_eq!([1, 2].map(|store| (0..99).filter(|_| readers.admit(store, "a")).count()), [6, 4]);
        (0..4).for_each(|_| readers.leave(2, "a"));
        readers.leave(1, "b");
        assert!(readers.admit(1, "c"));
    }
}
