//! Mounts that pass to another process.

use crate::cluster::{Cluster, in_virtual_time};
use crate::scenarios::{BOTH, READ, config, create, mount, read, write};
use holdfast_client::handover::{Ledger, Standby};
use holdfast_client::runtime::{Runtime, Work};
use holdfast_client::{Error, FileHandle, FileSystem, Lock, OpenMode, WriteAt};
use holdfast_common::InodeId;
use holdfast_proto::meta::{ReapOrphans, mutation};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Each process counts from its own start.
pub(crate) struct Process(pub(crate) Instant);

impl Runtime for Process {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }

    fn wall_ns(&self) -> i64 {
        1
    }

    fn spawn(&self, work: Work) {
        tokio::spawn(work);
    }

    fn sleep(&self, duration: Duration) -> Work {
        Box::pin(sleep(duration))
    }
}

pub(crate) async fn kept(cluster: &Cluster) -> (FileSystem, Ledger) {
    let (fs, ledger) = (mount(cluster, "a").await, Ledger::in_memory(4096));
    fs.keep_ledger(ledger.clone()).unwrap();
    (fs, ledger)
}

async fn standby(cluster: &Cluster) -> Standby {
    let (runtime, seed) = (Arc::new(Process(Instant::now())), cluster.state().random.bits());
    FileSystem::builder(config("a"))
        .standby_in(runtime, &cluster.volume(), Arc::new(cluster.clone()), seed)
        .await
        .unwrap()
}

pub(crate) async fn upgrade(cluster: &Cluster, old: &FileSystem, ledger: &Ledger) -> FileSystem {
    let new = standby(cluster).await.resume(&old.suspend().await.unwrap(), ledger.clone()).await.unwrap();
    new.activate();
    new
}

pub(crate) async fn crash(cluster: &Cluster, old: &FileSystem, ledger: &mut Ledger) -> FileSystem {
    *ledger = ledger.copy();
    old.stop_on_loss();
    let new = standby(cluster).await.recover(ledger.clone()).await.unwrap();
    new.activate();
    new
}

fn lock(inode: InodeId, handle: FileHandle) -> Lock {
    Lock { inode: inode.0, handle: handle.0, owner: handle.0, is_exclusive: true, ..Lock::default() }
}

#[test]
fn an_upgrade_keeps_the_session_with_its_handles_locks_and_data() {
    in_virtual_time(async {
        let cluster = Cluster::new(1, 1 << 30);
        let ((old, ledger), sessions) = (kept(&cluster).await, cluster.sessions());
        let (inode, handle) = create(&old, "file").await;
        old.label_handle(handle, 77);
        old.try_lock(lock(inode, handle)).await.unwrap();
        write(&old, handle, 0, "old").await.unwrap();
        let new = upgrade(&cluster, &old, &ledger).await;
        assert_eq!((new.handles(), new.open_file(handle)), (vec![(handle, 77)], old.open_file(handle)));
        write(&new, handle, 3, "new").await.unwrap();
        new.fsync(handle).await.unwrap();
        let other = new.open(inode, BOTH).await.unwrap();
        assert_eq!(read(&new, other).await, b"oldnew");
        assert_eq!(new.try_lock(lock(inode, other)).await.unwrap_err().errno(), libc::EAGAIN);
        assert_eq!(cluster.sessions(), sessions);
        new.shutdown().await.unwrap();
    });
}

#[test]
fn an_upgrade_keeps_an_unreported_loss_with_its_errno() {
    in_virtual_time(async {
        let cluster = Cluster::new(2, 0);
        let (old, ledger) = kept(&cluster).await;
        let (inode, handle) = create(&old, "file").await;
        write(&old, handle, 0, "lost").await.unwrap();
        cluster.state().full = vec![1, 2, 3, 4];
        old.write_back().await.unwrap();
        let new = upgrade(&cluster, &old, &ledger).await;
        assert_eq!(new.untold_losses(), [inode]);
        assert_eq!([new.fsync(handle).await, new.fsync(handle).await], [Err(Error::NoSpace), Ok(())]);
    });
}

#[test]
fn the_old_process_goes_on_after_successors_that_were_refused_or_never_activated() {
    in_virtual_time(async {
        let cluster = Cluster::new(3, 0);
        let (old, ledger) = kept(&cluster).await;
        let (_, handle) = create(&old, "file").await;
        let state = old.suspend().await.unwrap();
        let executed = cluster.state().executed;
        // A repeated field replaces the earlier one: the format, or the session.
        for wrong in [Vec::new(), vec![0xff; 9], [&state[..], &[8, 99]].concat(), [&state[..], &[16, 99]].concat()] {
            assert!(matches!(standby(&cluster).await.resume(&wrong, ledger.clone()).await, Err(Error::Mount(_))));
        }
        let _ready = standby(&cluster).await.resume(&state, ledger).await.unwrap();
        sleep(Duration::from_secs(3)).await;
        assert_eq!(cluster.state().executed, executed);
        old.activate();
        write(&old, handle, 0, "more").await.unwrap();
        old.shutdown().await.unwrap();
    });
}

