//! Repeats a mutation that a quota has refused, while the leader reclaims quota for it (decision 26).

use super::{Body, Outcome, Requests};
use crate::core::demand::next_attempt;
use crate::core::effects::{RequestId, Response};
use crate::core::time::Moment;
use holdfast_proto::meta::mutation::Op;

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
