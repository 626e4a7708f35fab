//! The choice among equally good sources. A disk that shares several sets with the lost one, or serves clients, answers later than the
//! others. Its reads stay pending, so the next shards are rebuilt without it.

use holdfast_common::Random;
use holdfast_proto::data::LostShard;

/// The unanswered reads of one order: the ticket and the disk of each.
#[derive(Debug, Default)]
pub struct PendingReads(Vec<(u64, u64)>);

impl PendingReads {
    /// Sorts the equally good sources of a shard, the least busy first. Ties differ from chunk to chunk.
    pub fn sort_sources(&self, lost: &mut LostShard) {
        let chunk = lost.header.as_ref().map_or(0, |header| header.chunk);
        let Some(equal) = lost.sources.get_mut(..lost.equal_sources_count as usize) else { return };
        equal.sort_by_cached_key(|source| {
            let pending_count = self.0.iter().filter(|(_, disk)| *disk == source.disk).count();
            (pending_count, Random::new(chunk.rotate_left(32) ^ source.disk).bits())
        });
    }

    /// Records a read that was sent.
    pub fn sent(&mut self, ticket: u64, disk: u64) {
        self.0.push((ticket, disk));
    }

    /// Records an answer or a timeout.
    pub fn ended(&mut self, ticket: u64) {
        self.0.retain(|(pending, _)| *pending != ticket);
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::data::ShardSource;

    use super::*;

    #[test]
    fn busy_disks_come_last_among_equal_sources_and_the_others_keep_their_place() {
        let mut pending = PendingReads::default();
        (0..).zip([1, 1, 2, 3, 3, 3]).for_each(|(ticket, disk)| pending.sent(ticket, disk));
        (3..6).for_each(|ticket| pending.ended(ticket));
        let sorted = |equal_sources_count| {
            let sources = (1..=4).map(|disk| ShardSource { disk, ..ShardSource::default() }).collect();
            let mut lost = LostShard { sources, equal_sources_count, ..LostShard::default() };
            pending.sort_sources(&mut lost);
            lost.sources.iter().map(|source| source.disk).collect::<Vec<_>>()
        };
        assert_eq!([3, 0, u32::MAX].map(sorted), [[3, 2, 1, 4], [1, 2, 3, 4], [1, 2, 3, 4]]);
    }
}
