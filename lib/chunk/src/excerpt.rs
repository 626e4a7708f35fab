//! Excerpts: parts of chunks that a restricted client reads without access to the rest (decision 12).
//!
//! An excerpt looks like a chunk with one data shard, so the client caches it like any other. It is stored nowhere. A datanode
//! computes its pages from the chunk that its ticket names.

use std::ops::Range;

use bytes::Bytes;
use holdfast_common::VolumeId;
use holdfast_common::limits::PAGE_BYTES;
use holdfast_common::proof::ClusterSecret;
use holdfast_proto::Wire;
use holdfast_proto::data::SourceNode;
use holdfast_proto::meta::{ChunkRecord, Excerpt, Inline, Ticket};
use holdfast_proto::storage::{Encoding, Secret};

use crate::frames::{PLAIN_FRAME_BYTES, TAG_BYTES};
use crate::packing::{encrypt, split};
use crate::{ChunkKey, SALT_BYTES, Seal, VolumeKey, frames, open_inline, seal_inline, stored_range};

/// Most ranges of excerpts in one request.
pub const EXCERPTS_MAX: usize = 256;
/// A read of excerpts has this multiple of the time that each source gets, so that a silent source can be reconstructed.
pub const EXCERPT_TIME_FACTOR: u32 = 3;
/// Set in the id of every excerpt, and of no stored chunk.
const EXCERPT_BIT: u64 = 1 << 63;

/// Seals what a metanode tells a datanode through a client, which can neither read nor alter it.
pub struct TicketKey {
    tickets: VolumeKey,
    nodes: VolumeKey,
}

impl TicketKey {
    /// The same on all nodes of a cluster.
    #[must_use]
    pub fn new(secret: &ClusterSecret) -> Self {
        let key = |bytes: &[u8]| VolumeKey::new(Secret { key: Bytes::copy_from_slice(bytes) }).expect("32 bytes");
        let derived = |label: &[u8]| key(&key(&secret.0).expand(label, &[]));
        Self { tickets: derived(b"holdfast ticket key 1"), nodes: derived(b"holdfast address key 1") }
    }

    /// The record of a chunk that has only this range of another's data. Equal arguments give an equal record, so caches stay valid.
    ///
    /// `None` for inline data that is damaged, or sealed with another key than `key`.
    #[must_use]
    pub fn excerpt(
        &self,
        volume: VolumeId,
        record: &ChunkRecord,
        range: Range<u32>,
        key: Option<&VolumeKey>,
    ) -> Option<ChunkRecord> {
        let length_bytes = range.end - range.start;
        let ticket = Ticket { volume: volume.0, chunk: Some(record.clone()), offset: range.start, length_bytes };
        let encoded = ticket.encode_to_vec();
        let salt = salt_of(&self.tickets, &encoded);
        let excerpt = shape(&ticket, salt);
        if let Some(inline) = &record.inline {
            let data = open_inline(inline, key)?;
            let data = data.slice_ref(data.get(range.start as usize..range.end as usize)?);
            let inline = if inline.is_sealed { seal_inline(&data, key?, salt) } else { Inline::of(data) };
            return Some(ChunkRecord {
                chunk: excerpt.chunk,
                length_bytes,
                inline: Some(inline),
                ..Default::default()
            });
        }
        let ChunkRecord { group, data_shards, parity_shards, shard_length_bytes, .. } = *record;
        let slots = record.slots.clone();
        let source = ChunkRecord { group, data_shards, parity_shards, shard_length_bytes, slots, ..Default::default() };
        // Exact lengths of compressed frames would say something about the data of others.
        let stored = stored_range(record, range);
        let stored_offset = stored.start - stored.start % PAGE_BYTES;
        let origin = Excerpt {
            ticket: seal_inline(&encoded, &self.tickets, salt).data,
            source: Some(Box::new(source)),
            salt: record.encoding.as_ref().map(|it| it.salt.clone()).unwrap_or_default(),
            stored_offset,
            stored_bytes: stored.end.next_multiple_of(PAGE_BYTES) - stored_offset,
        };
        Some(ChunkRecord { excerpt: Some(Box::new(origin)), ..excerpt })
    }

    /// The contents of a ticket, and the record of its excerpt. `None` if this cluster has not issued it.
    #[must_use]
    pub fn open(&self, sealed: &Bytes) -> Option<(Ticket, ChunkRecord)> {
        let ticket = open(&self.tickets, sealed)?;
        let excerpt = shape(&ticket, *sealed.last_chunk()?);
        Some((ticket, excerpt))
    }

