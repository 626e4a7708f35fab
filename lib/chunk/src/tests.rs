//! The pipeline from end to end, against disks that lose and damage shards.

use bytes::Bytes;
use holdfast_common::limits::{CHUNK_BYTES_MAX, PAGE_BYTES};
use holdfast_common::{Random, VolumeId};
use holdfast_erasure::{CodeMode, Geometry};
use holdfast_proto::data::{ReadShardsResponse, ShardData, ShardHeader, ShardRange, Status};
use holdfast_proto::meta::ChunkRecord;
use proptest::prelude::*;

use super::*;

const VOLUME: VolumeId = VolumeId(3);

fn record(k: u32, m: u32, length_bytes: u32) -> ChunkRecord {
    let geometry = Geometry::new(CodeMode::new(k, m).unwrap(), length_bytes, 32).unwrap();
    ChunkRecord {
        chunk: 7,
        nonce: 9,
        length_bytes,
        data_shards: geometry.data_shards().into(),
        parity_shards: m,
        shard_length_bytes: geometry.shard_length_bytes(),
        ..ChunkRecord::default()
    }
}

fn below(random: &mut Random, bound: u32) -> u32 {
    u32::try_from(random.below(bound.into())).unwrap()
}

/// How a disk answers a read.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Disk {
    Healthy,
    Says(i32),
    FlipsBit,
    DropsPage,
    /// It returns the next shard, with that shard's checksums.
    Misplaces,
}

const FAILURES: [Disk; 6] = [
    Disk::Says(Status::NotFound as i32),
    Disk::Says(Status::Busy as i32),
    Disk::Says(999),
    Disk::FlipsBit,
    Disk::DropsPage,
    Disk::Misplaces,
];

/// An encoded chunk, with each shard on a disk of its own.
struct Stored {
    record: ChunkRecord,
    data: Bytes,
    shards: Vec<(ShardHeader, Bytes)>,
    disks: Vec<Disk>,
}

impl Stored {
    fn new(record: ChunkRecord, random: &mut Random) -> Self {
        let data = Bytes::from(random.bytes(record.length_bytes as usize));
        let cut = random.index(data.len());
        let pieces = [data.slice(..cut), data.slice(cut..)];
        let shards: Vec<_> = encode(header(VOLUME, &record, 0), &geometry(&record).unwrap(), &pieces).collect();
        Self { record, data, disks: vec![Disk::Healthy; shards.len()], shards }
    }

    fn range(&self, shard: u8, offset: u32, length_bytes: u32) -> ShardRange {
        range(&header(VOLUME, &self.record, shard.into()), 0, offset, length_bytes)
    }

    fn answer(&self, range: &ShardRange, body: &mut Vec<u8>) -> ShardData {
        let disk = self.disks[range.shard as usize];
        if let Disk::Says(status) = disk {
            return ShardData { status, ..ShardData::default() };
        }
        let shard = range.shard as usize + usize::from(disk == Disk::Misplaces);
        let (header, payload) = &self.shards[shard % self.shards.len()];
        let length_bytes = range.length_bytes - if disk == Disk::DropsPage { PAGE_BYTES } else { 0 };
        let (start, end) = (range.offset as usize, (range.offset + length_bytes) as usize);
        body.extend_from_slice(&payload[start..end]);
        if disk == Disk::FlipsBit {
            *body.last_mut().unwrap() ^= 1;
        }
        let page_checksums = header.page_checksums.slice(start / 1024..end / 1024);
        ShardData { status: Status::Ok.into(), length_bytes, page_checksums, detail: String::new() }
    }

    /// Reads ranges in one request.
    fn fetch(&self, ranges: &[ShardRange]) -> Vec<Result<Verified, Fault>> {
        let mut body = Vec::new();
        let results = ranges.iter().map(|range| self.answer(range, &mut body)).collect();
        verify(ranges.iter().copied(), &ReadShardsResponse { rest_ms: 0, results }, &body.into()).collect()
    }

    fn recovery(&self, wanted: u8, own: OwnShard, sources: &[u8]) -> Recovery<()> {
        Recovery::new(geometry(&self.record).unwrap(), wanted, own, sources.iter().map(|shard| (*shard, ())))
    }

