//! The recalls that sessions have not acknowledged.

use holdfast_common::limits::SESSION_LEASE_MS;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::lease::{ByteRange, Recall, RecallKind};
use std::collections::{BTreeMap, BTreeSet};

/// A session that leaves a recall unanswered for this long, or does not attach, is renewed no more: it expires after four leases in all (R20).
pub(crate) const ANSWER_TIMEOUT_MS: u64 = 3 * SESSION_LEASE_MS as u64;
/// The wait for each further file of a stalled session. It may still be able to flush those of another storage class.
const STALLED_WAIT_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(crate) struct Pending {
    pub(crate) session: SessionId,
    pub(crate) recall: Recall,
    pub(crate) issued_ms: u64,
    /// From then on the session's cache is not believed without this recall: every later renewal carries it.
    pub(crate) lapses_ms: u64,
    /// For a recall of pages: the bytes that may be cached until it is acknowledged, and those that others have changed.
    pub(crate) cached: ByteRange,
    pub(crate) changed: Vec<ByteRange>,
    /// A request has waited for it.
    pub(crate) is_awaited: bool,
    /// Its kernel cannot drop the pages before a change of that session returns.
    pub(crate) is_blocked: bool,
}

impl Pending {
    /// Whether its session must answer in time. One that needs datanodes, to flush or to end a read, may take long if nobody waits.
    fn is_due(&self) -> bool {
        let needs_datanodes = self.asks_for_flush() || self.recall.kind() == RecallKind::Pages;
        !needs_datanodes || (self.is_awaited && !self.is_blocked)
    }

