//! This client's state of one inode: the newest attributes, written data on its way to the cluster, and
//! the cached extent map. Pure.
//!
//! Written data passes three states. *Dirty*: in memory, taking writes. *Frozen*: a numbered generation that will not
//! change, waiting for or in a flush job. *Committed*: the table maps it, the memory is free. Generations commit in
//! their order, and a generation holds ascending offsets, so that a crash never shows a byte of a file without those
//! that the application wrote before it at lower offsets.

mod generations;
mod waiters;

pub(crate) use generations::{Dropped, Freeze, Frozen, Waiter, Written};

use super::charges::{Charges, Payer};
use super::edit::Edit;
use super::loss::Loss;
use super::questions::{has_older_content, newest};
use super::rhythm::Rhythm;
use crate::core::ranges::dirty::DirtyMap;
use crate::core::reading::map_cache::{CachedMap, MapFetch};
use crate::core::reading::plan::{Found, Plan};
use crate::core::{Moment, Name, Sabotage};
use crate::{Error, WriteAt};
use bytes::Bytes;
use holdfast_common::limits::{CHUNK_BYTES_MAX, COMMIT_EXTENTS_MAX, FILE_BYTES_MAX, PAGE_BYTES};
use holdfast_common::mode::without_suid_sgid;
use holdfast_common::{FileOffset, InodeId};
use holdfast_proto::classes::Target;
use holdfast_proto::meta::{Attr, ChunkRecord, Extent, FileMap};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// Bytes of one generation at most: four chunks, one commit.
pub(crate) const GENERATION_BYTES_MAX: usize = 4 * CHUNK_BYTES_MAX as usize;
/// Ranges of one generation at most: half a commit, as cutting at chunk ends adds some.
const GENERATION_PIECES_MAX: usize = COMMIT_EXTENTS_MAX / 2;

#[derive(Debug, Default)]
pub(crate) struct Inode {
    pub(crate) id: InodeId,
    /// Name by which it was opened last, if that is known.
    pub(crate) name: Option<Name>,
    attributes: Attr,
    pub(crate) handles: BTreeSet<u64>,
    dirty: DirtyMap,
    dirty_since: Option<Moment>,
    /// The dirty data is buffered in the leased range of a shared file.
    pub(crate) is_dirty_in_range: bool,
    /// See [`Frozen::is_mapped`].
    pub(crate) is_dirty_mapped: bool,
    /// The last write was an append that the kernel may have split, and the next may be its second part.
    pub(crate) is_unfinished: bool,
    /// The same for the write that is about to be buffered.
    pub(crate) is_next_unfinished: bool,
    /// Its right to map is from release 0.3.0, so other mounts may have one too.
    pub(super) may_share_right: bool,
    /// The kernel may have pages whose outdated bytes no leader knows, until the invalidation with this number has ended.
    pub(super) outdated_until: Option<u64>,
    /// The dirty data has no lease or a sync waits for it. It is flushed as soon as the earlier generations have ended.
    pub(crate) is_dirty_due: bool,
    /// Dirty data keeps the target for which its space was reserved.
    pub(crate) dirty_target: Target,
    /// The user who has written all the dirty data, if the volume records that.
    pub(crate) dirty_uid: Option<u32>,
    /// The lane of all its unflushed data.
    pub(crate) lane: u32,
    /// Wall-clock time of the last write.
    pub(super) mtime_ns: i64,
    kill_suid_sgid: bool,
    /// Quota charged for the writes that are dirty now.
    charges: Charges,
    pub(crate) payer: Payer,
    flushing: VecDeque<Frozen>,
    next_generation: u64,
    /// One past the last generation that took pages of a shared mapping.
    pub(crate) mapped_through: u64,
    pub(super) map: CachedMap,
    /// Its close is not deferred: a crash would else leave neither the old content nor the new.
    pub(crate) was_truncated: bool,
    /// Nothing was written since it was last opened for writing, so a truncation is probably that of O_TRUNC.
    pub(crate) is_just_opened: bool,
    pub(crate) edit: Edit,
    pub(crate) losses_count: u64,
    /// A lost write that no fsync has told of: each handle that is opened tells it, too.
    pub(crate) loss: Option<Loss>,
    /// Each waits for all generations below a number to end.
    waiters: Vec<(u64, Waiter)>,
    pub(crate) rhythm: Rhythm,
    /// Its first generation is being committed.
    pub(super) committing: bool,
    pub(crate) map_fetch: MapFetch,
    /// A session was lost since the attributes were learnt: they may be older than what the table has taken from it.
    doubtful: bool,
    sabotage: Sabotage,
}

