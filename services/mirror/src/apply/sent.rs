//! Remembers where the destination has the data of the source's chunks, so that shared data is sent and stored once.
//!
//! Chunks never change, and a job writes each byte of the destination once. So an entry stays right, and any may be forgotten.

use futures::channel::oneshot;
use futures::future::Shared;
use holdfast_common::InodeId;
use holdfast_proto::meta::Extent;
use std::collections::BTreeMap;

/// About 200 MiB at most. Beyond it, the shorter half is forgotten.
const ENTRIES_MAX: usize = if cfg!(test) { 4 } else { 1 << 19 };

/// Resolves when the data is written, and fails if that is given up.
pub(super) type Written = Shared<oneshot::Receiver<()>>;

/// A range of a file in the destination.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) inode: InodeId,
    pub(super) offset: u64,
    pub(super) length_bytes: u64,
    /// `None` if it was there before.
    pub(super) written: Option<Written>,
}

impl Place {
    /// Appends a place that continues this one. A file is written in order, so the later write stands for both.
    pub(super) fn join(&mut self, next: &Self) -> bool {
        let follows = (self.inode, self.offset + self.length_bytes) == (next.inode, next.offset);
        if follows {
            self.length_bytes += next.length_bytes;
            self.written = next.written.clone().or(self.written.take());
        }
        follows
    }
}

/// Disjoint ranges, by chunk and offset.
#[derive(Default)]
pub(super) struct Sent(BTreeMap<(u64, u64), Place>);

impl Sent {
    /// Takes the front off an extent, and returns its length, with its place if it has one.
    /// Otherwise its place is now `copy`, at the extent's own offset.
    pub(super) fn take(
        &mut self,
        extent: &mut Extent,
        copy: InodeId,
        written: Option<&Written>,
    ) -> (u64, Option<Place>) {
        let Extent { file_offset, length_bytes, chunk, chunk_offset } = *extent;
        let start = u64::from(chunk_offset);
        let known = self.0.range((chunk, 0)..=(chunk, start)).next_back().and_then(|((_, at), place)| {
            let left_bytes = (at + place.length_bytes).checked_sub(start).filter(|it| *it > 0)?;
            Some(Place {
                offset: place.offset + (start - at),
                length_bytes: left_bytes.min(length_bytes),
                ..place.clone()
            })
        });
        let next = self.0.range((chunk, start)..(chunk, start + length_bytes)).next();
        let new_bytes = next.map_or(length_bytes, |((_, at), _)| at - start);
        let bytes = known.as_ref().map_or(new_bytes, |it| it.length_bytes);
        if known.is_none() && chunk != 0 {
            self.insert(
                chunk,
                start,
                Place { inode: copy, offset: file_offset, length_bytes: bytes, written: written.cloned() },
            );
        }
        let chunk_offset = u32::try_from(start + bytes).unwrap_or(u32::MAX);
        *extent = Extent { file_offset: file_offset + bytes, length_bytes: length_bytes - bytes, chunk, chunk_offset };
        (bytes, known)
    }

    /// Records that `copy` has this extent already.
    pub(super) fn note(&mut self, mut extent: Extent, copy: InodeId) {
        while extent.length_bytes > 0 {
            self.take(&mut extent, copy, None);
        }
    }

    fn insert(&mut self, chunk: u64, start: u64, place: Place) {
        let before = self.0.range_mut((chunk, 0)..(chunk, start)).next_back();
        if before.is_some_and(|((_, at), before)| at + before.length_bytes == start && before.join(&place)) {
            return;
        }
        if self.0.len() >= ENTRIES_MAX {
            let mut sizes = Vec::from_iter(self.0.iter().map(|(key, it)| (it.length_bytes, *key)));
            let median = *sizes.select_nth_unstable(ENTRIES_MAX / 2).1;
            self.0.retain(|key, it| (it.length_bytes, *key) >= median);
        }
        self.0.insert((chunk, start), place);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent(file_offset: u64, length_bytes: u64, chunk: u64, chunk_offset: u32) -> Extent {
        Extent { file_offset, length_bytes, chunk, chunk_offset }
    }

    /// Lengths, each with the inode and offset to share.
    fn parts(sent: &mut Sent, mut extent: Extent, copy: u64) -> Vec<(u64, Option<(u64, u64)>)> {
        let all = std::iter::from_fn(|| (extent.length_bytes > 0).then(|| sent.take(&mut extent, InodeId(copy), None)));
        all.map(|(bytes, place)| (bytes, place.map(|it| (it.inode.0, it.offset)))).collect()
    }

    #[test]
    fn each_part_of_a_chunk_is_sent_once() {
        let mut sent = Sent::default();
        sent.note(extent(100, 5, 7, 10), InodeId(1));
        sent.note(extent(105, 5, 7, 15), InodeId(1));
        assert_eq!(parts(&mut sent, extent(0, 30, 7, 0), 2), [(10, None), (10, Some((1, 100))), (10, None)]);
        assert_eq!(parts(&mut sent, extent(50, 6, 7, 18), 3), [(2, Some((1, 108))), (4, Some((2, 20)))]);
        for chunk in [0, 0, 8] {
            assert_eq!(parts(&mut sent, extent(0, 30, chunk, 0), 4), [(30, None)]);
        }
    }

    #[test]
    fn long_extents_outlast_short_ones() {
        let mut sent = Sent::default();
        (1..100).for_each(|chunk| sent.note(extent(0, 100 - chunk, chunk, 0), InodeId(chunk)));
        assert!(sent.0.len() <= ENTRIES_MAX);
        assert_eq!(parts(&mut sent, extent(0, 99, 1, 0), 200), [(99, Some((1, 0)))]);
    }
}
