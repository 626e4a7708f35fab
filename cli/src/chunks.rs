//! The chunks of volumes by the shards that they have and want: a matrix for people, a list for programs.

use std::collections::BTreeMap;

use holdfast_proto::control::{ChunkCount, Volume};
use holdfast_proto::meta::ChunkRecord;
use serde_json::{Value, json};

use crate::output::table;

/// Bytes of all shards of a chunk.
pub(crate) fn stored_bytes(chunk: &ChunkRecord) -> u64 {
    chunk.slots.len() as u64 * u64::from(chunk.shard_length_bytes)
}

fn missing(count: &ChunkCount) -> u32 {
    count.wanted_shards.saturating_sub(count.present_shards)
}

/// Count of the chunks with a number of missing shards that is of a kind.
pub(crate) fn chunks_missing(counts: &[ChunkCount], is_it: impl Fn(u32) -> bool) -> u64 {
    counts.iter().filter(|count| is_it(missing(count))).map(|count| count.chunks_count).sum()
}

/// Shards that the worst chunk lacks.
pub(crate) fn most_missing(counts: &[ChunkCount]) -> u32 {
    counts.iter().map(missing).max().unwrap_or(0)
}

/// A row for each volume and width of stripes, the widest first; `None` if no volume has data.
pub(crate) fn matrix_of(volumes: &[Volume]) -> Option<String> {
    let volumes = || volumes.iter().filter(|volume| !volume.chunks.is_empty());
    let parity_max = volumes().map(|volume| volume.parity_shards).max()?;
    let mut head = ["VOLUME", "SHARDS PER CHUNK", "WHOLE CHUNKS"].map(str::to_owned).to_vec();
    head.extend((1..=parity_max).map(|missing| format!("{missing} MISSING")));
    head.push("TOO FEW LEFT".to_owned());
    let rows = volumes().flat_map(|volume| rows_of(volume, parity_max));
    Some(table(&std::iter::once(head).chain(rows).collect::<Vec<_>>()))
}

fn rows_of(volume: &Volume, parity_max: u32) -> Vec<Vec<String>> {
    let mut widths: BTreeMap<u32, BTreeMap<u32, u64>> = BTreeMap::new();
    for count in &volume.chunks {
        let column = if missing(count) > volume.parity_shards { parity_max + 1 } else { missing(count) };
        *widths.entry(count.wanted_shards).or_default().entry(column).or_default() += count.chunks_count;
    }
    let row = |(wanted, columns): (u32, BTreeMap<u32, u64>)| {
        let cell = |column| columns.get(&column).map_or("-".to_owned(), u64::to_string);
        let names = [volume.name.clone(), wanted.to_string()];
        names.into_iter().chain((0..=parity_max + 1).map(cell)).collect()
    };
    widths.into_iter().rev().map(row).collect()
}

pub(crate) fn json_of(counts: &[ChunkCount]) -> Vec<Value> {
    let of = |count: &ChunkCount| json!({ "wanted_shards": count.wanted_shards, "present_shards": count.present_shards, "count": count.chunks_count });
    counts.iter().map(of).collect()
}
