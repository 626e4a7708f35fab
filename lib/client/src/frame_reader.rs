//! Reads the data of compressed and encrypted chunks: finds its frames, gets their stored bytes from the [`ChunkReader`], and decodes them.
//!
//! A frame of which a read takes only a part stays decoded in the block cache, within its budget. Such a frame is fetched and decoded
//! once, however many reads share it. Decoded frames never reach a disk.

use crate::Error;
use crate::chunk_reader::{ChunkRange, ChunkReader, Effort};
use crate::core::effects::Advice;
use crate::core::reading::blocks::{BlockKey, Looked};
use crate::core::reading::extent_map::WHOLE_CHUNK;
use crate::runtime::compute;
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use holdfast_chunk::{Frame, UnpackError, Unpacker, VolumeKey, is_consistent, is_verbatim, stored_range};
use holdfast_common::limits::SHARDS_MAX;
use holdfast_metrics::{Layer, count_bytes};
use holdfast_proto::meta::ChunkRecord;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

/// The shard number under which decoded frames are cached.
const DECODED: u8 = u8::MAX;
const _: () = assert!(SHARDS_MAX <= DECODED as usize);

type Decoded = BTreeMap<BlockKey, Bytes>;

/// The part of a range that lies in one frame.
struct Part<'a> {
    range: &'a ChunkRange,
    frame: Frame,
    /// Offsets in the frame's data.
    within: Range<u32>,
}

impl Part<'_> {
    fn key(&self) -> BlockKey {
        key_of(&self.range.chunk, &self.frame)
    }
}

/// The stored bytes that hold a range of a chunk's data.
pub(crate) fn stored(range: &ChunkRange) -> ChunkRange {
    if is_verbatim(&range.chunk) {
        return range.clone();
    }
    stored_at(range, stored_range(&range.chunk, range.offset..range.offset.saturating_add(range.length_bytes)))
}

fn stored_at(range: &ChunkRange, Range { start, end }: Range<u32>) -> ChunkRange {
    let mut cacheable = range.cacheable.clone();
    if cacheable != WHOLE_CHUNK {
        let [from, to] = [cacheable.start, cacheable.end].map(|at| u32::try_from(at).unwrap_or(u32::MAX));
        let frames = stored_range(&range.chunk, from..to);
        cacheable = frames.start.into()..frames.end.into();
    }
    ChunkRange { chunk: Arc::clone(&range.chunk), offset: start, length_bytes: end - start, cacheable }
}

/// The data of each range, in pieces. The future is boxed, so that callers in other crates do not compile the read path again.
pub(crate) fn read<'a>(
    reader: &'a ChunkReader,
    ranges: &'a [ChunkRange],
    advice: Advice,
    effort: Effort,
) -> BoxFuture<'a, Result<Vec<Vec<Bytes>>, Error>> {
    Box::pin(async move {
        if ranges.iter().all(|range| is_verbatim(&range.chunk)) {
            return reader.read(ranges, advice, effort).await;
        }
        Box::pin(Read { reader, advice, effort }.ranges(ranges)).await
    })
}

/// A read that includes encoded chunks.
struct Read<'a> {
    reader: &'a ChunkReader,
    advice: Advice,
    effort: Effort,
}

