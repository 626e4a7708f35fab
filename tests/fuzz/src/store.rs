//! A datanode's disk (`docs/internals/formats/shard-store.md`), of which a segment or the checkpoint is damaged when it starts.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use holdfast_common::checksum::{crc32c, crc32c_append};
use holdfast_common::proof::{Claim, ClusterSecret};
use holdfast_common::{ChunkId, DiskId, Incarnation, NodeId, Nonce, Random, VolumeId};
use holdfast_datanode::{
    ChunkKey, DataRequest, DataResponse, DatanodeOptions, ShardKey, SteppedDatanode, StoreOptions, VolumeKey,
};
use holdfast_proto::data::{
    DeleteShardsRequest, Proof, PutShardRequest, ReadShardsRequest, ShardHeader, ShardRange, Status,
};
use holdfast_storage::{Directory, SimulatedDisk};

use crate::damage::{Image, put_checksum, word};
use crate::input::Input;
use crate::requests::request;

const SECRET: ClusterSecret = ClusterSecret([5; 32]);
const DISK: DiskId = DiskId(7);
const VOLUME: VolumeKey = VolumeKey { volume: VolumeId(3), incarnation: Incarnation(1) };
const NOW: Duration = Duration::from_secs(5);
/// Shards of the image by chunk: some in a segment of small ones, some in one of larger ones.
const SHARDS: [(u64, u32); 6] = [(1, 4096), (2, 8192), (3, 65536), (4, 4096), (5, 69632), (6, 4096)];
const DELETED: u64 = 4;
/// The least chunk, and the length, of a shard that is put after the start.
const LATER: (u64, u32) = (9, 4096);
/// Steps of upkeep in which a small disk comes to rest.
const UPKEEP_STEPS_MAX: u32 = 1000;

static SEGMENTS: LazyLock<Image> = LazyLock::new(|| image(drop, |name| name.ends_with(".seg")));
static CHECKPOINT: LazyLock<Image> = LazyLock::new(|| image(|node| node.shut_down(NOW), |name| name == "checkpoint"));
static INCREMENTAL: LazyLock<Image> = LazyLock::new(|| image(write_shard_log, |name| name.starts_with("checkpoint")));

/// Damages a segment of a disk without a checkpoint; see [`Image::damaged`].
pub(crate) fn run_segments(bytes: &[u8]) {
    run(&SEGMENTS, bytes);
}

/// Damages a checkpoint of each kind.
pub(crate) fn run_checkpoint(bytes: &[u8]) {
    run(&CHECKPOINT, bytes);
    run(&INCREMENTAL, bytes);
}

/// Leaves a log whose second batch removes a shard and adds one.
fn write_shard_log(mut node: SteppedDatanode) {
    (20..28).for_each(|chunk| assert_eq!(put(&mut node, (chunk, 4096)), Status::Ok));
    while node.maintain(NOW, true) {}
    delete(&mut node, 20);
    assert_eq!(put(&mut node, (28, 4096)), Status::Ok);
    while node.maintain(NOW, true) {}
    assert_eq!(node.shortcuts(DISK).0, 1, "the log was not continued");
}

/// Makes the checkpoint accept a forged log, whose length and checksum it holds.
fn accept_log(disk: &SimulatedDisk, log: &[u8]) {
    let (path, at) = ("disk/checkpoint", 44);
    let mut bytes = disk.bytes(path);
    bytes[at..at + 8].copy_from_slice(&(log.len() as u64).to_le_bytes());
    put_checksum(&mut bytes, at + 8, crc32c(log));
    mend(path, &mut bytes);
    disk.damage(path, &bytes);
}

fn image(end: fn(SteppedDatanode), is_target: fn(&str) -> bool) -> Image {
    let disk = SimulatedDisk::default();
    disk.make_directory("disk").expect("the disk is empty");
    disk.make_directory("memory").expect("the disk is empty");
    disk.sync_names().expect("no fault was planned");
    let shards = disk.directory("disk").expect("just made");
    SteppedDatanode::format(&*shards).expect("no fault was planned");
    let mut node = open(&disk).expect("the disk is empty");
    for shard in SHARDS {
        assert_eq!(put(&mut node, shard), Status::Ok);
    }
    delete(&mut node, DELETED);
    end(node);
    let of_kind = |name: &String| is_target(name);
    let mut files: Vec<String> = shards.list().expect("no fault was planned").into_iter().filter(of_kind).collect();
    files.sort();
    files.iter_mut().for_each(|file| file.insert_str(0, "disk/"));
    Image::new(disk, files)
}

