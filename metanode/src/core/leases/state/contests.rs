//! Inodes that sessions compete for. They are not leased again at once, or a request that waits would never find them free.

use holdfast_common::{InodeId, SessionId};
use std::collections::BTreeMap;

/// Time without caching after a conflict. It doubles while conflicts follow each other.
const PERIOD_MS_MIN: u64 = 1_000;
const PERIOD_MS_MAX: u64 = 30_000;
/// A request that waits is tried again within this. It is short, so that a look at a file costs its writer little.
const WANTED_MS: u64 = 150;

/// A time without caching.
#[derive(Debug, Default)]
pub(crate) struct GrantBackoff {
    until_ms: u64,
    period_ms: u64,
}

impl GrantBackoff {
    pub(crate) fn extend(&mut self, now_ms: u64) {
        if self.is_over(now_ms) {
            self.period_ms = (2 * self.period_ms).clamp(PERIOD_MS_MIN, PERIOD_MS_MAX);
        }
        self.until_ms = now_ms + self.period_ms;
    }

    pub(crate) fn is_over(&self, now_ms: u64) -> bool {
        now_ms >= self.until_ms
    }

    /// Whether another conflict would still double it.
    pub(crate) fn is_recent(&self, now_ms: u64) -> bool {
        now_ms < self.until_ms + self.period_ms
    }
}

#[derive(Debug)]
struct Contest {
    /// The only session that has changed it: that one may cache on.
    winner: Option<SessionId>,
    backoff: GrantBackoff,
}

/// Each entry stands for a recall of the last minute, or a request that waits.
#[derive(Debug, Default)]
pub(crate) struct Contests {
    changed: BTreeMap<InodeId, Contest>,
    /// Sessions that wait, each with the end of its turn.
    wanted: BTreeMap<(InodeId, SessionId), u64>,
}

impl Contests {
    /// A change waits for the inode.
    pub(crate) fn contest(&mut self, by: SessionId, inode: InodeId, now_ms: u64) {
        let contest =
            self.changed.entry(inode).or_insert(Contest { winner: Some(by), backoff: GrantBackoff::default() });
        contest.backoff.extend(now_ms);
        contest.winner = contest.winner.filter(|winner| *winner == by);
        self.want(by, inode, now_ms);
    }

    /// Any request waits for the inode.
    pub(crate) fn want(&mut self, by: SessionId, inode: InodeId, now_ms: u64) {
        self.wanted.insert((inode, by), now_ms + WANTED_MS);
    }

    /// Ends a session's turn early. If it has another request that waits, that one's next attempt starts a new turn.
    pub(crate) fn served(&mut self, session: SessionId, inode: InodeId) {
        self.wanted.remove(&(inode, session));
    }

    pub(crate) fn has_turn(&self, session: SessionId, inode: InodeId) -> bool {
        self.wanted.contains_key(&(inode, session))
    }

    pub(crate) fn may_cache(&self, session: SessionId, inode: InodeId, now_ms: u64) -> bool {
        self.changed
            .get(&inode)
            .is_none_or(|contest| contest.winner == Some(session) || contest.backoff.is_over(now_ms))
    }

    pub(crate) fn is_wanted_by_other(&self, than: SessionId, inode: InodeId, now_ms: u64) -> bool {
        let mut waiting = self.wanted.range((inode, SessionId(0))..=(inode, SessionId(u64::MAX)));
        waiting.any(|((_, by), until_ms)| *by != than && now_ms < *until_ms)
    }

    pub(crate) fn tidy(&mut self, now_ms: u64) {
        self.changed.retain(|_, contest| contest.backoff.is_recent(now_ms));
        self.wanted.retain(|_, until_ms| now_ms < *until_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_contest_ends_30_s_after_the_last_change_at_the_latest() {
        let (mut contests, inode) = (Contests::default(), InodeId(7));
        let mut now_ms = 0;
        for period_s in [1, 2, 4, 8, 16, 30, 30] {
            contests.contest(SessionId(1), inode, now_ms);
            now_ms += period_s * 1000;
            assert_eq!([now_ms - 1, now_ms].map(|at_ms| contests.may_cache(SessionId(2), inode, at_ms)), [false, true]);
        }
    }
}
