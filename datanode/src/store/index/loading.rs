//! The two passes over all shards with which a start fits a checkpoint to its segments. Pure.

use std::collections::BTreeSet;

use super::{Index, all_shards};
use crate::store::record::shard_bytes;

impl Index {
    /// Adds up the shards that a checkpoint has put into `volumes`. `None` if one cannot be in its segment.
    pub(crate) fn account_loaded_shards(&mut self) -> Option<()> {
        self.volumes.retain(|_, shards| !shards.is_empty());
        for entry in self.volumes.values().flat_map(|shards| shards.values()) {
            let segment = self.segments.get_mut(&entry.at.segment)?;
            // A read takes as much memory as the length says.
            let bytes = shard_bytes(&entry.stripe, entry.shard_length_bytes, segment.kind.alignment_bytes());
            if entry.at.bytes != bytes || entry.at.offset.checked_add(bytes)? > segment.append {
                return None;
            }
            segment.live_bytes += bytes;
            self.live_bytes += bytes;
            self.shards_count += 1;
        }
        Some(())
    }

    /// Forgets segments that the checkpoint knew and that are gone, with the shards that it saw in them.
    pub(crate) fn purge_segments(&mut self, numbers: &BTreeSet<u32>) {
        if numbers.iter().any(|number| self.segments[number].live_bytes > 0) {
            let volumes = self.volumes.clone();
            for (key, _) in all_shards(&volumes).filter(|(_, entry)| numbers.contains(&entry.at.segment)) {
                self.remove_entry(&key);
            }
        }
        self.forget_segments(numbers);
    }
}
