//! The order of a scrub: small shards, then bulk shards, each as they were first appended. That is the order of their segments and
//! offsets, except that a shard keeps its turn when compaction moves it, and so cannot be missed. Pure.

use std::collections::BinaryHeap;

use holdfast_common::limits::SMALL_SHARD_BYTES;

use crate::store::index::{Entry, ShardsByVolume, all_shards};
use crate::store::types::ShardKey;

/// The index is sorted by key, and is walked once for each window. More windows take more time, and fewer take more memory.
const WINDOWS_MAX: usize = 128;
const WINDOW_SHARDS_MIN: usize = if cfg!(test) { 4 } else { 4096 };

/// A shard's place in the order, above 0.
pub(super) fn turn_of(entry: &Entry) -> u64 {
    (u64::from(entry.shard_length_bytes >= SMALL_SHARD_BYTES) << 63) | entry.version
}

/// The next shards of a pass.
#[derive(Default)]
pub(super) struct Window {
    shards: std::vec::IntoIter<(u64, ShardKey)>,
    is_last: bool,
}

impl Window {
    /// The turn and the key of the shard that follows `after`; it may have been deleted. `None` ends the pass. Shards that are newer
    /// than `last_version` wait for the next pass. If that is 0, it becomes the version of the newest shard.
    pub(super) fn advance(
        &mut self,
        after: u64,
        last_version: &mut u64,
        volumes: impl FnOnce() -> ShardsByVolume,
    ) -> Option<(u64, ShardKey)> {
        if self.shards.as_slice().is_empty() && !self.is_last {
            let volumes = volumes();
            if *last_version == 0 {
                *last_version = all_shards(&volumes).map(|(_, entry)| entry.version).max().unwrap_or(0);
            }
            *self = Self::following(after, *last_version, &volumes);
        }
        self.shards.next()
    }

    fn following(after: u64, last_version: u64, volumes: &ShardsByVolume) -> Self {
        let all_count: usize = volumes.values().map(|shards| shards.len()).sum();
        let (count, mut first) = (WINDOW_SHARDS_MIN.max(all_count / WINDOWS_MAX), BinaryHeap::new());
        let of_pass = all_shards(volumes).filter(|(_, entry)| entry.version <= last_version);
        for shard in of_pass.map(|(key, entry)| (turn_of(&entry), key)).filter(|it| it.0 > after) {
            if first.len() < count {
                first.push(shard);
            } else if let Some(mut latest) = first.peek_mut().filter(|latest| shard < **latest) {
                *latest = shard;
            }
        }
        Self { is_last: first.len() < count, shards: first.into_sorted_vec().into_iter() }
    }
}
