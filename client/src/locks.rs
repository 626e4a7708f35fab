//! Advisory locks as Linux has them: those of fcntl(2) on bytes, and those of flock(2) on files. Pure, so that it can move to the
//! table's leader (D11).
//!
//! The two families do not see each other. A waiter is in nobody's way; when a lock goes, waiters get theirs in the order in which they came.

use crate::types::FileHandle;
use holdfast_common::InodeId;
use std::collections::BTreeMap;

/// Most locks on one file. Every request looks at all of them.
const FILE_LOCKS_MAX: usize = 16 << 10;

/// Holder of locks. Its locks replace each other, and are never in each other's way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// A process for F_SETLK, an open file for F_OFD_SETLK.
    Fcntl(u64),
    /// An open file.
    Flock(u64),
}

/// A lock that is held or wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lock {
    /// The locked file.
    pub inode: InodeId,
    /// Says the family too.
    pub holder: Holder,
    /// The lock ends with this handle at the latest.
    pub handle: FileHandle,
    /// Else it is shared.
    pub is_exclusive: bool,
    /// Offset of the first byte.
    pub first: u64,
    /// Offset of the last byte.
    pub last: u64,
    /// Process that F_GETLK names.
    pub pid: u32,
}

impl Lock {
    fn overlaps(&self, other: &Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    fn is_flock(&self) -> bool {
        matches!(self.holder, Holder::Flock(_))
    }

    fn blocks(&self, other: &Self) -> bool {
        let is_rival = self.holder != other.holder && self.is_flock() == other.is_flock();
        is_rival && (self.is_exclusive || other.is_exclusive) && self.overlaps(other)
    }

    /// Whether the two are one lock: alike, and side by side.
    fn joins(&self, other: &Self) -> bool {
        let touches = self.last.checked_add(1) == Some(other.first) || other.last.checked_add(1) == Some(self.first);
        touches && (self.holder, self.handle, self.is_exclusive) == (other.holder, other.handle, other.is_exclusive)
    }
}

/// A wait for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WaitId(InodeId, u64);

/// Reason why a lock is not given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// Another holder is in the way.
    Taken,
    /// That one waits for the asker, perhaps through others.
    Deadlock,
    /// The file has too many locks.
    TooMany,
}

/// All locks and waits.
#[derive(Debug, Default)]
pub struct LockTable {
    held: BTreeMap<InodeId, Vec<Lock>>,
    waits: BTreeMap<WaitId, Lock>,
    waits_count: u64,
    granted: Vec<WaitId>,
}

impl LockTable {
    /// Locks that are in the way of this one.
    pub fn conflicts(&self, wanted: Lock) -> impl Iterator<Item = &Lock> {
        self.on(wanted.inode).iter().filter(move |held| held.blocks(&wanted))
    }

    /// All locks of a file.
    #[must_use]
    pub fn on(&self, inode: InodeId) -> &[Lock] {
        self.held.get(&inode).map_or(&[], Vec::as_slice)
    }

    /// Takes a lock, or with `may_wait` answers the wait for it.
    ///
    /// # Errors
    /// See [`Denial`]. A flock that was to change its kind is gone then, as on Linux.
    pub fn lock(&mut self, wanted: Lock, may_wait: bool) -> Result<Option<WaitId>, Denial> {
        if self.on(wanted.inode).len() >= FILE_LOCKS_MAX {
            return Err(Denial::TooMany);
        }
        if self.conflicts(wanted).next().is_none() {
            self.place(wanted);
            self.serve_waits(wanted.inode);
            return Ok(None);
        }
        if wanted.is_flock() {
            // Two that share a file and both want it alone would wait for ever.
            self.unlock(wanted)?;
        }
        if !may_wait {
            return Err(Denial::Taken);
        }
        if !wanted.is_flock() && self.closes_circle(wanted) {
            return Err(Denial::Deadlock);
        }
        self.waits_count += 1;
        let id = WaitId(wanted.inode, self.waits_count);
        self.waits.insert(id, wanted);
        Ok(Some(id))
    }

    /// Gives up what the holder of `range` has in it, of either kind.
    ///
    /// # Errors
    /// [`Denial::TooMany`], if one lock would become two.
    pub fn unlock(&mut self, range: Lock) -> Result<(), Denial> {
        let is_split = |held: &Lock| held.holder == range.holder && held.first < range.first && range.last < held.last;
        if self.on(range.inode).len() >= FILE_LOCKS_MAX && self.on(range.inode).iter().any(is_split) {
            return Err(Denial::TooMany);
        }
        self.cut(&range);
        self.serve_waits(range.inode);
        Ok(())
    }

    /// Ends locks of a file: those of a process that closes it, or of a handle that is released.
    pub fn end(&mut self, inode: InodeId, ends: impl Fn(&Lock) -> bool) {
        if let Some(held) = self.held.get_mut(&inode) {
            held.retain(|lock| !ends(lock));
            self.serve_waits(inode);
        }
    }

    /// Ends a wait. False if its lock was granted before, and is held.
    pub fn cancel(&mut self, wait: WaitId) -> bool {
        self.waits.remove(&wait).is_some()
    }

    /// Waits that have got their locks since the last call.
    pub fn take_granted(&mut self) -> Vec<WaitId> {
        std::mem::take(&mut self.granted)
    }

    fn cut(&mut self, range: &Lock) -> &mut Vec<Lock> {
        let held = self.held.entry(range.inode).or_default();
        let hit: Vec<Lock> = held.extract_if(.., |lock| lock.holder == range.holder && lock.overlaps(range)).collect();
        for lock in hit {
            held.extend((lock.first < range.first).then(|| Lock { last: range.first - 1, ..lock }));
            held.extend((lock.last > range.last).then(|| Lock { first: range.last + 1, ..lock }));
        }
        held
    }

    fn place(&mut self, new: Lock) {
        let held = self.cut(&new);
        let join =
            |all: Lock, next: Lock| Lock { first: all.first.min(next.first), last: all.last.max(next.last), ..all };
        let joined = held.extract_if(.., |lock| lock.joins(&new)).fold(new, join);
        held.push(joined);
    }

    /// From the first again after each one: a lock that became shared may have freed an earlier waiter.
    fn serve_waits(&mut self, inode: InodeId) {
        let all = WaitId(inode, 0)..WaitId(inode, u64::MAX);
        while let Some((&id, &lock)) =
            self.waits.range(all.clone()).find(|(_, lock)| self.conflicts(**lock).next().is_none())
        {
            self.waits.remove(&id);
            self.place(lock);
            self.granted.push(id);
        }
        if self.on(inode).is_empty() {
            self.held.remove(&inode);
        }
    }

    /// Whether waiting for this would end only after its own holder has gone on.
    fn closes_circle(&self, wanted: Lock) -> bool {
        let (mut open, mut pids) = (vec![wanted], BTreeMap::new());
        while let Some(next) = open.pop() {
            for held in self.conflicts(next).filter(|held| pids.insert(held.holder, held.pid).is_none()) {
                open.extend(self.waits.values().filter(|wait| wait.holder == held.holder));
            }
        }
        // Several holders in one process are open files, which a further thread may unlock. Pid 0 is anybody's.
        pids.contains_key(&wanted.holder) && pids.values().any(|pid| *pid == 0 || *pid != wanted.pid)
    }
}

#[cfg(test)]
mod tests;
