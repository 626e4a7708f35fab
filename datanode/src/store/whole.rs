//! Shards that were read whole from a rotating disk, and whose other blocks a streaming client is about to request. A seek takes
//! as long as the transfer of a shard.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;

use super::index::{Entry, Location};

/// Memory for each disk. A stream has about one unfinished shard, on one of its disks.
const HELD_BYTES_MAX: u64 = 32 << 20;

/// A record, or `None` if it cannot be read whole. Concurrent readers wait for the first.
pub(super) type Record = Arc<OnceLock<Option<Bytes>>>;

struct Held {
    at: Location,
    version: u64,
    unread_bytes: u32,
    record: Record,
}

/// Oldest first.
#[derive(Default)]
pub(super) struct WholeShards(Mutex<VecDeque<Held>>);

impl WholeShards {
    /// The record to read `length_bytes` from, if it is held or `may_add`. It is released once all of its bytes were requested.
    pub(super) fn take(&self, entry: &Entry, length_bytes: u32, may_add: bool) -> Option<Record> {
        let Entry { at, version, shard_length_bytes, .. } = *entry;
        let mut all = self.0.lock();
        let mut held = match all.iter().position(|it| (it.at, it.version) == (at, version)) {
            Some(position) => all.remove(position)?,
            None if may_add => Held { at, version, unread_bytes: shard_length_bytes, record: Record::default() },
            None => return None,
        };
        let record = held.record.clone();
        held.unread_bytes = held.unread_bytes.saturating_sub(length_bytes);
        if held.unread_bytes > 0 {
            all.push_back(held);
        }
        while all.iter().map(|it| it.at.bytes).sum::<u64>() > HELD_BYTES_MAX {
            all.pop_front();
        }
        Some(record)
    }
}
