//! The threads of a disk.

use super::*;
use crate::store::recover::create;
use crate::store::tests::{DISK, SMALL, alone, options, put, read};
use crate::store::types::{Put, ReadRange};
use holdfast_storage::{RealDirectory, SimulatedDisk};

#[tokio::test]
async fn a_panic_of_the_writer_takes_the_disk_out_and_answers_everybody() {
    let simulated = SimulatedDisk::default();
    create(&*simulated.root()).unwrap();
    let (store, _) = Store::open(simulated.root(), DISK, options(), alone()).unwrap();
    let disk = Disk::start(DISK, store, ReadOptions::default(), None, None).unwrap();
    let deadline = Instant::now() + Duration::from_secs(60);
    disk.write(Request::Put(put(1, 1, SMALL)), deadline).await.unwrap();
    // No caller can make such a header; the writer relies on it.
    let mut impossible = put(2, 1, SMALL);
    impossible.meta.stripe.slots = vec![0; 300].into();
    let late = disk.write(Request::Put(put(3, 1, SMALL)), deadline);
    let failing = disk.write(Request::Put(impossible), deadline);
    assert_eq!(tokio::join!(failing, late), (Err(ShardError::DiskFailed), Err(ShardError::DiskFailed)));
    assert_eq!(read(disk.reader(), 1, 1, SMALL), Err(ShardError::DiskFailed));
    assert!(disk.reader().status().failed);
    disk.stop();
    // What was answered is there after a restart, and no note keeps the disk from serving again.
    let (store, _) = Store::open(simulated.root(), DISK, options(), alone()).unwrap();
    assert!(read(&store.reader(), 1, 1, SMALL).is_ok());
}

#[tokio::test]
async fn short_reads_of_real_files_need_no_thread_whether_direct_buffered_or_cached() {
    for parent in ["/var/tmp", "/dev/shm"] {
        let temporary = tempfile::tempdir_in(parent).unwrap();
        let directory = Arc::new(RealDirectory::new(temporary.path()));
        create(&*directory).unwrap();
        let (mut store, _) = Store::open(directory, DISK, options(), alone()).unwrap();
        let shards = [put(1, 1, 16 << 10), put(2, 1, 128 << 10)];
        assert!(store.commit(&shards.clone().map(Request::Put)).iter().all(Result::is_ok));
        let disk = Disk::start(DISK, store, ReadOptions::default(), None, None).unwrap();
        for Put { meta, payload, .. } in shards {
            for offset in [4096, 8192, 8192, 8192, 0] {
                let range = ReadRange { key: meta.key, nonce: meta.nonce, offset, length_bytes: 4096 };
                // The writer may hold the index for a moment.
                let deadline = Instant::now() + Duration::from_secs(60);
                let data = loop {
                    match disk.read_short(&range, || false).await {
                        Some(data) => break data,
                        None if disk.ring().is_none() => break disk.reader().read(&range).unwrap(),
                        None => assert!(Instant::now() < deadline, "{parent}: {range:?}"),
                    }
                };
                assert_eq!(data.bytes[..], payload[offset as usize..][..4096]);
            }
        }
        disk.stop();
    }
}
