//! The write path: a batch of requests becomes appended records, one sync a touched segment, index changes, answers.
//!
//! The order is the promise (D6): nothing is indexed or answered before the syncs returned. A request that contradicts
//! an earlier one of the same batch (a delete of a chunk just put) ends the batch before it, so that within a batch
//! every request can be decided against the index as it stands.

use holdfast_common::{ChunkId, Incarnation};
use std::collections::BTreeSet;
use std::io::IoSlice;
use std::iter::repeat;
use std::sync::atomic::Ordering;

use super::batch::{Batch, Change, LANE_BYTES, Payload, Written, merge, padded};
use super::index::Location;
use super::record::{self, Body, TOMBSTONE_TARGETS_MAX, encode, shard_bytes, tombstone_bytes};
use super::scan::read_header;
use super::segment::{Segment, SegmentKind};
use super::space::Budget;
use super::types::{
    ChunkKey, Done, Outcome, Purpose, Put, Request, ShardError, ShardKey, ShardName, Target, VolumeKey,
};
use super::units::to_usize;
use super::volumes::VolumeState;
use super::{Cursor, Sabotage, Store};
use holdfast_storage::{is_no_space, is_out_of_descriptors};

/// State on the disk of a shard that is put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Present {
    Nothing,
    /// It is known to be damaged, and a rebuilt one takes its place.
    Replaceable,
    Whole,
}

impl Store {
    /// Executes requests in order and makes them durable together. One outcome for each, in the same order.
    pub(crate) fn commit(&mut self, requests: &[Request]) -> Vec<Outcome> {
        let mut outcomes = Vec::with_capacity(requests.len());
        while outcomes.len() < requests.len() {
            let rest = &requests[outcomes.len()..];
            if self.is_failed() {
                outcomes.extend(rest.iter().map(|_| Err(ShardError::DiskFailed)));
            } else {
                outcomes.extend(self.commit_some(rest));
            }
        }
        outcomes
    }

    /// Commits a prefix of the requests, at least one.
    fn commit_some(&mut self, requests: &[Request]) -> Vec<Outcome> {
        if let Some(state) = VolumeState::set_by(&requests[0]) {
            return vec![self.learn(&[state])];
        }
        let mut batch = match self.begin_batch() {
            Ok(batch) => batch,
            Err(error) => {
                let appends = |request: &&Request| matches!(request, Request::Put(_) | Request::Delete { .. });
                return requests.iter().take_while(appends).map(|_| Err(error)).collect();
            }
        };
        for (number, request) in requests.iter().enumerate() {
            if batch.must_end_before(request) {
                break;
            }
            let settled = match request {
                Request::Put(put) => self.plan_put(&mut batch, number, put),
                Request::Delete { volume, chunks, shards, looked_up, table } => self
                    .check_current(volume, *looked_up, *table)
                    .and_then(|()| self.plan_delete(&mut batch, number, volume, (chunks, shards))),
                Request::SetFloor { .. } | Request::SetAssigned { .. } | Request::DropVolume { .. } => {
                    unreachable!("ends the batch before")
                }
            };
            batch.outcomes.push(settled.transpose());
        }
        self.finish(batch)
    }

