//! Reads parts of chunks: from the caches, from the data shards' members in one request each, or, where a member is
//! dead, slow or damaged, from any d others by reconstruction ([`rebuild`]). Every byte is verified here against the checksums
//! that travelled with it.
//!
//! **Memory.** What is loaded to be kept has its room in the budget before it is asked for ([`crate::core::reading::blocks`]). Besides, a
//! read holds what it was asked for until it is answered: widened to pages, or to blocks where a sequential reader finds the
//! budget taken; and while members fail, up to as much again for each of them, from which their parts are rebuilt. That is
//! bounded by the reads that a caller has under way, which the kernel bounds.

mod disk;
mod excerpts;
mod fetch;
mod group;
mod hedging;
mod loading;
mod locality;
mod outage;
mod rebuild;
mod request;
mod stores;

use crate::block_cache::BlockCache;
use crate::core::effects::Advice;
use crate::core::reading::blocks::{BLOCK_BYTES, BlockKey, Looked};
use crate::core::reading::extent_map::WHOLE_CHUNK;
use crate::core::reading::readahead::Allowance;
use crate::core::time::Moment;
use crate::shell::Shell;
use crate::store_waits::Store;
use crate::{Error, FileHandle};
use bytes::Bytes;
pub(crate) use disk::{Disk, Filled};
use group::Group;
pub(crate) use hedging::Hedging;
use holdfast_common::VolumeId;
use holdfast_metrics::serial::Mutex;
use holdfast_metrics::{Layer, count_bytes};
use holdfast_proto::meta::ChunkRecord;
use holdfast_transport::Turn;
pub(crate) use outage::Outage;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use stores::StoreQueues;

/// Bytes of a chunk that are loaded ahead of somebody who reads the small files in it.
const NEIGHBOURS_BYTES: u32 = 2 * BLOCK_BYTES;

/// A part of a chunk that a reader wants.
#[derive(Clone, Debug)]
pub(crate) struct ChunkRange {
    pub(crate) chunk: Arc<ChunkRecord>,
    pub(crate) offset: u32,
    pub(crate) length_bytes: u32,
    /// Blocks are cut to this part of the chunk.
    pub(crate) cacheable: Range<u64>,
}

/// Treatment of a read's requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Effort {
    /// Their place in the queue for the window.
    pub(crate) turn: Turn,
    /// The read has failed before: members get the longest deadline.
    pub(crate) is_retry: bool,
    /// It has failed with a fresh map too. Only the wanted pages are read, each by itself, so that a bad page fails no other.
    pub(crate) is_salvage: bool,
    /// The store whose share of the block cache their blocks take while they are loaded.
    pub(crate) store: Option<Store>,
}

impl Effort {
    pub(crate) fn of(user: Option<u32>, handle: FileHandle) -> Self {
        Self { turn: Turn::Of { user, owner: handle.0 }, is_retry: false, is_salvage: false, store: None }
    }
}

/// A page-aligned part of one shard.
#[derive(Clone, Debug)]
struct ShardPart {
    chunk: Arc<ChunkRecord>,
    shard: u8,
    offset: u32,
    length_bytes: u32,
    /// The block of the shard that it lies in.
    block: Range<u32>,
}

impl ShardPart {
    fn key(&self) -> BlockKey {
        BlockKey::new(&self.chunk, self.shard, &self.block)
    }

    /// This part of its whole block; nothing if the block is too short for it.
    fn of(&self, block: &Bytes) -> Option<Bytes> {
        let skip = (self.offset - self.block.start) as usize;
        let end = skip + self.length_bytes as usize;
        (end <= block.len()).then(|| block.slice(skip..end))
    }
}

/// A piece of a wanted range: these bytes of that shard part.
struct Piece {
    part: ShardPart,
    skip: u32,
    length: u32,
}

impl Piece {
    /// Its bytes, out of its part.
    fn cut(&self, part: Option<Bytes>) -> Result<Bytes, Error> {
        part.and_then(|pages| holdfast_chunk::decode(&pages, self.skip, self.length)).ok_or_else(|| {
            let (chunk, shard) = (self.part.chunk.chunk, self.part.shard);
            Error::Unreadable(format!("chunk {chunk}: a part of shard {shard} is missing"))
        })
    }
}

/// Reads chunks of one volume.
pub(crate) struct ChunkReader {
    pub(crate) shell: Arc<Shell>,
    pub(crate) volume: VolumeId,
    pub(crate) cache: BlockCache,
    pub(crate) disk: OnceLock<Disk>,
    /// Only with a disk cache.
    pub(crate) group: OnceLock<Arc<Group>>,
    pub(crate) hedging: Mutex<Hedging>,
    pub(crate) allowance: Mutex<Allowance>,
    pub(crate) outage: Mutex<Outage>,
    pub(crate) store_queues: Mutex<StoreQueues>,
}

