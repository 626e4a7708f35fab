//! The read path: finds where the bytes of a range are, and fetches the parts of the extent map that are not cached.
//!
//! The shell fetches the data. Maps beyond their budget are evicted at the end of the step that has used them.

pub(crate) mod blocks;
pub(crate) mod extent_map;
mod locality;
pub(crate) mod map_cache;
pub(crate) mod plan;
pub(crate) mod readahead;

use super::effects::{PlanPiece, Reading};
use super::{Advice, Answer, Asker, Core, OpId, ReadResult, Sabotage, Seek, State, Then, missing};
use crate::{Error, FileHandle, Whence};
use holdfast_common::limits::{FILE_BYTES_MAX, PAGE_BYTES};
use holdfast_common::{FileOffset, InodeId};
use holdfast_proto::meta::{ReadMap, ReadResponse, read_request};
use holdfast_proto::snapshots::tag_of;
use plan::Found;

/// Extents asked for at once.
const MAP_EXTENTS: u32 = 1024;
/// Extents that a random read asks for besides one for each page. With their chunk records they take a third of a page.
pub(crate) const NEARBY_EXTENTS: u32 = 16;
/// Bytes of map asked for at once.
const MAP_BYTES: u64 = 1 << 30;

impl Core {
    pub(super) fn begin_plan(
        &mut self,
        op: OpId,
        handle: FileHandle,
        offset: FileOffset,
        length_bytes: u64,
        reading: Reading,
    ) -> Result<(), Error> {
        let (file, inode) = self.files.opened(handle)?;
        if !file.mode.read {
            return Err(Error::BadHandle);
        }
        let advice = match reading {
            Reading::Wanted | Reading::Paged if offset.0 <= FILE_BYTES_MAX => {
                let budget_bytes = self.settings.readahead_bytes;
                self.readers.path_bytes = self.cluster.depth.readahead_bytes();
                self.readers.window_bytes_max = self.cluster.depth.settings.streams.prefetch_bytes;
                file.readahead.read(&mut self.readers, (offset, length_bytes), inode.size_bytes(), budget_bytes)
            }
            Reading::Wanted | Reading::Paged | Reading::Again | Reading::Ahead | Reading::Layout => Advice::default(),
        };
        let id = inode.id;
        if reading == Reading::Again {
            self.files.change_map(id, |inode| inode.forget_map());
        }
        self.cache.note_use(id);
        let is_random = matches!(reading, Reading::Wanted | Reading::Paged | Reading::Again) && !advice.sequential;
        let extents_count = if is_random { self.extents_for_random_read(id, length_bytes) } else { MAP_EXTENTS };
        let state = State::Planning { handle, offset, length_bytes, advice, extents_count };
        if reading == Reading::Ahead
            || self.knows_content(id)
            || self.settings.sabotage == Sabotage::UnleasedMapsBelieved
        {
            self.operations.set(op, state);
            self.plan(op);
        } else {
            // Own data that is under way may be older than what another mount has written over it.
            let map = ReadMap { fills_pages: reading == Reading::Paged, ..read_map(id, offset, length_bytes) };
            self.flush(op, id, Then::Plan(map, Box::new(state)));
        }
        Ok(())
    }

    fn extents_for_random_read(&self, id: InodeId, length_bytes: u64) -> u32 {
        // Each request for a file in a snapshot searches all later snapshots.
        if tag_of(id) != 0 && self.files.map_bytes() < self.settings.map_bytes / 2 {
            return MAP_EXTENTS;
        }
        let pages_count = u32::try_from(length_bytes / u64::from(PAGE_BYTES)).unwrap_or(u32::MAX);
        pages_count.saturating_add(NEARBY_EXTENTS).min(MAP_EXTENTS)
    }

    /// Looks the range up; asks for what is not known of its map.
    pub(super) fn plan(&mut self, op: OpId) {
        let Some(&State::Planning { handle, offset, length_bytes, advice, extents_count }) = self.operations.state(op)
        else {
            return;
        };
        let (file, inode) = match self.files.opened(handle) {
            Ok(opened) => opened,
            Err(error) => return self.finish(op, Err(error)),
        };
        match inode.find(offset, length_bytes) {
            Found::Pieces(mut pieces) => {
                if let (FileOffset(0), Some(PlanPiece::Chunk { chunk, offset, .. })) = (offset, pieces.first()) {
                    self.readers.locality.note(chunk.chunk, *offset, inode.size_bytes());
                }
                if let Some(PlanPiece::Chunk { chunk, .. }) = pieces.first() {
                    file.readahead.is_in_store = chunk.stored().is_in_store();
                }
                // A read of the whole file fetches only its pages, and may find them in the block of a neighbour.
                if file.readahead.is_isolated
                    && length_bytes < inode.size_bytes()
                    && let Some(own) = inode.only_extent()
                {
                    plan::confine(&mut pieces, &own);
                }
                self.finish(op, Ok(Answer::Plan(pieces, advice)));
            }
            Found::MapUnknown { offset } => {
                inode.map_fetch.wait(op);
                let id = inode.id;
                if self.ask_map(id, offset, extents_count)
                    && let Some(State::Planning { extents_count, .. }) = self.operations.state_mut(op)
                {
                    // One reply must eventually cover the read, because earlier parts may be evicted or outdated.
                    *extents_count = (*extents_count * 2).min(MAP_EXTENTS);
                }
            }
        }
    }

