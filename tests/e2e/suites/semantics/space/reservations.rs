//! Reserved space and deleted files cause no write to fail.

use super::*;
use holdfast_client::{FileSystem, MountConfig, tree};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::Barrier;
use tokio::task::JoinHandle;

const LINE: &str = "a line of a log\n";
const LINE_INTERVAL: Duration = Duration::from_millis(700);

/// Sessions that each append lines to a file of their own.
struct SmallWriters {
    runtime: Runtime,
    is_done: Arc<AtomicBool>,
    /// Each returns its number of lines, and the volume's used bytes if one was refused.
    tasks: Vec<JoinHandle<(usize, Option<u64>)>>,
}

impl SmallWriters {
    /// Returns when each has written a line.
    fn start(cluster: &Cluster, volume: &str, mount: &Path, count: usize) -> Self {
        // On a busy machine, a thread for each core gets too little time for the keep-alives of a hundred sessions.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(16).enable_all().build().unwrap();
        let is_done = Arc::new(AtomicBool::new(false));
        (0..count).for_each(|number| fs::write(mount.join(format!("log{number}")), "").unwrap());
        let open = |number: usize| {
            let config = MountConfig::new(&cluster.ready().volmgr, volume).unwrap();
            let tree = runtime.block_on(Box::pin(FileSystem::builder(config).tree())).unwrap();
            let file = runtime.block_on(tree.open(format!("log{number}"), tree::File::READ_WRITE)).unwrap();
            (tree, file)
        };
        // Writing begins together, so that its load does not slow the mounting of the others.
        let (opened, barrier) = (Vec::from_iter((0..count).map(open)), Arc::new(Barrier::new(count + 1)));
        let start = |(tree, file): (tree::Tree, tree::File)| {
            let (is_done, barrier) = (Arc::clone(&is_done), Arc::clone(&barrier));
            runtime.spawn(async move {
                let first = file.write_at(0, LINE).await;
                barrier.wait().await;
                first.unwrap();
                let (mut lines_count, mut refused_at) = (1, None);
                while refused_at.is_none() && !is_done.load(Ordering::Relaxed) {
                    tokio::time::sleep(LINE_INTERVAL).await;
                    if let Err(error) = file.write_at((lines_count * LINE.len()) as u64, LINE).await {
                        assert!([libc::EDQUOT, libc::ENOSPC].contains(&error.errno()), "{error}");
                        let stat = tree.file_system().stat_file_system().await.unwrap();
                        refused_at = Some(stat.total_bytes - stat.available_bytes);
                    } else {
                        lines_count += 1;
                    }
                }
                file.sync().await.unwrap();
                tree.file_system().shutdown().await.unwrap();
                (lines_count, refused_at)
            })
        };
        let tasks = opened.into_iter().map(start).collect();
        runtime.block_on(barrier.wait());
        Self { runtime, is_done, tasks }
    }

    /// Checks that every accepted line is there. Returns the least usage at which one was refused.
    fn finish(self, mount: &Path) -> Option<u64> {
        self.is_done.store(true, Ordering::Relaxed);
        let refusals = self.tasks.into_iter().enumerate().filter_map(|(number, task)| {
            let (lines_count, refused_at) = self.runtime.block_on(task).unwrap();
            assert_eq!(fs::read_to_string(mount.join(format!("log{number}"))).unwrap(), LINE.repeat(lines_count));
            refused_at
        });
        refusals.min()
    }
}

pub(super) fn a_hundred_small_writers_and_a_large_one_fill_a_quota_and_lose_nothing(room: &mut Room) {
    let mounted = with_quota(room, "crowded");
    let (large, quota_bytes) = (mounted.point().join("large"), QUOTA_MEBIBYTES * MEBIBYTE);
    let writers = SmallWriters::start(room.cluster(), "crowded", mounted.point(), 100);
    assert_eq!(space(mounted.point()).unwrap().1, quota_bytes);
    let (mebibytes, error) = fill(&large, 1, QUOTA_MEBIBYTES);
    let used_bytes = quota_bytes - space(mounted.point()).unwrap().0;
    let used_bytes = used_bytes.min(writers.finish(mounted.point()).unwrap_or(u64::MAX));
    eprintln!("the first EDQUOT came at {used_bytes} of {quota_bytes} bytes");
    assert_eq!(error, Some(libc::EDQUOT));
    assert!(used_bytes * 100 >= quota_bytes * 98);
    check(&large, 1, mebibytes);
    fs::remove_file(&large).unwrap();
    assert_eq!(fill(&large, 2, 8), (8, None), "a deleted file is awaited");
    mounted.unmount();
}

/// Nine full reservations take all of these disks.
pub(super) fn small_writers_that_have_reserved_the_disks_make_way_for_a_large_one(room: &mut Room) {
    let (_disks, mut cluster) = on_own_disks(room);
    let (writers, large) = (SmallWriters::start(&cluster, "demo", &cluster.mount(), 12), cluster.mount().join("large"));
    assert_eq!(fill(&large, 1, 64), (64, None));
    assert_eq!(writers.finish(&cluster.mount()), None);
    check(&large, 1, 64);
    cluster.stop();
}

pub(super) fn a_changed_quota_applies_to_a_running_mount_when_the_command_returns(room: &mut Room) {
    let cluster = room.cluster();
    cluster.admin_ok(&["volume", "create", "resized"]);
    let mounted = cluster.mount_again("resized");
    let full = Some(libc::EDQUOT);
    for (quota, outcome) in [("2M", (2, full)), ("1G", (4, None)), ("7M", (1, full)), ("none", (4, None))] {
        cluster.admin_ok(&["volume", "set", "resized", "--quota", quota]);
        assert_eq!(fill(&mounted.point().join(quota), 1, 4), outcome, "{quota}");
    }
    mounted.unmount();
}
