//! Token buckets for the rate limits of a client (decision 20). Pure.
//!
//! A call is charged when it arrives, and may begin once its user's earlier charges are earned. So a user's calls keep their order,
//! none is too large for a bucket, and a new limit applies to those that are waiting. Only a few small calls overtake others.
//! The users in debt earn at equal rates.

use super::Moment;
use holdfast_proto::volume::{RateReport, Rates, Rules, UserRates};
use std::collections::BTreeMap;
use std::time::Duration;

/// Longest delay of a call, and the largest debt of a user. Linux gives up on an NBD request after 30 s.
const DELAY_MAX: Duration = Duration::from_secs(25);
/// Unused time that a bucket saves.
const BURST: Duration = Duration::from_millis(100);
/// Small calls may overtake others with one part in this many of a limit. They are charged like all others.
const EXPRESS_DIVISOR: u128 = 8;
/// Time for which that part is saved. It bounds the size of such a call.
const EXPRESS_BURST: Duration = Duration::from_millis(200);
/// Least time over which demand is measured.
const DEMAND_PERIOD: Duration = Duration::from_millis(250);
/// Tokens for a byte or an operation, so that a nanosecond earns a whole number.
const UNIT: u128 = 1_000_000_000;

/// Limits of one client; 0 is unlimited. A call waits for them for up to 25 seconds, before its own deadline starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RateLimits {
    /// Includes reads from the client's caches.
    pub read_bytes_per_s: u64,
    /// Before compression and erasure coding.
    pub write_bytes_per_s: u64,
    /// Reads, writes, changes, and lookups and opens that the cache cannot answer.
    pub operations_per_s: u64,
}

impl RateLimits {
    pub(crate) fn each(self) -> [u64; 3] {
        [self.read_bytes_per_s, self.write_bytes_per_s, self.operations_per_s]
    }
}

/// Bytes read, bytes written and operations.
pub(crate) type Cost = [u64; 3];

/// `None` stands for all callers whose user is unknown.
pub(crate) type User = Option<u32>;

#[derive(Debug, Default)]
struct Bucket {
    /// 0 is unlimited.
    rate: u64,
    /// The tokens that a user would have earned who was always in debt.
    level: u128,
    /// For each user in debt, the level at which that ends.
    debts: BTreeMap<User, u128>,
    /// Tokens that no debt has needed.
    saved: u128,
    /// Tokens that may be spent out of turn.
    express: u128,
    /// These two are of the current period.
    used: u64,
    has_delayed: bool,
}

impl Bucket {
    fn tokens(&self, time: Duration) -> u128 {
        u128::from(self.rate) * time.as_nanos()
    }

    /// Divides the new tokens and the saved ones equally among the debts.
    fn earn(&mut self, tokens: u128) {
        let mut left = self.saved.saturating_add(tokens);
        while let Some(&lowest) = self.debts.values().min() {
            let count = self.debts.len() as u128;
            let step = (lowest - self.level).min(left / count);
            (self.level, left) = (self.level + step, left - step * count);
            if self.level < lowest {
                return self.saved = left;
            }
            self.debts.retain(|_, end| *end > lowest);
        }
        self.saved = left.min(self.tokens(BURST));
    }

    /// The tokens that must be earned before a level is reached, unless more users come.
    fn distance_to(&self, level: u128) -> u128 {
        self.debts.values().map(|end| level.min(*end).saturating_sub(self.level)).sum()
    }

    /// Returns the level that must be reached first.
    fn charge(&mut self, user: User, amount: u64) -> u128 {
        let start = self.debts.get(&user).copied().unwrap_or(self.level);
        self.used = self.used.saturating_add(amount);
        let is_behind = start > self.level;
        if self.distance_to(start) < self.tokens(DELAY_MAX) {
            self.debts.insert(user, start + u128::from(amount) * UNIT);
            self.earn(0);
        }
        if is_behind && let Some(left) = self.express.checked_sub(u128::from(amount) * UNIT) {
            self.express = left;
            return 0;
        }
        start
    }

    fn refund(&mut self, user: User) {
        self.used = self.used.saturating_sub(1);
        let mut repaid = 0;
        if let Some(end) = self.debts.get_mut(&user) {
            repaid = UNIT.min(*end - self.level);
            *end -= repaid;
        }
        self.earn(UNIT - repaid);
    }

    fn time_until(&mut self, level: u128) -> Duration {
        let left_ns = self.distance_to(level).div_ceil(self.rate.max(1).into());
        self.has_delayed |= left_ns > 0;
        Duration::from_nanos(u64::try_from(left_ns).unwrap_or(u64::MAX))
    }
}

/// A bucket for each part of a [`Cost`].
#[derive(Debug, Default)]
struct Buckets {
    each: [Bucket; 3],
    /// Of the last period.
    demand: Rates,
}

impl Buckets {
    fn set_rates(&mut self, rates: Rates) {
        for (bucket, rate) in self.each.iter_mut().zip(rates.each()).filter(|(bucket, rate)| bucket.rate != *rate) {
            bucket.rate = rate;
            bucket.earn(bucket.distance_to(u128::MAX).saturating_sub(bucket.tokens(DELAY_MAX)));
        }
    }