fn open(disk: &SimulatedDisk) -> Result<SteppedDatanode, String> {
    let store = StoreOptions {
        small_segment_bytes_min: 136 << 10,
        small_segment_bytes_max: 136 << 10,
        bulk_segment_bytes: 5 << 20,
        checkpoint_records: 5,
        ..StoreOptions::default()
    };
    let options = DatanodeOptions { node: NodeId(5), secret: SECRET, store, scrub_period: Duration::ZERO };
    let directory = |name| disk.root().directory(name).expect("directories are not damaged");
    let disks: Vec<(DiskId, Arc<dyn Directory>)> = vec![(DISK, directory("disk"))];
    let opened = SteppedDatanode::open(options, disks, &directory("memory"), NOW);
    // A person reads the error.
    opened.map_err(|error| error.to_string()).inspect_err(|error| assert!(!error.is_empty()))
}

/// The content of a shard follows from its chunk.
fn payload(chunk: u64, length_bytes: u32) -> Bytes {
    Random::new(chunk).bytes(usize::try_from(length_bytes).unwrap_or(0)).into()
}

/// The first shard of a chunk; there are no others.
fn key(chunk: u64) -> ShardKey {
    ShardKey { chunk: ChunkKey { volume: VOLUME, chunk: ChunkId(chunk) }, shard: 0 }
}

fn put(node: &mut SteppedDatanode, (chunk, length_bytes): (u64, u32)) -> Status {
    let payload = payload(chunk, length_bytes);
    let header = ShardHeader {
        volume: VOLUME.volume.0,
        incarnation: VOLUME.incarnation.0,
        chunk,
        nonce: chunk,
        group: 1,
        epoch: 1,
        shard: 0,
        data_shards: 1,
        parity_shards: 1,
        slots: vec![0, 1].into(),
        chunk_length_bytes: length_bytes,
        shard_length_bytes: length_bytes,
        page_checksums: key(chunk).place().page_checksums(0, &payload).into(),
    };
    let request = PutShardRequest { disk: DISK.0, header: Some(header), session: 0, proof: None };
    match node.handle(NOW, DataRequest::Put(request, payload)) {
        DataResponse::Put(response) => response.status(),
        other => panic!("{other:?} answers a put"),
    }
}

fn delete(node: &mut SteppedDatanode, chunk: u64) {
    let mac = SECRET.prove(VOLUME.volume, VOLUME.incarnation, Claim::DeleteChunks(&[ChunkId(chunk)]));
    let request = DeleteShardsRequest {
        disk: DISK.0,
        volume: VOLUME.volume.0,
        incarnation: VOLUME.incarnation.0,
        chunks: vec![chunk],
        proof: Some(Proof { mac: mac.to_vec().into(), ..Proof::default() }),
        ..DeleteShardsRequest::default()
    };
    let response = node.handle(NOW, DataRequest::Delete(request));
    assert!(matches!(response, DataResponse::Delete(response) if response.status() == Status::Ok));
}

/// Reads a shard whole. Whatever is damaged, it never has other bytes than were put.
fn read(node: &mut SteppedDatanode, key: ShardKey, nonce: Nonce, length_bytes: u32) -> Status {
    let chunk = key.chunk.chunk.0;
    let range = ShardRange {
        disk: DISK.0,
        volume: key.chunk.volume.volume.0,
        incarnation: key.chunk.volume.incarnation.0,
        chunk,
        nonce: nonce.0,
        shard: key.shard.into(),
        offset: 0,
        length_bytes,
    };
    let response =
        node.handle(NOW, DataRequest::Read(ReadShardsRequest { ranges: vec![range], ..ReadShardsRequest::default() }));
    let DataResponse::Read(response, body) = response else { return Status::Invalid };
    let status = response.results.first().map_or(Status::Invalid, |result| result.status());
    if status == Status::Ok {
        assert!(body.concat() == payload(chunk, length_bytes), "chunk {chunk} has bytes that were never put");
    }
    status
}

