//! A mount that stops at its first loss.

use crate::cluster::{Cluster, in_virtual_time};
use crate::scenarios::{create, mount, read, write};
use holdfast_client::{Error, FallocateMode, OpenMode};
use std::time::Duration;
use tokio::time::sleep;

#[test]
fn a_waiting_punch_outlives_its_session_unless_the_mount_stops_on_loss() {
    for (stops, expected) in [(false, b"\0\0\0\0"), (true, b"kept")] {
        in_virtual_time(async {
            let cluster = Cluster::new(70, 0);
            let fs = mount(&cluster, "a").await;
            if stops {
                fs.stop_on_loss();
            }
            let (inode, handle) = create(&fs, "file").await;
            write(&fs, handle, 0, "kept").await.unwrap();
            fs.fsync(handle).await.unwrap();
            cluster.state().silent = vec![1, 2, 3, 4];
            write(&fs, handle, 0, "lost").await.unwrap();
            let punch = || fs.fallocate(handle, 0, 4, FallocateMode::PunchHole, false);
            let (_, second, ()) = tokio::join!(punch(), punch(), async {
                sleep(Duration::from_secs(1)).await;
                cluster.expire(cluster.sessions()[0]);
                sleep(Duration::from_secs(5)).await;
            });
            cluster.state().silent.clear();
            assert_eq!((second.is_err(), cluster.sessions().is_empty()), (stops, stops));
            let other = mount(&cluster, "b").await;
            let seen = other.open(inode, OpenMode { read: true, ..OpenMode::default() }).await.unwrap();
            assert_eq!(read(&other, seen).await, expected);
        });
    }
}

#[test]
fn a_lost_write_fails_all_concurrent_and_later_calls() {
    in_virtual_time(async {
        let cluster = Cluster::new(71, 0);
        let fs = mount(&cluster, "a").await;
        fs.stop_on_loss();
        let (_, handle) = create(&fs, "file").await;
        write(&fs, handle, 0, "kept").await.unwrap();
        fs.fsync(handle).await.unwrap();
        cluster.state().full = crate::trouble::ALL.to_vec();
        write(&fs, handle, 0, "lost").await.unwrap();
        assert_eq!(tokio::join!(fs.fsync(handle), fs.fsync(handle)), (Err(Error::NoSpace), Err(Error::NoSpace)));
        cluster.state().full.clear();
        sleep(Duration::from_secs(30)).await;
        assert_eq!(fs.failure(), Some(Error::NoSpace));
        assert_eq!(fs.read(handle, 0, 4).await, Err(Error::NoSpace));
        assert_eq!(write(&fs, handle, 0, "more").await, Err(Error::NoSpace));
        assert_eq!(fs.fsync(handle).await, Err(Error::NoSpace));
    });
}
