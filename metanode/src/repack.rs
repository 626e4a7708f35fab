//! Does what the repacker decides ([`crate::core::repack`]), for one table.

use crate::core::idle::Worker;
use crate::core::repack::{ROUND_INTERVAL_MS, Repacker, Step};
use crate::heal::ask_all;
use crate::hosted::Seat;
use crate::leading::Shift;
use tokio::task::JoinSet;

impl Shift for Repacker {
    const INTERVAL_MS: u64 = ROUND_INTERVAL_MS;
    const WORKER: Worker = Worker::Repacker;

    fn is_idle(&self, seat: &Seat<'_>) -> bool {
        self.is_idle(seat)
    }

    async fn round(&mut self, seat: &Seat<'_>) {
        self.follow(seat.term);
        let mut under_way = JoinSet::new();
        loop {
            match self.next(seat, &seat.context.identity.secret) {
                Step::Propose(op) => self.proposed(seat.propose(op).await.as_ref(), seat),
                Step::Ask(questions) => ask_all(seat, questions, &mut under_way),
                Step::Wait => match under_way.join_next().await {
                    Some(Ok((chunk, answer))) => self.answered(chunk, answer),
                    // A question that broke off has no answer, and nobody knows whose it was.
                    Some(Err(_)) | None => return *self = Self::default(),
                },
                Step::Rest => return,
            }
        }
    }
}