    /// Asks for an inode's map from an offset on. False if it waits for another reply instead.
    pub(super) fn ask_map(&mut self, id: InodeId, offset: FileOffset, max_extents: u32) -> bool {
        let Some(inode) = self.files.inode(id) else { return false };
        let expected = offset.0..offset.0.saturating_add(u64::from(max_extents) * u64::from(PAGE_BYTES));
        if !inode.may_fetch_map() || !inode.map_fetch.begin(expected) {
            return false;
        }
        let op = ReadMap { max_extents, ..read_map(id, offset, MAP_BYTES) };
        self.ask(read_request::Op::ReadMap(op), Asker::Map(id, offset, self.session.losses_count()));
        true
    }

    pub(super) fn map_answered(&mut self, id: InodeId, offset: FileOffset, losses: u64, answer: ReadResult) {
        let Some(inode) = self.files.inode(id) else { return };
        let waiting = inode.map_fetch.end(offset.0);
        match answer {
            // It may be from before what the lost session changed.
            Ok(_) if losses < self.session.losses_count() => waiting.into_iter().for_each(|op| self.plan(op)),
            Ok(ReadResponse { attr: Some(attributes), map: Some(map), .. }) => {
                self.files.change_map(id, |inode| inode.learn_fetched_map(attributes, &map));
                waiting.into_iter().for_each(|op| self.plan(op));
            }
            other => {
                let error = other.err().unwrap_or_else(missing);
                waiting.into_iter().for_each(|op| self.finish(op, Err(error.clone())));
                self.fail_append(id, error);
            }
        }
        self.files.forget_unused(id);
        self.trim(id);
    }

    pub(super) fn seek_from(&mut self, op: OpId, seek @ Seek { handle, offset, at, .. }: Seek) {
        match self.files.file(handle).map(|file| file.inode) {
            Ok(inode) => {
                self.operations.set(op, State::Seeking(seek));
                // Most searches end nearby. The others ask for all the rest, because a hole costs the table nothing.
                let length_bytes = if at == offset { MAP_BYTES } else { FILE_BYTES_MAX.saturating_sub(at.0) };
                self.ask_map_for(op, inode, at, length_bytes);
            }
            Err(error) => self.finish(op, Err(error)),
        }
    }

    pub(super) fn ask_map_for(&mut self, op: OpId, inode: InodeId, offset: FileOffset, length_bytes: u64) {
        self.ask(read_request::Op::ReadMap(read_map(inode, offset, length_bytes)), Asker::MapFor(op));
    }

    pub(super) fn map_for_answered(&mut self, op: OpId, answer: ReadResult) {
        let response = match answer {
            Ok(response) => response,
            Err(error) => return self.fail(op, error),
        };
        match self.operations.state(op) {
            Some(&State::Seeking(seek)) => match sought(&response, seek) {
                Sought::Found(found) => self.finish(op, Ok(Answer::Offset(found))),
                Sought::Nothing => self.finish(op, Err(Error::NoSuchOffset)),
                Sought::On(at) => self.seek_from(op, Seek { at, ..seek }),
            },
            Some(State::Planning { .. }) => {
                let (Some(attributes), Some(map)) = (response.attr, &response.map) else {
                    return self.fail(op, missing());
                };
                self.files.change_map(InodeId(attributes.inode), |inode| inode.learn_map(attributes, map));
                self.plan(op);
            }
            Some(State::Writing(_)) => self.exact_charge(op, &response),
            _ => {}
        }
    }
}

fn read_map(inode: InodeId, offset: FileOffset, length_bytes: u64) -> ReadMap {
    ReadMap { inode: inode.0, offset: offset.0, length_bytes, max_extents: MAP_EXTENTS, fills_pages: false }
}

enum Sought {
    Found(FileOffset),
    Nothing,
    /// The map goes on from there.
    On(FileOffset),
}

/// Looks for data or a hole in a part of a map that begins at `at`.
fn sought(response: &ReadResponse, Seek { offset, whence, mut at, .. }: Seek) -> Sought {
    let (Some(attributes), Some(map)) = (&response.attr, &response.map) else { return Sought::Nothing };
    let file_end = FileOffset(attributes.size_bytes);
    if offset >= file_end {
        return Sought::Nothing;
    }
    let covered_to = FileOffset(map.offset.saturating_add(map.covered_bytes));
    for extent in &map.extents {
        let (start, end) = (FileOffset(extent.file_offset), FileOffset(extent.file_offset) + extent.length_bytes);
        match whence {
            Whence::Data if end > at => return Sought::Found(at.max(start)),
            Whence::Hole if start > at => return Sought::Found(at),
            Whence::Data | Whence::Hole => at = at.max(end),
        }
    }
    if whence == Whence::Hole && at < covered_to.min(file_end) {
        return Sought::Found(at);
    }
    let before = at;
    at = at.max(covered_to);
    match whence {
        Whence::Hole if at >= file_end => Sought::Found(file_end),
        Whence::Data if at >= file_end => Sought::Nothing,
        // A table that covers nothing would be asked for ever.
        Whence::Hole | Whence::Data if at == before && map.covered_bytes == 0 => Sought::Nothing,
        Whence::Hole | Whence::Data => Sought::On(at),
    }
}

#[cfg(test)]
mod tests;
