//! Bytes fetched from datanodes for each byte that a reader asks for.

use crate::cluster::{Cluster, in_virtual_time};
use crate::scenarios::{READ, config, create, mount, mount_by};
use bytes::Bytes;
use holdfast_client::MountConfig;
use holdfast_common::InodeId;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const KIB: u32 = 1 << 10;
const MIB: u32 = 1 << 20;
const FILE_BYTES: u32 = 64 * MIB;

struct Cost {
    /// Bytes fetched, in percent of the bytes read.
    percent: u64,
    /// Reads that had to wait for a datanode.
    waits_count: u32,
}

async fn cluster_with(files_count: u32, file_bytes: u32) -> (Cluster, Vec<InodeId>) {
    let cluster = Cluster::new(1, 0);
    let writer = mount(&cluster, "writer").await;
    let mut files = Vec::new();
    for name in 0..files_count {
        files.push(create(&writer, &name.to_string()).await);
    }
    let data = Bytes::from(vec![7; file_bytes.min(MIB) as usize]);
    for (_, handle) in &files {
        for offset in (0..u64::from(file_bytes)).step_by(data.len()) {
            writer.write(*handle, offset, data.clone(), false).await.unwrap();
        }
    }
    writer.sync_all().await.unwrap();
    (cluster, files.into_iter().map(|(inode, _)| inode).collect())
}

/// Reads at these offsets of each file through a new mount, slowly enough for all readahead to arrive.
async fn cost(cluster: &Cluster, files: &[InodeId], offsets: impl Iterator<Item = u32> + Clone, length: u32) -> Cost {
    let fetched_before = cluster.state().fetched_bytes;
    let reader = mount(cluster, &format!("reader-{fetched_before}")).await;
    let (mut read_bytes, mut waits_count) = (0, 0);
    for inode in files {
        let handle = reader.open(*inode, READ).await.unwrap();
        for offset in offsets.clone() {
            let begun = Instant::now();
            assert!(reader.read(handle, offset.into(), length).await.unwrap().concat() == vec![7; length as usize]);
            waits_count += u32::from(!begun.elapsed().is_zero());
            read_bytes += u64::from(length);
            sleep(Duration::from_millis(20)).await;
        }
    }
    reader.shutdown().await.unwrap();
    Cost { percent: (cluster.state().fetched_bytes - fetched_before) * 100 / read_bytes, waits_count }
}

#[test]
fn strided_reads_fetch_less_than_ten_times_their_length() {
    in_virtual_time(async {
        let (cluster, files) = cluster_with(1, FILE_BYTES).await;
        for length in [4 * KIB, 64 * KIB] {
            for factor in [2, 4, 8, 9, 16, 64, 256] {
                let offsets = (0..FILE_BYTES - length).step_by((factor * length) as usize);
                let forwards = cost(&cluster, &files, offsets.clone(), length).await.percent;
                let backwards = cost(&cluster, &files, offsets.rev(), length).await.percent;
                assert!(forwards.max(backwards) < 1000, "1 of {factor} times {length}: {forwards} and {backwards} %");
            }
        }
    });
}

#[test]
fn scattered_records_fetch_less_than_ten_times_their_length() {
    in_virtual_time(async {
        let (cluster, files) = cluster_with(1, FILE_BYTES).await;
        for (calls_count, length) in [(2, 8 * KIB), (5, 4 * KIB), (17, 4 * KIB), (3, 64 * KIB), (8, 128 * KIB)] {
            let records = (1..13).map(|index| index * 5 % 13 * 4900 * KIB);
            let offsets = records.flat_map(|at| (0..calls_count).map(move |call| at + call * length));
            let percent = cost(&cluster, &files, offsets, length).await.percent;
            assert!(percent < 1000, "{calls_count} calls of {length}: {percent} %");
        }
    });
}

