//! The last events of a volume. They are appended by the entry that causes them, so none is lost or invented by a crash. Readers keep their
//! own position.

use super::getters;
use crate::RestoreError;
use crate::level::OBJECTS_LEVEL;
use crate::tree::{PackedTree, paged};
use bytes::Bytes;
use holdfast_proto::Wire as _;
use holdfast_proto::meta::Event;
use std::ops::Bound::{Excluded, Unbounded};

pub(crate) const EVENTS_MAX: u64 = 1 << 16;
/// The longest key, and the other fields.
pub(crate) const EVENT_BYTES_MAX: usize = 1536;

/// Encoded events by sequence number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Events {
    encoded: PackedTree<u64, Bytes>,
}

paged!(Events: encoded);

impl Events {
    getters!(encoded: PackedTree<u64, Bytes>);

    pub(crate) fn last_event(&self) -> u64 {
        self.encoded.at_or_before(&u64::MAX).map_or(0, |(sequence, _)| sequence)
    }

    pub(crate) fn append(&mut self, event: Event) {
        let sequence = self.last_event().saturating_add(1);
        self.encoded.insert(sequence, Event { sequence, ..event }.encode_to_vec().into());
        self.encoded.remove(&sequence.saturating_sub(EVENTS_MAX));
    }

    /// The retained events after a sequence number, oldest first.
    pub(crate) fn after(&self, sequence: u64) -> impl Iterator<Item = Event> {
        self.encoded
            .range(Excluded(&sequence), Unbounded)
            .map(|(_, bytes)| Event::decode_shared(&bytes).expect("the table has encoded it"))
    }

    pub(crate) fn restore_event(&mut self, event: &Event, level: u32) -> Result<(), RestoreError> {
        if level < OBJECTS_LEVEL || event.sequence <= self.last_event() {
            return Err(RestoreError::Malformed("an event is out of order"));
        }
        self.encoded.insert(event.sequence, event.encode_to_vec().into());
        Ok(())
    }
}