#[test]
fn an_expired_session_is_not_resumed() {
    in_virtual_time(async {
        let cluster = Cluster::new(4, 0);
        let (old, ledger) = kept(&cluster).await;
        let state = old.suspend().await.unwrap();
        cluster.expire(cluster.sessions()[0]);
        assert!(standby(&cluster).await.resume(&state, ledger).await.is_err());
        assert!(cluster.sessions().is_empty());
    });
}

#[test]
fn a_crash_fails_dirty_and_locked_handles_and_spares_clean_ones() {
    in_virtual_time(async {
        let cluster = Cluster::new(5, 0);
        let (old, mut ledger) = kept(&cluster).await;
        let ((inode, clean), (_, dirty)) = (create(&old, "clean").await, create(&old, "dirty").await);
        let (locked, closed) = (old.open(inode, BOTH).await.unwrap(), old.open(inode, READ).await.unwrap());
        old.release_unflushed(closed).await.unwrap();
        old.try_lock(lock(inode, locked)).await.unwrap();
        write(&old, clean, 0, "synced").await.unwrap();
        old.fsync(clean).await.unwrap();
        write(&old, dirty, 0, "lost").await.unwrap();
        let second = crash(&cluster, &old, &mut ledger).await;
        assert_eq!(second.open_file(clean), old.open_file(clean));
        assert_eq!(second.fsync(dirty).await.unwrap_err().errno(), libc::EIO);
        // That reply may not have reached the kernel.
        let third = crash(&cluster, &second, &mut ledger).await;
        assert_eq!([dirty, clean].map(|handle| third.check_repeated_sync(Some(handle)).is_ok()), [false, true]);
        assert_eq!((read(&third, clean).await, read(&third, dirty).await), (b"synced".to_vec(), Vec::new()));
        assert_eq!(write(&third, locked, 0, "x").await, Err(Error::LockLost));
        assert!(third.open(inode, READ).await.unwrap().0 > closed.0);
        third.shutdown().await.unwrap();
        assert!(cluster.sessions().is_empty());
    });
}

#[test]
fn a_file_that_was_reaped_with_its_session_fails_appends_and_after_a_crash_every_fsync() {
    in_virtual_time(async {
        let cluster = Cluster::new(7, 0);
        let (old, mut ledger) = kept(&cluster).await;
        let (inode, _) = create(&old, "log").await;
        let handle = old.open(inode, OpenMode { append: true, ..BOTH }).await.unwrap();
        old.unlink(InodeId::ROOT, b"log").await.unwrap();
        cluster.expire(cluster.sessions()[0]);
        cluster.command(mutation::Op::ReapOrphans(ReapOrphans { inodes: vec![inode.0], max_extents: 1 }));
        sleep(Duration::from_secs(5)).await;
        let appended = old.write(handle, WriteAt::End { believed: 0 }, "x".into(), false).await;
        assert!(matches!(appended, Err(Error::Refused { .. })), "{appended:?}");
        let new = crash(&cluster, &old, &mut ledger).await;
        for outcome in [new.fsync(handle).await, write(&new, handle, 0, "x").await, new.fsync(handle).await] {
            assert_eq!(outcome, Err(Error::SessionLost));
        }
    });
}

#[test]
fn a_crash_reports_every_one_of_many_closed_files() {
    in_virtual_time(async {
        let cluster = Cluster::new(6, 0);
        let ((old, mut ledger), mut inodes) = (kept(&cluster).await, Vec::new());
        cluster.state().faults.puts_fail = 100;
        for number in 0..1100 {
            let (inode, handle) = create(&old, &number.to_string()).await;
            write(&old, handle, 0, "lost").await.unwrap();
            timeout(Duration::ZERO, old.release_unflushed(handle)).await.unwrap_err();
            inodes.push(inode);
        }
        let new = crash(&cluster, &old, &mut ledger).await;
        for inode in &inodes {
            new.release_unflushed(new.open(*inode, READ).await.unwrap()).await.unwrap();
        }
        assert_eq!(new.untold_losses(), inodes);
        assert!(new.fsync(new.open(inodes[0], READ).await.unwrap()).await.is_err());
        assert!(matches!(new.shutdown().await, Err(Error::Unflushed(files)) if files.len() == inodes.len() - 1));
    });
}

#[test]
fn a_loss_is_reported_once_more_after_another_mount_has_deleted_the_file() {
    in_virtual_time(async {
        let cluster = Cluster::new(2, 0);
        let (old, mut ledger) = kept(&cluster).await;
        let (inode, handle) = create(&old, "file").await;
        write(&old, handle, 0, "lost").await.unwrap();
        let new = crash(&cluster, &old, &mut ledger).await;
        new.release_unflushed(handle).await.unwrap();
        let report = async || {
            Vec::from_iter(new.sync_and_report(false).await.unwrap().data.iter().map(|it| (it.inode, it.is_gone)))
        };
        assert_eq!([report().await, report().await], [[(inode, false)]; 2]);
        mount(&cluster, "b").await.unlink(InodeId::ROOT, b"file").await.unwrap();
        assert_eq!([report().await, report().await], [vec![(inode, true)], vec![]]);
        new.shutdown().await.unwrap();
    });
}
