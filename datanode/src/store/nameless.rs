//! Segments whose files somebody has removed while the store has them open. They can be read and written, and the next start would find
//! nothing of them. So none is written on, and their shards count as damaged: their tables have them rebuilt.

use super::segment::{Segment, file_name};
use super::types::ShardError;
use super::{Shared, Store};
use std::sync::Arc;

impl Shared {
    pub(super) fn is_nameless(&self, segment: &Segment) -> bool {
        self.directory.is_missing(&file_name(segment.header.kind, segment.header.number))
    }

    /// Upkeep may be removing one of them itself: only the writer's thread can be sure.
    pub(super) fn nameless_segments(&self) -> Vec<Arc<Segment>> {
        let mut segments: Vec<_> = self.state.read().segments.values().cloned().collect();
        segments.retain(|segment| self.is_nameless(segment));
        segments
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

    /// Seals them first, so that what is rebuilt goes elsewhere.
    pub(super) fn leave_nameless_segments(&mut self) -> Result<(), ShardError> {
        for segment in self.shared.nameless_segments() {
            let (kind, number) = (segment.header.kind, segment.header.number);
            tracing::error!(disk = self.shared.disk.0, file = file_name(kind, number), "a segment was removed");
            if [&self.small, &self.bulk].into_iter().flatten().any(|open| open.segment.header.number == number) {
                self.roll(kind)?;
            }
            if let Some(at) = self.spares.iter().position(|spare| spare.header.number == number) {
                self.spares.remove(at);
                self.remove_segment(number)?;
            }
            let state = self.shared.state.read();
            let shards =
                std::iter::successors(state.index.next_after(None), |(key, _)| state.index.next_after(Some(*key)));
            for (key, entry) in shards.filter(|(_, entry)| entry.at.segment == number) {
                self.shared.damage.note(&key, entry.version);
            }
        }
        Ok(())
    }
}