    /// A node's address, in the form in which a datanode accepts it from a client.
    #[must_use]
    pub fn seal_node(&self, node: &SourceNode) -> Bytes {
        let encoded = node.encode_to_vec();
        seal_inline(&encoded, &self.nodes, salt_of(&self.nodes, &encoded)).data
    }

    /// The inverse of [`Self::seal_node`].
    #[must_use]
    pub fn open_node(&self, sealed: &Bytes) -> Option<SourceNode> {
        open(&self.nodes, sealed)
    }
}

/// Different messages get different salts, and so different keys.
fn salt_of(key: &VolumeKey, message: &[u8]) -> [u8; SALT_BYTES] {
    *key.expand(b"holdfast salt 1", message).first_chunk().expect("a key is longer than a salt")
}

fn open<T: Wire>(key: &VolumeKey, sealed: &Bytes) -> Option<T> {
    T::decode(&open_inline(&Inline { is_sealed: true, ..Inline::of(sealed.clone()) }, Some(key))?).ok()
}

/// The identity and geometry of a ticket's excerpt. It is never compressed. It is encrypted if its source is, since it may reach a disk cache.
fn shape(ticket: &Ticket, salt: [u8; SALT_BYTES]) -> ChunkRecord {
    let plain_bytes = ticket.length_bytes;
    let is_encrypted = ticket.chunk.iter().flat_map(|it| &it.encoding).any(|it| !it.salt.is_empty());
    let encoding = Encoding { plain_bytes, salt: Bytes::copy_from_slice(&salt), ..Encoding::default() };
    let length_bytes = plain_bytes + if is_encrypted { plain_bytes.div_ceil(PLAIN_FRAME_BYTES) * TAG_BYTES } else { 0 };
    let halves = salt.as_chunks().0;
    ChunkRecord {
        chunk: u64::from_le_bytes(halves[0]) | EXCERPT_BIT,
        nonce: u64::from_le_bytes(halves[1]),
        length_bytes,
        data_shards: 1,
        shard_length_bytes: length_bytes.next_multiple_of(PAGE_BYTES),
        encoding: is_encrypted.then(|| Box::new(encoding)),
        ..ChunkRecord::default()
    }
}

/// Pages of an excerpt that a datanode computes.
#[derive(Debug)]
pub struct ExcerptPages {
    /// The part of the excerpt's data that they need.
    pub plain: Range<u32>,
    /// The seal and number of the first frame, if the excerpt is encrypted.
    sealing: Option<(Seal, u32)>,
    /// Stored bytes of that part before the first page.
    skip_bytes: u32,
    length_bytes: u32,
}

impl ExcerptPages {
    /// `None` unless these are whole pages of the excerpt, and an encrypted one has a key.
    #[must_use]
    pub fn new(excerpt: &ChunkRecord, offset: u32, length_bytes: u32, key: Option<ChunkKey>) -> Option<Self> {
        let is_paged = offset.is_multiple_of(PAGE_BYTES) && length_bytes.is_multiple_of(PAGE_BYTES) && length_bytes > 0;
        let end = offset.checked_add(length_bytes).filter(|end| is_paged && *end <= excerpt.shard_length_bytes)?;
        let Some(encoding) = &excerpt.encoding else {
            return Some(Self {
                plain: offset..end.min(excerpt.length_bytes),
                sealing: None,
                skip_bytes: 0,
                length_bytes,
            });
        };
        let mut frames = frames(encoding, 0..encoding.plain_bytes).skip_while(|it| it.stored.end <= offset);
        let first = frames.next()?;
        let plain_end = frames.take_while(|it| it.stored.start < end).last().map_or(first.plain.end, |it| it.plain.end);
        let seal = Seal { key: key?, salt: encoding.salt[..].try_into().ok()?, nonce: encoding.nonce };
        Some(Self {
            plain: first.plain.start..plain_end,
            sealing: Some((seal, first.number)),
            skip_bytes: offset - first.stored.start,
            length_bytes,
        })
    }

