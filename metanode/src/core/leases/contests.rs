//! Inodes that sessions compete for. They are not leased again at once, or a request that waits would never find them free.

use holdfast_common::{InodeId, SessionId};
use std::collections::BTreeMap;

/// Time without caching after a conflict. It doubles while conflicts follow each other.
const PERIOD_MS_MIN: u64 = 1_000;
const PERIOD_MS_MAX: u64 = 30_000;
/// A request that waits is tried again within this. It is short, so that a look at a file costs its writer little.
const WANTED_MS: u64 = 150;

#[derive(Debug)]
struct Contest {
    /// The only session that has changed it: that one may cache on.
    winner: Option<SessionId>,
    until_ms: u64,
    period_ms: u64,
}

/// Each entry stands for a recall of the last minute, or a request that waits.
#[derive(Debug, Default)]
pub(super) struct Contests {
    changed: BTreeMap<InodeId, Contest>,
    /// The last session that waited, and the end of its turn.
    wanted: BTreeMap<InodeId, (SessionId, u64)>,
}

impl Contests {
    /// A change waits for the inode.
    pub(super) fn contest(&mut self, by: SessionId, inode: InodeId, now_ms: u64) {
        let contest = self.changed.entry(inode).or_insert(Contest { winner: Some(by), until_ms: 0, period_ms: 0 });
        if now_ms >= contest.until_ms {
            contest.period_ms = (2 * contest.period_ms).clamp(PERIOD_MS_MIN, PERIOD_MS_MAX);
        }
        contest.winner = contest.winner.filter(|winner| *winner == by);
        contest.until_ms = now_ms + contest.period_ms;
        self.want(by, inode, now_ms);
    }

    /// Any request waits for the inode.
    pub(super) fn want(&mut self, by: SessionId, inode: InodeId, now_ms: u64) {
        self.wanted.insert(inode, (by, now_ms + WANTED_MS));
    }

    pub(super) fn may_cache(&self, session: SessionId, inode: InodeId, now_ms: u64) -> bool {
        self.changed.get(&inode).is_none_or(|contest| contest.winner == Some(session) || now_ms >= contest.until_ms)
    }

    pub(super) fn may_hold_back(&self, session: SessionId, inode: InodeId, now_ms: u64) -> bool {
        self.wanted.get(&inode).is_none_or(|(by, until_ms)| *by == session || now_ms >= *until_ms)
    }

    pub(super) fn tidy(&mut self, now_ms: u64) {
        self.changed.retain(|_, contest| now_ms < contest.until_ms + contest.period_ms);
        self.wanted.retain(|_, (_, until_ms)| now_ms < *until_ms);
    }
}