impl ChunkReader {
    /// Whether a read that has failed waits for the disks of its ranges. `None` if all are available.
    pub(crate) fn awaits_disks(&self, ranges: &[ChunkRange], deadline: Moment) -> Option<bool> {
        let (disks, now) = self.shell.with(|core, now| {
            let stored = ranges.iter().map(|it| it.chunk.stored());
            let shards = stored.flat_map(|chunk| (0..chunk.slots.len()).map(move |shard| (chunk, shard)));
            let members = shards.filter_map(|(chunk, shard)| core.cluster.members.locate(chunk, shard));
            (Vec::from_iter(members.map(|member| member.disk)), now)
        });
        self.outage.lock().waits(&disks, deadline, now)
    }

    /// Whether a read is to fetch whole blocks. Those of a small file are charged to the allowance.
    fn wants_blocks(&self, ranges: &[ChunkRange], advice: Advice) -> bool {
        if !advice.is_small_file {
            return advice.sequential;
        }
        let pieces: Vec<Piece> = ranges.iter().filter_map(|range| pieces_of(range, false).ok()).flatten().collect();
        self.allowance.lock().earn(pieces.iter().map(|piece| u64::from(piece.part.length_bytes)).sum());
        self.affords(&pieces)
    }

    /// Charges the pieces' absent blocks to the allowance, if it covers them.
    fn affords(&self, pieces: &[Piece]) -> bool {
        let keys: BTreeSet<BlockKey> = pieces.iter().map(|piece| piece.part.key()).collect();
        let absent_bytes = self.cache.absent_bytes(keys.iter());
        self.allowance.lock().spend(absent_bytes)
    }

    /// The bytes of each range, in pieces. Whole blocks are fetched and kept for the next reads if that is advised.
    pub(crate) async fn read(
        &self,
        ranges: &[ChunkRange],
        advice: Advice,
        effort: Effort,
    ) -> Result<Vec<Vec<Bytes>>, Error> {
        let whole_blocks = !effort.is_salvage && self.wants_blocks(ranges, advice);
        let pieces: Vec<Vec<Piece>> = ranges.iter().map(|r| self.pieces(r, whole_blocks)).collect::<Result<_, _>>()?;
        let parts: Vec<&ShardPart> = pieces.iter().flatten().map(|p| &p.part).collect();
        let mut found = self.cached(&parts);
        let hit_bytes: usize = found.iter().flatten().map(Bytes::len).sum();
        let asked_bytes: usize = parts.iter().map(|part| part.length_bytes as usize).sum();
        count_bytes(Layer::Cache, "hit", hit_bytes);
        count_bytes(Layer::Cache, "miss", asked_bytes.saturating_sub(hit_bytes));
        if whole_blocks && found.iter().any(Option::is_none) {
            let loaded = self.load_blocks(&parts, effort).await?;
            // Blocks that this call loaded are used even if they were evicted meanwhile.
            let again = self.cached(&parts).into_iter().zip(&parts);
            found =
                again.map(|(block, part)| block.or_else(|| loaded.get(&part.key()).and_then(|b| part.of(b)))).collect();
        }
        let missing: Vec<usize> = (0..parts.len()).filter(|index| found[*index].is_none()).collect();
        if !missing.is_empty() {
            let wanted: Vec<ShardPart> = missing.iter().map(|index| parts[*index].clone()).collect();
            let loaded = match effort.is_salvage {
                true => Box::pin(self.salvage(&wanted, effort)).await?,
                false => self.load(&wanted, effort).await?,
            };
            for (index, fetched) in missing.into_iter().zip(loaded) {
                found[index] = Some(fetched.bytes);
            }
        }
        if advice.is_scan {
            self.cache.consume(pieces.iter().flatten().map(|piece| (piece.part.key(), piece.length)));
        }
        let mut found = found.into_iter();
        pieces.iter().map(|range| range.iter().map(|piece| piece.cut(found.next().flatten())).collect()).collect()
    }

    /// Loads what is not there into the cache, ahead of readers, unless the link is busy anyway. Failures are left for the readers
    /// to meet.
    pub(crate) async fn prefetch(&self, ranges: &[ChunkRange], effort: Effort) {
        if self.shell.fetches.is_backlogged() || self.shell.peer_fetches.is_backlogged() {
            return;
        }
        let pieces: Vec<Piece> = ranges.iter().filter_map(|r| self.pieces(r, true).ok()).flatten().collect();
        let parts: Vec<&ShardPart> = pieces.iter().map(|piece| &piece.part).collect();
        if let Err(error) = self.load_claimed(&parts, effort).await {
            tracing::debug!(%error, "readahead failed");
        }
    }

