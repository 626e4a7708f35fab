//! The calls that end on a hard mount during an outage, and those that wait.

use crate::cluster::{Cluster, in_virtual_time};
use crate::scenarios::{READ, config, create, mount, read, write};
use holdfast_client::{Error, FileSystem};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

const HOUR: Duration = Duration::from_secs(3600);

async fn mount_hard(cluster: &Cluster) -> Result<FileSystem, Error> {
    let (runtime, network) =
        (Arc::new(crate::handover::Process(tokio::time::Instant::now())), Arc::new(cluster.clone()));
    FileSystem::builder(config("hard")).timeout(Duration::MAX).mount_in(runtime, &cluster.volume(), network, 1).await
}

#[test]
fn a_close_waits_but_a_sync_of_the_mount_fails_and_keeps_the_data() {
    in_virtual_time(async {
        let cluster = Cluster::new(1, 0);
        let fs = mount_hard(&cluster).await.unwrap();
        let (inode, handle) = create(&fs, "file").await;
        write(&fs, handle, 0, "kept").await.unwrap();
        cluster.state().headless = true;
        let mut close = Box::pin(fs.flush(handle));
        assert!(timeout(HOUR / 4, &mut close).await.is_err());
        assert!(matches!(timeout(HOUR, fs.sync_or_time_out()).await, Ok(Err(Error::TimedOut(_)))));
        assert!(matches!(timeout(HOUR, fs.write_back()).await, Ok(Err(Error::TimedOut(_)))));
        cluster.state().headless = false;
        close.await.unwrap();
        let other = mount(&cluster, "other").await;
        assert_eq!(read(&other, other.open(inode, READ).await.unwrap()).await, b"kept");
    });
}

#[test]
fn mounting_fails_without_a_leader() {
    in_virtual_time(async {
        let cluster = Cluster::new(2, 0);
        cluster.state().headless = true;
        assert!(matches!(timeout(HOUR, mount_hard(&cluster)).await, Ok(Err(Error::TimedOut(_)))));
    });
}
