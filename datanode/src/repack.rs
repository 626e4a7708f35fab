//! Decisions on an order to make a chunk out of parts of others (R10, decision 18): what is read where, which bytes go where, and which
//! disk gets which shard. Pure, as [`crate::rebuild`] is, which gets the parts.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_common::NodeId;
use holdfast_common::checksum::crc32c;
use holdfast_common::proof::Claim;
use holdfast_erasure::Geometry;
use holdfast_proto::data::{
    Cut, InlinePart, LostShard, Proof, PutShardRequest, PutShardResponse, ReadShardsResponse, RepackRequest,
    RepackResponse, RepackedPart, ShardSource, Status,
};
use holdfast_transport::Refusal;

use crate::protocol::{Denied, Judge, invalid, said};
use crate::rebuild::{self, Order, SourceRead};
use crate::store::types::{Done, ShardError, ShardMeta};
use crate::store::units::to_usize;

/// Most parts of one order.
const PARTS_MAX: usize = 4096;
/// Parts of one order on their way at the same time. Most are some pages.
const PARTS_AT_ONCE: usize = 32;

/// A shard of the new chunk, for its disk.
#[derive(Clone, Debug, PartialEq)]
pub struct ShardPut {
    /// Number in the chunk; names it among the puts of its order.
    pub shard: u8,
    /// The disk's node.
    pub node: NodeId,
    /// The request to that node.
    pub request: PutShardRequest,
    /// Body of the request.
    pub payload: Bytes,
}

/// A thing to do for an order.
#[derive(Debug)]
pub(crate) enum Work {
    /// [`Repack::came`] wants to know what became of it.
    Read(SourceRead),
    /// [`Repack::stored`] wants to know what became of it.
    Put(Box<ShardPut>),
}

/// An order to repack chunks, under way.
pub(crate) struct Repack {
    /// Of the new chunk's first shard, without checksums.
    meta: ShardMeta,
    geometry: Geometry,
    /// A disk for each shard.
    members: Vec<ShardSource>,
    proof: Option<Proof>,
    /// The parts, on their way.
    order: Order,
    /// Chunk of each part, and where its bytes go.
    cuts: Vec<(u64, Vec<Cut>)>,
    inline_parts: Vec<InlinePart>,
    /// The new chunk's data; empty before the order's turn has come.
    data: Vec<u8>,
    /// Shards that are not durable yet; `None` until all parts have come.
    putting: Option<BTreeSet<u8>>,
    failure: Option<Denied>,
    unreadable: BTreeSet<u64>,
}

/// The answer to an order that is not carried out.
pub(crate) fn denial(denied: Denied) -> RepackResponse {
    let (status, detail) = said::<()>(&Err(denied));
    RepackResponse { status, detail, ..RepackResponse::default() }
}

impl Repack {
    /// Plans an order that is proven (R30).
    pub(crate) fn plan(request: RepackRequest, judge: &Judge) -> Result<Result<Self, Denied>, Refusal> {
        if request.parts.len().max(request.inline_parts.len()) > PARTS_MAX {
            return Err(Refusal::Malformed("too many parts in one repack request"));
        }
        Ok(Self::begin(request, judge))
    }

    fn begin(request: RepackRequest, judge: &Judge) -> Result<Self, Denied> {
        let RepackRequest { header, members, parts, inline_parts, proof, .. } = request;
        let meta = ShardMeta::without_pages(header.unwrap_or_default()).map_err(invalid)?;
        let geometry = meta.geometry().map_err(invalid)?;
        let chunk = meta.key.chunk;
        judge.check(&chunk.volume, Claim::Repack(chunk.chunk, meta.nonce), proof.clone())?;
        if members.len() != geometry.shards_count() {
            return Err(invalid("each shard of the new chunk needs a disk"));
        }
        if !inline_parts.iter().all(|part| is_sound(part, geometry.length_bytes())) {
            return Err(invalid("inline data is damaged or lies outside the new chunk"));
        }
        let mut shards = Vec::with_capacity(parts.len());
        let mut cuts = Vec::with_capacity(parts.len());
        for RepackedPart { shard, cuts: of_part } in parts {
            let shard = shard.unwrap_or_default();
            if !of_part.iter().all(|cut| is_inside(cut, &shard, geometry.length_bytes())) {
                return Err(invalid("a range lies outside its part or outside the new chunk"));
            }
            cuts.push((shard.header.as_ref().map_or(0, |header| header.chunk), of_part));
            shards.push(shard);
        }
        Ok(Self {
            order: Order::at_once(chunk.volume, shards, PARTS_AT_ONCE),
            meta,
            geometry,
            members,
            proof,
            cuts,
            inline_parts,
            data: Vec::new(),
            putting: None,
            failure: None,
            unreadable: BTreeSet::new(),
        })
    }

