//! The redundancy matrix: data by the parity that it was written with, and by the number of further disks that it can lose. Pure.

use std::collections::BTreeMap;

use holdfast_admin::volume::{is_served, parity_shards, spare_shards};
use holdfast_proto::control::{Volume, VolumeState};
use serde_json::{Value, json};

/// Tables count chunks, not bytes. The bytes assume that the chunks of a volume are equally full.
pub(super) fn matrix<'a>(volumes: impl Iterator<Item = &'a Volume>) -> Value {
    // Without a leader, the last counts may hide any number of failures.
    let (known, unknown): (Vec<_>, Vec<_>) =
        volumes.filter(|it| it.state() == VolumeState::Active).partition(|it| is_served(it));
    let mut cells = BTreeMap::<_, (u64, f64)>::new();
    for volume in known {
        let all_count: u64 = volume.chunks.iter().map(|it| it.chunks_count).sum();
        for count in volume.chunks.iter().filter(|it| it.chunks_count > 0) {
            let (chunks, bytes) = cells.entry((parity_shards(volume, count), spare_shards(volume, count))).or_default();
            *chunks += count.chunks_count;
            *bytes += volume.used_bytes as f64 * count.chunks_count as f64 / all_count as f64;
        }
    }
    let cells = cells.into_iter().map(|((parity, spare), (chunks, bytes))| {
        json!({ "parity": parity, "spare": spare, "chunks": chunks, "bytes": bytes.round() })
    });
    json!({ "cells": cells.collect::<Value>(), "unknown_volumes": unknown.len() })
}
