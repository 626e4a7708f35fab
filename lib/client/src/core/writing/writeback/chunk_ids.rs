//! The chunk ids that the session has reserved. No id is used twice (R1, R3).

use super::WriteBack;
use crate::Error;
use crate::core::{Asker, Core, Moment, MutateResult, Note};
use holdfast_common::ChunkId;
use holdfast_common::limits::REQUEST_DEADLINE_MS;
use holdfast_proto::meta::{Code, ReserveChunks, mutation};
use std::time::Duration;

/// Ids that one request reserves. A range costs one Raft entry; unused ids cost nothing.
const RANGE_COUNT: u32 = 4096;
/// Older ids are discarded. A chunk may take one request deadline to commit, and the floor may pass an id after two.
const AGE_MAX: Duration = Duration::from_millis(REQUEST_DEADLINE_MS as u64);
/// Pause after the table has refused a reservation.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct ChunkIds {
    range: std::ops::Range<u64>,
    expires_at: Moment,
    is_reserving: bool,
    /// The table had no space for a reservation. Until then, no data is accepted that could not be flushed.
    full_until: Moment,
}

impl ChunkIds {
    pub(super) fn next(&mut self, now: Moment) -> Option<ChunkId> {
        if now >= self.expires_at {
            self.discard();
        }
        self.range.next().map(ChunkId)
    }

    fn add(&mut self, first: u64, count: u32, asked: Moment) {
        (self.range, self.expires_at) = (first..first + u64::from(count), asked + AGE_MAX);
    }

    /// For the injected bug `BurntChunkUsedAgain`.
    pub(super) fn use_again(&mut self, chunk: ChunkId) {
        self.range.start -= u64::from(chunk.0 + 1 == self.range.start);
    }

    /// Datanodes refuse ids below the floor (R4).
    pub(crate) fn skip_below(&mut self, floor: u64) {
        self.range.start = self.range.start.max(floor).min(self.range.end);
    }

    pub(super) fn discard(&mut self) {
        self.range = 0..0;
    }

    pub(crate) fn end_session(&mut self) {
        (self.range, self.is_reserving) = (0..0, false);
    }

    pub(crate) fn is_table_full(&self, now: Moment) -> bool {
        now < self.full_until
    }
}

impl Core {
    /// Reserves ids if a chunk waits for one.
    pub(in crate::core) fn reserve_chunks(&mut self) {
        let is_wanted = !self.writeback.chunks.without_id.is_empty() && self.requests.session().is_some();
        if is_wanted && !std::mem::replace(&mut self.writeback.chunk_ids.is_reserving, true) {
            let op = ReserveChunks { count: RANGE_COUNT };
            self.mutate(mutation::Op::ReserveChunks(op), Asker::Chunks { asked: self.now });
        }
    }

    pub(in crate::core) fn chunks_reserved(&mut self, asked: Moment, answer: MutateResult) {
        let WriteBack { chunk_ids, chunks, .. } = &mut self.writeback;
        let is_full = matches!(answer, Err(Error::Refused { code: Code::NoSpace, .. }));
        chunk_ids.is_reserving = false;
        chunk_ids.full_until = if is_full { self.now + 2 * REFUSED_PAUSE } else { self.now };
        match answer {
            Ok(response) => {
                chunk_ids.add(response.first_chunk, RANGE_COUNT, asked);
                std::mem::take(&mut chunks.without_id).into_iter().for_each(|write| self.attempt(write));
            }
            Err(Error::SessionLost) => {}
            Err(error) => {
                self.out.notes.push(Note::Again(error.to_string()));
                let waiting = std::mem::take(&mut chunks.without_id);
                chunks.paused.extend(waiting.into_iter().map(|write| (self.now + REFUSED_PAUSE, write)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_ids_are_left_below_the_floor_and_a_deadline_after_they_were_asked_for() {
        let mut ids = ChunkIds::default();
        assert_eq!(ids.next(Moment(0)), None);
        ids.add(10, 5, Moment(0));
        assert_eq!(ids.next(Moment(0)), Some(ChunkId(10)));
        ids.skip_below(5);
        assert_eq!(ids.next(Moment(0)), Some(ChunkId(11)));
        ids.skip_below(14);
        assert_eq!(ids.next(Moment(0) + AGE_MAX / 2), Some(ChunkId(14)));
        assert_eq!(ids.next(Moment(0)), None);
        ids.add(20, 5, Moment(0));
        ids.skip_below(99);
        assert_eq!(ids.next(Moment(0)), None);
        ids.add(30, 5, Moment(0));
        assert_eq!(ids.next(Moment(0) + AGE_MAX), None);
    }
}