    fn asks_for_flush(&self) -> bool {
        matches!(self.recall.kind(), RecallKind::Cache | RecallKind::Range | RecallKind::Deferred)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Recalls {
    /// The second part of each key is the stamp.
    by_inode: BTreeMap<(InodeId, u64), Pending>,
    by_session: BTreeMap<(SessionId, u64), InodeId>,
    /// The sessions that are heard, but have not flushed in time, as of the last review.
    stalled: BTreeSet<SessionId>,
}

impl Recalls {
    pub(crate) fn issue(&mut self, pending: Pending) {
        let (inode, stamp) = (InodeId(pending.recall.inode), pending.recall.stamp);
        self.by_session.insert((pending.session, stamp), inode);
        self.by_inode.insert((inode, stamp), pending);
    }

    pub(crate) fn of(&self, inode: InodeId, kind: RecallKind) -> impl Iterator<Item = &Pending> {
        self.on(inode).filter(move |it| it.recall.kind() == kind)
    }

    pub(crate) fn contains(&self, session: SessionId, inode: InodeId, kind: RecallKind) -> bool {
        self.of(inode, kind).any(|it| it.session == session)
    }

    /// A session's recalls after a stamp, in the order of their issue.
    pub(crate) fn after(&self, session: SessionId, stamp: u64) -> impl Iterator<Item = &Recall> {
        let keys = self.by_session.range((session, stamp.saturating_add(1))..=(session, u64::MAX));
        keys.map(|((_, stamp), inode)| &self.by_inode[&(*inode, *stamp)].recall)
    }

    pub(crate) fn acknowledge(&mut self, session: SessionId, stamp: u64) -> Option<Pending> {
        let inode = self.by_session.remove(&(session, stamp))?;
        self.by_inode.remove(&(inode, stamp))
    }

    /// Returns the inode, if this is the first report that a recall of its pages is blocked.
    pub(crate) fn note_blocked(&mut self, session: SessionId, stamp: u64) -> Option<InodeId> {
        let inode = *self.by_session.get(&(session, stamp))?;
        let pending = self.by_inode.get_mut(&(inode, stamp)).filter(|it| it.recall.kind() == RecallKind::Pages)?;
        (!std::mem::replace(&mut pending.is_blocked, true)).then_some(inode)
    }

    /// Notes that a request waits for the recalls of an inode from other sessions.
    pub(crate) fn note_awaited(&mut self, asker: SessionId, inode: InodeId) {
        self.on_mut(inode).for_each(|it| it.is_awaited |= it.session != asker);
    }

    /// The bytes that are outdated in pages which the session may still write back.
    pub(crate) fn outdated(&self, session: SessionId, inode: InodeId) -> impl Iterator<Item = ByteRange> {
        let own = self.of(inode, RecallKind::Pages).filter(move |it| it.session == session);
        own.flat_map(|it| it.changed.iter().copied())
    }

    /// All recalls of pages with outdated bytes.
    pub(crate) fn with_outdated(&self) -> impl Iterator<Item = &Pending> {
        self.by_inode.values().filter(|it| !it.changed.is_empty())
    }

    /// Notes that another session has changed `bytes`. `cached` covers what the holder has filled since its last recall.
    pub(crate) fn outdate(&mut self, holder: SessionId, inode: InodeId, cached: ByteRange, bytes: ByteRange) {
        let pages = self.on_mut(inode).filter(|it| it.session == holder && it.recall.kind() == RecallKind::Pages);
        for it in pages.filter(|it| it.cached.hull(cached).overlaps(bytes)) {
            match it.changed.last_mut().filter(|last| last.end == bytes.start || last.overlaps(bytes)) {
                Some(last) => *last = last.hull(bytes),
                None => it.changed.push(bytes),
            }
        }
    }

    /// The session has read these bytes again, so they are no longer outdated.
    pub(crate) fn note_fill(&mut self, session: SessionId, inode: InodeId, filled: ByteRange) {
        for it in self.on_mut(inode).filter(|it| it.session == session) {
            it.changed = it.changed.iter().flat_map(|range| outside(*range, &[filled])).collect();
        }
    }

    /// Finds the stalled sessions, and returns those that have timed out. `age_ms` is the time that one had to answer.
    pub(crate) fn review(&mut self, age_ms: impl Fn(&Pending) -> u64) -> BTreeSet<SessionId> {
        let overdue = |counts: fn(&Pending) -> bool| -> BTreeSet<SessionId> {
            let late = self.by_inode.values().filter(|it| counts(it) && age_ms(it) > ANSWER_TIMEOUT_MS);
            late.map(|it| it.session).collect()
        };
        self.stalled = overdue(Pending::asks_for_flush);
        overdue(Pending::is_due)
    }

    pub(crate) fn stalled(&self) -> &BTreeSet<SessionId> {
        &self.stalled
    }

    /// Whether a stalled session has had its time to flush this inode.
    pub(crate) fn is_stalled_on(&self, holder: SessionId, inode: InodeId, age_ms: impl Fn(&Pending) -> u64) -> bool {
        self.stalled.contains(&holder)
            && self.on(inode).any(|it| it.session == holder && it.asks_for_flush() && age_ms(it) > STALLED_WAIT_MS)
    }

    pub(crate) fn leave(&mut self, session: SessionId) {
        for ((_, stamp), inode) in self.by_session.extract_if((session, 0)..=(session, u64::MAX), |_, _| true) {
            self.by_inode.remove(&(inode, stamp));
        }
    }

    fn on(&self, inode: InodeId) -> impl Iterator<Item = &Pending> {
        self.by_inode.range((inode, 0)..=(inode, u64::MAX)).map(|(_, pending)| pending)
    }

    fn on_mut(&mut self, inode: InodeId) -> impl Iterator<Item = &mut Pending> {
        self.by_inode.range_mut((inode, 0)..=(inode, u64::MAX)).map(|(_, pending)| pending)
    }
}

/// The parts of a range outside the holes, which ascend by their starts.
pub(crate) fn outside(range: ByteRange, holes: &[ByteRange]) -> Vec<ByteRange> {
    let (mut parts, mut start) = (Vec::new(), range.start);
    for hole in holes.iter().filter(|hole| hole.overlaps(range)) {
        parts.push(ByteRange { start, end: hole.start });
        start = start.max(hole.end);
    }
    parts.push(ByteRange { start, end: range.end });
    parts.retain(|part| !part.is_empty());
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: SessionId = SessionId(1);
    const B: SessionId = SessionId(2);
    const FILE: InodeId = InodeId(7);

    /// Their stamps count from 1.
    fn issued(all: &[(SessionId, RecallKind)]) -> Recalls {
        let mut recalls = Recalls::default();
        for (stamp, &(session, kind)) in (1..).zip(all) {
            let recall = Recall { kind: kind.into(), inode: FILE.0, stamp, ..Recall::default() };
            recalls.issue(Pending { session, recall, cached: ByteRange::span(0, 100), ..Pending::default() });
        }
        recalls
    }

    #[test]
    fn a_session_hears_and_acknowledges_only_its_own_recalls() {
        let mut recalls = issued(&[(A, RecallKind::Cache), (B, RecallKind::Cache), (A, RecallKind::Pages)]);
        let stamps = |heard| Vec::from_iter(recalls.after(A, heard).map(|it| it.stamp));
        assert_eq!([0, 1, u64::MAX].map(stamps), [vec![1, 3], vec![3], vec![]]);
        assert_eq!([1, 1, 2].map(|stamp| recalls.acknowledge(A, stamp).is_some()), [true, false, false]);
        recalls.leave(A);
        assert!(!recalls.contains(A, FILE, RecallKind::Pages) && recalls.contains(B, FILE, RecallKind::Cache));
    }

    #[test]
    fn a_recall_that_needs_datanodes_times_out_only_while_it_is_awaited_and_not_blocked() {
        let mut recalls = issued(&[(A, RecallKind::Cache), (B, RecallKind::Pages)]);
        let late = |_: &Pending| ANSWER_TIMEOUT_MS + 1;
        assert!(recalls.review(late).is_empty());
        assert_eq!([A, B].map(|it| recalls.is_stalled_on(it, FILE, late)), [true, false]);
        recalls.note_awaited(A, FILE);
        assert_eq!(recalls.review(late), BTreeSet::from([B]));
        assert_eq!([(A, 1), (B, 2), (B, 2)].map(|it| recalls.note_blocked(it.0, it.1)), [None, Some(FILE), None]);
        assert!(recalls.review(late).is_empty());
        assert_eq!(issued(&[(A, RecallKind::Name)]).review(late), BTreeSet::from([A]));
    }

    #[test]
    fn cached_bytes_are_outdated_by_a_change_until_they_are_read_again() {
        let mut recalls = issued(&[(A, RecallKind::Pages)]);
        for offset in [10, 20, 200] {
            recalls.outdate(A, FILE, ByteRange::EMPTY, ByteRange::span(offset, 10));
        }
        recalls.note_fill(A, FILE, ByteRange::span(15, 5));
        assert_eq!(Vec::from_iter(recalls.outdated(A, FILE)), [ByteRange::span(10, 5), ByteRange::span(20, 10)]);
    }
}
