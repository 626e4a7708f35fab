//! Fetches the data of a read or of readahead. The parts on disks and in each object store are fetched apart, so that no block waits
//! for a store that it is not in (decision 41).

use super::{FileHandle, FileSystem};
use crate::Error;
use crate::chunk_reader::{ChunkRange, ChunkReader, Effort};
use crate::core::effects::{Advice, PlanPiece, Reading};
use crate::core::time::Moment;
use crate::frame_reader::{self, stored};
use crate::mount::Mounted;
use crate::runtime::within;
use crate::store_waits::{Store, awaiting};
use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// Time between checks whether a read may still wait for its store.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The properties of a read that last through all its attempts.
#[derive(Clone, Copy)]
pub(super) struct Wanted {
    pub(super) handle: FileHandle,
    pub(super) deadline: Moment,
    /// The kernel has locked the pages that it fills.
    pub(super) locks_pages: bool,
}

pub(super) fn chunk_ranges(pieces: &[PlanPiece]) -> Vec<ChunkRange> {
    pieces
        .iter()
        .filter_map(|piece| match piece {
            PlanPiece::Chunk { chunk, offset, length_bytes, cacheable } => Some(ChunkRange {
                chunk: Arc::clone(chunk),
                offset: u32::try_from(*offset).expect("an offset in a chunk"),
                length_bytes: u32::try_from(*length_bytes).expect("a part of a chunk"),
                cacheable: cacheable.clone(),
            }),
            PlanPiece::Bytes(_) | PlanPiece::Zeros(_) => None,
        })
        .collect()
}

/// Groups ranges by their stores, each group in its order.
fn by_store(
    ranges: &[ChunkRange],
    stores: impl Iterator<Item = Option<Store>>,
) -> BTreeMap<Option<Store>, Vec<ChunkRange>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    ranges.iter().zip(stores).for_each(|(range, store)| groups.entry(store).or_default().push(range.clone()));
    groups
}

impl Mounted {
    /// The data of each range, in pieces.
    pub(super) async fn read_ranges(
        &self,
        wanted: Wanted,
        ranges: &[ChunkRange],
        (advice, effort): (Advice, Effort),
    ) -> Result<Vec<Vec<Bytes>>, Error> {
        match ranges.iter().any(ChunkRange::is_in_store) {
            true => Box::pin(self.read_apart(wanted, ranges, (advice, effort))).await,
            false => frame_reader::read(&self.reader, ranges, advice, effort).await,
        }
    }

    async fn read_apart(
        &self,
        wanted: Wanted,
        ranges: &[ChunkRange],
        (advice, effort): (Advice, Effort),
    ) -> Result<Vec<Vec<Bytes>>, Error> {
        let stores = Vec::from_iter(ranges.iter().map(|range| self.reader.store_of(range)));
        let groups = by_store(ranges, stores.iter().copied());
        let reads = groups.iter().map(|(&store, ranges)| async move {
            let reading = frame_reader::read(&self.reader, ranges, advice, Effort { store, ..effort });
            let data = match store {
                Some(store) => self.await_store(wanted, (store, ranges), reading).await,
                None => reading.await,
            };
            data.map(|data| (store, data.into_iter()))
        });
        let mut read = BTreeMap::from_iter(try_join_all(reads).await?);
        Ok(stores.iter().filter_map(|store| read.get_mut(store)?.next()).collect())
    }

    /// An attempt may queue behind any number of others, so its limits are checked while it lasts.
    async fn await_store<T>(
        &self,
        Wanted { handle, deadline, locks_pages }: Wanted,
        (store, ranges): (Store, &[ChunkRange]),
        reading: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let (Self { shell, reader, .. }, mut reading) = (self, pin!(reading));
        let begun = shell.now();
        if reader.has_on_disk(ranges.iter().map(stored))
            && let Some(outcome) = within(&*shell.runtime, CHECK_INTERVAL, reading.as_mut()).await
        {
            return outcome;
        }
        loop {
            if let Some(outcome) = within(&*shell.runtime, CHECK_INTERVAL, awaiting(store, reading.as_mut())).await {
                return outcome;
            }
            let has_failed = {
                let outage = reader.outage.lock();
                outage.has_failed_since(store, begun) && !outage.is_delivering(store, shell.now())
            };
            // A recall that waits for the page's lock would cost the mount its session (R20).
            if (locks_pages && shell.with(|core, now| core.is_holding_up_writer(handle, now)))
                || (has_failed && shell.now() >= deadline && reader.awaits_disks(ranges, deadline) == Some(false))
            {
                return Err(Error::TimedOut("a read has waited for an object store".to_owned()));
            }
        }
    }
}

async fn prefetch(reader: &ChunkReader, ranges: &[ChunkRange], effort: Effort) {
    let groups = by_store(ranges, ranges.iter().map(|range| reader.store_of(range)));
    join_all(groups.iter().map(|(&store, ranges)| reader.prefetch(ranges, Effort { store, ..effort }))).await;
}

impl FileSystem {
    pub(super) fn read_ahead(&self, handle: FileHandle, advice: Advice) {
        let Some((from, to)) = advice.ahead else { return };
        let file_system = self.clone();
        self.mounted.shell.runtime.spawn(Box::pin(async move {
            if let Ok((pieces, _)) = file_system.plan(handle, from, to - from, Reading::Ahead).await {
                let ranges = Vec::from_iter(chunk_ranges(&pieces).iter().map(stored));
                let Mounted { shell, reader, .. } = &*file_system.mounted;
                let mut loading = pin!(prefetch(reader, &ranges, Effort::of(file_system.uid, handle)));
                if !ranges.iter().any(ChunkRange::is_in_store) {
                    return loading.await;
                }
                // The readahead of a closed file must not keep a slow link to its store busy.
                while within(&*shell.runtime, CHECK_INTERVAL, loading.as_mut()).await.is_none()
                    && shell.with(|core, _| core.files.of_handle(handle).is_some())
                {}
            }
        }));
    }

    pub(super) fn read_neighbours(&self, handle: FileHandle, small_file: &ChunkRange) {
        let Some(behind) = self.mounted.reader.neighbours(&stored(small_file)) else { return };
        let (reader, effort) = (Arc::clone(&self.mounted.reader), Effort::of(self.uid, handle));
        self.mounted.shell.runtime.spawn(Box::pin(async move { prefetch(&reader, &[behind], effort).await }));
    }
}
