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
pub(super) const STALL_MS: u64 = 200;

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
pub(super) struct Directories(BTreeMap<(InodeId, SessionId), Recalled>);

impl Directories {
    pub(super) fn acknowledged(&mut self, holder: SessionId, directory: InodeId, took_ms: u64, now_ms: u64) {
        let recalled = self.0.entry((directory, holder)).or_default();
        if now_ms >= recalled.window_ends_ms {
            (recalled.window_ends_ms, recalled.cost_ms) = (now_ms + WINDOW_MS, 0);
        }
        recalled.cost_ms += took_ms.clamp(COST_MS_MIN, COST_MS_MAX);
        if recalled.cost_ms > BUDGET_MS {
            recalled.uncached.extend(now_ms);
        }
    }

    pub(super) fn stalled(&mut self, holder: SessionId, directory: InodeId, names_directory: bool, now_ms: u64) {
        let recalled = self.0.entry((directory, holder)).or_default();
        recalled.withheld_until_ms[usize::from(names_directory)] = now_ms + NAMES_WITHHELD_MS;
    }

    /// Withheld names stay withheld for as long as other sessions change names of that kind.
    pub(super) fn changed(
        &mut self,
        by: SessionId,
        directory: InodeId,
        names_directory: impl Fn() -> bool,
        now_ms: u64,
    ) {
        for ((_, holder), recalled) in self.0.range_mut((directory, SessionId(0))..=(directory, SessionId(u64::MAX))) {
            let until_ms = &mut recalled.withheld_until_ms[usize::from(names_directory())];
            if *holder != by && now_ms < *until_ms {
                *until_ms = now_ms + NAMES_WITHHELD_MS;
            }
        }
    }

    pub(super) fn may_cache(&self, session: SessionId, directory: InodeId, now_ms: u64) -> bool {
        self.0.get(&(directory, session)).is_none_or(|recalled| recalled.uncached.is_over(now_ms))
    }

    /// Whether the directory was recalled so recently that names fetched ahead would probably be discarded unused.
    pub(super) fn is_changing(&self, session: SessionId, directory: InodeId, now_ms: u64) -> bool {
        self.0.get(&(directory, session)).is_some_and(|recalled| now_ms < recalled.window_ends_ms)
    }

    /// Whether other names are withheld, and whether those of subdirectories are.
    pub(super) fn withheld(&self, session: SessionId, directory: InodeId, now_ms: u64) -> [bool; 2] {
        self.0
            .get(&(directory, session))
            .map_or([false; 2], |it| it.withheld_until_ms.map(|until_ms| now_ms < until_ms))
    }

    pub(super) fn tidy(&mut self, now_ms: u64) {
        self.0.retain(|_, recalled| {
            let ends_ms = recalled.withheld_until_ms.into_iter().fold(recalled.window_ends_ms, u64::max);
            now_ms < ends_ms || recalled.uncached.is_recent(now_ms)
        });
    }
}
