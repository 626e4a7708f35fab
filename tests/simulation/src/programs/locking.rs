//! Advisory locks of all clients, of which none may have two holders.

use std::time::Duration;

use holdfast_client::{Error, FileHandle, Lock, OpenMode};
use holdfast_common::InodeId;

use super::{Desk, RETRY_PAUSE, for_all};
use crate::kernel::session_of;
use crate::machines::CLIENTS;

const HOLD_MS: u64 = 300;
/// They outlast a session's lease. A mount that is cut off cannot open the file again.
const LOCKS_PER_OPEN: u32 = 100;
/// Visits are seldom enough for the right to lock locally to be granted between them.
const VISIT_PAUSE_MS: u64 = 12_000;
/// Longer than a silent holder is waited for.
const VISIT_WAIT: Duration = Duration::from_secs(15);

pub(super) fn whole_lock(inode: InodeId, handle: FileHandle) -> Lock {
    Lock { inode: inode.0, owner: handle.0, handle: handle.0, is_exclusive: true, ..Lock::default() }
}

/// One process of each client locks the client's own file again and again. Another now and then locks it, or the next client's.
pub(super) async fn use_locks(mut desk: Desk, files: [InodeId; CLIENTS]) {
    let (own, mut visitor) = (files[desk.client], Desk { random: desk.random.fork(), ..desk.clone() });
    let visit = async {
        while visitor.goes_on() {
            visitor.pause(VISIT_PAUSE_MS).await;
            let inode = if visitor.random.chance(25) { own } else { files[(visitor.client + 1) % CLIENTS] };
            lock_repeatedly(&mut visitor, inode, 1).await;
        }
    };
    let work = async {
        while desk.goes_on() {
            desk.pause(HOLD_MS).await;
            lock_repeatedly(&mut desk, own, LOCKS_PER_OPEN).await;
        }
    };
    tokio::join!(biased; visit, work);
    for inode in files {
        lock_finally(&desk, inode).await;
    }
}

/// The last lock ends with the handle.
async fn lock_repeatedly(desk: &mut Desk, inode: InodeId, count: u32) {
    let Ok(handle) = desk.fs.open(inode, OpenMode { write: false, ..for_all() }).await else { return };
    let lock = whole_lock(inode, handle);
    for left in (0..count).rev() {
        let session = session_of(&desk.fs);
        let locked = match desk.random.chance(50) {
            true => desk.fs.try_lock(lock).await,
            false => desk.fs.lock(lock, desk.runtime.sleep(VISIT_WAIT)).await,
        };
        if locked.is_ok() {
            hold(desk, inode, session, HOLD_MS).await;
        }
        if left == 0 || !desk.goes_on() || desk.fs.unlock(lock).await.is_err() {
            break;
        }
        desk.pause(HOLD_MS / 3).await;
    }
    let _ = desk.fs.release(handle).await;
}

/// Never ends if the leader has a lock that nobody holds.
pub(super) async fn lock_finally(desk: &Desk, inode: InodeId) {
    while lock_once(desk, inode).await.is_err() {
        desk.runtime.sleep(RETRY_PAUSE).await;
    }
}

async fn lock_once(desk: &Desk, inode: InodeId) -> Result<(), Error> {
    let handle = desk.fs.open(inode, OpenMode { write: false, ..for_all() }).await?;
    let locked = desk.fs.lock(whole_lock(inode, handle), std::future::pending()).await;
    desk.fs.release(handle).await.and(locked)
}

/// Keeps a lock that was requested in `session` for up to `pause_ms`, and then for as long as its mount has no lease.
pub(super) async fn hold(desk: &mut Desk, inode: InodeId, session: u64, pause_ms: u64) {
    if desk.truth().names.has_session(session) {
        let mut truth = desk.truth();
        let other = truth.sharing.lockers.insert(inode, session).unwrap_or(0);
        assert!(
            !truth.names.has_session(other) || !truth.is_coherent() || truth.passes_over(other),
            "sessions {other} and {session} hold the same lock"
        );
        truth.sharing.locks_count += 1;
    }
    desk.pause(pause_ms).await;
    while session_of(&desk.fs) == 0 && desk.goes_on() {
        desk.pause(pause_ms).await;
    }
    desk.truth().sharing.lockers.retain(|locked, locker| (*locked, *locker) != (inode, session));
}
