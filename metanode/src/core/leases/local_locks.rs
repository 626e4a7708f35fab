//! The right of one session to lock a file without asking (decision 39).
//!
//! While a session has it, the lock table keeps the file's locks as of the grant, and no other session's request is judged by them.
//! The session returns the right together with its present locks. The right of a suspended session is *revoked* once the table
//! has marked it, and the session resumes only if its return shows that it held no lock.

use super::contests::GrantBackoff;
use super::{Leases, Lessor};
use crate::sabotage::Sabotage;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::advisory_locks::LOCAL_FILES_MAX;
use holdfast_proto::lease::{LockAction, LockRequest, LockVerdict, RecallKind, ReturnedLocks};
use std::collections::{BTreeMap, BTreeSet};

/// A holder that has not answered a recall within this is taken for silent, and requests are no longer kept waiting for it.
const RETURN_MS_MAX: u64 = 2_000;
/// No right is granted for this long after a request for the list of locks. Its repetition or next page comes sooner.
const LISTING_MS: u64 = 1_000;

#[derive(Clone, Copy, Debug)]
struct Right {
    /// The number of the request whose answer granted it.
    number: u64,
    /// Another session has asked for a lock on the file.
    is_wanted: bool,
    is_revoked: bool,
}

/// A file for whose locks a request has waited.
#[derive(Debug, Default)]
struct Contention {
    last_asker: SessionId,
    backoff: GrantBackoff,
}

#[derive(Debug, Default)]
pub(super) struct LocalLocks {
    rights: BTreeMap<(SessionId, InodeId), Right>,
    /// Of the rights that are not revoked.
    holders: BTreeMap<InodeId, SessionId>,
    contended: BTreeMap<InodeId, Contention>,
    /// Suspended sessions whose rights are needed. The table is to mark them.
    pub(super) needed: BTreeSet<SessionId>,
    listing_until_ms: u64,
}

/// The outcome of a request for a file that another session may lock locally.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recalling {
    /// The right is about to return. The request is kept.
    Awaited,
    /// Its holder is silent. The asker is told to ask again, so that its other requests and its signals are not held up.
    Stalled,
}

impl LocalLocks {
    pub(super) fn holder(&self, inode: InodeId) -> Option<SessionId> {
        self.holders.get(&inode).copied()
    }

    fn of_session(&self, session: SessionId) -> impl Iterator<Item = &Right> {
        self.rights.range((session, InodeId(0))..=(session, InodeId(u64::MAX))).map(|(_, right)| right)
    }

    fn contend(&mut self, asker: SessionId, inode: InodeId, now_ms: u64) {
        let contention = self.contended.entry(inode).or_default();
        contention.last_asker = asker;
        contention.backoff.extend(now_ms);
    }

    /// Ends a right that is not revoked, and leaves the file's locks as the table has them.
    pub(super) fn end(&mut self, session: SessionId, inode: InodeId) {
        if self.holder(inode) == Some(session) {
            self.holders.remove(&inode);
            self.rights.remove(&(session, inode));
        }
    }

    pub(super) fn leave(&mut self, session: SessionId) {
        self.rights.retain(|(holder, _), _| *holder != session);
        self.holders.retain(|_, holder| *holder != session);
        self.needed.remove(&session);
    }

    pub(super) fn tidy(&mut self, now_ms: u64) {
        self.contended.retain(|_, contention| contention.backoff.is_recent(now_ms));
    }
}

impl Leases {
    /// Whether a session has yet to show that it held no lock under a revoked right. It stays suspended until then.
    pub(crate) fn has_revoked_right(&self, session: SessionId) -> bool {
        self.is_suspended(session) && self.local_locks.of_session(session).any(|right| right.is_revoked)
    }

    /// The session has acknowledged a recall. If it has not returned the right, it never took it, and has the locks of the grant.
    pub(super) fn end_lock_right(&mut self, session: SessionId, inode: InodeId) {
        self.local_locks.end(session, inode);
        if self.local_locks.rights.contains_key(&(session, inode)) {
            self.refute(session);
        }
    }
}

