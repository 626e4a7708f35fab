//! A full disk of sparse segments with a generated index: its memory, its checkpoints, and its start after a crash at the worst time.

mod metered;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use holdfast_common::checksum::ShardPlace;
use holdfast_common::proof::{Claim, ClusterSecret};
use holdfast_common::{ChunkId, DiskId, Incarnation, NodeId, VolumeId};
use holdfast_datanode::{DataRequest, DataResponse, DatanodeOptions, SteppedDatanode, StoreOptions, VolumeKey};
use holdfast_proto::data::{DeleteShardsRequest, Proof, PutShardRequest, ShardHeader, Status};
use holdfast_storage::{Directory, SimulatedDisk};

pub(super) use self::metered::Metered;
use self::metered::heap_bytes;
use super::report::{Context, Method, Row};
use crate::rpc::cpu_time;

const SECRET: ClusterSecret = ClusterSecret([1; 32]);
const VOLUME: VolumeKey = VolumeKey { volume: VolumeId(1), incarnation: Incarnation(1) };
const NOW: Duration = Duration::ZERO;
const SHARDS_PER_TB: f64 = 1e12 / 1_048_576.0;
/// At 4+2, one of 240 disks has a shard of one chunk in this many.
const CHUNK_STEP: u64 = 40;
/// Shards after which a store writes a checkpoint.
const ROUND_SHARDS: u64 = 2048;
const SEEK_S: f64 = 0.005;
const BYTES_PER_S: f64 = 200e6;

/// A node with disk 1.
pub(super) fn open(disk: &Arc<Metered>, is_rotating: bool) -> Result<SteppedDatanode> {
    let store = StoreOptions { is_rotating, ..StoreOptions::default() };
    let options = DatanodeOptions { node: NodeId(1), secret: SECRET, store, scrub_period: Duration::ZERO };
    let disk: Arc<dyn Directory> = disk.clone();
    Ok(SteppedDatanode::open(options, vec![(DiskId(1), disk)], &SimulatedDisk::default().root(), NOW)?)
}

/// Stores shard 0 of a chunk of volume 1, with nonce 1.
pub(super) fn put(node: &mut SteppedDatanode, chunk: u64, length_bytes: u32) -> Result<()> {
    let payload = Bytes::from(vec![7; length_bytes as usize]);
    let place = ShardPlace { volume: VOLUME.volume, chunk: ChunkId(chunk), shard: 0 };
    let header = ShardHeader {
        volume: 1,
        incarnation: 1,
        chunk,
        nonce: 1,
        group: 1,
        epoch: 1,
        shard: 0,
        data_shards: 4,
        parity_shards: 2,
        slots: Bytes::from_static(&[0, 1, 2, 3, 4, 5]),
        chunk_length_bytes: 4 * length_bytes,
        shard_length_bytes: length_bytes,
        page_checksums: place.page_checksums(0, &payload).into(),
    };
    let request = PutShardRequest { disk: 1, header: Some(header), ..PutShardRequest::default() };
    let answer = node.handle(NOW, DataRequest::Put(request, payload));
    ensure!(matches!(&answer, DataResponse::Put(put) if put.status() == Status::Ok), "{answer:?}");
    Ok(())
}

fn delete(node: &mut SteppedDatanode, chunks: Vec<u64>) -> Result<()> {
    let ids: Vec<ChunkId> = chunks.iter().copied().map(ChunkId).collect();
    let mac = SECRET.prove(VOLUME.volume, VOLUME.incarnation, Claim::DeleteChunks(&ids));
    let proof = Some(Proof { mac: mac.to_vec().into(), ..Proof::default() });
    let request = DeleteShardsRequest { disk: 1, volume: 1, incarnation: 1, chunks, proof, ..Default::default() };
    let answer = node.handle(NOW, DataRequest::Delete(request));
    ensure!(matches!(&answer, DataResponse::Delete(it) if it.status() == Status::Ok), "{answer:?}");
    Ok(())
}

fn chunks_of(round: u64) -> Vec<u64> {
    (1..=ROUND_SHARDS).map(|it| (round * ROUND_SHARDS + it) * CHUNK_STEP).collect()
}

fn settle(node: &mut SteppedDatanode) {
    while node.maintain(NOW, false) {}
}

fn shards_count(node: &SteppedDatanode) -> u64 {
    node.disk_reports().iter().map(|disk| disk.shards_count).sum()
}

