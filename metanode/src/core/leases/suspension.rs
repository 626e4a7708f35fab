//! Sessions whose clients are silent. They keep what they hold until another session needs it (R20, decision 37).
//!
//! Their leases and locks stay in place. Nobody waits for their caches, whose recalls they hear when they resume. Whoever waits for
//! anything else marks the session as needed, and the upkeep then ends it.

use super::{Lease, Leases, Lessor, Suspensions};
use crate::lease_records::READING;
use crate::sabotage::Sabotage;
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::lease::RecallKind;
use holdfast_proto::meta::{SessionInfo, SessionKind};

impl Leases {
    pub(crate) fn suspensions(&self) -> &Suspensions {
        &self.suspensions
    }

    pub(crate) fn is_suspended(&self, session: SessionId) -> bool {
        self.suspensions.contains(session)
    }

    pub(crate) fn suspend(&mut self, session: SessionId, now_ms: u64) {
        self.suspensions.suspend(session, now_ms);
        self.wakeups.wake_blocked();
    }

    /// Returns whether a suspension has ended.
    pub(crate) fn resume(&mut self, session: SessionId, now_ms: u64) -> bool {
        let has_resumed = !self.has_revoked_right(session) && self.suspensions.resume(session, now_ms);
        if has_resumed {
            self.locks.note_resumed(session);
            self.wakeups.wake_all();
        }
        has_resumed
    }

    /// Whether a session has yet to show that it held no lock under a revoked right. It stays suspended until then.
    pub(crate) fn has_revoked_right(&self, session: SessionId) -> bool {
        self.is_suspended(session) && self.locks.has_revoked_right(session)
    }

    /// Whether others may act as if a session did not have its lease on an inode. Not if it may have a lock: a later leader lets the
    /// only user of a file lock it without waiting for absent sessions.
    pub(super) fn is_void(&self, session: SessionId, inode: InodeId) -> bool {
        let only_reads =
            || READING.contains(self.leases.rights(session, inode)) && !self.locks.may_have_lock(session, inode);
        self.is_suspended(session) && (only_reads() || self.breaks(Sabotage::SuspendedWritersIgnored))
    }
}

impl Lessor<'_> {
    /// Takes in a session's suspension as the table records it. Must precede each of its keep-alives.
    pub(crate) fn follow_record(&mut self, session: SessionId) {
        self.all.suspensions.follow_record(session, self.table.suspension_number(session));
    }

    /// Needs those of the sessions that are suspended. False if none is.
    pub(super) fn need_suspended(&mut self, mut sessions: Vec<SessionId>) -> bool {
        sessions.retain(|it| self.all.is_suspended(*it));
        self.all.suspensions.need(&sessions, self.now_ms);
        !sessions.is_empty()
    }

    /// A job lists the sessions to learn whether another job has died, and then takes over its work. False if no command is suspended.
    pub(crate) fn need_commands(&mut self) -> bool {
        let is_command = |session: &SessionId| self.table.session_kind(*session) == Some(SessionKind::Command);
        self.need_suspended(self.all.suspensions.sessions().filter(is_command).collect())
    }

    /// Adds which sessions are suspended, and the limits that clients were configured with.
    pub(crate) fn describe_sessions(&self, sessions: &mut [SessionInfo]) {
        for info in sessions {
            let session = SessionId(info.session);
            info.suspended_ms = self.all.suspensions.duration_ms(session, self.now_ms);
            info.rates = info.rates.unwrap_or_default().or(self.all.rates.own_limits(session)).if_any();
        }
    }

    /// Replaces a lease. Suspended sessions, whose caches were ignored for a right to buffer, drop them when they resume.
    pub(super) fn set_lease(&mut self, session: SessionId, inode: InodeId, lease: Lease) {
        if self.all.sessions.contains(session) {
            self.all.leases.set(session, inode, lease);
        }
        let is_ignoring =
            lease.rights.intersects(Rights::BUFFERING) && self.all.suspensions.sessions().next().is_some();
        if !is_ignoring || self.all.breaks(Sabotage::SuspendedCachesKept) {
            return;
        }
        let ignored = self.all.leases.holders(session, inode, READING).filter(|it| self.all.is_void(*it, inode));
        for holder in Vec::from_iter(ignored) {
            for (right, kind) in [(Rights::CACHE, RecallKind::Cache), (Rights::READ, RecallKind::Pages)] {
                if self.all.leases.rights(holder, inode).contains(right) {
                    self.send_once(holder, inode, kind);
                }
            }
        }
    }
}
