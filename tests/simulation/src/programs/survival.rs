//! Checks what survives an upgrade or a crash of the worker: closed files, unlinked files and locks (R32).

use bytes::Bytes;
use holdfast_client::{Error, FileHandle, NewNode, OpenMode};
use holdfast_common::InodeId;

use super::locking::whole_lock;
use super::sharing::make;
use super::{Desk, RETRY_PAUSE, for_all};
use crate::kernel::session_of;

const SIZE_BYTES: u32 = 2000;
/// Data is held back for about this long.
const PAUSE_MS: u64 = 1_000;

/// Runs until the programs are to stop.
pub(crate) async fn outlive_workers(mut desk: Desk) {
    let directory = make(&desk, InodeId::ROOT, &format!("survivors{}", desk.client), NewNode::Directory).await;
    while desk.goes_on() {
        let name = desk.truth().sharing.number().to_string();
        let (inode, content) = (make(&desk, directory, &name, NewNode::File).await, desk.pattern(SIZE_BYTES.into()));
        let written = write_and_close(&desk, inode, content.clone()).await;
        desk.pause(PAUSE_MS).await;
        let session = session_of(&desk.fs);
        let handle = reopen(&desk, inode).await;
        let is_durable = desk.sync(handle).await.and(written).is_ok();
        if is_durable {
            let size_bytes = desk.truth().log.table().get_attr(inode).map(|attr| attr.size_bytes);
            assert_eq!(size_bytes, Ok(SIZE_BYTES.into()), "inode {inode}: an fsync has succeeded for lost data");
        }
        if desk.fs.unlink(directory, name.as_bytes()).await.is_ok() && is_durable {
            keep_open(&mut desk, (inode, handle), session, &content).await;
        }
        let _ = desk.fs.release(handle).await;
    }
}

async fn write_and_close(desk: &Desk, inode: InodeId, content: Bytes) -> Result<(), Error> {
    let handle = desk.fs.open(inode, for_all()).await?;
    let written = desk.fs.write(handle, 0, content, false).await;
    desk.fs.release(handle).await.and(written)
}

async fn reopen(desk: &Desk, inode: InodeId) -> FileHandle {
    loop {
        match desk.fs.open(inode, OpenMode { write: false, ..for_all() }).await {
            Ok(handle) => return handle,
            Err(_) => desk.runtime.sleep(RETRY_PAUSE).await,
        }
    }
}

/// The clean handle of an unlinked file keeps working, unless it holds a lock in a crash.
async fn keep_open(desk: &mut Desk, (inode, handle): (InodeId, FileHandle), session: u64, content: &[u8]) {
    let is_locked = desk.random.chance(50);
    if is_locked && desk.fs.try_lock(whole_lock(inode, handle)).await.is_err() {
        return;
    }
    let crashes_count = desk.fs.crashes_count();
    desk.pause(PAUSE_MS).await;
    let synced = desk.sync(handle).await;
    let read = desk.fs.read(handle, 0, SIZE_BYTES).await.map(|pieces| pieces.concat() == content);
    let mut truth = desk.truth();
    if truth.log.table().get_attr(inode).is_err() {
        return assert!(
            !truth.is_unbroken(session) || !truth.is_coherent(),
            "inode {inode} was reaped while it is open"
        );
    }
    assert_eq!(synced, Ok(()), "inode {inode}: a clean handle reports a loss");
    if is_locked && desk.fs.crashes_count() > crashes_count {
        assert_eq!(read, Err(Error::LockLost), "inode {inode}: a handle works without its lock");
        truth.counts.locks_lost_in_crashes += 1;
    } else if truth.is_unbroken(session) && truth.is_coherent() {
        let works = matches!(read, Ok(true) | Err(Error::TimedOut(_) | Error::Unreadable(_)));
        assert!(works, "inode {inode}: a clean handle does not work: {read:?}");
    }
}
