//! Claims about orders to rebuild: what is asked of whom, and what comes out, whatever the sources do.

use bytes::Bytes;
use holdfast_common::checksum::ShardPlace;
use holdfast_common::proof::ShardName;
use holdfast_common::{ChunkId, Random};
use holdfast_erasure::{CodeMode, Geometry, encode};
use holdfast_proto::data::{PutShardRequest, ShardData, ShardHeader, ShardRange, ShardSource, Status};
use proptest::prelude::*;

use super::*;
use crate::store::tests::VOLUME;
use crate::store::types::{Done, SessionKey};

/// A chunk with all of its shards.
pub(crate) struct Chunk {
    number: u64,
    geometry: Geometry,
    pub(crate) shards: Vec<Bytes>,
}

impl Chunk {
    pub(crate) fn new(number: u64, mode: &str, length_bytes: u32) -> Self {
        let geometry = Geometry::new(mode.parse::<CodeMode>().unwrap(), length_bytes, 32).unwrap();
        let data = Random::new(number).bytes(usize::try_from(length_bytes).unwrap());
        Self { number, geometry, shards: encode(&geometry, &[data.into()]) }
    }

    pub(crate) fn name(&self, shard: u8) -> ShardName {
        ShardName { chunk: ChunkId(self.number), shard, nonce: Nonce(9) }
    }

    /// A shard's description without checksums.
    pub(crate) fn header(&self, shard: u8) -> ShardHeader {
        ShardHeader {
            volume: VOLUME.volume.0,
            incarnation: VOLUME.incarnation.0,
            chunk: self.number,
            nonce: self.name(shard).nonce.0,
            group: 5,
            epoch: 2,
            shard: shard.into(),
            data_shards: self.geometry.data_shards().into(),
            parity_shards: self.geometry.parity_shards().into(),
            slots: (0..u8::try_from(self.shards.len()).unwrap()).collect(),
            chunk_length_bytes: self.geometry.length_bytes(),
            shard_length_bytes: self.geometry.shard_length_bytes(),
            page_checksums: Bytes::new(),
        }
    }

    /// The request that puts a shard on a disk, and its payload.
    pub(crate) fn put(&self, shard: u8, disk: u64) -> (PutShardRequest, Bytes) {
        let payload = self.shards[usize::from(shard)].clone();
        let place = ShardPlace { volume: VOLUME.volume, chunk: ChunkId(self.number), shard };
        let page_checksums = place.page_checksums(0, &payload).into();
        let header = Some(ShardHeader { page_checksums, ..self.header(shard) });
        (PutShardRequest { disk, header, ..PutShardRequest::default() }, payload)
    }

    pub(crate) fn lost(&self, shard: u8, sources: Vec<ShardSource>) -> LostShard {
        LostShard { header: Some(self.header(shard)), sources, ..LostShard::default() }
    }

    /// The whole of a shard on a disk.
    pub(crate) fn range(&self, shard: u8, disk: u64) -> ShardRange {
        let header = self.header(shard);
        ShardRange {
            disk,
            volume: header.volume,
            incarnation: header.incarnation,
            chunk: header.chunk,
            nonce: header.nonce,
            shard: header.shard,
            offset: 0,
            length_bytes: header.shard_length_bytes,
        }
    }
}

/// Behaviour of a source that is asked.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    Has,
    Says(Status),
    /// A bit of what it gives is flipped.
    Rotten,
    /// It gives a page less.
    Short,
    /// It gives another shard, with right checksums.
    Misplaced,
    Silent,
}

impl Fate {
    const ALL: [Self; 9] = [
        Self::Has,
        Self::Has,
        Self::Says(Status::NotFound),
        Self::Says(Status::Corrupt),
        Self::Says(Status::Busy),
        Self::Rotten,
        Self::Short,
        Self::Misplaced,
        Self::Silent,
    ];

    /// Whether it may have the shard although it did not give it.
    fn may_help_later(self) -> bool {
        matches!(self, Self::Silent | Self::Says(Status::Busy))
    }
}

impl Chunk {
    /// A shard as lost, with sources that have these. A source's disk is its number.
    fn lost_with(&self, shard: u8, sources: &[u8]) -> LostShard {
        let source = |(disk, shard): (u64, &u8)| ShardSource { shard: (*shard).into(), disk, node: 7 };
        self.lost(shard, (0..).zip(sources).map(source).collect())
    }