impl Read<'_> {
    async fn ranges(&self, ranges: &[ChunkRange]) -> Result<Vec<Vec<Bytes>>, Error> {
        let parts: Vec<Vec<Part<'_>>> = ranges.iter().map(parts_of).collect::<Result<_, _>>()?;
        let verbatim: Vec<ChunkRange> = ranges.iter().filter(|range| is_verbatim(&range.chunk)).cloned().collect();
        let distinct = parts.iter().flatten().map(|part| (part.key(), part)).collect();
        let (frames, verbatim) = self.frames(distinct, verbatim).await?;
        if self.advice.sequential {
            self.reader.cache.consume(parts.iter().flatten().map(|it| (it.key(), it.within.end - it.within.start)));
        }
        let mut verbatim = verbatim.into_iter();
        let cut = |part: &Part<'_>| frames[&part.key()].slice(part.within.start as usize..part.within.end as usize);
        let data = ranges.iter().zip(&parts).map(|(range, parts)| match is_verbatim(&range.chunk) {
            true => verbatim.next().unwrap_or_default(),
            false => parts.iter().map(cut).collect(),
        });
        Ok(data.collect())
    }

    /// Gets every wanted frame: from the cache, by loading it, or from another read that is loading it.
    async fn frames(
        &self,
        wanted: BTreeMap<BlockKey, &Part<'_>>,
        verbatim: Vec<ChunkRange>,
    ) -> Result<(Decoded, Vec<Vec<Bytes>>), Error> {
        let cache = &self.reader.cache;
        let is_partial = |part: &Part<'_>| part.within.len() < part.frame.plain.len();
        let mut claim = cache.claim(
            self.effort.store,
            wanted.iter().filter(|(_, it)| is_partial(it)).map(|(key, it)| (*key, it.frame.plain.len())),
        );
        let (mut frames, mut own, mut awaited) = (Decoded::new(), Vec::new(), Vec::new());
        for ((key, part), looked) in wanted.iter().zip(cache.look(wanted.keys().copied())) {
            match looked {
                Looked::Here(data) => {
                    count_bytes(Layer::Cache, "hit", part.within.len());
                    frames.insert(*key, data);
                }
                Looked::Loading if !claim.keys().contains(key) => awaited.push(*part),
                Looked::Loading | Looked::Absent => own.push(*part),
            }
        }
        let verbatim = self.load(&own, verbatim, &mut frames).await?;
        // The claim ends before the wait, or two reads could wait for each other.
        while let Some(key) = claim.keys().last().copied() {
            // A copy, because a frame may keep a whole response in memory.
            claim.fill(key.length_bytes as usize, vec![(key, Bytes::copy_from_slice(&frames[&key]))]);
        }
        let mut abandoned = Vec::new();
        for part in awaited {
            cache.wait(&part.key()).await;
            match cache.look([part.key()].into_iter()).pop() {
                Some(Looked::Here(data)) => _ = frames.insert(part.key(), data),
                _ => abandoned.push(part),
            }
        }
        self.load(&abandoned, Vec::new(), &mut frames).await?;
        Ok((frames, verbatim))
    }

    /// Decodes the frames of sorted parts. Fetches ranges of verbatim chunks in the same requests, and returns their bytes.
    async fn load(
        &self,
        parts: &[&Part<'_>],
        mut ranges: Vec<ChunkRange>,
        frames: &mut Decoded,
    ) -> Result<Vec<Vec<Bytes>>, Error> {
        let (verbatim_count, runs) = (ranges.len(), runs_of(parts));
        ranges.extend(runs.iter().map(|run| run.stored.clone()));
        if ranges.is_empty() {
            return Ok(Vec::new());
        }
        let mut verbatim = self.reader.read(&ranges, self.advice, self.effort).await?;
        let (pieces, shell) = (verbatim.split_off(verbatim_count), &self.reader.shell);
        let key = shell.encryption.as_ref().map(|encryption| encryption.key.clone());
        let plain_bytes = parts.iter().map(|part| part.frame.plain.len()).sum();
        let decoded = compute(&*shell.runtime, plain_bytes, move || decode(&runs, pieces, key.as_ref())).await;
        frames.append(&mut decoded.ok_or_else(|| Error::TimedOut("the mount has shut down".to_owned()))??);
        count_bytes(Layer::Shards, "decoder_output", plain_bytes);
        Ok(verbatim)
    }
}

/// Consecutive frames of a chunk.
struct Run {
    stored: ChunkRange,
    frames: Vec<Frame>,
}