    /// The bytes behind a file's first range, if they are worth loading. Small files are packed in the order of their writing, and are often
    /// read so. A block that is here already shows that a neighbour was read.
    pub(crate) fn neighbours(&self, first: &ChunkRange) -> Option<ChunkRange> {
        if first.cacheable != WHOLE_CHUNK {
            return None;
        }
        let length_bytes = NEIGHBOURS_BYTES.min(first.chunk.length_bytes.checked_sub(first.offset)?);
        let behind = ChunkRange { length_bytes, ..first.clone() };
        let pieces = pieces_of(&behind, true).ok()?;
        let looked = self.cache.look(pieces.iter().map(|piece| piece.part.key()));
        let is_wanted = matches!(looked[..], [Looked::Here(_), .., Looked::Absent])
            && self.disk.get().is_none_or(|disk| disk.allows_neighbours(&pieces));
        (is_wanted && self.affords(&pieces)).then_some(behind)
    }

    fn cached(&self, parts: &[&ShardPart]) -> Vec<Option<Bytes>> {
        let looked = self.cache.look(parts.iter().map(|part| part.key()));
        let here = |(looked, part): (Looked<Bytes>, &&ShardPart)| match looked {
            Looked::Here(block) => part.of(&block),
            Looked::Loading | Looked::Absent => None,
        };
        looked.into_iter().zip(parts).map(here).collect()
    }

    /// Makes the parts' whole blocks be in the cache as far as it has room, loading what nobody else loads; answers that.
    async fn load_blocks(&self, parts: &[&ShardPart], effort: Effort) -> Result<BTreeMap<BlockKey, Bytes>, Error> {
        let loaded = self.load_claimed(parts, effort).await?;
        for (part, looked) in parts.iter().zip(self.cache.look(parts.iter().map(|part| part.key()))) {
            if matches!(looked, Looked::Loading) {
                self.cache.wait(&part.key()).await;
            }
        }
        Ok(loaded)
    }

    async fn load_claimed(&self, parts: &[&ShardPart], effort: Effort) -> Result<BTreeMap<BlockKey, Bytes>, Error> {
        let mut blocks = parts.iter().map(|part| (part.key(), whole_block(part))).collect();
        self.add_byproducts(&mut blocks);
        let mut claim =
            self.cache.claim(effort.store, blocks.iter().map(|(key, block)| (*key, block.length_bytes as usize)));
        if claim.keys().is_empty() {
            return Ok(BTreeMap::new());
        }
        let keys = claim.keys().to_vec();
        let wanted: Vec<ShardPart> = keys.iter().filter_map(|key| blocks.get(key)).cloned().collect();
        let mut loaded = BTreeMap::new();
        // Those of one answer together: each keeps its whole body. In the order of their first blocks, not of their addresses.
        let mut bodies: Vec<(Bytes, Vec<(BlockKey, Bytes)>)> = Vec::new();
        for (key, fetched) in keys.into_iter().zip(self.load(&wanted, effort).await?) {
            let at = bodies.iter().position(|(body, _)| body.as_ptr() == fetched.body.as_ptr());
            let at = at.unwrap_or_else(|| {
                bodies.push((fetched.body.clone(), Vec::new()));
                bodies.len() - 1
            });
            bodies[at].1.push((key, fetched.bytes.clone()));
            loaded.insert(key, fetched.bytes);
        }
        for (body, blocks) in bodies {
            claim.fill(body.len(), blocks);
        }
        Ok(loaded)
    }
}

fn whole_block(part: &ShardPart) -> ShardPart {
    ShardPart { offset: part.block.start, length_bytes: part.block.end - part.block.start, ..part.clone() }
}

/// The block around an offset of a shard, cut at the shard's end and to the pages that are cacheable.
fn block_at(range: &ChunkRange, shard: u8, offset: u32) -> Range<u32> {
    let cacheable = holdfast_chunk::locate_in_shard(&range.chunk, &range.cacheable, shard);
    let first = offset - offset % BLOCK_BYTES;
    first.max(cacheable.start)..(first + BLOCK_BYTES).min(cacheable.end)
}

