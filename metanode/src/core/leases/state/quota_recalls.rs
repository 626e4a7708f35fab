//! The quotas that requests wait for, whose reservations are recalled (decision 26).
//!
//! A waiting client repeats its request, so a demand that is not renewed lapses, and a new leader needs nothing from the old one.

use holdfast_common::InodeId;
use holdfast_proto::volume::Purge;
use std::collections::BTreeMap;

/// Twice the longest pause of a waiting client.
const DEMAND_MS: u64 = 1000;
/// A demand that is repeated within this time lasts as long again as it has, up to this time. Its client's round trips may be slow.
const DEMAND_MS_MAX: u64 = 5000;
/// A close reaches the leader with the next keep-alive, or with the answer to a recall.
const CLOSING_MS: u64 = 3000;

#[derive(Debug)]
struct Demand {
    first_ms: u64,
    last_ms: u64,
}

impl Demand {
    fn is_current(&self, now_ms: u64) -> bool {
        now_ms < self.last_ms + self.last_ms.saturating_sub(self.first_ms).clamp(DEMAND_MS, DEMAND_MS_MAX)
    }

    fn is_recent(&self, now_ms: u64) -> bool {
        now_ms < self.last_ms + DEMAND_MS_MAX
    }
}

#[derive(Debug, Default)]
pub(crate) struct QuotaRecalls {
    /// The accounts whose reservations are recalled, or were recently.
    accounts: BTreeMap<u64, Demand>,
    /// Orphans that were open when their quota was first wanted, and that time.
    open_orphans: BTreeMap<InodeId, u64>,
    purge: Option<Purge>,
}

impl QuotaRecalls {
    pub(crate) fn demand(&mut self, accounts: &[u64], purge: Option<Purge>, now_ms: u64) {
        for account in accounts {
            // A volume whose trash keeps making way is not short of quota all the time.
            let earlier = self.accounts.get(account).filter(|it| it.is_recent(now_ms) && purge.is_none());
            let first_ms = earlier.map_or(now_ms, |it| it.first_ms);
            self.accounts.insert(*account, Demand { first_ms, last_ms: now_ms });
        }
        self.purge = self.purge.take().into_iter().chain(purge).max_by_key(|it| it.ids.len());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.accounts.is_empty()
    }

    pub(crate) fn is_recalled(&self, account: u64, now_ms: u64) -> bool {
        self.accounts.get(&account).is_some_and(|it| it.is_current(now_ms))
    }

    /// The largest purge that was demanded since the last call.
    pub(crate) fn take_purge(&mut self) -> Option<Purge> {
        self.purge.take()
    }

    /// Whether an orphan that seems open may have been closed before its quota was first wanted.
    pub(crate) fn may_be_closed(&mut self, orphan: InodeId, now_ms: u64) -> bool {
        now_ms < *self.open_orphans.entry(orphan).or_insert(now_ms) + CLOSING_MS
    }

    pub(crate) fn tidy(&mut self, is_orphan: impl Fn(InodeId) -> bool, now_ms: u64) {
        self.accounts.retain(|_, demand| demand.is_recent(now_ms));
        self.open_orphans.retain(|inode, _| is_orphan(*inode));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_demand_lasts_longer_unless_the_trash_makes_way() {
        let (mut recalls, purge) = (QuotaRecalls::default(), |count| Some(Purge { ids: vec![0; count] }));
        recalls.demand(&[1, 2], purge(2), 0);
        recalls.demand(&[1], None, 3000);
        recalls.demand(&[2], purge(1), 3000);
        let asked = [(1, 5999), (1, 6000), (2, 3999), (2, 4000)];
        assert_eq!(asked.map(|it| recalls.is_recalled(it.0, it.1)), [true, false, true, false]);
        assert_eq!([recalls.take_purge(), recalls.take_purge()], [purge(2), None]);
        recalls.tidy(|_| true, 3000 + DEMAND_MS_MAX);
        assert!(recalls.is_empty());
    }

    #[test]
    fn the_close_of_an_orphan_is_awaited_once() {
        let mut recalls = QuotaRecalls::default();
        let times_ms = [10, 9 + CLOSING_MS, 10 + CLOSING_MS];
        assert_eq!(times_ms.map(|now_ms| recalls.may_be_closed(InodeId(7), now_ms)), [true, true, false]);
    }
}
