//! Compressed and encrypted chunks: their content, and the cost of reading them.

use crate::cluster::{CODE, Cluster, in_virtual_time};
use crate::scenarios::{READ, config, create, mount, mount_by};
use holdfast_client::runtime::{Runtime, Work};
use holdfast_client::{Error, FileHandle, FileSystem, MountConfig};
use holdfast_common::{InodeId, Random};
use holdfast_proto::storage::{Compression, Secret, Storage};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// A compression, and whether the volume is encrypted.
type Form = (Compression, bool);
pub(crate) const FORMS: [Form; 4] =
    [(Compression::Lz4, false), (Compression::Zstd, false), (Compression::None, true), (Compression::Zstd, true)];
const MIB: usize = 1 << 20;

struct VirtualTime(Instant);

impl Runtime for VirtualTime {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }

    fn wall_ns(&self) -> i64 {
        self.now().as_nanos().try_into().unwrap()
    }

    fn spawn(&self, work: Work) {
        tokio::spawn(work);
    }

    fn sleep(&self, duration: Duration) -> Work {
        Box::pin(sleep(duration))
    }
}

pub(crate) fn storage((compression, is_encrypted): Form) -> Storage {
    Storage { version: 1, compression: compression.into(), is_encrypted, ..Storage::plain(CODE.0, CODE.1) }
}

pub(crate) async fn mount_with_key(cluster: &Cluster, config: MountConfig, key: u8) -> FileSystem {
    let builder = FileSystem::builder(config).volume_key(Secret { key: vec![key; 32].into() });
    builder
        .mount_in(Arc::new(VirtualTime(Instant::now())), &cluster.volume(), Arc::new(cluster.clone()), 1)
        .await
        .unwrap()
}

/// A file whose second chunk is random, and whose other frames partly shrink to half.
async fn with_file(form: Form) -> (Cluster, InodeId, Vec<u8>) {
    let (cluster, mut data) = (Cluster::with_storage(1, 0, Some(storage(form))), Random::new(1).bytes(9 * MIB + 777));
    for at in (0..3 * MIB).chain(8 * MIB..9 * MIB).step_by(1000) {
        data[at..at + 500].fill(b'x');
    }
    let writer = mount(&cluster, "writer").await;
    let (inode, handle) = create(&writer, "file").await;
    writer.write(handle, 0, data.clone().into(), false).await.unwrap();
    writer.shutdown().await.unwrap();
    (cluster, inode, data)
}

async fn check(fs: &FileSystem, handle: FileHandle, data: &[u8], at: usize, length: usize) {
    let seen = fs.read(handle, at as u64, length.try_into().unwrap()).await.unwrap().concat();
    assert!(seen == data[at..data.len().min(at + length)], "{length} bytes at {at}");
}

#[test]
fn any_range_of_an_overwritten_file_reads_back_with_a_silent_disk_and_within_the_budget() {
    for (form, memory_bytes) in FORMS.into_iter().flat_map(|form| [(form, MIB), (form, 64 * MIB)]) {
        in_virtual_time(async {
            let ((cluster, inode, mut data), mut random) = (with_file(form).await, Random::new(2));
            let fs = mount_by(&cluster, MountConfig { memory_bytes, ..config("b") }).await;
            let handle = fs.open(inode, crate::scenarios::BOTH).await.unwrap();
            for round in 0..60 {
                let (at, length) = (random.index(8 * MIB), 1 + random.index(100_000));
                data[at..at + length].fill(round);
                fs.set_storage(&[inode], None, Some(FORMS[random.index(3)].0)).await.unwrap();
                fs.write(handle, at as u64, vec![round; length].into(), false).await.unwrap();
                fs.fsync(handle).await.unwrap();
                check(&fs, handle, &data, random.index(data.len()), 3 << random.index(20)).await;
            }
            cluster.state().silent = vec![2];
            for at in (0..data.len()).step_by(300_001) {
                check(&fs, handle, &data, at, 300_001).await;
            }
            assert!(fs.most_held_bytes() <= memory_bytes as u64);
        });
    }
}

#[test]
fn a_sequential_reader_fetches_the_stored_bytes_once_and_ahead() {
    for (form, length) in FORMS.into_iter().flat_map(|form| [(form, 4096), (form, 100_001)]) {
        in_virtual_time(async {
            let (cluster, inode, data) = with_file(form).await;
            let fs = mount(&cluster, "reader").await;
            let (handle, mut waits_count) = (fs.open(inode, READ).await.unwrap(), 0);
            for at in (0..data.len()).step_by(length) {
                let begun = Instant::now();
                check(&fs, handle, &data, at, length).await;
                waits_count += u32::from(!begun.elapsed().is_zero());
                sleep(Duration::from_millis(20)).await;
            }
            let state = cluster.state();
            let stored = state.shards.values().filter(|(it, _)| it.shard < it.data_shards).map(|(_, it)| it.len());
            let stored_bytes: usize = stored.sum();
            assert_eq!(stored_bytes < 8 * MIB, form.0 != Compression::None);
            assert!(state.fetched_bytes <= stored_bytes as u64, "{form:?}: {} of {stored_bytes}", state.fetched_bytes);
            assert!(waits_count <= 2, "{form:?}: {waits_count} reads of {length} bytes waited");
        });
    }
}

#[test]
fn concurrent_reads_share_a_frame_and_survive_the_cancellation_of_its_loader() {
    in_virtual_time(async {
        let (cluster, inode, data) = with_file((Compression::Zstd, true)).await;
        let (fs, data) = (mount(&cluster, "reader").await, Arc::new(data));
        let handle = fs.open(inode, READ).await.unwrap();
        let spawn = |reads: &mut JoinSet<()>, at| {
            let (fs, data) = (fs.clone(), Arc::clone(&data));
            reads.spawn(async move { check(&fs, handle, &data, at, 100).await });
        };
        let [mut reads, mut loader, mut follower] = [(); 3].map(|()| JoinSet::new());
        (0..10).for_each(|page| spawn(&mut reads, MIB + page * 4096));
        reads.join_all().await;
        check(&fs, handle, &data, MIB + 60_000, 100).await;
        assert!(cluster.state().fetched_bytes < 48 << 10, "half a frame, widened to pages");
        spawn(&mut loader, 2 * MIB);
        spawn(&mut follower, 2 * MIB + 9000);
        tokio::task::yield_now().await;
        drop(loader);
        follower.join_all().await;
    });
}

#[test]
fn a_wrong_or_missing_key_gives_an_error_and_no_bytes() {
    in_virtual_time(async {
        let (cluster, inode, _) = with_file((Compression::None, true)).await;
        assert!(!cluster.state().shards.values().any(|(_, shard)| shard.chunks_exact(16).any(|it| it == [b'x'; 16])));
        let mut volume = cluster.volume();
        let keyless = FileSystem::mount_over(config("a"), &volume, Arc::new(cluster.clone()), 1).await.unwrap();
        for fs in [keyless, mount_with_key(&cluster, config("b"), 2).await] {
            let read = fs.read(fs.open(inode, READ).await.unwrap(), 0, 100).await;
            assert!(matches!(read, Err(Error::Unreadable(reason)) if reason.contains("key")));
        }
        volume.storage = Some(storage((Compression::None, true)));
        assert!(matches!(
            FileSystem::mount_over(config("c"), &volume, Arc::new(cluster), 1).await,
            Err(Error::Mount(_))
        ));
    });
}