impl Inode {
    pub(crate) fn new(attributes: Attr, sabotage: Sabotage) -> Self {
        let map = CachedMap::new(attributes.data_version);
        Self { id: InodeId(attributes.inode), attributes, map, sabotage, ..Self::default() }
    }

    pub(crate) fn owner(&self) -> u32 {
        self.attributes.uid
    }

    /// Takes in attributes from the table and answers them as this client's user must see them. An answer that was
    /// overtaken by another is not believed in what that one says of the content.
    pub(crate) fn refresh(&mut self, fresh: Attr) -> Attr {
        if self.sabotage == Sabotage::OlderAnswersBelieved {
            self.attributes.data_version = 0;
        }
        let mut fresh = newest(fresh, &self.attributes);
        if fresh.data_version >= self.attributes.data_version {
            self.attributes = fresh;
        }
        self.overlay_attributes(&mut fresh);
        fresh
    }

    pub(crate) fn kept_lane(&self) -> Option<u32> {
        (self.dirty_since.is_some() || self.is_flushing()).then_some(self.lane)
    }

    pub(crate) fn accessed(&mut self, atime_ns: i64) {
        self.attributes.atime_ns = atime_ns;
    }

    /// Its size and map are not believed before the table has told them again.
    pub(crate) fn doubt(&mut self) {
        self.doubtful = true;
    }

    pub(crate) fn set_change_time(&mut self, ctime_ns: i64) {
        self.attributes.ctime_ns = ctime_ns;
    }

    /// A deferred change of its content was lost: any version counts, although it seems older.
    pub(super) fn forget_version(&mut self) {
        (self.attributes.data_version, self.attributes.truncate_generation) = (0, 0);
        self.map = CachedMap::new(0);
    }

    /// Whether it has one name, and has never had data.
    pub(crate) fn is_new(&self) -> bool {
        (self.attributes.nlink, self.attributes.data_version) == (1, 0) && self.is_clean()
    }

    /// Whether its size and map wait to be told again.
    pub(crate) fn is_doubtful(&self) -> bool {
        self.doubtful
    }

    /// Size as this client's user sees it: with what is not flushed yet.
    pub(crate) fn size_bytes(&self) -> u64 {
        let flushing = self.flushing.iter().filter(|f| !f.appends).map(|f| f.end).max().unwrap_or_default();
        self.attributes.size_bytes.max(flushing.0).max(self.dirty.end().0)
    }

    /// Attributes as last known, with what is unflushed.
    pub(crate) fn attributes(&self) -> Attr {
        let mut attributes = self.attributes;
        self.overlay_attributes(&mut attributes);
        attributes
    }

    fn overlay_attributes(&self, attributes: &mut Attr) {
        if self.is_clean() {
            return;
        }
        if self.kill_suid_sgid || self.flushing.iter().any(|f| f.kill_suid_sgid) {
            attributes.mode = without_suid_sgid(attributes.mode);
        }
        attributes.size_bytes = attributes.size_bytes.max(self.size_bytes());
        // An estimate: programs take a file without blocks for a hole.
        let mapped = (attributes.mapped_bytes + self.unflushed_bytes() as u64).min(attributes.size_bytes);
        attributes.mapped_bytes = attributes.mapped_bytes.max(mapped.next_multiple_of(PAGE_BYTES.into()));
        attributes.mtime_ns = attributes.mtime_ns.max(self.mtime_ns);
        attributes.ctime_ns = attributes.ctime_ns.max(self.mtime_ns);
    }