impl Lessor<'_> {
    /// Recalls another session's right to the file of a request. Nothing if no such right is left.
    pub(super) fn recall_lock_right(&mut self, asker: SessionId, inode: InodeId) -> Option<Recalling> {
        let holder = self.all.local_locks.holder(inode).filter(|holder| *holder != asker)?;
        self.all.local_locks.contend(asker, inode, self.now_ms);
        self.send_once(holder, inode, RecallKind::Locks);
        let local = &mut self.all.local_locks;
        let right = local.rights.get_mut(&(holder, inode))?;
        right.is_wanted = true;
        right.is_revoked = local.needed.contains(&holder) && self.table.marked_term(holder) == self.all.term.0;
        if !right.is_revoked {
            return Some(if self.is_returning(holder, inode) { Recalling::Awaited } else { Recalling::Stalled });
        }
        local.holders.remove(&inode);
        self.all.locks.clear(inode.0);
        None
    }

    /// Notes the suspended sessions whose rights are wanted. The mark of an earlier suspension must be gone first, because the
    /// entry that removes it may be in the log.
    pub(super) fn need_lock_rights(&mut self) {
        let is_wanted = |session: &SessionId| self.all.local_locks.of_session(*session).any(|right| right.is_wanted);
        let unmarked = self.all.suspended().filter(|session| self.table.marked_term(*session) == 0);
        let needed = Vec::from_iter(unmarked.filter(is_wanted));
        self.all.local_locks.needed.extend(needed);
    }

    /// Recalls all rights, for a list of the locks. False while one is about to return.
    pub(crate) fn gather_locks(&mut self) -> bool {
        self.all.local_locks.listing_until_ms = self.now_ms + LISTING_MS;
        let rights = Vec::from_iter(self.all.local_locks.holders.iter().map(|(inode, holder)| (*holder, *inode)));
        rights.iter().for_each(|(holder, inode)| self.send_once(*holder, *inode, RecallKind::Locks));
        !rights.iter().any(|(holder, inode)| self.is_returning(*holder, *inode))
    }

    fn is_returning(&self, holder: SessionId, inode: InodeId) -> bool {
        let mut recalls = self.all.pending(inode, RecallKind::Locks);
        !self.all.is_suspended(holder)
            && recalls.any(|it| it.session == holder && self.now_ms < it.issued_ms + RETURN_MS_MAX)
    }

    /// Follows the execution of a request. Returns whether its answer grants the right.
    pub(super) fn offer_lock_right(&mut self, session: SessionId, request: &LockRequest, verdict: LockVerdict) -> bool {
        let (inode, now_ms) = (InodeId(request.lock.unwrap_or_default().inode), self.now_ms);
        let (all, takes) = (&mut *self.all, matches!(request.action(), LockAction::Try | LockAction::Wait));
        // A session asks only about files for which it knows of no right.
        all.local_locks.end(session, inode);
        let is_shared = all.local_locks.contended.get(&inode).is_some_and(|it| it.last_asker != session);
        if is_shared || (request.action() == LockAction::Wait && verdict == LockVerdict::Later) {
            all.local_locks.contend(session, inode, now_ms);
        }
        let local = &all.local_locks;
        let is_granted = request.wants_right
            && (takes && verdict == LockVerdict::Done)
            && self.table.grants_lock_rights()
            && now_ms >= local.listing_until_ms
            && local.contended.get(&inode).is_none_or(|it| it.backoff.is_over(now_ms))
            && local.holder(inode).is_none()
            && all.locks.is_used_only_by(session.0, inode.0)
            && local.of_session(session).count() < LOCAL_FILES_MAX
            // Its acknowledgment would end the new right.
            && !all.is_recalled(session, inode, RecallKind::Locks);
        if is_granted {
            all.local_locks
                .rights
                .insert((session, inode), Right { number: request.number, is_wanted: false, is_revoked: false });
            all.local_locks.holders.insert(inode, session);
        }
        is_granted
    }

    /// Takes a right back. A repeated or late return has no effect.
    pub(super) fn take_back_locks(&mut self, session: SessionId, returned: &ReturnedLocks) {
        let (all, inode) = (&mut *self.all, InodeId(returned.inode));
        let Some(right) = all.local_locks.rights.get(&(session, inode)).filter(|it| it.number == returned.number)
        else {
            return;
        };
        if !right.is_revoked {
            all.local_locks.end(session, inode);
            all.locks.take_over(session.0, returned, self.now_ms);
            if all.breaks(Sabotage::LocalLocksDropped) {
                all.locks.clear(inode.0);
            }
            all.stir_inode(inode);
        } else if returned.locks.is_empty() || all.breaks(Sabotage::RevokedLocksConfirmed) {
            all.local_locks.rights.remove(&(session, inode));
            all.stir_blocked();
        } else {
            all.refute(session);
        }
    }
}
