//! Divides the rate limits of a volume and of its users among its clients, by the demand that their watches report (decision 20).

use holdfast_common::SessionId;
use holdfast_proto::volume::{RateReport, Rates, UserRates};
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

/// The same for each user who has limits.
#[derive(Debug, Default)]
pub(crate) struct UserShares(BTreeMap<u32, RateShares>);

impl UserShares {
    /// Takes the demands of a session's users, and returns its share of each user's limits.
    pub(crate) fn exchange(
        &mut self,
        limits: &[UserRates],
        (session, demands): (SessionId, &[UserRates]),
        now_ms: u64,
    ) -> Vec<UserRates> {
        self.0.retain(|uid, _| limits.iter().any(|it| it.uid == *uid));
        let share = |&UserRates { uid, rates }: &UserRates| {
            let shares = self.0.entry(uid).or_default();
            match UserRates::find(demands, uid).if_any() {
                None => shares.leave(session),
                demand => shares.report(session, RateReport { own: None, demand }, true, now_ms),
            }
            UserRates { uid, rates: Some(shares.share(rates.unwrap_or_default(), now_ms)) }
        };
        limits.iter().map(share).collect()
    }

    pub(crate) fn leave(&mut self, session: SessionId) {
        self.0.values_mut().for_each(|it| it.leave(session));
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
    fn the_limit_of_a_user_is_divided_among_the_mounts_where_that_user_is_busy() {
        let of = |uid, rate| UserRates { uid, rates: Some([rate; 3].into()) };
        let (mut shares, limits) = (UserShares::default(), [of(1, 100), of(2, 60)]);
        shares.exchange(&limits, (SessionId(1), &[of(1, u64::MAX), of(2, u64::MAX)]), 0);
        let second = shares.exchange(&limits, (SessionId(2), &[of(1, u64::MAX)]), SHARE_VALIDITY_MS);
        assert_eq!(second, [of(1, 50), of(2, 60)]);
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