    /// Recovers a piece in rounds. Returns the shards of each round as well.
    fn recover(&self, piece: Piece, own: OwnShard, sources: &[u8]) -> (Result<Verified, TooFewShards>, Vec<Vec<u8>>) {
        let (mut recovery, mut rounds) = (self.recovery(piece.shard, own, sources), Vec::new());
        loop {
            let reads = match recovery.next_reads() {
                Ok(reads) if reads.is_empty() => return (Ok(recovery.pages().unwrap()), rounds),
                Ok(reads) => reads,
                Err(error) => return (Err(error), rounds),
            };
            assert!(recovery.pages().is_none());
            rounds.push(reads.iter().map(|(_, shard, ())| *shard).collect());
            for (index, ..) in reads {
                let range = |shard| self.range(shard, piece.offset, piece.length_bytes);
                recovery.answered(index, |shard| self.fetch(&[range(shard)]).remove(0));
            }
        }
    }

    fn read(&self, start: u32, end: u32, own: OwnShard, sources: &[u8]) -> Result<Vec<u8>, TooFewShards> {
        let pieces: Vec<Piece> = locate(&self.record, start..end, 16 * PAGE_BYTES).unwrap().collect();
        let ranges: Vec<_> = pieces.iter().map(|p| self.range(p.shard, p.offset, p.length_bytes)).collect();
        let mut data = Vec::new();
        for (piece, fetched) in pieces.into_iter().zip(self.fetch(&ranges)) {
            assert_eq!(fetched.is_ok(), self.disks[usize::from(piece.shard)] == Disk::Healthy);
            let pages = fetched.or_else(|_| self.recover(piece, own, sources).0)?;
            data.extend_from_slice(&decode(&pages.bytes, piece.skip_bytes, piece.take_bytes).unwrap());
        }
        Ok(data)
    }
}

#[test]
fn any_range_reads_back_with_m_failed_shards_and_no_wrong_byte_with_more() {
    for seed in 0..200 {
        let random = &mut Random::new(seed);
        let (k, m) = (1 + below(random, 6), 1 + below(random, 3));
        let length = 1 + below(random, if seed % 4 == 0 { 9000 } else { 400_000 });
        let mut stored = Stored::new(record(k, m, length), random);
        let mut sources: Vec<u8> = (0..).take(stored.shards.len()).collect();
        sources.sort_by_cached_key(|_| random.bits());
        for shard in &sources[..m as usize] {
            stored.disks[usize::from(*shard)] = FAILURES[random.index(FAILURES.len())];
        }
        let last_straw = usize::from(sources[m as usize]);
        sources.sort_by_cached_key(|_| random.bits());
        let own = if random.chance(50) { OwnShard::Copied } else { OwnShard::Suspect };
        let (a, b) = (below(random, length), below(random, length));
        let (start, end) = (a.min(b), a.max(b) + 1);
        let data = stored.data.slice(start as usize..end as usize);
        assert!(stored.read(start, end, own, &sources) == Ok(data.to_vec()), "seed {seed}");

        stored.disks[last_straw] = FAILURES[random.index(FAILURES.len())];
        let mut pieces = locate(&stored.record, start..end, CHUNK_BYTES_MAX).unwrap();
        let is_intact = pieces.all(|piece| stored.disks[usize::from(piece.shard)] == Disk::Healthy);
        assert!(stored.read(start, end, own, &sources).ok() == is_intact.then(|| data.to_vec()), "seed {seed}");
    }
}

#[test]
fn the_own_shard_is_copied_alone_unless_it_is_suspect() {
    let mut stored = Stored::new(record(2, 2, 100_000), &mut Random::new(1));
    let piece = locate(&stored.record, 0..1, PAGE_BYTES).unwrap().next().unwrap();
    let rounds = |stored: &Stored, own| {
        let (result, rounds) = stored.recover(piece, own, &[1, 2, 3, 0]);
        (result.map(|pages| assert_eq!(pages.bytes, stored.data[..4096])), rounds)
    };
    assert_eq!(rounds(&stored, OwnShard::Copied), (Ok(()), vec![vec![1, 2]]));
    stored.disks[1..3].fill(Disk::FlipsBit);
    assert_eq!(rounds(&stored, OwnShard::Copied), (Ok(()), vec![vec![1, 2], vec![3], vec![0]]));
    assert_eq!(rounds(&stored, OwnShard::Suspect), (Ok(()), vec![vec![1, 2], vec![3, 0]]));
    for (disk, is_transient) in FAILURES.into_iter().zip([false, true, true, false, false, false]) {
        stored.disks[3] = disk;
        assert_eq!(rounds(&stored, OwnShard::Copied).0, Ok(()));
        assert_eq!(rounds(&stored, OwnShard::Suspect).0, Err(TooFewShards { read_count: 1, is_transient }));
    }
}

