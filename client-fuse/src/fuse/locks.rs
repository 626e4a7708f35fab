//! The kernel's requests about locks, on the mount's [`LockTable`].
//!
//! Locks of a process end at any close. Those of an open file end at its release, which close(2) does not wait for: the next request
//! may overtake it. So a lock whose file was closed a moment ago gets that moment to go, before anybody is told of it.

use super::convert::handle;
use holdfast_client::FileHandle;
use holdfast_client::locks::{Denial, Holder, Lock, LockTable, WaitId};
use holdfast_common::InodeId;
use holdfast_fuse::request::Locking;
use holdfast_fuse::{Errno, LockKind, LockOwner, Result};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};

/// Longest time from a last close to its release. After any other close, of a forked child for one, a refusal is this late.
const RELEASE_DELAY_MAX: Duration = Duration::from_millis(200);

#[derive(Default)]
struct State {
    table: LockTable,
    waiters: HashMap<WaitId, oneshot::Sender<()>>,
    /// Handles that had locks at their latest close, with its time.
    closed: HashMap<FileHandle, Instant>,
}

/// Locks of a mount.
#[derive(Default)]
pub(super) struct Locks {
    state: Mutex<State>,
    releases: Notify,
}

impl Locks {
    /// F_GETLK: of the locks in the way the one with the first byte.
    pub(super) async fn get(&self, inode: InodeId, request: &Locking) -> Option<holdfast_fuse::Lock> {
        let wanted = lock_of(inode, request);
        self.await_releases(wanted).await;
        let Lock { is_exclusive, first, last, pid, .. } =
            *self.state.lock().table.conflicts(wanted).min_by_key(|held| held.first)?;
        let kind = Some(if is_exclusive { LockKind::Exclusive } else { LockKind::Shared });
        Some(holdfast_fuse::Lock { kind, first, last, pid })
    }

    /// Locks or unlocks. A wait ends at `signal`, with the lock if that came first.
    pub(super) async fn set(&self, inode: InodeId, request: &Locking, signal: impl Future<Output = ()>) -> Result<()> {
        let wanted = lock_of(inode, request);
        if request.lock.kind.is_none() {
            return self.change(|state| state.table.unlock(wanted)).map_err(errno);
        }
        if !request.waits {
            self.await_releases(wanted).await;
        }
        let (grant, granted) = oneshot::channel();
        let begun = self.change(|state| {
            let wait = state.table.lock(wanted, request.waits)?;
            state.waiters.extend(wait.map(|wait| (wait, grant)));
            Ok(wait)
        });
        let Some(wait) = begun.map_err(errno)? else { return Ok(()) };
        tokio::select! {
            _ = granted => {}
            () = signal => {}
        }
        let mut state = self.state.lock();
        state.waiters.remove(&wait);
        if state.table.cancel(wait) { Err(Errno::EINTR) } else { Ok(()) }
    }

    /// A process closes any descriptor of the file.
    pub(super) fn end_of_owner(&self, inode: InodeId, owner: LockOwner) {
        self.change(|state| state.table.end(inode, |lock| lock.holder == Holder::Fcntl(owner.0)));
    }

    /// A close returns; it may have been the last.
    pub(super) fn closed(&self, inode: InodeId, file: FileHandle) {
        let mut state = self.state.lock();
        if state.table.on(inode).iter().any(|lock| lock.handle == file) {
            state.closed.insert(file, Instant::now());
        }
    }

    pub(super) fn released(&self, inode: InodeId, file: FileHandle) {
        let closed = self.change(|state| {
            state.table.end(inode, |lock| lock.handle == file);
            state.closed.remove(&file)
        });
        if closed.is_some() {
            self.releases.notify_waiters();
        }
    }

    /// Waits while a lock in the way may be about to go.
    async fn await_releases(&self, wanted: Lock) {
        let asked = Instant::now();
        loop {
            let released = self.releases.notified();
            let closed = self.change(|state| {
                state.table.conflicts(wanted).filter_map(|held| state.closed.get(&held.handle)).max().copied()
            });
            let until = closed.map(|closed| closed.min(asked) + RELEASE_DELAY_MAX).filter(|until| *until > asked);
            let Some(until) = until else { return };
            if timeout_at(until, released).await.is_err() {
                return;
            }
        }
    }

    /// Wakes those who got their locks by it.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let outcome = change(&mut state);
        let woken: Vec<_> = state.table.take_granted().iter().filter_map(|wait| state.waiters.remove(wait)).collect();
        drop(state);
        // A sender that is dropped wakes its receiver.
        drop(woken);
        outcome
    }
}

fn lock_of(inode: InodeId, request: &Locking) -> Lock {
    let holdfast_fuse::Lock { kind, first, last, pid } = request.lock;
    let holder = if request.is_flock { Holder::Flock(request.handle.0) } else { Holder::Fcntl(request.owner.0) };
    Lock {
        inode,
        holder,
        handle: handle(request.handle),
        is_exclusive: kind == Some(LockKind::Exclusive),
        first,
        last,
        pid,
    }
}

fn errno(denial: Denial) -> Errno {
    match denial {
        Denial::Taken => Errno::EAGAIN,
        Denial::Deadlock => Errno::EDEADLK,
        Denial::TooMany => Errno::ENOLCK,
    }
}
