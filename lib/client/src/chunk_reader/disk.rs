//! The disk cache, between the block cache and the datanodes.

use super::{ChunkRange, ChunkReader, Effort, Piece, ShardPart, pieces_of};
use crate::disk_cache::Sharing;
use crate::{DiskCache, Error};
use bytes::Bytes;
use futures::future::join_all;
use holdfast_cache::{Pages, ShardKey, Unavailable};
use holdfast_chunk::Verified;
use holdfast_common::limits::PAGE_BYTES;
use holdfast_common::{ChunkId, ClusterId, VolumeId};
use holdfast_metrics::{Layer, count_bytes};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

/// A long read is divided among at most this many threads, with at least this many parts for each.
const FAN_OUT: usize = 4;

/// One volume's use of a disk cache.
pub(crate) struct Disk {
    pub(crate) cache: DiskCache,
    cluster: ClusterId,
    volume: VolumeId,
    /// The latest load needed a datanode.
    has_missed: AtomicBool,
}

/// The sources of a load.
#[derive(Default)]
pub(crate) struct Filled {
    pub(super) hit_bytes: usize,
    pub(super) peer_bytes: usize,
    pub(crate) fetched_bytes: usize,
    /// The reason why what was fetched was not cached.
    pub(crate) failure: Option<Unavailable>,
}

pub(super) type Loaded = (Vec<Verified>, Filled);

impl Filled {
    pub(super) fn include(&mut self, other: &Self) {
        self.hit_bytes += other.hit_bytes;
        self.peer_bytes += other.peer_bytes;
        self.fetched_bytes += other.fetched_bytes;
        self.failure = self.failure.or(other.failure);
    }
}

impl Disk {
    pub(crate) fn new(cache: DiskCache, (cluster, volume): (ClusterId, VolumeId)) -> Self {
        Self { cache, cluster, volume, has_missed: AtomicBool::new(false) }
    }

    fn pages(&self, part: &ShardPart) -> Pages {
        let page = |offset: u32| u16::try_from(offset / PAGE_BYTES).expect("a valid geometry has short shards");
        Pages {
            shard: ShardKey::new(self.cluster, self.volume, ChunkId(part.chunk.chunk), part.chunk.nonce, part.shard),
            numbers: page(part.offset)..page(part.offset + part.length_bytes),
        }
    }

    /// Counts a load of this session's own.
    pub(super) fn count(&self, filled: &Filled) {
        let missed_bytes = filled.peer_bytes + filled.fetched_bytes;
        count_bytes(Layer::DiskCache, "hit", filled.hit_bytes);
        count_bytes(Layer::DiskCache, "miss", missed_bytes);
        self.has_missed.store(missed_bytes > 0, Ordering::Relaxed);
    }

    pub(super) fn contains(&self, part: &ShardPart) -> bool {
        self.cache.contains(&self.pages(part))
    }

    /// Data of other files is fetched from datanodes only for a reader that misses the cache anyway.
    pub(super) fn allows_neighbours(&self, pieces: &[Piece]) -> bool {
        self.has_missed.load(Ordering::Relaxed) || pieces.iter().all(|piece| self.contains(&piece.part))
    }
}

impl ChunkReader {
    /// As [`pieces_of`], but a piece is not widened if that would turn a hit of the disk cache into a miss.
    pub(super) fn pieces(&self, range: &ChunkRange, whole_blocks: bool) -> Result<Vec<Piece>, Error> {
        let mut pieces = pieces_of(range, whole_blocks)?;
        let Some(disk) = self.disk.get().filter(|_| whole_blocks) else { return Ok(pieces) };
        for (piece, mut narrow) in pieces.iter_mut().zip(pieces_of(range, false)?) {
            if !disk.contains(&piece.part) && disk.contains(&narrow.part) {
                narrow.part.block = narrow.part.offset..narrow.part.offset + narrow.part.length_bytes;
                *piece = narrow;
            }
        }
        Ok(pieces)
    }

    /// Whether the disk cache has all of these stored ranges.
    pub(crate) fn has_on_disk(&self, mut ranges: impl Iterator<Item = ChunkRange>) -> bool {
        let Some(disk) = self.disk.get() else { return false };
        ranges.all(|range| pieces_of(&range, false).is_ok_and(|all| all.iter().all(|piece| disk.contains(&piece.part))))
    }

    /// As [`Self::load_through`], but no page is fetched that is cached or being fetched.
    pub(super) async fn load_once(
        &self,
        disk: &Disk,
        sharing: &Sharing,
        parts: &[ShardPart],
        effort: Effort,
    ) -> Result<Loaded, Error> {
        let wanted = Vec::from_iter(parts.iter().map(|part| disk.pages(part)));
        let claim = sharing.claim(&disk.cache.store, &wanted).await;
        let runs = Vec::from_iter(parts.iter().zip(&claim.gaps).map(|(part, gaps)| cut_at(part, gaps)));
        let (loaded, filled) = self.load_through(disk, &runs.concat(), effort).await?;
        let mut loaded = loaded.into_iter();
        let join =
            |runs: &Vec<ShardPart>| match <[Verified; 1]>::try_from(Vec::from_iter(loaded.by_ref().take(runs.len()))) {
                Ok([only]) => only,
                Err(several) => {
                    let bytes = Bytes::from(Vec::from_iter(several.iter().map(|it| &it.bytes[..])).concat());
                    Verified { body: bytes.clone(), bytes }
                }
            };
        Ok((runs.iter().map(join).collect(), filled))
    }

    /// Parts from the disk cache, or else from the datanodes.
    pub(super) async fn load_through(&self, disk: &Disk, parts: &[ShardPart], effort: Effort) -> Result<Loaded, Error> {
        let runtime = &*self.shell.runtime;
        let mut reads = Vec::new();
        for some in parts.chunks(parts.len().div_ceil(FAN_OUT).max(FAN_OUT)) {
            reads.push(disk.cache.read(runtime, some.iter().map(|part| disk.pages(part)).collect()));
        }
        let found = join_all(reads).await.concat();
        let missing: Vec<_> =
            parts.iter().zip(&found).filter(|(_, it)| it.is_none()).map(|(it, _)| it.clone()).collect();
        let hit_bytes = found.iter().flatten().map(Bytes::len).sum();
        let (mut fetched, mut filled) = (Vec::new(), Filled { hit_bytes, ..Filled::default() });
        if !missing.is_empty() {
            filled.fetched_bytes = missing.iter().map(|part| part.length_bytes as usize).sum();
            fetched = self.fetch(&missing, effort).await?;
            let new = missing.iter().zip(&fetched).map(|(part, it)| (disk.pages(part), it.bytes.clone())).collect();
            filled.failure = disk.cache.write(runtime, new).await.err();
        }
        let mut fetched = fetched.into_iter();
        let hits = found.into_iter().map(|hit| hit.map(|bytes| Verified { body: bytes.clone(), bytes }));
        Ok((hits.filter_map(|hit| hit.or_else(|| fetched.next())).collect(), filled))
    }
}

/// Divides a part into runs of pages that are all cached, or all in one of its gaps.
fn cut_at(part: &ShardPart, gaps: &[Range<u16>]) -> Vec<ShardPart> {
    let inner = gaps.iter().flat_map(|gap| [gap.start, gap.end]).map(|page| u32::from(page) * PAGE_BYTES);
    let mut bounds = Vec::from_iter([part.offset].into_iter().chain(inner).chain([part.offset + part.length_bytes]));
    bounds.dedup();
    bounds.windows(2).map(|it| ShardPart { offset: it[0], length_bytes: it[1] - it[0], ..part.clone() }).collect()
}
