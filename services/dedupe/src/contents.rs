//! Reads a batch of blocks with one vectored read for each chunk.

use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_client::Error;
use holdfast_common::ChunkId;
use std::collections::BTreeMap;
use std::ops::Range;

use crate::Volume;
use crate::blocks::{Address, Piece};

const CHUNKS_AT_ONCE: usize = 16;
/// Gaps up to this size are read too. Otherwise small files would fetch and decode the same pages again.
const GAP_BYTES_MAX: u32 = 4096;

/// The reason why a block was not read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Missing {
    Freed,
    Unreadable,
}

/// By chunk and offset.
pub(crate) struct Contents(BTreeMap<(u64, u32), Result<Bytes, Missing>>);

impl Contents {
    pub(crate) async fn read(volume: &impl Volume, addresses: &[Address]) -> Result<Self, Error> {
        let mut contents = BTreeMap::new();
        for wanted in ranges_by_chunk(addresses).chunks(CHUNKS_AT_ONCE) {
            let reads = Vec::from_iter(wanted.iter().map(|(chunk, ranges)| Self::read_chunk(volume, *chunk, ranges)));
            contents.extend(try_join_all(reads).await?.into_iter().flat_map(|it| it.0));
        }
        Ok(Self(contents))
    }

    async fn read_chunk(volume: &impl Volume, chunk: u64, ranges: &[Range<u32>]) -> Result<Self, Error> {
        let results = match volume.read(ChunkId(chunk), ranges).await {
            Ok(Some(read)) => read.iter().map(|pieces| Ok(pieces.concat().into())).collect(),
            Ok(None) => vec![Err(Missing::Freed); ranges.len()],
            Err(Error::Unreadable(_)) => vec![Err(Missing::Unreadable); ranges.len()],
            Err(error) => return Err(error),
        };
        Ok(Self(ranges.iter().map(|range| (chunk, range.start)).zip(results).collect()))
    }

    pub(crate) fn read_bytes(&self) -> u32 {
        self.0.values().flatten().map(Bytes::len).sum::<usize>().try_into().expect("a batch has a few MiB")
    }

    /// The data of an address that was asked for.
    pub(crate) fn get(&self, address: Address) -> Result<Bytes, Missing> {
        let pieces = address.pieces().map(|piece| self.piece(piece)).collect::<Result<Vec<_>, _>>()?;
        Ok(if let [only] = &pieces[..] { only.clone() } else { pieces.concat().into() })
    }

    fn piece(&self, piece: Piece) -> Result<Bytes, Missing> {
        let ((_, start), data) =
            self.0.range((piece.chunk, 0)..=(piece.chunk, piece.offset)).next_back().expect("it was asked for");
        Ok(data.clone()?.slice((piece.offset - start) as usize..(piece.end() - start) as usize))
    }
}

fn ranges_by_chunk(addresses: &[Address]) -> Vec<(u64, Vec<Range<u32>>)> {
    let mut pieces: Vec<_> = addresses.iter().flat_map(|address| address.pieces()).collect();
    pieces.sort();
    let mut all = BTreeMap::<_, Vec<Range<u32>>>::new();
    for piece in pieces {
        let ranges = all.entry(piece.chunk).or_default();
        match ranges.last_mut() {
            Some(last) if piece.offset <= last.end + GAP_BYTES_MAX => last.end = last.end.max(piece.end()),
            _ => ranges.push(piece.offset..piece.end()),
        }
    }
    all.into_iter().collect()
}