    /// `None` when the answer waits for the batch's sync.
    fn plan_put(&mut self, batch: &mut Batch, number: usize, put: &Put) -> Result<Option<Done>, ShardError> {
        let meta = &put.meta;
        if put.payload.len() as u64 != u64::from(meta.shard_length_bytes) {
            return Err(ShardError::Invalid("the payload length does not match the header"));
        }
        if let Some(twin) = batch.shards.get(&meta.key).copied() {
            let Change::Put { meta: first, .. } = &batch.planned[twin].change else {
                unreachable!("shards maps to puts")
            };
            if **first != *meta {
                return Err(ShardError::Conflict);
            }
            batch.twins.push((number, twin));
            return Ok(None);
        }
        let present = self.find(put)?;
        if present == Present::Whole {
            return Ok(Some(Done::default()));
        }
        let kind = if meta.is_small() { SegmentKind::Small } else { SegmentKind::Bulk };
        let bytes = shard_bytes(&meta.stripe, meta.shard_length_bytes, kind.alignment_bytes());
        self.admit(put, bytes)?;
        let body = Body::Shard(meta.clone());
        let (at, version) = self.append(batch, kind, None, bytes, &body, &Payload::Verified(put))?;
        batch.shards.insert(meta.key, batch.planned.len());
        batch.put_chunks.insert(meta.key.chunk);
        let replaces = present == Present::Replaceable;
        let change = Change::Put { key: meta.key, meta: Box::new(meta.clone()), version, at, replaces };
        batch.plan(kind, change, Some(number));
        Ok(None)
    }

    /// State of this very shard (R1). Refuses puts that are not allowed at all.
    fn find(&self, put: &Put) -> Result<Present, ShardError> {
        let meta = &put.meta;
        let (at, segment) = {
            let state = self.shared.state.read();
            let volume = state.volumes.get(&meta.key.chunk.volume);
            let sabotage = self.shared.sabotage;
            if volume.dropped && sabotage != Sabotage::PutAfterDrop {
                return Err(ShardError::Dropped);
            }
            let is_below = meta.key.chunk.chunk < volume.floor && put.purpose != Purpose::Rebuild;
            if is_below && sabotage != Sabotage::IgnoreFloor {
                return Err(ShardError::BelowFloor(volume.floor));
            }
            let Some(entry) = state.index.get(&meta.key) else { return Ok(Present::Nothing) };
            if put.purpose == Purpose::Rebuild && entry.nonce == meta.nonce && self.shared.damage.has(&meta.key, &entry)
            {
                return Ok(Present::Replaceable);
            }
            (entry.at, state.segments[&entry.at.segment].clone())
        };
        match read_header(&segment, at.offset) {
            Ok(Some(record::Header { body: Body::Shard(stored), .. })) if stored == *meta => Ok(Present::Whole),
            Err(super::scan::ScanError::Io(error)) => Err(self.shared.unread(&meta.key, &error)),
            _ if self.shared.sabotage == Sabotage::OverwriteOtherShard => Ok(Present::Replaceable),
            _ => Err(ShardError::Conflict),
        }
    }

