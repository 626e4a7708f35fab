//! Decides how much of a changing directory a session may cache, by what its recalls have cost (decision 22).
//!
//! This is policy only: whatever a session caches is recalled before it changes.

use super::contests::GrantBackoff;
use holdfast_common::limits::NAMES_WITHHELD_MS;
use holdfast_common::{InodeId, SessionId};
use std::collections::BTreeMap;

/// A session stops caching a directory when its recalls cost more than the budget within one window.
const WINDOW_MS: u64 = 1000;
const BUDGET_MS: u64 = 400;
/// A recall costs its duration, within these bounds: 100 quick ones use up the budget, and a few slow ones do not.
const COST_MS_MIN: u64 = 4;
const COST_MS_MAX: u64 = 30;
/// The recall of a name that takes this long is blocked in the kernel. An ordinary one may wait 100 ms for an earlier reply.
pub(crate) const STALL_MS: u64 = 200;

/// Recent recalls of one directory from one session.
#[derive(Debug, Default)]
struct Recalled {
    window_ends_ms: u64,
    cost_ms: u64,
    uncached: GrantBackoff,
    /// For other names, and for those of subdirectories. Paths lead through the latter, so they are withheld only if they stall.
    withheld_until_ms: [u64; 2],
}

#[derive(Debug, Default)]
pub(crate) struct Directories {
    recalled: BTreeMap<(InodeId, SessionId), Recalled>,
    paused_until_ms: u64,
}

impl Directories {
    pub(crate) fn acknowledged(&mut self, holder: SessionId, directory: InodeId, took_ms: u64, now_ms: u64) {
        let recalled = self.recalled.entry((directory, holder)).or_default();
        if now_ms >= recalled.window_ends_ms {
            (recalled.window_ends_ms, recalled.cost_ms) = (now_ms + WINDOW_MS, 0);
        }
        recalled.cost_ms += took_ms.clamp(COST_MS_MIN, COST_MS_MAX);
        if recalled.cost_ms > BUDGET_MS {
            recalled.uncached.extend(now_ms);
        }
    }

    pub(crate) fn stalled(&mut self, holder: SessionId, directory: InodeId, names_directory: bool, now_ms: u64) {
        let recalled = self.recalled.entry((directory, holder)).or_default();
        recalled.withheld_until_ms[usize::from(names_directory)] = now_ms + NAMES_WITHHELD_MS;
    }

    /// Withheld names stay withheld for as long as other sessions change names of that kind.
    pub(crate) fn changed(
        &mut self,
        by: SessionId,
        directory: InodeId,
        names_directory: impl Fn() -> bool,
        now_ms: u64,
    ) {
        for ((_, holder), recalled) in
            self.recalled.range_mut((directory, SessionId(0))..=(directory, SessionId(u64::MAX)))
        {
            let until_ms = &mut recalled.withheld_until_ms[usize::from(names_directory())];
            if *holder != by && now_ms < *until_ms {
                *until_ms = now_ms + NAMES_WITHHELD_MS;
            }
        }
    }

    /// No directory may be cached until then.
    pub(crate) fn pause(&mut self, until_ms: u64) {
        self.paused_until_ms = until_ms;
    }

    pub(crate) fn may_cache(&self, session: SessionId, directory: InodeId, now_ms: u64) -> bool {
        now_ms >= self.paused_until_ms
            && self.recalled.get(&(directory, session)).is_none_or(|recalled| recalled.uncached.is_over(now_ms))
    }

    /// Whether the directory was recalled so recently that names fetched ahead would probably be discarded unused.
    pub(crate) fn is_changing(&self, session: SessionId, directory: InodeId, now_ms: u64) -> bool {
        self.recalled.get(&(directory, session)).is_some_and(|recalled| now_ms < recalled.window_ends_ms)
    }

    /// Whether other names are withheld, and whether those of subdirectories are.
    pub(crate) fn withheld(&self, session: SessionId, directory: InodeId, now_ms: u64) -> [bool; 2] {
        self.recalled
            .get(&(directory, session))
            .map_or([false; 2], |it| it.withheld_until_ms.map(|until_ms| now_ms < until_ms))
    }

    pub(crate) fn tidy(&mut self, now_ms: u64) {
        self.recalled.retain(|_, recalled| {
            let ends_ms = recalled.withheld_until_ms.into_iter().fold(recalled.window_ends_ms, u64::max);
            now_ms < ends_ms || recalled.uncached.is_recent(now_ms)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_not_cached_beyond_the_budget_for_recalls_or_during_a_pause() {
        let (mut directories, [a, b], root) = (Directories::default(), [1, 2].map(SessionId), InodeId::ROOT);
        for _ in 0..=BUDGET_MS / COST_MS_MIN {
            assert!(directories.may_cache(a, root, 0));
            directories.acknowledged(a, root, 0, 0);
        }
        assert_eq!([a, b].map(|it| directories.may_cache(it, root, 0)), [false, true]);
        directories.pause(50);
        assert_eq!([49, 50].map(|now_ms| directories.may_cache(b, root, now_ms)), [false, true]);
    }
}