    fn answer(&self, read: &SourceRead, fate: Fate) -> Option<(ReadShardsResponse, Bytes)> {
        let [asked] = &read.request.ranges[..] else { panic!("{read:?}") };
        let shard = u8::try_from(asked.shard).unwrap();
        let (offset, length_bytes) = (asked.offset, asked.length_bytes);
        assert_eq!(*asked, ShardRange { offset, length_bytes, ..self.range(shard, asked.disk) });
        let count = u8::try_from(self.shards.len()).unwrap();
        let given = if fate == Fate::Misplaced { (shard + 1) % count } else { shard };
        let mut payload = self.shards[usize::from(given)][offset as usize..][..length_bytes as usize].to_vec();
        let place = ShardPlace { volume: VOLUME.volume, chunk: ChunkId(self.number), shard: given };
        let page_checksums = place.page_checksums(offset / PAGE_BYTES, &payload).into();
        match fate {
            Fate::Has | Fate::Misplaced => {}
            Fate::Rotten => payload[100] ^= 4,
            Fate::Short => payload.truncate(payload.len() - 4096),
            Fate::Silent => return None,
            Fate::Says(status) => {
                let data = ShardData { status: status.into(), ..ShardData::default() };
                return Some((ReadShardsResponse { rest_ms: 0, results: vec![data] }, Bytes::new()));
            }
        }
        let length_bytes = u32::try_from(payload.len()).unwrap();
        let data = ShardData { status: Status::Ok.into(), length_bytes, page_checksums, detail: String::new() };
        Some((ReadShardsResponse { rest_ms: 0, results: vec![data] }, payload.into()))
    }
}

fn nothing(_: &ShardKey) -> Result<Option<Nonce>, ShardError> {
    Ok(None)
}

fn order(lost: Vec<LostShard>) -> Order {
    Order::new(VOLUME, lost)
}

/// The reads of the next step, which are all there is to do.
fn reads(order: &mut Order) -> Vec<SourceRead> {
    let read = |work| if let Work::Read(read) = work { read } else { panic!("{work:?}") };
    order.next(nothing).into_iter().map(read).collect()
}

/// Numbers of the shards that are read.
fn shards_of(reads: &[SourceRead]) -> Vec<u32> {
    reads.iter().map(|read| read.request.ranges[0].shard).collect()
}