    /// Things to do now; none if it has ended, or waits for things that were handed out.
    pub(crate) fn next(&mut self) -> Vec<Work> {
        let mut work = Vec::new();
        if self.putting.is_some() {
            return work;
        }
        self.data.resize(to_usize(self.geometry.length_bytes().into()), 0);
        loop {
            let parts = self.order.next(|_| Ok(None));
            if parts.is_empty() {
                break;
            }
            for part in parts {
                match part {
                    rebuild::Work::Read(read) => work.push(Work::Read(read)),
                    rebuild::Work::Came(number, came) => {
                        self.fill(number, &came.payload);
                        self.order.stored(number, Ok(Done::default()));
                    }
                }
            }
        }
        if self.order.has_ended() {
            work.extend(self.put().into_iter().map(|put| Work::Put(Box::new(put))));
        }
        work
    }

    /// The answer to a read, or `None` if none came in time. A second one changes nothing.
    pub(crate) fn came(&mut self, ticket: u64, answer: Option<(ReadShardsResponse, Bytes)>) {
        self.order.came(ticket, answer);
    }

    /// The answer to a put, or `None` if none came in time. A second one changes nothing.
    pub(crate) fn stored(&mut self, shard: u8, answer: Option<&PutShardResponse>) {
        if !self.putting.as_mut().is_some_and(|putting| putting.remove(&shard)) {
            return;
        }
        let failure = match answer {
            Some(answer) if answer.status == i32::from(Status::Ok) => return,
            // The number of a status that this version does not know is no reason to give up for good.
            Some(answer) => Denied(Status::try_from(answer.status).unwrap_or(Status::Busy), answer.detail.clone()),
            None => Denied(Status::Busy, format!("the disk for shard {shard} is not responding")),
        };
        self.failure.get_or_insert(failure);
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.putting.as_ref().is_some_and(BTreeSet::is_empty)
    }

    /// The answer to the order as it stands.
    pub(crate) fn answer(&self) -> RepackResponse {
        let result = match &self.failure {
            Some(denied) => Err(denied.clone()),
            None if self.has_ended() => Ok(()),
            None => Err(ShardError::Busy.into()),
        };
        let (status, detail) = said(&result);
        let unreadable = self.unreadable.iter().copied().collect();
        RepackResponse { status, detail, unreadable, inline_count: self.inline_parts.len() as u64 }
    }

    fn fill(&mut self, number: usize, payload: &Bytes) {
        for Cut { offset, length_bytes, chunk_offset } in &self.cuts[number].1 {
            let data = holdfast_chunk::decode(payload, *offset, *length_bytes).expect("cuts are inside their parts");
            self.data[to_usize((*chunk_offset).into())..][..data.len()].copy_from_slice(&data);
        }
    }

    /// The new chunk's shards, if all its parts have come.
    fn put(&mut self) -> Vec<ShardPut> {
        self.putting = Some(BTreeSet::new());
        for (result, (chunk, _)) in self.order.results().iter().zip(&self.cuts) {
            let Err(error) = result else { continue };
            self.failure.get_or_insert_with(|| (*error).into());
            if *error != ShardError::Busy {
                self.unreadable.insert(*chunk);
            }
        }
        if self.failure.is_some() {
            return Vec::new();
        }
        for InlinePart { data, chunk_offset, .. } in &self.inline_parts {
            self.data[to_usize((*chunk_offset).into())..][..data.len()].copy_from_slice(data);
        }
        let shards =
            holdfast_chunk::encode(self.meta.to_wire(), &self.geometry, &[std::mem::take(&mut self.data).into()]);
        self.putting = Some((0u8..).take(self.members.len()).collect());
        let puts = (0u8..).zip(shards).zip(&self.members).map(|((shard, (header, payload)), member)| {
            let (header, proof) = (Some(header), self.proof.clone());
            let request = PutShardRequest { disk: member.disk, header, session: 0, proof };
            ShardPut { shard, node: NodeId(member.node), request, payload }
        });
        puts.collect()
    }
}

/// Whether a cut takes bytes of its part, and puts them into the new chunk.
fn is_inside(cut: &Cut, part: &LostShard, chunk_length_bytes: u32) -> bool {
    let part_bytes = match part.length_bytes {
        0 => part.header.as_ref().map_or(0, |header| header.shard_length_bytes),
        length_bytes => length_bytes,
    };
    let is_in = |offset: u32, end: u32| offset.checked_add(cut.length_bytes).is_some_and(|reached| reached <= end);
    is_in(cut.offset, part_bytes) && is_in(cut.chunk_offset, chunk_length_bytes)
}

/// Whether inline data is as it was sent, and goes into the new chunk.
fn is_sound(part: &InlinePart, chunk_length_bytes: u32) -> bool {
    let end = u64::from(part.chunk_offset) + part.data.len() as u64;
    end <= chunk_length_bytes.into() && crc32c(&part.data) == part.checksum
}

#[cfg(test)]
mod tests;