    fn advance(&mut self, passed: Duration) {
        for bucket in &mut self.each {
            bucket.earn(bucket.tokens(passed));
            let saved = bucket.express + bucket.tokens(passed) / EXPRESS_DIVISOR;
            bucket.express = saved.min(bucket.tokens(EXPRESS_BURST) / EXPRESS_DIVISOR);
        }
    }

    fn charge(&mut self, user: User, cost: Cost) -> [u128; 3] {
        std::array::from_fn(|at| self.each[at].charge(user, cost[at]))
    }

    fn time_until(&mut self, places: [u128; 3]) -> Duration {
        self.each.iter_mut().zip(places).map(|(bucket, place)| bucket.time_until(place)).max().unwrap_or_default()
    }

    fn end_period(&mut self, period: Duration) {
        let demands = self.each.each_mut().map(|bucket| {
            let rate = u128::from(std::mem::take(&mut bucket.used)) * UNIT / period.as_nanos();
            if std::mem::take(&mut bucket.has_delayed) { u64::MAX } else { u64::try_from(rate).unwrap_or(u64::MAX) }
        });
        self.demand = demands.into();
    }
}

/// A call's place in the buckets of its client, and in those of its user.
#[derive(Debug)]
pub(crate) struct Ticket {
    user: User,
    places: [[u128; 3]; 2],
    deadline: Moment,
}

#[derive(Debug, Default)]
pub(crate) struct RateLimiter {
    own: Rates,
    assigned: Rates,
    shared: Rates,
    all: Buckets,
    /// For the users who have limits of their own.
    by_user: BTreeMap<User, Buckets>,
    earned_at: Moment,
    period_start: Moment,
}

impl RateLimiter {
    /// The client's limits in force, in the order of a [`Cost`].
    pub(crate) fn limits(&self) -> [u64; 3] {
        self.all.each.each_ref().map(|bucket| bucket.rate)
    }

    /// Whether a call may have to wait.
    pub(crate) fn is_limited(&self) -> bool {
        self.limits() != [0; 3] || !self.by_user.is_empty()
    }

    pub(crate) fn set_own(&mut self, own: Rates, now: Moment) {
        self.own = own;
        self.apply(now);
    }

    pub(super) fn heed(&mut self, rules: &Rules, now: Moment) {
        (self.assigned, self.shared) =
            (rules.assigned_rates.unwrap_or_default(), rules.shared_rates.unwrap_or_default());
        self.apply(now);
    }

    pub(super) fn heed_users(&mut self, shares: &[UserRates], now: Moment) {
        self.advance(now);
        self.by_user.retain(|user, _| shares.iter().any(|it| Some(it.uid) == *user));
        for share in shares {
            self.by_user.entry(Some(share.uid)).or_default().set_rates(share.rates.unwrap_or_default());
        }
    }

    fn apply(&mut self, now: Moment) {
        self.advance(now);
        self.all.set_rates(self.assigned.or(self.own).within(self.shared));
    }

    fn advance(&mut self, now: Moment) {
        let passed = now.since(self.earned_at);
        self.earned_at = self.earned_at.max(now);
        self.by_user.values_mut().chain([&mut self.all]).for_each(|it| it.advance(passed));
    }

    pub(crate) fn charge(&mut self, user: User, cost: Cost, now: Moment) -> Ticket {
        self.advance(now);
        let of_user = self.by_user.get_mut(&user).map_or([0; 3], |it| it.charge(user, cost));
        Ticket { user, places: [self.all.charge(user, cost), of_user], deadline: now + DELAY_MAX }
    }

    /// For an operation that the cache has answered.
    pub(crate) fn refund_operation(&mut self, user: User) {
        for Buckets { each: [.., operations], .. } in self.by_user.get_mut(&user).into_iter().chain([&mut self.all]) {
            operations.refund(user);
        }
    }

    /// The time that a call still has to wait under the current limits.
    pub(crate) fn delay(&mut self, ticket: &Ticket, now: Moment) -> Duration {
        self.advance(now);
        let [of_client, of_user] = ticket.places;
        let for_user = self.by_user.get_mut(&ticket.user).map_or(Duration::ZERO, |it| it.time_until(of_user));
        self.all.time_until(of_client).max(for_user).min(ticket.deadline.since(now))
    }

