//! Inline chunks: small synced writes whose bytes the table keeps itself, until the leader has them packed into a chunk with shards
//! ([decision 18](../../../../../docs/internals/decisions/0018-inline-writes.md)).
//!
//! Extents lead to them as to any chunk. They are in a tree of their own, so that nothing that deals with shards meets one. Each belongs
//! to one range of one file, where the leader finds its extents. It goes with its last live byte: readers got the bytes with their map.

use super::Chunks;
use crate::level::{FIRST_SYNC_LEVEL, INLINE_LEVEL, ORDERED_LEVEL};
use crate::tree::{Digest, Hasher};
use crate::{Broken, RestoreError, broken};
use bytes::Bytes;
use holdfast_common::limits::{INLINE_BYTES_MAX, INLINE_EXTENTS_MAX};
use holdfast_common::{ChunkId, InodeId};
use holdfast_proto::meta::{ChunkRecord, Code, Extent, FileCommit, Inline};
use holdfast_proto::snapshot::InlineRecord;
use std::ops::Range;

/// Most memory of a table's inline chunks. Apply goes by it: another value needs a feature level.
pub(crate) const INLINE_ROOM_BYTES: u64 = 32 << 20;
/// Memory that each one counts for besides its data. It also bounds their number.
const OVERHEAD_BYTES: u64 = 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InlineChunk {
    pub(crate) inode: InodeId,
    /// Bytes of the file within which its extents lie.
    pub(crate) span: Range<u64>,
    pub(crate) live_bytes: u64,
    pub(crate) inline: Inline,
}

impl Digest for InlineChunk {
    fn feed(&self, to: &mut Hasher) {
        let Self { inode, span, live_bytes, inline: Inline { data, checksum, is_sealed } } = self;
        // The checksum stands for the data: each change of the live bytes feeds all this twice.
        for number in [inode.0, span.start, span.end, *live_bytes, data.len() as u64, (*checksum).into()] {
            to.word(number);
        }
        if *is_sealed {
            to.word(1);
        }
    }
}

/// Memory that an inline chunk counts for.
pub(crate) fn weight(inline: &Inline) -> u64 {
    inline.data.len() as u64 + OVERHEAD_BYTES
}

/// A copy of its own: a part of a command or a snapshot would keep all of that alive.
pub(crate) fn detached(inline: &Inline) -> Inline {
    Inline { data: Bytes::copy_from_slice(&inline.data), ..*inline }
}

impl Chunks {
    /// Whether half of the budget is used. The other half is for logs, which gain the most from it.
    pub fn is_inline_crowded(&self) -> bool {
        self.inline_bytes >= INLINE_ROOM_BYTES / 2
    }

    /// Judges a file's inline data and its extents. The writer turns to the datanodes after `REWRITE_CHUNK`.
    pub(crate) fn judge_inline(&self, file: &FileCommit, level: u32) -> Result<(), Code> {
        let is_valid = |(inline, extent): (&Inline, &Extent)| {
            level >= if inline.is_sealed { FIRST_SYNC_LEVEL } else { INLINE_LEVEL }
                && inline.is_sealed == self.groups.storage().is_encrypted
                && extent.length_bytes == inline.plain_bytes() as u64
        };
        if file.extents.len() != file.inlines().count()
            || file.extents.len() > if level >= ORDERED_LEVEL { INLINE_EXTENTS_MAX } else { 1 }
            || !file.inlines().zip(&file.extents).all(is_valid)
            || file.inlines().map(Inline::plain_bytes).sum::<usize>() > INLINE_BYTES_MAX
        {
            return Err(Code::Invalid);
        }
        let fits = file.inlines().map(weight).sum::<u64>() <= self.inline_room_bytes();
        if fits && file.inlines().all(|it| it.verified().is_some()) { Ok(()) } else { Err(Code::RewriteChunk) }
    }

    pub(crate) fn inline_room_bytes(&self) -> u64 {
        INLINE_ROOM_BYTES.saturating_sub(self.inline_bytes)
    }

    /// Makes an inline chunk without live bytes. The caller maps it.
    pub(crate) fn add_inline(&mut self, inode: InodeId, span: Range<u64>, inline: Inline) -> ChunkId {
        let id = ChunkId(self.take_ids(1));
        self.insert_inline(id, InlineChunk { inode, span, live_bytes: 0, inline });
        id
    }

    fn insert_inline(&mut self, id: ChunkId, chunk: InlineChunk) {
        self.inline_bytes += weight(&chunk.inline);
        self.inline.insert(id, chunk);
    }

    /// Extents have come or gone.
    pub(super) fn count_inline(&mut self, id: ChunkId, added_bytes: u64, gone_bytes: u64) -> Result<(), Broken> {
        let live_bytes = self.inline.get(&id).and_then(|chunk| chunk.live_bytes.checked_add(added_bytes));
        match live_bytes.and_then(|bytes| bytes.checked_sub(gone_bytes)) {
            None => return broken(format!("chunk {id} is not there, or has fewer live bytes than its extents")),
            Some(0) => self.inline_bytes -= self.inline.remove(&id).map_or(0, |chunk| weight(&chunk.inline)),
            Some(bytes) => self.inline.get_mut(&id).into_iter().for_each(|mut chunk| chunk.live_bytes = bytes),
        }
        Ok(())
    }

    /// The data of an inline chunk.
    pub fn inline_of(&self, id: ChunkId) -> Option<&Inline> {
        self.inline.get(&id).map(|chunk| &chunk.inline)
    }

    /// An inline chunk as a map has it.
    pub(crate) fn inline_record(&self, id: ChunkId) -> Option<ChunkRecord> {
        let inline = self.inline_of(id)?.clone();
        let length_bytes = u32::try_from(inline.plain_bytes()).ok()?;
        Some(ChunkRecord { chunk: id.0, length_bytes, inline: Some(inline), ..ChunkRecord::default() })
    }

    /// Memory of all inline chunks; 0 if there are none.
    pub(crate) fn inline_bytes(&self) -> u64 {
        self.inline_bytes
    }

    pub(crate) fn restore_inline(&mut self, record: InlineRecord, level: u32) -> Result<(), RestoreError> {
        let InlineRecord { chunk, inode, from, to, live_bytes, inline } = record;
        let is_possible = level >= INLINE_LEVEL && !self.inline.contains(&ChunkId(chunk));
        let inline = inline.filter(|_| is_possible).ok_or(RestoreError::Malformed("an inline chunk that cannot be"))?;
        let restored = InlineChunk { inode: InodeId(inode), span: from..to, live_bytes, inline: detached(&inline) };
        self.insert_inline(ChunkId(chunk), restored);
        Ok(())
    }
}

pub(crate) fn stored_inline(id: ChunkId, chunk: &InlineChunk) -> InlineRecord {
    let InlineChunk { inode, span, live_bytes, inline } = chunk.clone();
    InlineRecord { chunk: id.0, inode: inode.0, from: span.start, to: span.end, live_bytes, inline: Some(inline) }
}
