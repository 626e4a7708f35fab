//! What a program that never calls fsync learns of a lost write, for each cause of a loss.

use crate::cluster::{Cluster, in_virtual_time};
use crate::handover::{crash, kept, upgrade};
use crate::scenarios::{BOTH, READ, create, read, write};
use holdfast_client::{Error, FallocateMode, FileHandle, FileSystem, OpenMode, RenameMode, SetAttributes, WriteAt};
use holdfast_common::InodeId;
use std::time::Duration;
use tokio::time::sleep;

const APPEND: OpenMode = OpenMode { append: true, ..BOTH };

enum Cause {
    Crash,
    Expiry,
    FullDisks,
}

/// The file "file" has kept 4 bytes and lost the next 4, and a duplicate of its handle has been closed.
fn after_each_loss(check: impl AsyncFn(&FileSystem, InodeId, FileHandle)) {
    for cause in [Cause::Crash, Cause::Expiry, Cause::FullDisks] {
        in_virtual_time(async {
            let cluster = Cluster::new(1, 0);
            let (mut fs, mut ledger) = kept(&cluster).await;
            let (inode, first) = create(&fs, "file").await;
            write(&fs, first, 0, "kept").await.unwrap();
            fs.fsync(first).await.unwrap();
            fs.release_unflushed(first).await.unwrap();
            let handle = fs.open(inode, APPEND).await.unwrap();
            append(&fs, handle, "lost").await.unwrap();
            match cause {
                Cause::Crash => fs = crash(&cluster, &fs, &mut ledger).await,
                Cause::Expiry => cluster.expire(cluster.sessions()[0]),
                Cause::FullDisks => cluster.state().full = vec![1, 2, 3, 4],
            }
            fs.write_back().await.unwrap();
            cluster.state().full.clear();
            sleep(Duration::from_secs(60)).await;
            fs.flush(handle).await.unwrap_err();
            check(&fs, inode, handle).await;
        });
    }
}

async fn append(fs: &FileSystem, handle: FileHandle, text: &'static str) -> Result<(), Error> {
    fs.write(handle, WriteAt::End { believed: 0 }, text.into(), false).await
}

async fn truncate(fs: &FileSystem, inode: InodeId, size_bytes: u64) -> Result<(), Error> {
    fs.set_attributes(inode, SetAttributes { size_bytes: Some(size_bytes), ..SetAttributes::default() }).await.map(drop)
}

async fn assert_no_gap_is_accepted(fs: &FileSystem, inode: InodeId, handle: FileHandle) {
    let source = fs.open(inode, READ).await.unwrap();
    for _ in 0..2 {
        fs.copy_range((source, 0), (handle, 8), 4, false).await.unwrap_err();
        fs.fallocate(handle, 0, 12, FallocateMode::Allocate { keep_size: false }, false).await.unwrap_err();
        write(fs, handle, 8, "more").await.unwrap_err();
    }
    assert_eq!(read(fs, source).await, b"kept");
}

#[test]
fn only_its_own_fsync_lets_a_handle_write_behind_lost_bytes() {
    after_each_loss(async |fs, inode, handle| {
        assert_no_gap_is_accepted(fs, inode, handle).await;
        fs.fsync(fs.open(inode, READ).await.unwrap()).await.unwrap_err();
        assert_no_gap_is_accepted(fs, inode, handle).await;
        fs.fsync(handle).await.unwrap_err();
        write(fs, handle, 8, "more").await.unwrap();
    });
}

#[test]
fn the_first_append_after_a_loss_fails_also_after_reopening() {
    after_each_loss(async |fs, inode, handle| {
        for handle in [fs.open(inode, APPEND).await.unwrap(), handle] {
            append(fs, handle, "refused").await.unwrap_err();
            append(fs, handle, "+").await.unwrap();
        }
        assert_eq!(read(fs, handle).await, b"kept++");
        fs.fsync(handle).await.unwrap_err();
    });
}

#[test]
fn a_reopened_file_is_not_extended_over_lost_bytes() {
    after_each_loss(async |fs, inode, handle| {
        fs.release_unflushed(handle).await.unwrap();
        truncate(fs, inode, 8).await.unwrap_err();
        assert_eq!(fs.untold_losses(), [inode]);
        assert_no_gap_is_accepted(fs, inode, fs.open(inode, BOTH).await.unwrap()).await;
    });
}

#[test]
fn a_file_that_lost_a_write_can_be_rewritten_or_deleted() {
    after_each_loss(async |fs, inode, handle| {
        let new = fs.open(inode, BOTH).await.unwrap();
        truncate(fs, inode, 0).await.unwrap();
        write(fs, new, 1, "new").await.unwrap();
        write(fs, handle, 8, "more").await.unwrap_err();
        assert_eq!(read(fs, new).await, b"\0new");
    });
    after_each_loss(async |fs, _, handle| {
        fs.release_unflushed(handle).await.unwrap();
        fs.unlink(InodeId::ROOT, b"file").await.unwrap();
        fs.shutdown().await.unwrap();
    });
}

#[test]
fn a_close_does_not_let_a_damaged_file_replace_another() {
    after_each_loss(async |fs, _, _| {
        let (good, _) = create(fs, "good").await;
        fs.rename(InodeId::ROOT, b"file", InodeId::ROOT, b"good", RenameMode::Replace).await.unwrap_err();
        assert_eq!(fs.lookup(InodeId::ROOT, b"good").await.unwrap().inode, good);
    });
}

#[test]
fn later_workers_know_which_writes_to_refuse() {
    in_virtual_time(async {
        let cluster = Cluster::new(2, 0);
        let (fs, mut ledger) = kept(&cluster).await;
        let (inode, told) = create(&fs, "file").await;
        let untold = fs.open(inode, BOTH).await.unwrap();
        write(&fs, told, 0, "lost").await.unwrap();
        let second = crash(&cluster, &fs, &mut ledger).await;
        write(&second, told, 0, "x").await.unwrap_err();
        let third = upgrade(&cluster, &second, &ledger).await;
        write(&third, told, 0, "x").await.unwrap();
        write(&third, told, 4, "x").await.unwrap_err();
        write(&third, untold, 0, "x").await.unwrap_err();
    });
}

#[test]
fn a_file_that_git_commits_by_a_rename_to_a_new_name_survives_a_crash() {
    for name in ["packed-refs.new", "main.lock"] {
        in_virtual_time(async {
            let cluster = Cluster::new(3, 0);
            let (fs, mut ledger) = kept(&cluster).await;
            let (inode, handle) = create(&fs, name).await;
            write(&fs, handle, 0, "refs").await.unwrap();
            fs.flush(handle).await.unwrap();
            fs.release_unflushed(handle).await.unwrap();
            fs.rename(InodeId::ROOT, name.as_bytes(), InodeId::ROOT, b"first", RenameMode::Replace).await.unwrap();
            let fs = crash(&cluster, &fs, &mut ledger).await;
            assert_eq!(read(&fs, fs.open(inode, READ).await.unwrap()).await, b"refs");
        });
    }
}
