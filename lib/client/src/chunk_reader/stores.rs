//! Keeps the reads of each object store apart from all others, and queues their requests (decision 41).

use super::request::{Came, Request};
use super::{ChunkRange, ChunkReader};
use crate::core::time::Moment;
use crate::store_waits::Store;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Requests for one store that one datanode has at once.
const REQUESTS_MAX: usize = 64;
/// A failed request keeps its turn for this long. That bounds the rate of retries, however many reads wait.
const FAILURE_PAUSE: Duration = Duration::from_millis(500);

/// The turns of each store at each datanode.
pub(crate) type StoreQueues = BTreeMap<(Store, SocketAddr), Arc<Semaphore>>;

impl ChunkRange {
    pub(crate) fn is_in_store(&self) -> bool {
        self.chunk.stored().is_in_store()
    }
}

impl ChunkReader {
    /// It is 0 while the range's block group is unknown.
    pub(crate) fn store_of(&self, range: &ChunkRange) -> Option<Store> {
        let locate = || self.shell.with(|core, _| core.cluster.members.locate(range.chunk.stored(), 0));
        range.is_in_store().then(|| locate().map_or(0, |member| member.disk.0))
    }

    /// When a read of these ranges stops waiting.
    pub(crate) fn deadline(&self, ranges: &[ChunkRange], begun: Moment) -> Moment {
        let store = ranges.iter().find_map(|range| self.store_of(range));
        self.outage.lock().deadline(store, begun)
    }

    /// The time by which a failed attempt to read these ranges puts its read's deadline off.
    pub(crate) fn excused(&self, ranges: &[ChunkRange], begun: Moment) -> Duration {
        let (store, now) = (ranges.iter().find_map(|range| self.store_of(range)), self.shell.now());
        store.map_or(Duration::ZERO, |store| self.outage.lock().excused(store, begun, now))
    }

    pub(super) async fn ask_store_in_turn(&self, request: &Request<'_>) -> Came {
        let (key, new) = ((request.wanted[0].2.disk.0, request.address), || Arc::new(Semaphore::new(REQUESTS_MAX)));
        let turns = Arc::clone(self.store_queues.lock().entry(key).or_insert_with(new));
        let turn = turns.acquire_owned().await;
        let came = self.ask_store(request).await;
        if came.iter().all(Option::is_none) {
            let pause = self.shell.runtime.sleep(FAILURE_PAUSE);
            self.shell.runtime.spawn(Box::pin(async move {
                pause.await;
                drop(turn);
            }));
        }
        came
    }
}
