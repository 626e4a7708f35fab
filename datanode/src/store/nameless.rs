//! Segments whose files somebody has removed while the store has them open. They can be read and written, and the next start would find
//! nothing of them. So no batch begins in one, and their shards count as damaged: their tables have them rebuilt.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::segment::{Segment, SegmentKind, file_name};
use super::types::ShardError;
use super::{Shared, Store};

impl Shared {
    pub(super) fn is_nameless(&self, segment: &Segment) -> bool {
        self.directory.is_missing(&file_name(segment.header.kind, segment.header.number))
    }

    /// Their numbers. Upkeep may be removing one of them itself: only the writer's thread can be sure.
    pub(super) fn nameless_segments(&self) -> BTreeSet<u32> {
        let segments: Vec<_> = self.state.read().segments.values().cloned().collect();
        segments.iter().filter(|segment| self.is_nameless(segment)).map(|segment| segment.header.number).collect()
    }
}

impl Store {
    /// The next spare segment that a start would find.
    pub(super) fn take_spare(&mut self) -> Result<Option<Arc<Segment>>, ShardError> {
        while let Some(spare) = self.spares.pop_front() {
            if !self.shared.is_nameless(&spare) {
                return Ok(Some(spare));
            }
            self.remove_segment(spare.header.number)?;
        }
        Ok(None)
    }

    /// To be called before a batch is planned.
    pub(super) fn check_open_segments(&mut self) {
        if [&self.small, &self.bulk].into_iter().flatten().any(|open| self.shared.is_nameless(&open.segment)) {
            self.leave_nameless_segments();
        }
    }

    /// Seals them first, so that what is rebuilt goes elsewhere.
    pub(super) fn leave_nameless_segments(&mut self) {
        let numbers = self.shared.nameless_segments();
        if numbers.is_empty() {
            return;
        }
        for kind in [SegmentKind::Small, SegmentKind::Bulk] {
            if self.cursor(kind).is_some_and(|open| numbers.contains(&open.segment.header.number)) {
                self.seal(kind);
            }
        }
        let state = self.shared.state.read();
        for number in &numbers {
            let file = file_name(state.segments[number].header.kind, *number);
            tracing::error!(disk = self.shared.disk.0, file, "a segment was removed");
        }
        let shards = std::iter::successors(state.index.next_after(None), |(key, _)| state.index.next_after(Some(*key)));
        for (key, entry) in shards.filter(|(_, entry)| numbers.contains(&entry.at.segment)) {
            self.shared.damage.note(&key, entry.version);
        }
    }
}
