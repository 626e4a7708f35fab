//! Attaches the disk cache to a mount, and fills it ahead of readers.

use super::sources::chunk_ranges;
use super::{FileHandle, FileSystem};
use crate::chunk_reader::{Disk, Effort, Filled};
use crate::core::effects::{Call, Input, Reading};
use crate::{DiskCache, Error, frame_reader};
use futures::future::BoxFuture;
use holdfast_cache::{Status, Unavailable};
use holdfast_common::FileOffset;

impl FileSystem {
    pub(super) async fn with_disk_cache(self, cache: Option<DiskCache>) -> Self {
        if let Some(cache) = cache {
            cache.loaded(&*self.mounted.shell.runtime).await;
            self.mounted.reader.disk.get_or_init(|| Disk::new(cache, self.identity()));
        }
        self
    }

    /// That of the whole cache group, if there is one. `None` without a disk cache. It is not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn disk_cache_status(&self) -> Option<Status> {
        let own = self.mounted.reader.disk.get()?.cache.store.status();
        Some(self.mounted.reader.group.get().map_or(own, |group| group.status(own)))
    }

    /// From now on the status shows whether another member of the cache group evicts what [`Self::warm`] loads. It is not part of the
    /// stable API.
    #[doc(hidden)]
    pub fn begin_warmup(&self) {
        self.mounted.reader.group.get().into_iter().for_each(|it| it.begin_warmup());
    }

    /// Loads a range of a few MiB into the disk cache. Returns the bytes that were fetched, or the reason why the cache did not take them.
    /// It is not part of the stable API.
    #[doc(hidden)]
    pub fn warm(
        &self,
        handle: FileHandle,
        offset: u64,
        length_bytes: u32,
    ) -> BoxFuture<'_, Result<Result<u64, Unavailable>, Error>> {
        Box::pin(async move {
            let Some(disk) = self.mounted.reader.disk.get() else { return Ok(Ok(0)) };
            self.pace_read(handle, offset, length_bytes).await;
            // Unflushed data is in no chunk yet.
            self.run(Call::Commit(self.open_file(handle)?.1.inode)).await?;
            let mut reading = Reading::Layout;
            loop {
                let (pieces, _) = self.plan(handle, FileOffset(offset), length_bytes.into(), reading).await?;
                let ranges: Vec<_> = chunk_ranges(&pieces).iter().map(frame_reader::stored).collect();
                let effort = Effort { is_retry: reading == Reading::Again, ..Effort::of(self.uid, handle) };
                match self.mounted.reader.warm(disk, &ranges, effort).await {
                    Ok(Filled { fetched_bytes, failure, .. }) => {
                        return Ok(failure.map_or(Ok(fetched_bytes as u64), Err));
                    }
                    // The map may be outdated (R5).
                    Err(Error::Unreadable(_)) if !effort.is_retry => self.mounted.shell.put_in(Input::DoubtGroups),
                    Err(error) => return Err(error),
                }
                reading = Reading::Again;
            }
        })
    }
}