    /// The client's report while a limit of its own applies, and the demands of the limited users who have any.
    pub(super) fn report(&mut self, now: Moment) -> (Option<Box<RateReport>>, Vec<UserRates>) {
        let period = now.since(self.period_start);
        if period >= DEMAND_PERIOD {
            self.by_user.values_mut().chain([&mut self.all]).for_each(|it| it.end_period(period));
            let (demands, most) = (self.all.demand.each(), self.assigned.or(self.own).or([u64::MAX; 3].into()).each());
            (self.all.demand, self.period_start) = ([0, 1, 2].map(|at: usize| demands[at].min(most[at])).into(), now);
        }
        let report = || Box::new(RateReport { own: self.own.if_any(), demand: Some(self.all.demand) });
        let demand =
            |(user, it): (&User, &Buckets)| Some(UserRates { uid: (*user)?, rates: Some(it.demand.if_any()?) });
        ((self.limits() != [0; 3]).then(report), self.by_user.iter().filter_map(demand).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Moment = Moment(0);

    fn limited() -> RateLimiter {
        let mut limiter = RateLimiter::default();
        limiter.set_own([100, 100, 0].into(), START);
        limiter
    }

    #[test]
    fn a_new_limit_applies_to_calls_that_are_waiting() {
        let mut limiter = limited();
        let tickets = [[400, 0, 1], [400, 0, 1], [0, 400, 1]].map(|cost| limiter.charge(None, cost, START));
        let delays = |limiter: &mut RateLimiter| tickets.each_ref().map(|it| limiter.delay(it, START).as_secs());
        assert_eq!(delays(&mut limiter), [0, 4, 0]);
        let assigned = Rules { assigned_rates: Some([400, 0, 0].into()), ..Rules::default() };
        limiter.heed(&assigned, START);
        assert_eq!(delays(&mut limiter), [0, 1, 0]);
        limiter.heed(&Rules { shared_rates: Some([200, 200, 0].into()), ..assigned }, START);
        assert_eq!((delays(&mut limiter), limiter.limits()), ([0, 2, 0], [200, 100, 0]));
        limiter.heed(&Rules::default(), START);
        limiter.set_own(Rates::default(), START);
        assert_eq!(delays(&mut limiter), [0; 3]);
    }

    #[test]
    fn a_few_small_calls_overtake_a_large_one_and_are_charged() {
        let (mut limiter, now) = (limited(), START + Duration::from_secs(1));
        limiter.charge(None, [0, 1000, 1], START);
        let tickets = [100, 2, 2].map(|bytes| limiter.charge(None, [0, bytes, 1], now));
        assert_eq!(tickets.map(|it| limiter.delay(&it, now).as_millis()), [9000, 0, 10_020]);
    }

    #[test]
    fn users_share_a_limit_equally_whatever_they_have_queued() {
        let mut limiter = limited();
        let job = [[10, 0, 1]; 100].map(|cost| limiter.charge(Some(1), cost, START));
        let save = [[10, 0, 1]; 4].map(|cost| limiter.charge(Some(2), cost, START));
        assert_eq!(save.each_ref().map(|it| limiter.delay(it, START).as_millis()), [0, 200, 400, 600]);
        // The job has the whole limit again after that.
        assert_eq!(limiter.delay(&job[99], START).as_millis(), 10_300);
        assert_eq!(limiter.delay(&job[99], START + Duration::from_secs(10)).as_millis(), 300);
    }

    #[test]
    fn the_limit_of_a_user_delays_no_other_and_ends_with_its_removal() {
        let mut limiter = RateLimiter::default();
        limiter.heed_users(&[UserRates { uid: 1, rates: Some([0, 0, 1].into()) }], START);
        let tickets = [1, 1, 1, 2, 2].map(|user| limiter.charge(Some(user), [0, 0, 1], START));
        let delays = |limiter: &mut RateLimiter| tickets.each_ref().map(|it| limiter.delay(it, START).as_secs());
        assert_eq!(delays(&mut limiter), [0, 1, 2, 0, 0]);
        let demand = UserRates { uid: 1, rates: Some([0, 0, u64::MAX].into()) };
        assert_eq!(limiter.report(START + DEMAND_PERIOD), (None, vec![demand]));
        limiter.heed_users(&[], START);
        assert_eq!((delays(&mut limiter), limiter.is_limited()), ([0; 5], false));
    }

    #[test]
    fn a_refund_goes_to_the_user_who_was_charged() {
        let mut limiter = RateLimiter::default();
        limiter.set_own([0, 0, 1].into(), START);
        for user in [1, 2] {
            limiter.charge(Some(user), [0, 0, 1], START);
        }
        limiter.refund_operation(Some(2));
        let next = [1, 2].map(|user| limiter.charge(Some(user), [0, 0, 1], START));
        assert_eq!(next.each_ref().map(|it| limiter.delay(it, START).as_secs()), [2, 0]);
    }

    #[test]
    fn delay_and_debt_are_bounded() {
        let mut limiter = limited();
        let tickets = [[100, 0, 1]; 100].map(|cost| limiter.charge(None, cost, START));
        assert_eq!(limiter.delay(&tickets[99], START), DELAY_MAX);
        let later = limiter.charge(None, [100, 0, 1], START + DELAY_MAX);
        assert_eq!(limiter.delay(&later, START + DELAY_MAX), Duration::ZERO);
    }

    #[test]
    fn a_delayed_client_demands_up_to_its_own_limit() {
        let mut limiter = limited();
        let [_, _, last] = [[0, 30, 1], [5, 0, 1], [5, 0, 1]].map(|cost| limiter.charge(None, cost, START));
        limiter.delay(&last, START);
        assert_eq!(limiter.report(START + Duration::from_secs(1)).0.unwrap().demand, Some([100, 30, 3].into()));
    }
}
