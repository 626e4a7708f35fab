//! The last events of a volume. They are appended by the entry that causes them, so none is lost or invented by a crash. Readers keep their
//! own position.

use crate::level::OBJECTS_LEVEL;
use crate::{RestoreError, Table};
use holdfast_proto::meta::Event;
use prost::Message as _;
use std::ops::Bound::{Excluded, Unbounded};

pub(crate) const EVENTS_MAX: u64 = 1 << 16;
/// The longest key, and the other fields.
pub(crate) const EVENT_BYTES_MAX: usize = 1536;

impl Table {
    pub(crate) fn last_event(&self) -> u64 {
        self.events.at_or_before(&u64::MAX).map_or(0, |(sequence, _)| sequence)
    }

    pub(crate) fn append_event(&mut self, event: Event) {
        let sequence = self.last_event().saturating_add(1);
        self.events.insert(sequence, Event { sequence, ..event }.encode_to_vec().into());
        self.events.remove(&sequence.saturating_sub(EVENTS_MAX));
    }

    /// The retained events after a sequence number, oldest first.
    pub fn events_after(&self, sequence: u64) -> impl Iterator<Item = Event> {
        self.events
            .range(Excluded(&sequence), Unbounded)
            .map(|(_, bytes)| Event::decode(bytes).expect("the table has encoded it"))
    }

    pub(crate) fn restore_event(&mut self, event: &Event) -> Result<(), RestoreError> {
        if self.feature_level() < OBJECTS_LEVEL || event.sequence <= self.last_event() {
            return Err(RestoreError::Malformed("an event is out of order"));
        }
        self.events.insert(event.sequence, event.encode_to_vec().into());
        Ok(())
    }
}