fn runs_of(parts: &[&Part<'_>]) -> Vec<Run> {
    let runs = parts.chunk_by(|a, b| {
        (a.range.chunk.chunk, &a.range.cacheable, a.frame.number + 1)
            == (b.range.chunk.chunk, &b.range.cacheable, b.frame.number)
    });
    let runs = runs.map(|run| Run {
        stored: stored_at(run[0].range, run[0].frame.stored.start..run[run.len() - 1].frame.stored.end),
        frames: run.iter().map(|part| part.frame.clone()).collect(),
    });
    runs.collect()
}

fn decode(runs: &[Run], pieces: Vec<Vec<Bytes>>, key: Option<&VolumeKey>) -> Result<Decoded, Error> {
    let mut decoded = Decoded::new();
    for (run, pieces) in runs.iter().zip(pieces) {
        let (chunk, mut pieces) = (&run.stored.chunk, VecDeque::from(pieces));
        let encoding = chunk.encoding.as_ref().expect("only encoded chunks have frames");
        let key = key.map(|key| key.chunk_key(&encoding.salt));
        let mut unpacker = Unpacker::new(encoding, key.as_ref()).map_err(|error| unreadable(chunk, error))?;
        for frame in &run.frames {
            let data = unpacker.unpack(frame, take(&mut pieces, frame.stored.len()));
            decoded.insert(key_of(chunk, frame), data.map_err(|error| unreadable(chunk, error))?);
        }
    }
    Ok(decoded)
}

/// Removes up to so many bytes from the front. Copies them only if they span several pieces.
fn take(pieces: &mut VecDeque<Bytes>, length_bytes: usize) -> Bytes {
    let mut joined = BytesMut::new();
    while let Some(first) = pieces.front_mut().filter(|_| joined.len() < length_bytes) {
        let part = first.split_to(first.len().min(length_bytes - joined.len()));
        if first.is_empty() {
            pieces.pop_front();
        }
        if part.len() == length_bytes {
            return part;
        }
        joined.reserve(length_bytes - joined.len());
        joined.extend_from_slice(&part);
    }
    joined.freeze()
}

/// Cuts a range at its frames. A verbatim chunk has none.
fn parts_of(range: &ChunkRange) -> Result<Vec<Part<'_>>, Error> {
    let Some(encoding) = range.chunk.encoding.as_ref().filter(|_| !is_verbatim(&range.chunk)) else {
        return Ok(Vec::new());
    };
    let (start, end) = (range.offset, range.offset.saturating_add(range.length_bytes));
    if end > encoding.plain_bytes || !is_consistent(encoding, range.chunk.length_bytes) {
        return Err(unreadable(&range.chunk, UnpackError::Malformed));
    }
    let parts = holdfast_chunk::frames(encoding, start..end).map(|frame| {
        let within = start.saturating_sub(frame.plain.start)..end.min(frame.plain.end) - frame.plain.start;
        Part { range, frame, within }
    });
    Ok(parts.collect())
}

fn key_of(chunk: &ChunkRecord, frame: &Frame) -> BlockKey {
    BlockKey::new(chunk, DECODED, &frame.plain)
}

fn unreadable(chunk: &ChunkRecord, error: UnpackError) -> Error {
    Error::Unreadable(format!("chunk {}: {error}", chunk.chunk))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::storage::Compression;

    #[test]
    fn a_range_beyond_its_chunk_or_an_unknown_encoding_is_not_read() {
        let packed = holdfast_chunk::pack(&[vec![7; 100_000].into()], Compression::Lz4, None);
        let chunk =
            ChunkRecord { encoding: packed.encoding, length_bytes: packed.length_bytes, ..ChunkRecord::default() };
        let mut range = ChunkRange { chunk: Arc::new(chunk), offset: 1, length_bytes: 99_999, cacheable: WHOLE_CHUNK };
        assert_eq!(Vec::from_iter(parts_of(&range).unwrap().into_iter().map(|it| it.within)), [1..65_536, 0..34_464]);
        for offset in [2, u32::MAX] {
            assert!(parts_of(&ChunkRange { offset, ..range.clone() }).is_err());
        }
        Arc::make_mut(&mut range.chunk).encoding.as_mut().unwrap().compression = 99;
        assert!(parts_of(&range).is_err());
    }
}