/// Cuts a range at shards and blocks, and widens it to pages (or to blocks).
fn pieces_of(range: &ChunkRange, whole_blocks: bool) -> Result<Vec<Piece>, Error> {
    let end = range.offset.checked_add(range.length_bytes).filter(|end| *end <= range.chunk.length_bytes);
    let end = end.ok_or_else(|| Error::Unreadable(format!("chunk {} is shorter than its file", range.chunk.chunk)))?;
    let pieces = holdfast_chunk::locate(&range.chunk, range.offset..end, BLOCK_BYTES);
    let piece = |holdfast_chunk::Piece { shard, offset, length_bytes, skip_bytes, take_bytes }| {
        let block = block_at(range, shard, offset);
        let part = ShardPart { chunk: Arc::clone(&range.chunk), shard, offset, length_bytes, block };
        let part = if whole_blocks { whole_block(&part) } else { part };
        Piece { skip: offset + skip_bytes - part.offset, length: take_bytes, part }
    };
    Ok(pieces.ok_or_else(|| inconsistent(&range.chunk))?.map(piece).collect())
}

/// The error for a record without shards, or one that the table should have refused.
fn inconsistent(chunk: &ChunkRecord) -> Error {
    let cause = if chunk.is_written_off() { "it is lost, and its loss was accepted" } else { "invalid geometry" };
    Error::Unreadable(format!("chunk {}: {cause}", chunk.chunk))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(offset: u32, length_bytes: u32) -> ChunkRange {
        let (data_shards, parity_shards) = (4, 2);
        let (length_bytes_of_chunk, shard_length_bytes) = (4 << 20, 1 << 20);
        let chunk = ChunkRecord {
            chunk: 1,
            data_shards,
            parity_shards,
            length_bytes: length_bytes_of_chunk,
            shard_length_bytes,
            ..ChunkRecord::default()
        };
        ChunkRange { chunk: Arc::new(chunk), offset, length_bytes, cacheable: WHOLE_CHUNK }
    }

    fn shape(range: &ChunkRange, whole: bool) -> Vec<(u8, u32, u32, u32, u32)> {
        pieces_of(range, whole)
            .unwrap()
            .iter()
            .map(|p| (p.part.shard, p.part.offset, p.part.length_bytes, p.skip, p.length))
            .collect()
    }

    #[test]
    fn a_small_read_fetches_the_pages_it_touches() {
        assert_eq!(shape(&range(4096, 4096), false), [(0, 4096, 4096, 0, 4096)]);
        assert_eq!(shape(&range(4000, 200), false), [(0, 0, 8192, 4000, 200)]);
    }

    #[test]
    fn a_read_is_cut_at_blocks_and_shards() {
        let last = (1 << 20) - 256 * 1024;
        assert_eq!(
            shape(&range((1 << 20) - 100, 200), true),
            [(0, last, BLOCK_BYTES, 256 * 1024 - 100, 100), (1, 0, BLOCK_BYTES, 0, 100)]
        );
    }

    #[test]
    fn blocks_are_cut_to_the_pages_that_are_cacheable() {
        const SHARD: u32 = 1 << 20;
        let cacheable = u64::from(SHARD - 5000)..u64::from(SHARD + 100);
        let range = ChunkRange { cacheable, ..range(SHARD - 100, 200) };
        assert_eq!(shape(&range, true), [(0, SHARD - 8192, 8192, 8092, 100), (1, 0, 4096, 0, 100)]);
    }

    #[test]
    fn a_chunk_whose_geometry_is_impossible_is_not_read() {
        let mut range = range(0, 10);
        Arc::make_mut(&mut range.chunk).shard_length_bytes = 0;
        assert!(matches!(pieces_of(&range, false), Err(Error::Unreadable(_))));
    }

    #[test]
    fn a_part_that_is_missing_or_short_is_an_error_and_no_bytes() {
        let range = range(4000, 200);
        let pieces = pieces_of(&range, false).unwrap();
        let whole = Bytes::from(vec![7; 8192]);
        assert_eq!(pieces[0].cut(Some(whole.clone())), Ok(whole.slice(4000..4200)));
        assert_eq!(pieces[0].cut(Some(whole.slice(..4200))), Ok(whole.slice(4000..4200)));
        for part in [None, Some(Bytes::new()), Some(whole.slice(..4199))] {
            assert!(matches!(pieces[0].cut(part), Err(Error::Unreadable(_))));
        }
        let part = ShardPart { offset: 4096, length_bytes: 4096, ..pieces[0].part.clone() };
        assert_eq!((part.of(&whole), part.of(&whole.slice(..8191))), (Some(whole.slice(4096..)), None));
    }

    /// A map that names more of a chunk than there is: what follows would be shown in the wrong place.
    #[test]
    fn a_range_beyond_its_chunk_is_not_read() {
        for (offset, length_bytes) in [(0, (4 << 20) + 1), (4 << 20, 1), (u32::MAX, 2)] {
            assert!(matches!(pieces_of(&range(offset, length_bytes), false), Err(Error::Unreadable(_))));
        }
        assert!(pieces_of(&range(0, 4 << 20), false).is_ok());
    }
}