    /// The pages, given the data of [`Self::plain`].
    #[must_use]
    pub fn encode(&self, mut data: Vec<u8>) -> Bytes {
        if let Some((seal, first_number)) = &self.sealing {
            data = encrypt(&split(&[data.into()], PLAIN_FRAME_BYTES), seal, *first_number).into();
        }
        data.resize((self.skip_bytes + self.length_bytes) as usize, 0);
        Bytes::from(data).slice(self.skip_bytes as usize..)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pack;
    use holdfast_common::Random;
    use holdfast_proto::storage::Compression;

    const VOLUME: VolumeId = VolumeId(7);

    fn tickets() -> TicketKey {
        TicketKey::new(&ClusterSecret([5; 32]))
    }

    fn volume_key() -> VolumeKey {
        VolumeKey::new(Secret { key: vec![1; 32].into() }).unwrap()
    }

    fn record(data: &[u8], is_encrypted: bool) -> ChunkRecord {
        let seal = is_encrypted.then(|| volume_key().seal([2; SALT_BYTES]));
        let packed = pack(&[Bytes::copy_from_slice(data)], Compression::Lz4, seal.as_ref());
        let (encoding, length_bytes) = (packed.encoding, packed.length_bytes);
        ChunkRecord { chunk: 3, nonce: u64::from_le_bytes(*b"thenonce"), encoding, length_bytes, ..Default::default() }
    }

    #[test]
    fn a_ticket_hides_the_nonce_and_opens_only_unaltered_in_its_cluster() {
        let source = record(&[0; 100], false);
        let excerpt = tickets().excerpt(VOLUME, &source, 10..30, None).unwrap();
        assert!(!excerpt.encode_to_vec().windows(8).any(|it| it == b"thenonce"));
        let sealed = excerpt.excerpt.clone().unwrap().ticket;
        let ticket = Ticket { volume: VOLUME.0, chunk: Some(source), offset: 10, length_bytes: 20 };
        assert_eq!(tickets().open(&sealed), Some((ticket, ChunkRecord { excerpt: None, ..excerpt })));
        assert_eq!(TicketKey::new(&ClusterSecret([6; 32])).open(&sealed), None);
        assert_eq!(tickets().open_node(&sealed), None);
        for at in 0..sealed.len() {
            let mut altered = sealed.to_vec();
            altered[at] ^= 1;
            assert_eq!([altered.into(), sealed.slice(..at)].map(|it| tickets().open(&it)), [None, None]);
        }
    }

    #[test]
    fn an_excerpt_keeps_its_identity_and_shares_it_with_no_other() {
        let source = record(&[0; 100], true);
        let id = |source: &ChunkRecord, range| tickets().excerpt(VOLUME, source, range, None).unwrap().chunk;
        let others = [id(&source, 0..11), id(&source, 1..11), id(&ChunkRecord { nonce: 1, ..source.clone() }, 0..10)];
        assert_eq!(id(&source, 0..10), id(&source, 0..10));
        assert!(!others.contains(&id(&source, 0..10)));
    }

    #[test]
    fn the_pages_of_an_excerpt_are_those_of_a_chunk_with_its_data() {
        for seed in 0..60 {
            let mut random = Random::new(seed);
            let length = [1, 4080, 4096, 16_384, 16_385, 70_001][random.index(6)];
            let (data, is_encrypted) = (random.bytes(length as usize), seed % 2 == 0);
            let excerpt = tickets().excerpt(VOLUME, &record(&data, is_encrypted), 0..length, None).unwrap();
            let seal = excerpt.encoding.as_ref().map(|it| volume_key().seal(it.salt[..].try_into().unwrap()));
            let packed = pack(&[data.clone().into()], Compression::Inherit, seal.as_ref());
            assert_eq!((&packed.encoding, packed.length_bytes), (&excerpt.encoding, excerpt.length_bytes));
            let mut shard = packed.pieces.concat();
            shard.resize(crate::geometry(&excerpt).unwrap().shard_length_bytes() as usize, 0);
            let start = random.index(shard.len() / 4096) * 4096;
            let count = (random.index((shard.len() - start) / 4096) + 1) * 4096;
            let [offset, length_bytes] = [start, count].map(|it| u32::try_from(it).unwrap());
            let pages = ExcerptPages::new(&excerpt, offset, length_bytes, seal.map(|it| it.key)).unwrap();
            let plain = data[pages.plain.start as usize..pages.plain.end as usize].to_vec();
            assert!(pages.encode(plain) == shard[start..][..count], "seed {seed}");
        }
    }

    #[test]
    fn inline_data_is_cut_and_stays_sealed() {
        let key = volume_key();
        for inline in [Inline::of("old new".into()), seal_inline(b"old new", &key, [2; SALT_BYTES])] {
            let source = ChunkRecord { length_bytes: 7, inline: Some(inline.clone()), ..ChunkRecord::default() };
            let cut = tickets().excerpt(VOLUME, &source, 4..7, Some(&key)).unwrap().inline.unwrap();
            assert_eq!((open_inline(&cut, Some(&key)).unwrap(), cut.is_sealed), ("new".into(), inline.is_sealed));
            assert_eq!(tickets().excerpt(VOLUME, &source, 4..7, None).is_none(), inline.is_sealed);
        }
    }
}
