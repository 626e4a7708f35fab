//! Asks all mounts which orphans their kernels still refer to (decision 14).
//!
//! A bind mount or an O_PATH descriptor holds a file without an open, and so without a lease.

use holdfast_common::limits::SESSION_LEASE_MS;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::lease::{self, References};
use std::collections::{BTreeMap, BTreeSet};

/// Most orphans of one census.
const ASKED_MAX: usize = 16 << 10;
/// Longest wait for the answers. A session that misses it keeps only what it has reported before.
const ANSWERS_MS_MAX: u64 = SESSION_LEASE_MS as u64;
/// Pause before a referenced orphan is asked about again.
const REPEAT_MS: u64 = 1500;

/// A session with a kernel.
#[derive(Debug, Default)]
struct Respondent {
    /// The number of the last census that it has answered, even too late.
    answered: u64,
    is_awaited: bool,
    /// It has missed a census, and is not awaited until it answers again.
    is_late: bool,
    referenced: BTreeSet<InodeId>,
}

#[derive(Debug, Default)]
pub(crate) struct Census {
    /// It has no orphans once it has ended.
    current: lease::Census,
    begun_ms: u64,
    respondents: BTreeMap<SessionId, Respondent>,
    /// For the next census.
    wanted: BTreeSet<InodeId>,
    unreferenced: BTreeSet<InodeId>,
    /// Referenced orphans, each with the time from which it is asked about again.
    kept: BTreeMap<InodeId, u64>,
}

impl Census {
    /// Whether an orphan may be reaped. If that is not known, the next census asks about it.
    pub(crate) fn clears(&mut self, orphan: InodeId, now_ms: u64) -> bool {
        if self.kept.get(&orphan).is_some_and(|due_ms| now_ms < *due_ms) {
            return false;
        }
        if self.respondents.is_empty() || self.unreferenced.contains(&orphan) {
            return true;
        }
        if self.wanted.len() < ASKED_MAX {
            self.wanted.insert(orphan);
        }
        false
    }

    pub(crate) fn referrers(&self, orphan: InodeId) -> impl Iterator<Item = SessionId> {
        let candidates = self.kept.contains_key(&orphan).then_some(&self.respondents).into_iter().flatten();
        candidates.filter(move |(_, it)| it.referenced.contains(&orphan)).map(|(session, _)| *session)
    }

    /// Takes a session's answer, and returns the census that it has yet to hear. Only orphans that it `reaches` count.
    pub(crate) fn answer(
        &mut self,
        session: SessionId,
        references: &References,
        reaches: impl Fn(InodeId) -> bool,
    ) -> Option<lease::Census> {
        let (current, respondent) = (&self.current, self.respondents.entry(session).or_default());
        respondent.is_late = false;
        if references.answered == current.number && respondent.answered != current.number {
            (respondent.answered, respondent.is_awaited) = (current.number, false);
            let is_asked = |it: &InodeId| current.orphans.binary_search(&it.0).is_ok();
            respondent.referenced.retain(|orphan| !is_asked(orphan));
            let reported = references.orphans.iter().copied().map(InodeId);
            respondent.referenced.extend(reported.filter(|it| is_asked(it) && reaches(*it)));
        }
        (references.heard != current.number && !current.orphans.is_empty()).then(|| current.clone())
    }

    pub(crate) fn forget_ended(&mut self, is_live: impl Fn(SessionId) -> bool, now_ms: u64) {
        for (_, ended) in self.respondents.extract_if(.., |session, _| !is_live(*session)) {
            // Its mount may continue in a new session.
            self.kept.extend(ended.referenced.into_iter().map(|orphan| (orphan, now_ms + REPEAT_MS)));
        }
    }

    /// Ends the census if all have answered, and returns the orphans that are known to be unreferenced.
    pub(crate) fn conclude(
        &mut self,
        is_suspended: impl Fn(SessionId) -> bool,
        is_orphan: impl Fn(InodeId) -> bool,
        now_ms: u64,
    ) -> Vec<InodeId> {
        let is_awaited = self.respondents.iter().any(|(session, it)| it.is_awaited && !is_suspended(*session));
        if !self.current.orphans.is_empty() && (!is_awaited || now_ms >= self.begun_ms + ANSWERS_MS_MAX) {
            let mut referenced = BTreeSet::<InodeId>::new();
            for respondent in self.respondents.values_mut() {
                respondent.is_late |= std::mem::take(&mut respondent.is_awaited);
                respondent.referenced.retain(|orphan| is_orphan(*orphan));
                referenced.extend(&respondent.referenced);
            }
            for orphan in self.current.orphans.drain(..).map(InodeId) {
                if referenced.contains(&orphan) {
                    self.kept.insert(orphan, now_ms + REPEAT_MS);
                } else {
                    self.unreferenced.insert(orphan);
                }
            }
        }
        self.kept.retain(|orphan, _| is_orphan(*orphan) && !self.unreferenced.contains(orphan));
        self.unreferenced.retain(|orphan| is_orphan(*orphan));
        self.unreferenced.iter().copied().collect()
    }

    /// Asks about the orphans that could not be reaped in this round, unless a census is under way. Returns the sessions to tell.
    pub(crate) fn begin(&mut self, next_number: impl FnOnce() -> u64, now_ms: u64) -> Vec<SessionId> {
        let wanted = std::mem::take(&mut self.wanted);
        if wanted.is_empty() || !self.current.orphans.is_empty() {
            return Vec::new();
        }
        self.current = lease::Census { number: next_number(), orphans: wanted.into_iter().map(|it| it.0).collect() };
        self.begun_ms = now_ms;
        self.respondents.values_mut().for_each(|it| it.is_awaited = !it.is_late);
        self.respondents.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_orphan_is_cleared_once_every_running_kernel_has_denied_a_reference() {
        let (mut census, [a, b], [used, unused]) = (Census::default(), [1, 2].map(SessionId), [7, 8].map(InodeId));
        assert_eq!([a, b].map(|it| census.answer(it, &References::default(), |_| true)), [None, None]);
        assert_eq!([used, unused].map(|it| census.clears(it, 0)), [false, false]);
        assert_eq!(census.begin(|| 5, 0), [a, b]);
        census.answer(a, &References { heard: 5, answered: 5, orphans: vec![used.0] }, |_| true);
        assert!(census.conclude(|_| false, |_| true, 0).is_empty());
        assert_eq!(census.conclude(|it| it == b, |_| true, 0), [unused]);
        assert_eq!([used, unused].map(|it| census.clears(it, 0)), [false, true]);
        assert_eq!(Vec::from_iter(census.referrers(used)), [a]);
    }
}