/// Requests of somebody who does not know the secret: what was there stays, over a restart too.
pub(crate) fn run_requests(bytes: &[u8]) {
    let disk = SEGMENTS.disk.fork();
    let mut node = open(&disk).expect("nothing is damaged");
    let mut input = Input::new(bytes);
    while !input.is_empty() {
        node.handle(NOW, request(&mut input));
    }
    let rests = (0..UPKEEP_STEPS_MAX).any(|_| !node.maintain(NOW, true));
    assert!(rests, "upkeep does not end");
    drop(node);
    disk.lose_unsynced();
    let mut node = open(&disk).expect("nothing is damaged");
    for (chunk, length_bytes) in SHARDS.into_iter().filter(|(chunk, _)| *chunk != DELETED) {
        assert_eq!(read(&mut node, key(chunk), Nonce(chunk), length_bytes), Status::Ok, "chunk {chunk} is gone");
    }
}

fn damaged(image: &Image, bytes: &[u8]) -> SimulatedDisk {
    let mut forged_log = None;
    let (disk, _) = image.damaged(Input::new(bytes), |file, bytes| match file.contains("checkpoint-") {
        true => forged_log = Some(bytes.to_vec()),
        false => mend(file, bytes),
    });
    if let Some(log) = forged_log {
        accept_log(&disk, &log);
    }
    disk
}

fn run(image: &Image, bytes: &[u8]) {
    let disk = damaged(image, bytes);
    let Ok(mut node) = open(&disk) else { return };
    let shards = node.shards(DISK);
    for held in &shards {
        read(&mut node, held.key, held.nonce, held.length_bytes);
    }
    // A forged file may name any chunk.
    let (mut chunk, length_bytes) = LATER;
    while shards.iter().any(|held| held.key.chunk == key(chunk).chunk) {
        chunk += 1;
    }
    assert_eq!(put(&mut node, (chunk, length_bytes)), Status::Ok, "a disk that was taken takes no more");
    assert_eq!(read(&mut node, key(chunk), Nonce(chunk), length_bytes), Status::Ok);
    let rests = (0..UPKEEP_STEPS_MAX).any(|_| !node.maintain(NOW, true));
    assert!(rests, "upkeep does not end");
    drop(node);
    disk.lose_unsynced();
    let mut node = open(&disk).expect("a disk that was taken and written to is whole");
    assert_eq!(read(&mut node, key(chunk), Nonce(chunk), length_bytes), Status::Ok, "what was durable is gone");
}

/// Makes the checksums of headers right, but not those of the shards' pages.
fn mend(file: &str, bytes: &mut [u8]) {
    if !file.ends_with(".seg") {
        if let Some(end) = bytes.len().checked_sub(4) {
            let checksum = crc32c(&bytes[..end]);
            put_checksum(bytes, end, checksum);
        }
        return;
    }
    for at in [0, 4096] {
        if let Some(header) = bytes.get(at..at + 508) {
            let checksum = crc32c(header);
            put_checksum(bytes, at + 508, checksum);
        }
    }
    (8192..bytes.len()).step_by(512).for_each(|at| mend_record(bytes, at));
}

fn mend_record(bytes: &mut [u8], at: usize) {
    if !bytes[at..].starts_with(b"HFrc") {
        return;
    }
    // Disk, segment, generation, offset.
    let place = [&bytes[24..32], &bytes[12..16], &bytes[16..24], &(at as u64).to_le_bytes()].concat();
    if let Some(header) = bytes.get(at..at + word(bytes, at + 12)).filter(|header| header.len() >= 120) {
        let checksum = crc32c_append(crc32c_append(crc32c(&place), &header[..116]), &header[120..]);
        put_checksum(bytes, at + 116, checksum);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forged_log_is_loaded() {
        let disk = damaged(&INCREMENTAL, include_bytes!("../corpus/checkpoint/log-renamed-shard"));
        assert!(open(&disk).unwrap().shards(DISK).iter().any(|held| held.key == key(99)));
    }
}
