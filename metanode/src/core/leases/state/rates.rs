//! Divides a volume's rate limits among its clients, by the demand that their watches report (decision 20).

use holdfast_common::SessionId;
use holdfast_proto::volume::{RateReport, Rates};
use std::collections::BTreeMap;

/// A division visits every session, so its result is reused for this long.
const SHARE_VALIDITY_MS: u64 = 200;
/// A client that has been silent for this long leaves its share to others.
const REPORT_VALIDITY_MS: u64 = 2_000;

#[derive(Debug, Default)]
pub(crate) struct RateShares {
    /// Each with the time until which its demand counts.
    reports: BTreeMap<SessionId, (RateReport, u64)>,
    total: Rates,
    each: Rates,
    until_ms: u64,
}

/// The max-min fair share: the highest limit for each client at which all together stay within `total`.
fn fair_share(total: u64, mut demands: Vec<u64>) -> u64 {
    demands.sort();
    let (mut left, mut count) = (total, demands.len().max(1) as u64);
    for demand in demands {
        if count == 1 || demand >= left / count {
            break;
        }
        (left, count) = (left - demand, count - 1);
    }
    left.div_ceil(count)
}

impl RateShares {
    pub(crate) fn report(&mut self, session: SessionId, report: RateReport, is_limited: bool, now_ms: u64) {
        self.reports.insert(session, (report, if is_limited { now_ms + REPORT_VALIDITY_MS } else { 0 }));
    }

    /// The limits of each client.
    pub(crate) fn share(&mut self, total: Rates, now_ms: u64) -> Rates {
        if self.total != total || self.until_ms <= now_ms {
            let current = self.reports.values().filter(|(_, until_ms)| *until_ms > now_ms);
            let demands = Vec::from_iter(current.filter_map(|(report, _)| report.demand).map(Rates::each));
            let each =
                [0, 1, 2].map(|at: usize| fair_share(total.each()[at], demands.iter().map(|it| it[at]).collect()));
            (self.total, self.each, self.until_ms) = (total, each.into(), now_ms + SHARE_VALIDITY_MS);
        }
        self.each
    }

    /// The limits that a client was configured with.
    pub(crate) fn own_limits(&self, session: SessionId) -> Rates {
        self.reports.get(&session).and_then(|(report, _)| report.own).unwrap_or_default()
    }

    pub(crate) fn leave(&mut self, session: SessionId) {
        self.reports.remove(&session);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_client_leaves_its_share_to_the_others() {
        let (mut shares, total) = (RateShares::default(), Rates::from([100; 3]));
        let busy = RateReport { demand: Some(total), ..RateReport::default() };
        shares.report(SessionId(1), busy, true, 0);
        shares.report(SessionId(2), busy, true, 1000);
        assert_eq!([1000, REPORT_VALIDITY_MS].map(|now_ms| shares.share(total, now_ms).each()), [[50; 3], [100; 3]]);
    }

    #[test]
    fn busy_clients_get_equal_parts_of_what_the_others_leave() {
        assert_eq!(fair_share(100, vec![]), 100);
        assert_eq!(fair_share(100, vec![u64::MAX, 0, 0]), 100);
        assert_eq!(fair_share(100, vec![u64::MAX, 10, u64::MAX]), 45);
        assert_eq!(fair_share(100, vec![90, 90]), 50);
        assert_eq!(fair_share(100, vec![10, 20]), 90);
        assert_eq!(fair_share(1, vec![u64::MAX; 3]), 1, "0 would be unlimited");
        assert_eq!(fair_share(0, vec![u64::MAX; 3]), 0);
    }
}