fn put_of(order: &mut Order) -> Put {
    match order.next(nothing).pop() {
        Some(Work::Came(0, came)) => came.put(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_disk_with_the_shard_itself_is_asked_first_and_alone() {
    let chunk = Chunk::new(5, "4+2", 1 << 20);
    let mut order = order(vec![chunk.lost_with(2, &[2, 2, 0, 1, 3, 4])]);
    for fate in [Fate::Silent, Fate::Has] {
        let asked = reads(&mut order);
        assert_eq!(shards_of(&asked), [2]);
        assert!(reads(&mut order).is_empty(), "it waits");
        order.came(asked[0].ticket, chunk.answer(&asked[0], fate));
    }
    let put = put_of(&mut order);
    assert_eq!(put.payload, chunk.shards[2]);
    assert!(put.purpose == Purpose::Rebuild && put.session == SessionKey::NOBODY && put.meta.check().is_ok());
    assert_eq!(put.meta.key.place().verify(0, &put.payload, &put.meta.page_checksums), Ok(()));
    order.stored(0, Ok(Done::default()));
    assert!(order.has_ended() && order.results() == [Ok(())]);
}

/// The leader names disks that serve before the others.
#[test]
fn a_disk_with_the_shard_itself_is_asked_last_if_it_stands_last() {
    let chunk = Chunk::new(5, "4+2", 1 << 20);
    let mut order = order(vec![chunk.lost_with(2, &[0, 1, 3, 4, 2, 5])]);
    let asked = reads(&mut order);
    assert_eq!(shards_of(&asked), [0, 1, 3, 4]);
    for (read, fate) in asked.iter().zip([Fate::Silent, Fate::Has, Fate::Has, Fate::Has]) {
        assert!(reads(&mut order).is_empty(), "others are under way");
        order.came(read.ticket, chunk.answer(read, fate));
    }
    for (shard, fate) in [(2, Fate::Silent), (5, Fate::Has)] {
        let asked = reads(&mut order);
        assert_eq!(shards_of(&asked), [shard]);
        order.came(asked[0].ticket, chunk.answer(&asked[0], fate));
    }
    assert_eq!(put_of(&mut order).payload, chunk.shards[2]);
}

#[test]
fn as_many_others_are_asked_as_are_needed_and_the_next_for_each_that_fails() {
    let chunk = Chunk::new(5, "4+2", 1 << 20);
    let mut order = order(vec![chunk.lost_with(0, &[5, 3, 3, 1, 2, 4])]);
    let asked = reads(&mut order);
    assert_eq!(shards_of(&asked), [5, 3, 1, 2], "in their order, and none twice");
    order.came(asked[1].ticket, None);
    let second = reads(&mut order);
    assert_eq!(shards_of(&second), [3], "of the other disk that has it");
    order.came(second[0].ticket, chunk.answer(&second[0], Fate::Rotten));
    let third = reads(&mut order);
    assert_eq!(shards_of(&third), [4]);
    for read in [&asked[0], &asked[2], &asked[3], &third[0]] {
        assert!(order.next(nothing).is_empty());
        order.came(read.ticket, chunk.answer(read, Fate::Has));
    }
    assert_eq!(put_of(&mut order).payload, chunk.shards[0]);
}

#[test]
fn shards_that_are_damaged_in_different_pages_rebuild_each_other() {
    let chunk = Chunk::new(5, "2+1", 1_000_000);
    for (bad_pages, is_rebuilt) in [([3, 4], true), ([0, 122], true), ([77, 77], false)] {
        let (mut order, mut reads_count) = (order(vec![chunk.lost_with(0, &[1, 2, 0])]), 0);
        while !order.has_ended() {
            for work in order.next(nothing) {
                match work {
                    Work::Read(read) => {
                        let ShardRange { shard, offset, length_bytes, .. } = read.request.ranges[0];
                        let is_hit = |page: &u32| (offset..offset + length_bytes).contains(&(page * PAGE_BYTES));
                        let is_bad = bad_pages.get(shard as usize).is_some_and(is_hit);
                        let fate = if is_bad { Fate::Says(Status::Corrupt) } else { Fate::Has };
                        order.came(read.ticket, chunk.answer(&read, fate));
                        reads_count += 1;
                    }
                    Work::Came(number, came) => {
                        assert!(came.payload == chunk.shards[0]);
                        order.stored(number, Ok(Done::default()));
                    }
                }
            }
        }
        assert_eq!(order.results(), [if is_rebuilt { Ok(()) } else { Err(ShardError::NotFound) }]);
        assert!(reads_count < 50, "{reads_count} reads");
    }
}

#[test]
fn an_answer_that_was_not_asked_for_or_comes_twice_changes_nothing() {
    let chunk = Chunk::new(5, "2+1", 100_000);
    let mut order = order(vec![chunk.lost_with(0, &[1, 2, 2])]);
    let asked = reads(&mut order);
    for ticket in [asked[1].ticket + 1, 77, u64::MAX] {
        order.came(ticket, chunk.answer(&asked[1], Fate::Has));
    }
    order.came(asked[0].ticket, chunk.answer(&asked[0], Fate::Has));
    order.came(asked[0].ticket, None);
    assert!(order.next(nothing).is_empty(), "the other is still under way");
    order.came(asked[1].ticket, chunk.answer(&asked[1], Fate::Has));
    order.came(asked[1].ticket, chunk.answer(&asked[1], Fate::Has));
    assert_eq!(put_of(&mut order).payload, chunk.shards[0]);
    order.came(asked[1].ticket, chunk.answer(&asked[1], Fate::Has));
    assert!(order.next(nothing).is_empty(), "it is put once");
}

#[test]
fn r1_what_is_here_is_answered_at_once_and_another_attempt_is_a_conflict() {
    let chunk = Chunk::new(5, "2+1", 100_000);
    let here = |said: Result<Option<Nonce>, ShardError>| {
        let mut order = order(vec![chunk.lost_with(0, &[])]);
        assert!(order.next(|_| said).is_empty() && order.has_ended());
        order.results()[0]
    };
    assert_eq!(here(Ok(Some(Nonce(9)))), Ok(()));
    assert_eq!(here(Ok(Some(Nonce(8)))), Err(ShardError::Conflict));
    assert_eq!(here(Err(ShardError::Dropped)), Err(ShardError::Dropped));
    assert_eq!(here(Ok(None)), Err(ShardError::NotFound), "there is no source");
}

#[test]
fn few_shards_are_on_their_way_at_a_time() {
    let chunk = Chunk::new(5, "2+1", 100_000);
    let mut order = order(vec![chunk.lost_with(0, &[0]); 6]);
    let asked = reads(&mut order);
    assert_eq!(asked.len(), SHARDS_IN_FLIGHT_MAX);
    order.came(asked[1].ticket, chunk.answer(&asked[1], Fate::Has));
    assert!(matches!(order.next(nothing)[..], [Work::Came(1, _)]), "until it is durable nothing is begun in its place");
    order.stored(1, Err(ShardError::NoSpace));
    assert_eq!(reads(&mut order).len(), 1);
    order.came(asked[0].ticket, None);
    assert_eq!(reads(&mut order).len(), 1);
    let busy = Err(ShardError::Busy);
    assert_eq!(order.results(), [busy, Err(ShardError::NoSpace), busy, busy, busy, busy]);
    assert!(!order.has_ended());
}

#[test]
fn a_shard_that_makes_no_sense_is_refused_alone() {
    let chunk = Chunk::new(5, "2+1", 100_000);
    let header = |change: fn(&mut ShardHeader)| {
        let mut lost = chunk.lost_with(0, &[0]);
        lost.header.iter_mut().for_each(change);
        lost
    };
    let wrong = [
        LostShard::default(),
        header(|header| header.volume += 1),
        header(|header| header.incarnation += 1),
        header(|header| header.shard = 3),
        header(|header| header.shard_length_bytes += 4096),
        chunk.lost_with(0, &[3]),
        chunk.lost_with(0, &[0; SOURCES_MAX + 1]),
    ];
    let count = wrong.len();
    let mut order = order(wrong.into_iter().chain([chunk.lost_with(0, &[0; SOURCES_MAX])]).collect());
    assert_eq!(reads(&mut order).len(), 1);
    assert!(order.results()[..count].iter().all(|result| matches!(result, Err(ShardError::Invalid(_)))));
}

/// Outcome that a shard's sources allow: shard and fate of each.
fn expected(lost: u8, needed: usize, sources: &[(u8, Fate)]) -> Result<(), ShardError> {
    let has = |shard: u8| sources.contains(&(shard, Fate::Has));
    let others = (0..32).filter(|shard| has(*shard)).count();
    if has(lost) || others >= needed {
        Ok(())
    } else if sources.iter().any(|(shard, fate)| fate.may_help_later() && !has(*shard)) {
        Err(ShardError::Busy)
    } else {
        Err(ShardError::NotFound)
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn a_shard_comes_out_right_whenever_enough_sources_have_theirs(
        k in 1..=6_u32, m in 1..=3_u32, length in 1..=400_000_u32, lost in 0..9_u8,
        sources in proptest::collection::vec((0..9_u8, 0..Fate::ALL.len()), 0..14), seed: u64,
    ) {
        let chunk = Chunk::new(5, &format!("{k}+{m}"), length);
        let count = u8::try_from(chunk.shards.len()).unwrap();
        let (lost, needed) = (lost % count, usize::from(chunk.geometry.data_shards()));
        let sources: Vec<(u8, Fate)> = sources.iter().map(|(shard, fate)| (shard % count, Fate::ALL[*fate])).collect();
        let numbers: Vec<u8> = sources.iter().map(|(shard, _)| *shard).collect();
        let mut order = order(vec![chunk.lost_with(lost, &numbers)]);
        let (mut random, mut under_way) = (Random::new(seed), Vec::new());
        loop {
            for work in order.next(nothing) {
                match work {
                    Work::Read(read) => under_way.push(read),
                    Work::Came(number, came) => {
                        prop_assert!(under_way.is_empty(), "reads that nobody needs");
                        prop_assert_eq!(&came.payload, &chunk.shards[usize::from(lost)]);
                        order.stored(number, Ok(Done::default()));
                    }
                }
            }
            prop_assert!(under_way.len() <= needed);
            if under_way.is_empty() {
                break;
            }
            let read: SourceRead = under_way.swap_remove(random.index(under_way.len()));
            let (_, fate) = sources[usize::try_from(read.request.ranges[0].disk).unwrap()];
            order.came(read.ticket, chunk.answer(&read, fate));
        }
        prop_assert!(order.has_ended());
        prop_assert_eq!(order.results()[0], expected(lost, needed, &sources));
    }
}