#[test]
fn a_healthy_read_shares_the_memory_of_the_response_and_a_short_body_is_damage() {
    let stored = Stored::new(record(1, 2, 8192), &mut Random::new(1));
    let (range, mut body) = (stored.range(0, 0, 8192), Vec::new());
    let response = ReadShardsResponse { rest_ms: 0, results: vec![stored.answer(&range, &mut body)] };
    let body = Bytes::from(body);
    let pages = verify([range], &response, &body).next().unwrap().unwrap();
    assert_eq!(decode(&pages.bytes, 100, 200).unwrap().as_ptr(), body[100..].as_ptr());
    assert_eq!(decode(&pages.bytes, 8000, 193), None);
    assert_eq!(verify([range], &response, &body.slice(..8191)).next().unwrap().err(), Some(Fault::Damaged));
}

#[test]
fn an_aligned_page_is_read_from_one_shard() {
    let record = record(4, 2, (4 << 20) - 100);
    for page in 0..1024 {
        let pieces: Vec<_> = locate(&record, page * 4096..(page + 1) * 4096, CHUNK_BYTES_MAX).unwrap().collect();
        assert_eq!(pieces.len(), 1, "page {page}");
        assert_eq!((pieces[0].length_bytes, pieces[0].skip_bytes), (4096, 0));
    }
}

#[test]
fn a_range_is_cut_at_blocks_and_shards() {
    let record = record(4, 2, 4 << 20);
    let block = 256 << 10;
    let pieces: Vec<_> = locate(&record, (1 << 20) - block - 100..(1 << 20) + 200, block)
        .unwrap()
        .map(|piece| (piece.shard, piece.offset, piece.length_bytes, piece.skip_bytes, piece.take_bytes))
        .collect();
    let last = (1 << 20) - block;
    assert_eq!(pieces, [(0, last - 4096, 4096, 3996, 100), (0, last, block, 0, block), (1, 0, 4096, 0, 200)]);
}

proptest! {
    #[test]
    fn pieces_cover_their_range_once_in_order_and_in_whole_pages(
        k in 1..=16_u32, length in 1..=CHUNK_BYTES_MAX, a in 0..=CHUNK_BYTES_MAX, b in 0..=CHUNK_BYTES_MAX + 9,
        blocks in 0..100_u32,
    ) {
        let record = record(k, 2, length);
        let g = geometry(&record).unwrap();
        let mut at = a.min(b);
        let end = a.max(b).min(length);
        let block = if blocks == 0 { g.shard_length_bytes() } else { blocks * PAGE_BYTES };
        for piece in locate(&record, a.min(b)..a.max(b), block).unwrap() {
            prop_assert_eq!(piece.offset / block, (piece.offset + piece.length_bytes - 1) / block);
            prop_assert_eq!(u32::from(piece.shard) * g.shard_length_bytes() + piece.offset + piece.skip_bytes, at);
            prop_assert!(piece.take_bytes > 0 && piece.skip_bytes < PAGE_BYTES);
            prop_assert!(piece.offset % PAGE_BYTES == 0 && piece.length_bytes % PAGE_BYTES == 0);
            let surplus = piece.length_bytes - piece.skip_bytes - piece.take_bytes;
            prop_assert!(surplus < PAGE_BYTES);
            prop_assert!(piece.offset + piece.length_bytes <= g.shard_length_bytes());
            prop_assert!(piece.shard < g.data_shards());
            at += piece.take_bytes;
        }
        prop_assert_eq!(at, end.max(a.min(b)));
    }
}