    /// Takes the space of a put before any byte of it is written (R29).
    fn admit(&self, put: &Put, bytes: u64) -> Result<(), ShardError> {
        let now = self.shared.now();
        let mut budget = self.shared.budget(now)?;
        let mut own = self.shared.book.fill(&mut budget, put.session, now);
        if self.shared.sabotage == Sabotage::IgnoreReservations {
            own = u64::MAX;
        }
        let room = |budget: &Budget, own| match put.purpose {
            Purpose::Write => budget.for_put(own),
            Purpose::Repack => budget.for_repacking(),
            Purpose::Rebuild => budget.for_repair(),
        };
        if room(&budget, own) < bytes {
            self.shared.doubt_space();
            budget = self.shared.budget(now)?;
            own = self.shared.book.fill(&mut budget, put.session, now);
            if room(&budget, own) < bytes {
                return Err(ShardError::NoSpace);
            }
        }
        self.shared.book.draw(put.session, bytes);
        self.shared.spend(bytes);
        self.shared.unapplied_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Refuses to delete orphans that were looked up before the disk was assigned to a slot: they may be the slot's now.
    /// Refuses everything of a table that was restored since: what it frees, the restored one may need.
    fn check_current(&self, volume: &VolumeKey, looked_up: u64, table: Incarnation) -> Result<(), ShardError> {
        let known = self.shared.state.read().volumes.get(volume);
        let is_current = (looked_up == 0 || looked_up >= known.assigned) && table >= Incarnation::of_id(known.floor.0);
        if is_current || self.shared.sabotage == Sabotage::OldDeletesTaken { Ok(()) } else { Err(ShardError::Outdated) }
    }

    /// `None` when the answer waits for the batch's sync.
    fn plan_delete(
        &mut self,
        batch: &mut Batch,
        number: usize,
        volume: &VolumeKey,
        named: (&[ChunkId], &[ShardName]),
    ) -> Result<Option<Done>, ShardError> {
        let Some((present, kept_count)) = self.named_here(volume, named) else { return Ok(Some(Done::default())) };
        let done = Done { deleted_count: 0, kept_count };
        if present.is_empty() {
            return Ok(Some(done));
        }
        for (part, kept_count) in present.chunks(TOMBSTONE_TARGETS_MAX).zip([kept_count].into_iter().chain(repeat(0))) {
            let body = Body::Tombstone { volume: *volume, targets: part.to_vec() };
            let bytes = tombstone_bytes(part);
            let (at, version) = self.append(batch, SegmentKind::Small, None, bytes, &body, &Payload::None)?;
            let change = Change::Delete { volume: *volume, targets: part.to_vec(), kept_count, version, at };
            batch.plan(SegmentKind::Small, change, Some(number));
            batch.deleted_chunks.extend(part.iter().map(|target| ChunkKey { volume: *volume, chunk: target.chunk }));
        }
        Ok(None)
    }

    /// Targets of a delete that are here, ascending, and the count of shards it names that are of another attempt.
    /// `None` if all of the volume is deleted. A tombstone need not hold the nonce: of each shard one attempt is here,
    /// and only what is older than the tombstone dies by it.
    fn named_here(
        &self,
        volume: &VolumeKey,
        (chunks, shards): (&[ChunkId], &[ShardName]),
    ) -> Option<(Vec<Target>, u32)> {
        let state = self.shared.state.read();
        if state.volumes.get(volume).dropped {
            return None;
        }
        let key = |chunk| ChunkKey { volume: *volume, chunk };
        let mut present = BTreeSet::new();
        for chunk in chunks {
            let target = |shard| Target { chunk: *chunk, shard: Some(shard) };
            present.extend(state.index.shards_of(&key(*chunk)).map(target));
        }
        let mut kept_count = 0;
        for name in shards {
            let key = ShardKey { chunk: key(name.chunk), shard: name.shard };
            match state.index.get(&key) {
                Some(entry) if entry.nonce == name.nonce || self.shared.sabotage == Sabotage::DeleteAnyNonce => {
                    present.insert(key.grave().target);
                }
                Some(_) => kept_count += 1,
                None => {}
            }
        }
        Some((present.into_iter().collect(), kept_count))
    }

    /// Puts a record into its lane, and the lane to disk first if it is full. A record without a version gets its append
    /// number as one. Nothing is taken when it fails.
    pub(super) fn append(
        &mut self,
        batch: &mut Batch,
        kind: SegmentKind,
        version: Option<u64>,
        bytes: u64,
        body: &Body,
        payload: &Payload<'_>,
    ) -> Result<(Location, u64), ShardError> {
        let used = batch.lane(kind).used;
        let fits = self.cursor(kind).is_some_and(|c| {
            c.append + used as u64 + bytes <= c.segment.header.size_bytes && used + to_usize(bytes) <= LANE_BYTES
        });
        // A deleted shard must give its space back while its neighbors live.
        let is_alone = kind == SegmentKind::Bulk && self.shared.directory.frees_whole_writes();
        if !fits || is_alone {
            self.flush(batch, kind)?;
            let room = self.cursor(kind).is_some_and(|c| c.append + bytes <= c.segment.header.size_bytes);
            if !room {
                self.roll(kind)?;
            }
        }
        if kind == SegmentKind::Small && batch.small.used == 0 {
            self.read_tail()?;
        }
        let cursor = self.cursor(kind).expect("rolled");
        let used = batch.lane(kind).used;
        let place = cursor.segment.place(cursor.append + used as u64);
        let version = version.unwrap_or(self.next_sequence);
        let header = encode(&place, self.next_sequence, self.durable_sequence, version, bytes, body);
        let payload = payload.checked()?;
        let area_bytes = to_usize(bytes) - payload.len();
        match kind {
            SegmentKind::Small => {
                let start = cursor.tail_bytes() + used;
                batch.small_buffer.resize(start, 0);
                batch.small_buffer.resize(start + area_bytes, 0);
                batch.small_buffer[start..start + header.len()].copy_from_slice(&header);
                batch.small_buffer.extend_from_slice(&payload);
            }
            SegmentKind::Bulk => batch.bulk_pieces.extend([padded(&header, area_bytes), payload]),
        }
        self.next_sequence += 1;
        self.checkpoints.count(kind, bytes);
        batch.lane(kind).used += to_usize(bytes);
        Ok((Location { segment: place.segment, offset: place.offset, bytes }, version))
    }

    /// Reads what the page holds in which the next small record begins. If it cannot be read, the next segment is begun: writing
    /// over it would lose for good what stands there.
    fn read_tail(&mut self) -> Result<(), ShardError> {
        match self.small.as_mut().map_or(Ok(()), Cursor::read_tail) {
            Ok(()) => Ok(()),
            Err(error) if is_out_of_descriptors(&error) => {
                Err(self.shared.trouble("reading a page to append to", &error))
            }
            Err(error) => {
                tracing::error!(disk = self.shared.disk.0, %error, "cannot read the end of a segment; starting a new segment");
                self.roll(SegmentKind::Small)
            }
        }
    }

    /// Writes a lane to its segment. Records that did not fit on the disk fail alone; anything worse fails the disk.
    fn flush(&mut self, batch: &mut Batch, kind: SegmentKind) -> Result<(), ShardError> {
        let used = std::mem::take(&mut batch.lane(kind).used);
        let pending = std::mem::take(&mut batch.lane(kind).pending);
        if used == 0 {
            return Ok(());
        }
        let cursor = self.cursor_mut(kind).as_mut().expect("a lane with bytes has a segment");
        let (segment, append) = (cursor.segment.clone(), cursor.append);
        batch.touch(&segment, append..append + used as u64);
        let written = match kind {
            SegmentKind::Small => cursor.write_pages(&mut batch.small_buffer),
            SegmentKind::Bulk => {
                let pieces = std::mem::take(&mut batch.bulk_pieces);
                let slices: Vec<_> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
                segment.file.write_gathered(append, &slices).inspect(|()| cursor.append = append + used as u64)
            }
        };
        match written {
            Ok(()) => {}
            Err(error) if is_no_space(&error) => {
                // What was written of these records must not be taken for them once their numbers count as durable:
                // the hole is synced with this batch, before a later record can say so.
                if let Err(error) = segment.file.punch(append, used as u64) {
                    batch.is_torn = true;
                    return Err(self.shared.unchanged("punching", &error));
                }
                self.shared.doubt_space();
                for planned in pending {
                    batch.planned[planned].failed = Some(ShardError::NoSpace);
                }
                // A bulk segment goes on behind the hole.
                if kind == SegmentKind::Bulk {
                    self.bulk.as_mut().expect("just used").append = append + used as u64;
                }
            }
            // Nothing was written. The numbers of these records are never seen again, like those of refused ones.
            Err(error) if is_out_of_descriptors(&error) => {
                let busy = self.shared.trouble("writing", &error);
                pending.into_iter().for_each(|planned| batch.planned[planned].failed = Some(busy));
            }
            Err(error) => return Err(self.shared.trouble("writing", &error)),
        }
        Ok(())
    }

    /// Writes, syncs, indexes and answers.
    pub(super) fn finish(&mut self, mut batch: Batch) -> Vec<Outcome> {
        if let Err(error) = self.make_durable(&mut batch) {
            self.refuse(batch.touched);
            return batch.outcomes.into_iter().map(|outcome| outcome.unwrap_or(Err(error))).collect();
        }
        let mut results: Vec<Result<Done, ShardError>> = vec![Ok(Done::default()); batch.planned.len()];
        self.apply(&batch, &mut results);
        for (planned, result) in batch.planned.iter().zip(&results) {
            let Some(request) = planned.request else { continue };
            merge(&mut batch.outcomes[request], *result);
        }
        for (request, twin) in &batch.twins {
            batch.outcomes[*request] = Some(results[*twin]);
        }
        batch.outcomes.into_iter().map(|o| o.expect("every request was settled or planned")).collect()
    }

    pub(super) fn make_durable(&mut self, batch: &mut Batch) -> Result<(), ShardError> {
        if batch.is_torn && !self.is_failed() {
            return Err(ShardError::NoSpace);
        }
        self.flush(batch, SegmentKind::Bulk)?;
        self.flush(batch, SegmentKind::Small)?;
        for Written { segment, .. } in &batch.touched {
            self.sync(batch, segment)?;
        }
        self.shared.check_in_service()?;
        self.durable_sequence = self.next_sequence - 1;
        Ok(())
    }

    fn sync(&self, batch: &Batch, segment: &Segment) -> Result<(), ShardError> {
        let sabotage = self.shared.sabotage;
        if (sabotage == Sabotage::AnswerPutBeforeSync && !batch.put_chunks.is_empty())
            || (sabotage == Sabotage::AnswerDeleteBeforeSync && !batch.deleted_chunks.is_empty())
        {
            return Ok(());
        }
        let mut synced = segment.file.sync_data();
        if sabotage == Sabotage::RetryFailedSync {
            synced = synced.or_else(|_| segment.file.sync_data());
        }
        synced.map_err(|e| self.shared.unchanged("fdatasync", &e))
    }

    pub(super) fn apply(&mut self, batch: &Batch, results: &mut [Result<Done, ShardError>]) {
        let mut state = self.shared.state.write();
        self.shared.unapplied_bytes.store(0, Ordering::Relaxed);
        let index = &mut state.index;
        for (planned, result) in batch.planned.iter().zip(results) {
            if let Some(error) = planned.failed {
                *result = Err(error);
                continue;
            }
            self.records_since_checkpoint += 1;
            match &planned.change {
                Change::Put { key, meta, version, at, replaces } => {
                    let entry = index.entry_for(meta, *at, *version);
                    if *replaces {
                        index.replace_shard(*key, entry);
                    } else {
                        index.insert_shard(*key, entry);
                    }
                }
                Change::Delete { volume, targets, kept_count, version, at } => {
                    let deleted_count = index.apply_tombstone(*volume, targets, *version, *at);
                    *result = Ok(Done { deleted_count, kept_count: *kept_count });
                }
                Change::MoveShard { key, from, to } => index.move_shard(key, *from, *to),
                Change::MoveTombstone { version, to } => index.move_tombstone(*version, *to),
            }
        }
        for cursor in [&self.small, &self.bulk].into_iter().flatten() {
            index.segment_mut(cursor.segment.header.number).append = cursor.append;
        }
    }

    /// Records floors, assignments and drops, durably, as far as they say more than is known.
    pub(crate) fn learn(&mut self, states: &[(VolumeKey, VolumeState)]) -> Outcome {
        let mut volumes = self.shared.state.read().volumes.clone();
        let mut dropped = Vec::new();
        let mut learnt = false;
        for (volume, state) in states {
            if volumes.learn(*volume, *state) {
                learnt = true;
                dropped.extend(state.dropped.then_some(*volume));
            }
        }
        if learnt {
            // After a failure the old file stands, and nothing was promised.
            let stored = volumes.store(&*self.shared.directory);
            stored.map_err(|error| self.shared.unchanged("replacing the volumes file", &error))?;
            self.shared.state.write().volumes = volumes;
            self.dropping.extend(dropped);
        }
        Ok(Done::default())
    }
}