/// Fills the disk; upkeep runs in the last `appends_count` rounds. Returns the bytes that the last checkpoint wrote, and the heap then.
fn fill(node: &mut SteppedDatanode, disk: &Metered, rounds_count: u64, appends_count: u64) -> Result<(u64, u64)> {
    let (mut written_bytes, mut heap_bytes_max) = (0, 0);
    for round in 0..rounds_count {
        crate::interrupt::check()?;
        ensure!(node.generate_shards(VOLUME, &chunks_of(round)), "cannot create a segment");
        if round + appends_count >= rounds_count {
            disk.take();
            settle(node);
            let counts = disk.take();
            (written_bytes, heap_bytes_max) = (counts.bytes, counts.heap_bytes_max);
        }
    }
    Ok((written_bytes, heap_bytes_max.max(heap_bytes())))
}

/// Disks stop in parallel, and share the cores and the controller.
fn measure_stop(context: &Context, node: SteppedDatanode, disk: &Metered, size_tb: f64) -> Result<Row> {
    let begun = cpu_time()?;
    node.shut_down(NOW);
    let (cpu_s, bytes) = ((cpu_time()? - begun).as_secs_f64(), disk.take().bytes as f64);
    let host_s = |cpu_s: f64| 60.0 * (cpu_s / 8.0 + bytes / 2e9);
    Ok(Row::new(
        format!("Clean stop of 60 disks of {size_tb:.1} TB"),
        "170 s with 8 cores and 2 GB/s",
        format!("{:.0} s; one disk takes {:.0} MB and {cpu_s:.1} s of CPU", host_s(cpu_s), bytes / 1e6),
        Method::Extrapolated,
        bytes > 0.0 && host_s(context.size(0.0, cpu_s)) <= 170.0,
    ))
}

fn measure_size(context: &Context, rounds_count: u64) -> Result<[Row; 4]> {
    let disk = Metered::new(&context.dir.join(rounds_count.to_string()))?;
    SteppedDatanode::format(&*disk)?;
    let (empty_bytes, appends_count) = (heap_bytes(), context.size(4, 500));
    let mut node = open(&disk, true)?;
    let (checkpoint_bytes, running_bytes) = fill(&mut node, &disk, rounds_count, appends_count)?;
    // Segments that the checkpoint lists vanish.
    (0..context.size(1, 50)).try_for_each(|round| delete(&mut node, chunks_of(round)))?;
    settle(&mut node);
    // The next checkpoint is due after half of these, and never finishes. Each costs a seek, whatever its length.
    let last_chunk = rounds_count * ROUND_SHARDS * CHUNK_STEP;
    (1..=context.size(32, 2 * ROUND_SHARDS)).try_for_each(|it| put(&mut node, last_chunk + it, 64 << 10))?;
    let count = shards_count(&node);
    drop(node);
    disk.take();
    let begun = cpu_time()?;
    let node = open(&disk, true)?;
    let (cpu_s, start) = ((cpu_time()? - begun).as_secs_f64(), disk.take());
    ensure!(shards_count(&node) == count, "{} of {count} shards are back", shards_count(&node));
    let size_tb = count as f64 / SHARDS_PER_TB;
    let [running, loading] = [running_bytes, start.heap_bytes_max.max(heap_bytes())]
        .map(|bytes| bytes.saturating_sub(empty_bytes) as f64 / 1e6 / size_tb);
    // Each append to the shard log may lie elsewhere.
    let seeks = start.seeks + appends_count;
    let disk_s = seeks as f64 * SEEK_S + start.bytes as f64 / BYTES_PER_S;
    let work = format!("{} files, {} reads, {seeks} seeks, {} MB", start.opens, start.reads, start.bytes / 1_000_000);
    Ok([
        Row::new(
            format!("Start of a {size_tb:.1} TB disk after a crash"),
            "60 s at 5 ms a seek and 200 MB/s",
            format!("{:.0} s: {work}, {cpu_s:.1} s of CPU", disk_s + cpu_s),
            Method::Simulated,
            disk_s + context.size(0.0, cpu_s) <= 60.0 && start.opens < 20,
        ),
        Row::new(
            format!("Heap of a {size_tb:.1} TB disk at 4+2"),
            "50 MB for each TB",
            format!("{running:.0} MB in service, {loading:.0} MB while loading"),
            Method::Measured,
            running.max(loading) <= 50.0,
        ),
        Row::new(
            format!("Index checkpoint of a {size_tb:.1} TB disk after 2 GiB of writes"),
            "0.1% of the writes",
            format!("{} kB", checkpoint_bytes / 1000),
            Method::Measured,
            (1..=(ROUND_SHARDS << 20) / 1000).contains(&checkpoint_bytes),
        ),
        measure_stop(context, node, &disk, size_tb)?,
    ])
}

pub(super) fn measure(context: &Context) -> Result<Vec<Row>> {
    // 0.3 or 20 TB.
    Ok(measure_size(context, context.size(140, 9362))?.into())
}
