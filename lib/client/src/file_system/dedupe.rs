//! Access to data by its stored address, for deduplication. It needs an admin credential, and is not part of the stable API.

use super::{FileHandle, FileSystem};
use crate::chunk_reader::{ChunkRange, Effort};
use crate::core::effects::{Advice, Input};
use crate::core::reading::extent_map::WHOLE_CHUNK;
use crate::{Error, frame_reader};
use bytes::Bytes;
use holdfast_common::ChunkId;
use holdfast_proto::dedupe::Remap;
use holdfast_proto::dedupe::change::Step;
use holdfast_proto::meta::{ListChunks, MutateResponse, mutation, read_request};
use holdfast_proto::volume::manage::Change;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Time to learn of a new block group or member before the second attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

#[doc(hidden)]
impl FileSystem {
    /// The decoded bytes of each range, in pieces. `None` if the chunk was freed.
    ///
    /// A chunk with an offline shard counts as unreadable, so that no healthy copy is given up for it.
    pub async fn read_chunk(&self, id: ChunkId, ranges: &[Range<u32>]) -> Result<Option<Vec<Vec<Bytes>>>, Error> {
        let mut effort = Effort::of(self.uid, FileHandle(0));
        loop {
            let list = ListChunks { after_chunk: id.0.saturating_sub(1), max_count: 1 };
            let found = self.ask(read_request::Op::ListChunks(list)).await?.chunks.pop();
            let Some(chunk) = found.filter(|it| it.chunk == id.0).map(Arc::new) else { return Ok(None) };
            let is_degraded = self.mounted.shell.with(|core, _| {
                (0..chunk.slots.len())
                    .any(|shard| core.cluster.members.locate(&chunk, shard).is_some_and(|it| !it.alive))
            });
            if is_degraded {
                return Err(Error::Unreadable(format!("chunk {id} has a shard on an offline disk")));
            }
            let wanted = Vec::from_iter(ranges.iter().map(|range| ChunkRange {
                chunk: Arc::clone(&chunk),
                offset: range.start,
                length_bytes: range.end - range.start,
                cacheable: WHOLE_CHUNK,
            }));
            match frame_reader::read(&self.mounted.reader, &wanted, Advice::default(), effort).await {
                Err(Error::Unreadable(_)) if !effort.is_retry => effort.is_retry = true,
                outcome => return outcome.map(Some),
            }
            self.mounted.shell.put_in(Input::DoubtGroups);
            self.mounted.shell.runtime.sleep(RETRY_PAUSE).await;
        }
    }

    /// The key for stored hashes of this volume's data. If that is encrypted, the seed alone does not reveal it.
    #[must_use]
    pub fn hash_key(&self, seed: [u8; 32]) -> [u8; 32] {
        self.mounted.shell.encryption.as_ref().map_or(seed, |it| it.key.hash_key(&seed))
    }

    /// The caller must have compared the data.
    pub async fn remap(&self, remap: Remap) -> Result<Box<MutateResponse>, Error> {
        self.mutate(mutation::Op::Manage(Change::from(Step::Remap(remap)).into())).await
    }
}
