//! A datanode under requests of a stranger, who knows its protocol and what it holds, but not the cluster's secret.

use bytes::Bytes;
use holdfast_common::checksum::ShardPlace;
use holdfast_common::{ChunkId, VolumeId};
use holdfast_datanode::DataRequest;
use holdfast_proto::data::{
    DeleteShardsRequest, DiskReservation, DropVolumeRequest, ListShardsRequest, ProbeRequest, Proof, PutShardRequest,
    ReadShardsRequest, ReserveSpaceRequest, SetFloorRequest, ShardHeader, ShardName, ShardRange,
};

use crate::input::Input;

/// A request with numbers of what is there, and others.
pub(crate) fn request(input: &mut Input<'_>) -> DataRequest {
    let (disk, volume, incarnation) = (input.pick(&[7, 7, 7, 8]), input.pick(&[3, 3, 3, 4]), 1);
    match input.byte() % 10 {
        0 => DataRequest::Read(ReadShardsRequest {
            ranges: input.list(4, |input| range(input, disk, volume)),
            ..ReadShardsRequest::default()
        }),
        1 => DataRequest::Delete(DeleteShardsRequest {
            table_incarnation: 0,
            disk,
            volume,
            incarnation,
            chunks: input.list(3, Input::number),
            proof: proof(input),
            shards: input.list(3, name),
            looked_up: input.number(),
        }),
        2 => DataRequest::SetFloor(SetFloorRequest {
            store: 0,
            volume,
            incarnation,
            floor: input.number(),
            proof: proof(input),
        }),
        3 => DataRequest::DropVolume(DropVolumeRequest { volume, incarnation, proof: proof(input) }),
        4 => DataRequest::List(ListShardsRequest {
            disk,
            volume,
            incarnation,
            after_chunk: input.number(),
            max_count: input.number32(),
        }),
        5 => DataRequest::Reserve(ReserveSpaceRequest {
            volume,
            session: input.number(),
            lease_ms: input.number32(),
            disks: input.list(3, |input| DiskReservation { disk, wanted_bytes: input.number() }),
        }),
        6 => DataRequest::Probe(ProbeRequest {}),
        _ => put(input, disk, volume),
    }
}

fn proof(input: &mut Input<'_>) -> Option<Proof> {
    let mac = Bytes::copy_from_slice(input.take(4));
    input.is_set().then(|| Proof { issuer: String::new(), mac })
}

fn name(input: &mut Input<'_>) -> ShardName {
    ShardName { chunk: input.number(), shard: input.number32(), nonce: input.number() }
}

fn range(input: &mut Input<'_>, disk: u64, volume: u64) -> ShardRange {
    let chunk = input.number();
    ShardRange {
        disk,
        volume,
        incarnation: 1,
        chunk,
        nonce: if input.is_set() { chunk } else { input.number() },
        shard: u32::from(input.byte() % 4),
        offset: input.number32(),
        length_bytes: input.number32(),
    }
}

/// A shard of one page or two, whose checksums are mostly right.
fn put(input: &mut Input<'_>, disk: u64, volume: u64) -> DataRequest {
    let payload = vec![input.byte(); 4096 * (1 + usize::from(input.byte() % 2))];
    let (chunk, shard) = (input.number(), input.byte() % 4);
    let place = ShardPlace { volume: VolumeId(volume), chunk: ChunkId(chunk), shard };
    let length_bytes = u32::try_from(payload.len()).unwrap_or(0);
    let right = ShardHeader {
        volume,
        incarnation: 1,
        chunk,
        nonce: input.number(),
        group: 1,
        epoch: 1,
        shard: shard.into(),
        data_shards: 1,
        parity_shards: 3,
        slots: Bytes::from_static(&[0, 1, 2, 3]),
        chunk_length_bytes: length_bytes,
        shard_length_bytes: length_bytes,
        page_checksums: place.page_checksums(0, &payload).into(),
    };
    let header = if input.is_set() {
        right
    } else {
        ShardHeader {
            incarnation: input.number(),
            group: input.number(),
            epoch: input.number(),
            data_shards: input.number32(),
            parity_shards: input.number32(),
            slots: Bytes::copy_from_slice(input.take(4)),
            chunk_length_bytes: input.number32(),
            shard_length_bytes: input.number32(),
            ..right
        }
    };
    let request = PutShardRequest { disk, header: Some(header), session: input.number(), proof: None };
    DataRequest::Put(request, payload.into())
}