    pub(crate) fn flags(&self) -> u32 {
        self.attributes.flags
    }

    pub(crate) fn truncate_generation(&self) -> u64 {
        self.attributes.truncate_generation
    }

    /// Offset of a write; the end is taken when the data is.
    pub(crate) fn offset_of(&self, at: WriteAt) -> FileOffset {
        match at {
            WriteAt::Offset(offset) | WriteAt::Mapped(offset) => FileOffset(offset),
            WriteAt::End { .. } => FileOffset(self.size_bytes()),
        }
    }

    /// Takes data in.
    ///
    /// # Errors
    /// [`Error::FileTooLarge`], with nothing changed.
    pub(crate) fn write(
        &mut self,
        offset: FileOffset,
        data: Bytes,
        mtime_ns: i64,
        kill_suid_sgid: bool,
        charged_bytes: u64,
        now: Moment,
    ) -> Result<Written, Error> {
        if offset.0.checked_add(data.len() as u64).is_none_or(|end| end > FILE_BYTES_MAX) {
            return Err(Error::FileTooLarge);
        }
        self.charges.add(offset, data.len() as u64, charged_bytes);
        self.is_just_opened = false;
        self.edit.note_write(offset.0);
        let replaced_bytes = self.dirty.write(offset, data);
        self.mtime_ns = self.mtime_ns.max(mtime_ns);
        self.kill_suid_sgid |= kill_suid_sgid;
        let first = self.dirty_since.is_none();
        self.dirty_since.get_or_insert(now);
        let (dirty_bytes, pieces_count) = (self.dirty.bytes(), self.dirty.pieces_count());
        Ok(Written { replaced_bytes, dirty_bytes, pieces_count, first })
    }

    /// The writes up to this time move no time when they are committed.
    pub(crate) fn forget_write_times(&mut self, through_ns: i64) {
        let times = self.flushing.iter_mut().map(|frozen| &mut frozen.mtime_ns).chain([&mut self.mtime_ns]);
        times.filter(|time_ns| **time_ns <= through_ns).for_each(|time_ns| *time_ns = i64::MIN);
    }

    /// Time of the first write that is dirty still.
    pub(crate) fn dirty_since(&self) -> Option<Moment> {
        self.dirty_since
    }

    /// Turns dirty data into generations, and answers their numbers. None of them if there is nothing (to fill a chunk).
    pub(crate) fn freeze(&mut self, how: Freeze) -> std::ops::Range<u64> {
        let first = self.next_generation;
        let how = if self.awaits_dirty() { Freeze::All } else { how };
        loop {
            let chunk = CHUNK_BYTES_MAX as usize;
            let limit = match how {
                Freeze::All => GENERATION_BYTES_MAX,
                Freeze::FullChunks if self.dirty.pieces_count() >= GENERATION_PIECES_MAX => GENERATION_BYTES_MAX,
                Freeze::FullChunks => (self.dirty.bytes() / chunk * chunk).min(GENERATION_BYTES_MAX),
            };
            if limit == 0 || self.dirty.is_empty() {
                break;
            }
            let ranges = self.dirty.take(limit, GENERATION_PIECES_MAX);
            let charged_bytes = self.charges.take((!self.dirty.is_empty()).then(|| ranges.end()));
            self.flushing.push_back(Frozen {
                generation: self.next_generation,
                bytes: ranges.bytes(),
                end: ranges.end(),
                ranges: Arc::new(ranges),
                mtime_ns: self.mtime_ns,
                kill_suid_sgid: std::mem::take(&mut self.kill_suid_sgid),
                is_first_overwrite: self.edit.freeze(),
                uid: self.dirty_uid,
                charged_bytes,
                tentative: None,
                appends: false,
                is_in_range: self.is_dirty_in_range,
                is_mapped: self.is_dirty_mapped,
                is_unfinished: self.is_unfinished,
                target: self.dirty_target,
            });
            self.next_generation += 1;
        }
        if self.dirty.is_empty() {
            (self.dirty_since, self.is_dirty_due) = (None, false);
        }
        self.follow_freeze(first);
        first..self.next_generation
    }

