//! Reads of excerpts, which decode their sources as a rewrite does.

use holdfast_chunk::{Fault, TicketKey, Unpacker, frames};
use holdfast_proto::data::{ExcerptSource, ReadShardsRequest, SourceChunk};
use holdfast_proto::meta::ChunkRecord;
use holdfast_proto::storage::Compression;

use super::rewrite::{COMPRESSIONS, source, volume_key};
use super::*;
use crate::excerpts::Excerpts;

type Change = fn(&mut ReadShardsRequest);

/// The excerpt of a range, and the request for all its pages.
fn excerpt_of(chunk: &SourceChunk, range: std::ops::Range<u32>) -> (ChunkRecord, ReadShardsRequest) {
    let record = holdfast_chunk::record(chunk.header.as_ref().unwrap(), chunk.encoding.clone());
    let excerpt = TicketKey::new(&SECRET).excerpt(VOLUME.volume, &record, range, None).unwrap();
    let source = ExcerptSource {
        ticket: excerpt.excerpt.as_ref().unwrap().ticket.clone(),
        sources: chunk.sources.clone(),
        serving_count: chunk.serving_count,
        source_key: chunk.key.clone(),
        key: excerpt.encoding.as_ref().map(|it| volume_key().chunk_key(&it.salt).into_secret()),
    };
    let header = holdfast_chunk::header(VOLUME.volume, &excerpt, 0);
    let ranges = vec![holdfast_chunk::range(&header, 0, 0, excerpt.shard_length_bytes)];
    (excerpt, ReadShardsRequest { ranges, excerpts: vec![source], ..ReadShardsRequest::default() })
}

fn serve(request: &ReadShardsRequest, chunk: &Chunk, missing: &[u32]) -> Vec<Result<Bytes, Fault>> {
    let mut excerpts = Excerpts::plan(request.clone(), &TicketKey::new(&SECRET)).unwrap();
    while !excerpts.has_ended() {
        let reads = excerpts.reads();
        assert!(!reads.is_empty() || excerpts.has_ended(), "it waits for nothing");
        reads.iter().rev().for_each(|read| excerpts.came(read.ticket, answer(&[chunk], read, missing)));
    }
    let (response, body) = excerpts.answer();
    let body = body.concat().into();
    holdfast_chunk::verify(request.ranges.clone(), &response, &body).map(|it| Ok(it?.bytes)).collect()
}

#[test]
fn an_excerpt_has_its_range_and_no_other_byte_with_a_shard_missing() {
    for seed in 0..36 {
        let mut random = Random::new(seed);
        let data = [random.bytes(900).repeat(200), random.bytes(220_001)].concat();
        let (chunk, described) = source(1, &data, COMPRESSIONS[random.index(3)], seed % 2 == 0);
        let (start, most) = (random.index(data.len()), [10, 5000, 200_000][random.index(3)]);
        let end = (start + random.index(most) + 1).min(data.len());
        let (excerpt, mut request) = excerpt_of(&described, start.try_into().unwrap()..end.try_into().unwrap());
        request.ranges.push(ShardRange { length_bytes: 4096, ..request.ranges[0] });
        request.excerpts.push(request.excerpts[0].clone());
        let pages = serve(&request, &chunk, &[random.below(6).try_into().unwrap()]);
        let mut stored = pages[0].clone().unwrap();
        assert_eq!(pages[1], Ok(stored.slice(..4096)));
        assert!(stored.split_off(excerpt.length_bytes as usize).iter().all(|byte| *byte == 0), "seed {seed}");
        if let Some(encoding) = &excerpt.encoding {
            let mut unpacker = Unpacker::new(encoding, Some(&volume_key().chunk_key(&encoding.salt))).unwrap();
            stored = frames(encoding, 0..encoding.plain_bytes)
                .flat_map(|it| unpacker.unpack(&it, stored.split_to(it.stored.len())).unwrap())
                .collect();
        }
        assert!(stored == data[start..end] && excerpt.encoding.is_some() == (seed % 2 == 0), "seed {seed}");
    }
}

#[test]
fn a_read_that_its_ticket_does_not_cover_is_refused() {
    let (chunk, described) = source(1, &[7; 100_000], Compression::None, true);
    let (_, request) = excerpt_of(&described, 5000..6000);
    let changes: [(Change, Status); 8] = [
        (|it| it.ranges[0].volume += 1, Status::Forbidden),
        (|it| it.excerpts[0].ticket.truncate(60), Status::Forbidden),
        (|it| it.ranges[0].offset = 4096, Status::Invalid),
        (|it| it.ranges[0].offset = u32::MAX - 4095, Status::Invalid),
        (|it| it.ranges[0].length_bytes = 8192, Status::Invalid),
        (|it| it.excerpts[0].key = None, Status::Invalid),
        (|it| it.excerpts[0].source_key = None, Status::Corrupt),
        (|it| it.excerpts[0].sources.clear(), Status::NotFound),
    ];
    assert!(serve(&request, &chunk, &[])[0].is_ok());
    for (number, (change, status)) in changes.into_iter().enumerate() {
        let mut changed = request.clone();
        change(&mut changed);
        assert_eq!(serve(&changed, &chunk, &[]), [Err(Fault::Refused(status))], "{number}");
    }
    let unequal = ReadShardsRequest { ranges: Vec::new(), ..request };
    assert!(Excerpts::plan(unequal, &TicketKey::new(&SECRET)).is_err());
}