#[test]
fn the_headers_of_many_files_are_fetched_without_their_bodies() {
    in_virtual_time(async {
        let (cluster, files) = cluster_with(50, MIB).await;
        let percent = cost(&cluster, &files, 0..1, 16 * KIB).await.percent;
        assert!(percent < 200, "{percent} %");
    });
}

#[test]
fn shuffled_files_are_fetched_without_their_neighbours_and_ordered_ones_with_them() {
    in_virtual_time(async {
        for (files_count, file_bytes, length) in [(3001, 16 * KIB, 16 * KIB), (601, 112 * KIB, 16 * KIB)] {
            let (cluster, files) = cluster_with(files_count, file_bytes).await;
            let offsets = (0..file_bytes).step_by(length as usize);
            let shuffled: Vec<_> = (0..150).map(|index| files[index * 1237 % files.len()]).collect();
            let percent = cost(&cluster, &shuffled, offsets.clone(), length).await.percent;
            assert!(percent <= 120, "shuffled files of {file_bytes}: {percent} %");
            let Cost { percent, waits_count } = cost(&cluster, &files[..300], offsets, length).await;
            let blocks_count = 300 * file_bytes / (256 * KIB);
            assert!(percent <= 120 && waits_count <= blocks_count, "{file_bytes}: {percent} %, {waits_count} waits");
        }
    });
}

#[test]
fn shuffled_records_of_some_megabytes_are_read_ahead_only_to_their_ends() {
    in_virtual_time(async {
        let (cluster, files) = cluster_with(1, FILE_BYTES).await;
        let records = [9, 3, 13, 0, 7, 11, 5].into_iter().map(|index| index * 4 * MIB);
        let offsets = records.flat_map(|at| (at..at + 4 * MIB).step_by(256 * KIB as usize));
        let Cost { percent, waits_count } = cost(&cluster, &files, offsets, 256 * KIB).await;
        assert!(percent <= 110 && waits_count <= 7 * 4, "{percent} %, {waits_count} waits");
    });
}

#[test]
fn sequential_readers_fetch_each_byte_once_and_seldom_wait() {
    in_virtual_time(async {
        let (cluster, files) = cluster_with(1, FILE_BYTES).await;
        for (start, length, waits_max) in [(0, 16 * KIB, 1), (0, MIB, 1), (9 * MIB, 16 * KIB, 20), (9 * MIB, MIB, 2)] {
            let offsets = (start..FILE_BYTES).step_by(length as usize);
            let Cost { percent, waits_count } = cost(&cluster, &files, offsets, length).await;
            assert!(
                percent == 100 && waits_count <= waits_max,
                "{length} from {start}: {percent} %, {waits_count} waits"
            );
        }
        let backwards = (0..4096).rev().map(|index| index * 16 * KIB);
        let Cost { percent, waits_count } = cost(&cluster, &files, backwards, 16 * KIB).await;
        assert!(percent == 100 && waits_count < 300, "backwards: {percent} %, {waits_count} waits for 256 blocks");
    });
}

#[test]
fn a_scan_keeps_a_file_that_fits_the_cache_and_little_of_a_larger_one() {
    in_virtual_time(async {
        for (cache_mib, held_mib) in [(80, 64..65), (48, 0..16)] {
            let (cluster, files) = cluster_with(1, FILE_BYTES).await;
            let reader = mount_by(&cluster, MountConfig { memory_bytes: (3 * cache_mib) << 20, ..config("b") }).await;
            let handle = reader.open(files[0], READ).await.unwrap();
            // Pairs of reads arrive in the wrong order.
            for offset in (0..512).map(|index| (index ^ 1) * 128 * KIB) {
                reader.read(handle, offset.into(), 128 * KIB).await.unwrap();
            }
            assert_eq!(cluster.state().fetched_bytes, u64::from(FILE_BYTES));
            assert!(held_mib.contains(&(reader.held_bytes() >> 20)), "{} bytes", reader.held_bytes());
        }
    });
}