    /// This generation and all later ones.
    pub(crate) fn frozen_from(&mut self, first: u64) -> impl Iterator<Item = &mut Frozen> {
        self.flushing.iter_mut().filter(move |f| f.generation >= first)
    }

    pub(crate) fn is_appending(&self) -> bool {
        self.flushing.iter().any(|f| f.appends)
    }

    /// Whether all unflushed data, if there is any, was buffered in a leased range.
    pub(crate) fn is_all_in_range(&self) -> bool {
        (self.is_dirty_in_range || self.dirty.is_empty()) && self.flushing.iter().all(|f| f.is_in_range)
    }

    /// One past the last generation of such data; 0 if there is none.
    pub(crate) fn in_range_through(&self) -> u64 {
        self.flushing.iter().rfind(|f| f.is_in_range).map_or(0, |f| f.generation + 1)
    }

    /// A generation that has not ended.
    pub(crate) fn frozen(&self, generation: u64) -> Option<&Frozen> {
        self.flushing.iter().find(|f| f.generation == generation)
    }

    /// Whether the generation is the next to be committed.
    pub(crate) fn is_next(&self, generation: u64) -> bool {
        self.flushing.front().is_some_and(|f| f.generation == generation)
    }

    /// One past the newest generation: what a flush that begins now waits for.
    pub(crate) fn frozen_through(&self) -> u64 {
        self.next_generation
    }

    /// Whether every generation below has ended.
    pub(crate) fn has_ended(&self, through: u64) -> bool {
        self.flushing.front().is_none_or(|f| f.generation >= through)
    }

    pub(crate) fn unflushed_bytes(&self) -> usize {
        self.dirty.bytes() + self.flushing.iter().map(|f| f.bytes).sum::<usize>()
    }

    pub(crate) fn dirty_bytes(&self) -> usize {
        self.dirty.bytes()
    }

    pub(crate) fn dirty_pieces_count(&self) -> usize {
        self.dirty.pieces_count()
    }

    pub(crate) fn generations_count(&self) -> usize {
        self.flushing.len()
    }

    /// Whether something is on its way.
    pub(crate) fn is_flushing(&self) -> bool {
        !self.flushing.is_empty()
    }

    /// Whether there is nothing dirty nor on its way.
    pub(crate) fn is_clean(&self) -> bool {
        self.dirty.is_empty() && self.flushing.is_empty()
    }

    /// Whether nobody has it open and nothing of it is under way.
    pub(crate) fn is_unused(&self) -> bool {
        self.handles.is_empty() && self.is_clean() && !self.map_fetch.has_waiters()
    }

    /// Ends a generation that the table has mapped; what it held.
    pub(crate) fn committed(
        &mut self,
        generation: u64,
        attributes: Option<Attr>,
        chunks: &[ChunkRecord],
        extents: &[Extent],
    ) -> Dropped {
        if let Some(attributes) = attributes {
            // The table or its leader may have changed the extents.
            if !self.is_appending() && self.frozen(generation).is_none_or(|frozen| !frozen.is_mapped) {
                self.map.commit(attributes.data_version, chunks, extents);
            }
            if attributes.data_version >= self.attributes.data_version {
                self.believe(attributes);
            }
        }
        self.end(generation)
    }

    /// Ends a generation and returns what it held.
    pub(crate) fn end(&mut self, generation: u64) -> Dropped {
        let Some(at) = self.flushing.iter().position(|f| f.generation == generation) else { return Dropped::default() };
        self.flushing
            .remove(at)
            .map_or(Dropped::default(), |frozen| Dropped { bytes: frozen.bytes, charged_bytes: frozen.charged_bytes })
    }

    /// Drops everything that is not committed, dirty and frozen; what it held.
    pub(crate) fn drop_unflushed(&mut self) -> Dropped {
        self.committing = false;
        self.drop_from(if self.sabotage == Sabotage::FrozenWrittenUnderNext { u64::MAX } else { 0 })
    }

