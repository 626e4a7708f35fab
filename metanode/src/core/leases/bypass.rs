//! Sessions of which this leader does not know what they hold, because they have not attached (R19). Requests wait for them.
//!
//! Once they are suspended and the table has marked them, other sessions no longer wait, and the leader notes the inodes that those use.
//! A marked session is confirmed only if its attach shows that it held none of them. Later leaders see the mark without the notes, and
//! assume the worst (decision 37).

use super::{LeaseAccess, Leases, Lessor};
use crate::lease_records::READING;
use crate::sabotage::Sabotage;
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::lease::Attach;
use holdfast_proto::meta::{Kind, MarkSessions, Suspension};

impl<L: LeaseAccess> Lessor<'_, L> {
    /// Whether another session that has not attached may have the file open (R19), or may have deferred changes of the inode (R21).
    pub(super) fn may_be_held(&self, asker: SessionId, inode: InodeId) -> bool {
        let is_file = || self.table.kind_of(inode) == Some(Kind::File);
        self.all.recovery.may_hold(asker, inode, is_file)
            && !self.all.leases.rights(asker, inode).intersects(Rights::HOLD_BACK | Rights::DEFER)
            && (!self.all.breaks(Sabotage::DeferringNotAwaited) || is_file())
            && !self.all.breaks(Sabotage::AbsentNotAwaited)
    }

    /// Whether a request for an inode must wait for such a session. If all are marked, it uses the inode instead.
    pub(super) fn awaits_absent(&self, asker: SessionId, inode: InodeId) -> bool {
        if !self.may_be_held(asker, inode) {
            return false;
        }
        let must_wait = !self.are_absent_marked();
        if must_wait {
            self.all.bypass.want();
        } else {
            self.all.bypass.used().note(inode);
        }
        must_wait
    }

    /// Whether such a session may yet take back rights to an inode.
    pub(super) fn is_in_doubt(&self, asker: SessionId, inode: InodeId) -> bool {
        self.may_be_held(asker, inode) && !(self.are_absent_marked() && self.all.bypass.used().may_contain(inode))
    }

    /// Whether another session may still show what a former leader granted.
    pub(super) fn is_former_believed(&self, asker: SessionId) -> bool {
        self.all.recovery.has_former_cache(asker, self.now_ms) && !self.all.breaks(Sabotage::FormerLeasesIgnored)
    }

    fn are_absent_marked(&self) -> bool {
        let is_marked = |session: &SessionId| self.table.marked_term(*session) == self.all.term.0;
        self.all.recovery.absent().iter().all(|session| self.all.is_suspended(*session) && is_marked(session))
    }
}

impl Lessor<'_> {
    /// Whether a session may take back what a page of its attach lists.
    pub(super) fn may_reclaim(&mut self, session: SessionId, page: &Attach) -> bool {
        let is_marked = self.table.marked_term(session) != 0 && !self.all.breaks(Sabotage::BypassedConfirmed);
        let written = page.files.iter().filter(|file| !READING.contains(Rights::from_bits_truncate(file.rights)));
        let locked = page.locks.iter().map(|lock| lock.inode).chain(Some(page.downgrading).filter(|inode| *inode != 0));
        let mut held = written.map(|file| file.inode).chain(locked);
        if is_marked && held.any(|inode| self.all.bypass.has_lost(session, InodeId(inode))) {
            self.all.suspensions.refute(session);
        }
        !self.all.suspensions.is_refuted(session)
    }

    /// The entry that marks the sessions for which requests wait, unmarks those that have attached and resumed, and records suspensions.
    pub(crate) fn due_marks(&mut self) -> Option<MarkSessions> {
        let (term, table, now_ms) = (self.all.term.0, self.table, self.now_ms);
        let Leases { sessions, suspensions, recovery, bypass, locks, .. } = &mut *self.all;
        suspensions.forget_records(|it| table.has_session(it));
        if recovery.absent().is_empty() {
            bypass.forget_uses();
        }
        // The mark of an earlier suspension must be gone first, because the entry that removes it may be in the log.
        let lockers = locks.need_rights(suspensions.sessions().filter(|it| table.marked_term(*it) == 0));
        let wanted = recovery.absent().iter().filter(|_| bypass.was_wanted() && table.marks_sessions()).chain(lockers);
        let may_mark = !suspensions.is_any_returning(now_ms);
        let is_due = |it: &&SessionId| may_mark && suspensions.contains(**it) && table.marked_term(**it) != term;
        let marked = Vec::from_iter(wanted.filter(is_due).map(|session| session.0));
        let attached = sessions.ids().filter(|it| table.marked_term(*it) != 0 && sessions.is_attached(*it));
        let unmarked = Vec::from_iter(attached.filter(|it| !lockers.contains(it)).map(|session| session.0));
        let recordable = table.sessions().into_iter().filter(|_| table.records_suspensions());
        let records = Vec::from_iter(recordable.filter_map(|it| {
            Some(Suspension { session: it.0, number: suspensions.due_record(it, table.suspension_number(it), now_ms)? })
        }));
        let is_empty = marked.is_empty() && unmarked.is_empty() && records.is_empty();
        (!is_empty).then_some(MarkSessions { term, marked, unmarked, suspensions: records })
    }
}
