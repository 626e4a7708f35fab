//! Suspended sessions of which this leader does not know what they hold, because they have not attached (decision 37).
//!
//! Once the table has marked them, other sessions no longer wait, and the leader notes the inodes that those use. A marked session is
//! confirmed only if its attach shows that it held none of them. Later leaders see the mark without the notes, and assume the worst.

use super::{LeaseAccess, Leases, Lessor};
use crate::lease_records::{NotedInodes, READING};
use crate::sabotage::Sabotage;
use holdfast_common::{InodeId, Rights, SessionId, Term};
use holdfast_proto::lease::Attach;
use holdfast_proto::meta::MarkSessions;
use holdfast_table::Table;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct Bypass {
    used: NotedInodes,
    /// The sessions that a former leader has marked.
    inherited: BTreeSet<SessionId>,
    /// Those that held something which another session has used. They must end.
    refuted: BTreeSet<SessionId>,
    /// A request has waited for the absent sessions in the last round.
    pub(super) is_wanted: bool,
}

impl Bypass {
    pub(super) fn of_new_term(table: &Table) -> Self {
        let inherited = table.sessions().into_iter().filter(|session| table.marked_term(*session) != 0).collect();
        Self { inherited, ..Self::default() }
    }
}

impl Leases {
    pub(crate) fn is_refuted(&self, session: SessionId) -> bool {
        self.bypass.refuted.contains(&session)
    }

    pub(super) fn refute(&mut self, session: SessionId) {
        self.bypass.refuted.insert(session);
    }
}

impl<L: LeaseAccess> Lessor<'_, L> {
    fn are_absent_marked(&self) -> bool {
        let is_marked = |session: &SessionId| self.table.marked_term(*session) == self.all.term.0;
        self.all.absent.iter().all(|session| self.all.is_suspended(*session) && is_marked(session))
    }

    /// Lets a request use an inode without waiting for the absent sessions. False if it must wait.
    pub(super) fn bypass(&self, inode: InodeId) -> bool {
        self.are_absent_marked().then(|| self.all.bypass.used.note(inode)).is_some()
    }

    /// Whether no absent session will get back its rights to an inode.
    pub(super) fn is_bypassed(&self, inode: InodeId) -> bool {
        self.are_absent_marked() && self.all.bypass.used.may_contain(inode)
    }

    /// Whether a session may have lost a lock or unflushed data, so that its keep-alives must wait for its attach.
    pub(crate) fn is_unconfirmed(&self, session: SessionId, term: Term) -> bool {
        self.table.marked_term(session) != 0 && !(self.all.term == term && self.is_attached(session))
    }
}

impl Lessor<'_> {
    /// Whether a session may take back what a page of its attach lists.
    pub(super) fn may_reclaim(&mut self, session: SessionId, page: &Attach) -> bool {
        let is_inherited = self.all.bypass.inherited.contains(&session);
        let is_marked = self.table.marked_term(session) != 0 && !self.all.breaks(Sabotage::BypassedConfirmed);
        let written = page.files.iter().filter(|file| !READING.contains(Rights::from_bits_truncate(file.rights)));
        let locked = page.locks.iter().map(|lock| lock.inode).chain(Some(page.downgrading).filter(|inode| *inode != 0));
        let mut held = written.map(|file| file.inode).chain(locked);
        if is_marked && held.any(|inode| is_inherited || self.all.bypass.used.may_contain(InodeId(inode))) {
            self.all.refute(session);
        }
        !self.all.is_refuted(session)
    }

    /// The entry that marks the sessions for which requests wait, unmarks those that have attached and resumed, and records suspensions.
    pub(crate) fn due_marks(&mut self) -> Option<MarkSessions> {
        let (term, table) = (self.all.term.0, self.table);
        self.all.bypass.refuted.retain(|session| table.has_session(*session));
        if self.all.absent.is_empty() {
            self.all.bypass.used = NotedInodes::default();
        }
        self.need_lock_rights();
        let (lockers, may_mark) = (&self.all.local_locks.needed, !self.all.is_any_returning(self.now_ms));
        let wanted = self.all.absent.iter().filter(|_| self.all.bypass.is_wanted).chain(lockers);
        let is_due = |it: &&SessionId| may_mark && self.all.is_suspended(**it) && table.marked_term(**it) != term;
        let marked = Vec::from_iter(wanted.filter(is_due).map(|session| session.0));
        let attached = self.all.holders.keys().filter(|it| table.marked_term(**it) != 0 && self.is_attached(**it));
        let unmarked = Vec::from_iter(attached.filter(|it| !lockers.contains(it)).map(|session| session.0));
        let suspensions = self.due_records();
        let is_empty = marked.is_empty() && unmarked.is_empty() && suspensions.is_empty();
        (!is_empty).then_some(MarkSessions { term, marked, unmarked, suspensions })
    }
}
