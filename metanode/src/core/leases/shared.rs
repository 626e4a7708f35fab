//! The steps of a lookup that could change the lease table, for exclusive and for shared access (decision 21).
//!
//! Under shared access, the only change is that sessions gain rights to read. No lookup's decision depends on another session's
//! gain: only a file's writer looks for readers, and a file with a writer gains none.

use super::{Lease, Leases, Lessor};
use crate::lease_records::READING;
use holdfast_common::{InodeId, Rights, SessionId, Term};
use holdfast_proto::lease::ByteRange;
use std::ops::Deref;

/// A shared or an exclusive reference to the leases.
pub(crate) trait LeaseAccess: Deref<Target = Leases> {
    fn exclusive(&mut self) -> Option<&mut Leases>;
}

impl LeaseAccess for &mut Leases {
    fn exclusive(&mut self) -> Option<&mut Leases> {
        Some(self)
    }
}

impl LeaseAccess for &Leases {
    fn exclusive(&mut self) -> Option<&mut Leases> {
        None
    }
}

pub(crate) type SharedLessor<'a> = Lessor<'a, &'a Leases>;

impl<L: LeaseAccess> Lessor<'_, L> {
    /// Runs a step, or notes that the request must be repeated with exclusive access.
    pub(crate) fn exclusively<T>(&mut self, step: impl FnOnce(&mut Lessor<'_>) -> T) -> Option<T> {
        let all = self.all.exclusive();
        self.needs_exclusive |= all.is_none();
        Some(step(&mut all?.at(self.table, self.reaping, self.now_ms)))
    }

    /// As [`Lessor::lead`].
    pub(crate) fn serves(&mut self, term: Term) -> bool {
        term == self.all.term || self.exclusively(|it| it.lead(term)).unwrap_or(false)
    }

    /// Whether the table has all that others have written to an inode. If not, it is being fetched.
    pub(crate) fn may_look(&mut self, session: SessionId, inode: InodeId) -> bool {
        if self.all.others(session, inode, Rights::BUFFERING).next().is_none() {
            return !self.awaits_absent(session, inode);
        }
        self.exclusively(|it| it.is_committed(session, inode, ByteRange::ALL)).unwrap_or(false)
    }

    /// Replaces the rights that a session `held`.
    pub(super) fn record(&mut self, session: SessionId, inode: InodeId, held: Rights, rights: Rights) {
        let lease = Lease { rights, stamp: self.stamp };
        if !rights.contains(held) || !(held | READING).contains(rights) {
            self.exclusively(|it| it.set_lease(session, inode, lease));
        } else if !rights.is_empty() && !self.needs_exclusive {
            self.all.leases.records().widen(session, inode, lease);
        }
    }

    pub(super) fn end_turn(&mut self, session: SessionId, inode: InodeId) {
        if self.all.contests.has_turn(session, inode) {
            self.exclusively(|it| it.all.contests.served(session, inode));
        }
    }

    pub(super) fn expose_all(&mut self, session: SessionId, inode: InodeId) {
        if self.all.leases.ranges(session, inode).cached != ByteRange::ALL {
            self.exclusively(|it| it.all.leases.expose(session, inode, ByteRange::ALL));
        }
    }
}
