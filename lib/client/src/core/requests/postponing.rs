//! Repeats a mutation that a quota has refused, while the leader reclaims quota for it (decision 26).

use super::{Body, Outcome, Requests};
use crate::core::{Moment, RequestId, Response};
use holdfast_common::limits::{REQUEST_DEADLINE_MS, SESSION_LEASE_MS};
use holdfast_proto::meta::mutation::Op;
use std::time::Duration;

/// It outlasts the session of a client that is gone, also across a change of leader.
const RECLAIM_TIMEOUT_MS: u32 = 3 * SESSION_LEASE_MS;
const _: () = assert!(RECLAIM_TIMEOUT_MS < REQUEST_DEADLINE_MS);
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// When a call that has waited since `begun` asks again. `None` if it is to fail.
pub(crate) fn next_attempt(begun: Moment, now: Moment) -> Option<Moment> {
    let waited = now.since(begun);
    (waited < Duration::from_millis(RECLAIM_TIMEOUT_MS.into())).then(|| now + (waited / 4).clamp(PAUSE_MIN, PAUSE_MAX))
}

impl<A> Requests<A> {
    /// `None` if the response is final.
    pub(super) fn postpone(&mut self, id: RequestId, response: &Response, now: Moment) -> Option<Outcome<A>> {
        let Response::Mutate(response) = response else { return None };
        let request = self.requests.get_mut(&id).filter(|_| response.is_reclaiming)?;
        // Its write waits instead. With this request pending, the mount could not return its own reservations.
        if matches!(request.body, Body::Mutation(Op::ReserveQuota(_))) {
            return Some(Outcome::Answered(self.remove(id)?.asker, Ok(Response::Mutate(response.clone()))));
        }
        let at = next_attempt(*request.postponed_at.get_or_insert(now), now)?;
        // The table remembers the refusal under this number.
        self.outstanding.remove(&request.sequence.take()?);
        self.retry_at(id, at);
        Some(Outcome::Pending)
    }
}
