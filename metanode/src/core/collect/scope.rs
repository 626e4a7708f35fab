//! The chunks of a disk that a comparison has to list.

use holdfast_common::ChunkId;

const LAST: ChunkId = ChunkId(u64::MAX);

/// Ranges of chunks, each without its first end and with its second. They ascend, and do not touch.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Scope(Vec<(ChunkId, ChunkId)>);

impl Scope {
    /// Adds a chunk and all later ones.
    pub(super) fn add_from(&mut self, first: ChunkId) {
        self.add((ChunkId(first.0.saturating_sub(1)), LAST));
    }

    pub(super) fn add(&mut self, new: (ChunkId, ChunkId)) {
        if new.0 < new.1 {
            let touched = self.0.partition_point(|it| it.1 < new.0)..self.0.partition_point(|it| it.0 <= new.1);
            let joined = self.0[touched.clone()].iter().fold(new, |all, it| (all.0.min(it.0), all.1.max(it.1)));
            self.0.splice(touched, [joined]);
        }
    }

    pub(super) fn append(&mut self, other: Self) {
        other.0.into_iter().for_each(|range| self.add(range));
    }

    /// `through` is `None` for all later chunks.
    pub(super) fn remove(&mut self, after: ChunkId, through: Option<ChunkId>) {
        let through = through.unwrap_or(LAST);
        let rests = self.0.iter().flat_map(|it| [(it.0, it.1.min(after)), (it.0.max(through), it.1)]);
        self.0 = rests.filter(|it| it.0 < it.1).collect();
    }

    /// The chunk after which the next page begins.
    pub(super) fn start(&self) -> Option<ChunkId> {
        self.0.first().map(|first| first.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_joined_and_split() {
        let (mut scope, range) = (Scope::default(), |(after, through)| (ChunkId(after), ChunkId(through)));
        [(7, 9), (1, 2), (5, 5), (2, 3), (11, 12), (8, 11)].map(range).into_iter().for_each(|it| scope.add(it));
        scope.add_from(ChunkId(20));
        scope.remove(ChunkId(8), Some(ChunkId(10)));
        scope.remove(ChunkId(25), None);
        assert_eq!(scope.0, [(1, 3), (7, 8), (10, 12), (19, 25)].map(range));
    }
}
