//! Disk reads of concurrent streams. Each requests one block at a time, which is the least that a streaming client does.
//! An SSD is also measured with all blocks of a shard in one request, since only ranges of the same request merge.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_datanode::{DataRequest, DataResponse, SteppedDatanode};
use holdfast_proto::data::{ReadShardsRequest, ShardRange};

use super::disk::{Metered, open, put};
use super::report::{Context, Method, Row};

const BLOCK_BYTES: u32 = 256 << 10;
const STREAMS: u64 = 16;

fn read(node: &mut SteppedDatanode, chunk: u64, start: u32, end: u32) -> Result<()> {
    let block = |offset: u32| {
        let length_bytes = BLOCK_BYTES.min(end - offset);
        ShardRange { disk: 1, volume: 1, incarnation: 1, chunk, nonce: 1, shard: 0, offset, length_bytes }
    };
    let ranges: Vec<_> = (start..end).step_by(BLOCK_BYTES as usize).map(block).collect();
    let expected = Vec::from_iter(ranges.iter().map(|range| vec![7_u8; range.length_bytes as usize]));
    let request = ReadShardsRequest { ranges, ..ReadShardsRequest::default() };
    let answer = node.handle(Duration::ZERO, DataRequest::Read(request));
    ensure!(matches!(answer, DataResponse::Read(_, body) if body == expected), "cannot read chunk {chunk}");
    Ok(())
}

fn measure_code(context: &Context, code: &str, shard_bytes: u32) -> Result<Row> {
    let (disk, shards_count) = (Metered::new(&context.dir.join(code))?, context.size(1_u64, 10));
    SteppedDatanode::format(&*disk)?;
    let mut node = open(&disk, false)?;
    (1..=STREAMS * shards_count).try_for_each(|chunk| put(&mut node, chunk, shard_bytes))?;
    node.shut_down(Duration::ZERO);
    let reads_per_mib = |is_rotating, request_bytes: u32| -> Result<f64> {
        let mut node = open(&disk, is_rotating)?;
        disk.take();
        for shard in 1..=shards_count {
            for offset in (0..shard_bytes).step_by(request_bytes as usize) {
                let end = shard_bytes.min(offset + request_bytes);
                (0..STREAMS).try_for_each(|it| read(&mut node, it * shards_count + shard, offset, end))?;
            }
        }
        Ok((disk.take().reads << 20) as f64 / (STREAMS * shards_count * u64::from(shard_bytes)) as f64)
    };
    let (rotating, solid) = (reads_per_mib(true, BLOCK_BYTES)?, reads_per_mib(false, BLOCK_BYTES)?);
    let merged = reads_per_mib(false, shard_bytes)?;
    ensure!(merged <= rotating, "adjacent ranges took {merged:.2} reads for each MiB");
    Ok(Row::new(
        format!("Disk reads for each MiB of {STREAMS} streams at {code}"),
        "1.5 on a rotating disk",
        format!("{rotating:.2}; {solid:.1} on an SSD, or {merged:.1} with a shard in each request"),
        Method::Simulated,
        rotating <= 1.5,
    ))
}

pub(super) fn measure(context: &Context) -> Result<Vec<Row>> {
    let codes = [("4+2", 1 << 20), ("6+3", 684 << 10), ("8+3", 512 << 10)];
    // The last one shows the limit: its shards are too short for the target (decision 13).
    codes[..context.size(2_usize, 3)]
        .iter()
        .map(|&(code, shard_bytes)| measure_code(context, code, shard_bytes))
        .collect()
}