    /// Drops a generation, all later ones, and the dirty data; what they held.
    pub(crate) fn drop_from(&mut self, generation: u64) -> Dropped {
        let mut dropped = Dropped { bytes: self.dirty.bytes(), charged_bytes: self.charges.take(None) };
        for frozen in self.flushing.drain(self.flushing.partition_point(|f| f.generation < generation)..) {
            dropped.bytes += frozen.bytes;
            dropped.charged_bytes += frozen.charged_bytes;
        }
        (self.dirty, self.dirty_since, self.kill_suid_sgid) = (DirtyMap::default(), None, false);
        (self.is_dirty_due, self.edit) = (false, Edit::default());
        dropped
    }

    /// Learns a part of the map, unless it is older than what is known.
    pub(crate) fn learn_map(&mut self, attributes: Attr, map: &FileMap) {
        let is_older = attributes.data_version < self.map.version() || has_older_content(&attributes, &self.attributes);
        if is_older && self.sabotage != Sabotage::OlderMapsBelieved {
            return;
        }
        self.map.learn(attributes.data_version, map);
        self.believe(attributes);
    }

    /// Takes in attributes of a version that is not older. Times and modes move no version: of one version the answer with the later
    /// time of change is the newer.
    pub(crate) fn believe(&mut self, heard: Attr) {
        if heard.data_version != self.attributes.data_version || heard.ctime_ns >= self.attributes.ctime_ns {
            self.attributes = heard;
        }
        self.doubtful = false;
    }

    /// Forgets the cached map, after it turned out to be stale.
    pub(crate) fn forget_map(&mut self) {
        self.map.clear();
    }

    /// False while a commit of this mount is about to bring the cached map up to date.
    pub(crate) fn may_fetch_map(&self) -> bool {
        !self.committing || (!self.doubtful && self.map.is_at(self.attributes.data_version))
    }

    /// As [`Self::learn_map`], for readers that can wait for a commit in flight.
    pub(crate) fn learn_fetched_map(&mut self, attributes: Attr, map: &FileMap) {
        if !(self.committing && self.map.defer(attributes.data_version, map)) {
            self.learn_map(attributes, map);
        }
    }

    pub(crate) fn map_bytes(&self) -> usize {
        self.map.held_bytes()
    }

    /// Finds what is at `offset`, at most `length_bytes` of it.
    pub(crate) fn find(&mut self, offset: FileOffset, length_bytes: u64) -> Found {
        if self.doubtful {
            return Found::MapUnknown { offset };
        }
        let end = FileOffset(self.size_bytes().min(offset.0.saturating_add(length_bytes)));
        if offset >= end {
            return Found::Pieces(Vec::new());
        }
        let mut plan = Plan::new(offset, end);
        for (start, bytes) in self.dirty.parts(offset, end) {
            plan.put_bytes(start, &bytes);
        }
        for frozen in self.flushing.iter().rev().filter(|frozen| !frozen.appends) {
            for (start, bytes) in frozen.ranges.parts(offset, end) {
                plan.put_bytes(start, &bytes);
            }
        }
        // Behind the committed size there is nothing to ask the table for.
        let mapped_end = end.min(FileOffset(self.attributes.size_bytes));
        let is_current = self.map.version() == self.attributes.data_version;
        for (from, to) in plan.gaps() {
            let to = to.min(mapped_end);
            if from >= to {
                continue;
            }
            let unknown = if is_current { self.map.extents().first_unknown(from, to) } else { Some(from) };
            if let Some(offset) = unknown {
                return Found::MapUnknown { offset };
            }
            self.map.extents().ranges(from, to).iter().for_each(|range| plan.put_mapped(range));
        }
        Found::Pieces(plan.finish())
    }

    /// See [`ExtentMap::only_extent`](crate::core::reading::extent_map::ExtentMap::only_extent).
    pub(crate) fn only_extent(&self) -> Option<std::ops::Range<u64>> {
        self.map.extents().only_extent()
    }
}

#[cfg(test)]
mod tests;
