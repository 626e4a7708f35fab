//! A group commit in memory: the records on their way to each segment, and what each changes once it is durable.

use holdfast_common::Buffer;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::index::Location;
use super::record::{self, Body};
use super::segment::{Segment, SegmentKind};
use super::types::{ChunkKey, Done, Outcome, Put, Request, ShardError, ShardKey, ShardMeta, Target, VolumeKey};

/// Most bytes written to a segment by one write.
pub(crate) const LANE_BYTES: usize = 8 << 20;
const _: () = assert!(record::RECORD_BYTES_MAX <= LANE_BYTES as u64);

/// Change of the index that a written record brings once it is durable.
pub(super) enum Change {
    Put { key: ShardKey, meta: Box<ShardMeta>, version: u64, at: Location, replaces: bool },
    Delete { volume: VolumeKey, targets: Vec<Target>, kept_count: u32, version: u64, at: Location },
    MoveShard { key: ShardKey, from: Location, to: Location },
    MoveTombstone { version: u64, to: Location },
}

pub(super) struct Planned {
    pub(super) change: Change,
    /// Number of the request it answers, if any.
    pub(super) request: Option<usize>,
    /// Reason why its record was not written.
    pub(super) failed: Option<ShardError>,
}

/// Records on their way to one segment.
#[derive(Default)]
pub(super) struct Lane {
    pub(super) used: usize,
    /// Planned changes whose records are in the buffer.
    pub(super) pending: Vec<usize>,
}

/// The part of a segment that a batch has written, or tried to write.
pub(super) struct Written {
    pub(super) segment: Arc<Segment>,
    pub(super) range: Range<u64>,
}

/// One group commit.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) planned: Vec<Planned>,
    pub(super) outcomes: Vec<Option<Outcome>>,
    /// Requests that another one of the batch answers too.
    pub(super) twins: Vec<(usize, usize)>,
    pub(super) shards: BTreeMap<ShardKey, usize>,
    pub(super) put_chunks: BTreeSet<ChunkKey>,
    pub(super) deleted_chunks: BTreeSet<ChunkKey>,
    pub(super) small: Lane,
    pub(super) small_buffer: Vec<u8>,
    pub(super) bulk: Lane,
    /// Headers and payloads in turn. A payload is written from the memory in which it arrived.
    pub(super) bulk_pieces: Vec<Bytes>,
    pub(super) touched: Vec<Written>,
    /// There was no space to remove a partial write, so the whole batch is refused.
    pub(super) is_torn: bool,
}

impl Batch {
    pub(super) fn must_end_before(&self, request: &Request) -> bool {
        match request {
            Request::Put(put) => self.deleted_chunks.contains(&put.meta.key.chunk),
            Request::Delete { volume, chunks, shards, .. } => {
                let named = chunks.iter().copied().chain(shards.iter().map(|name| name.chunk));
                named
                    .map(|chunk| ChunkKey { volume: *volume, chunk })
                    .any(|key| self.put_chunks.contains(&key) || self.deleted_chunks.contains(&key))
            }
            Request::SetFloor { .. } | Request::SetAssigned { .. } | Request::DropVolume { .. } => {
                !self.outcomes.is_empty()
            }
        }
    }

    pub(super) fn lane(&mut self, kind: SegmentKind) -> &mut Lane {
        match kind {
            SegmentKind::Small => &mut self.small,
            SegmentKind::Bulk => &mut self.bulk,
        }
    }

    /// Notes what the record just appended to the lane changes.
    pub(super) fn plan(&mut self, kind: SegmentKind, change: Change, request: Option<usize>) {
        let number = self.planned.len();
        self.lane(kind).pending.push(number);
        self.planned.push(Planned { change, request, failed: None });
    }

    pub(super) fn touch(&mut self, segment: &Arc<Segment>, range: Range<u64>) {
        match self.touched.iter_mut().find(|known| known.segment.header.number == segment.header.number) {
            Some(known) => known.range.end = known.range.end.max(range.end),
            None => self.touched.push(Written { segment: segment.clone(), range }),
        }
    }
}

/// Bytes behind a header.
pub(super) enum Payload<'a> {
    None,
    /// From the network: every page is verified before it is written.
    Verified(&'a Put),
    /// From another segment, as it stands there.
    Raw(&'a [u8]),
}

/// A record that compaction carries to another segment.
pub(super) struct Copied {
    pub(super) from: Location,
    pub(super) version: u64,
    pub(super) record_bytes: u64,
    pub(super) body: Body,
    pub(super) payload: Vec<u8>,
}

impl Payload<'_> {
    /// Its bytes, if they may be stored.
    pub(super) fn checked(&self) -> Result<Bytes, ShardError> {
        match self {
            Self::None => Ok(Bytes::new()),
            Self::Raw(bytes) => Ok(Bytes::copy_from_slice(bytes)),
            Self::Verified(Put { meta, payload, .. }) => {
                let verified = meta.key.place().verify(0, payload, &meta.page_checksums);
                verified
                    .map(|()| payload.clone())
                    .map_err(|_| ShardError::Invalid("a page does not match its checksum"))
            }
        }
    }
}

/// `start` followed by zeros, aligned for direct I/O.
pub(super) fn padded(start: &[u8], length_bytes: usize) -> Bytes {
    let mut buffer = Buffer::new(length_bytes);
    buffer[..start.len()].copy_from_slice(start);
    buffer[start.len()..].fill(0);
    buffer.freeze()
}

/// A request of several records is answered by all of them.
pub(super) fn merge(outcome: &mut Option<Outcome>, result: Outcome) {
    *outcome = Some(match (*outcome, result) {
        (None, result) => result,
        (Some(Ok(a)), Ok(b)) => {
            Ok(Done { deleted_count: a.deleted_count + b.deleted_count, kept_count: a.kept_count + b.kept_count })
        }
        (Some(Err(error)), _) | (Some(Ok(_)), Err(error)) => Err(error),
    });
}
