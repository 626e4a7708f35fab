//! Does what the repacker decides ([`crate::core::repack`]), for one table.

use crate::core::idle::Worker;
use crate::core::repack::{ROUND_INTERVAL_MS, Repacker, Step};
use crate::heal::ask_all;
use crate::hosted::Seat;
use crate::leading::Shift;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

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
                // A spill may fall due meanwhile: an order takes long.
                Step::Wait => match timeout(Duration::from_millis(ROUND_INTERVAL_MS), under_way.join_next()).await {
                    Ok(Some(Ok((chunk, answer)))) => self.answered(chunk, answer),
                    // A question that broke off has no answer, and nobody knows whose it was.
                    Ok(Some(Err(_)) | None) => return *self = Self::default(),
                    Err(_) => {}
                },
                Step::Rest => return,
            }
        }
    }
}
