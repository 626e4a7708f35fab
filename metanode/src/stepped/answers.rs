//! Answers of consensus to proposals of a stepped metanode, and the time until somebody gives them on.

use super::{Now, Output, SteppedMetanode, Waiting};
use crate::core::mutating::{self, Note, Proposed};
use crate::table::refusal;
use bytes::Bytes;
use holdfast_consensus::ProposeError;
use holdfast_proto::meta::Code;

/// Answers to creates that open their inode, decided, and neither noted nor told.
#[derive(Default)]
pub(super) struct Held {
    holds: bool,
    answers: Vec<(u64, Result<Bytes, ProposeError>)>,
}

impl Held {
    /// Whether some are to be given now.
    pub(super) fn are_due(&self) -> bool {
        !self.holds && !self.answers.is_empty()
    }
}

impl SteppedMetanode {
    /// While held, creates that open their inode are not answered, and everything else goes on: in the real one, each request has
    /// a task that notes and tells what was decided, and may come to it late. What was held is answered with the next turn
    /// after that.
    pub fn hold_creates(&mut self, holds: bool) {
        self.held.holds = holds;
    }

    /// Gives the answers that are held no longer.
    pub(super) fn answer_held(&mut self, now: Now) {
        if self.held.holds {
            return;
        }
        for (ticket, answer) in std::mem::take(&mut self.held.answers) {
            self.proposed(now, ticket, answer);
        }
    }

    pub(super) fn proposed(&mut self, now: Now, ticket: u64, answer: Result<Bytes, ProposeError>) {
        let opens = |waiting: &Waiting| {
            matches!(waiting, Waiting::Mutate { proposed: Proposed { note: Note::Opened { .. }, .. }, .. })
        };
        if self.held.holds && self.waiting.get(&ticket).is_some_and(opens) {
            return self.held.answers.push((ticket, answer));
        }
        match self.waiting.remove(&ticket) {
            Some(Waiting::Mutate { volume, term, ticket, proposed, refusal: Some(refusal) })
                if answer == Err(ProposeError::NoSpace) =>
            {
                let ticket = self.wait(Waiting::Mutate { volume, term, ticket, proposed, refusal: None });
                self.node.propose(self.group(volume), refusal, ticket);
            }
            Some(Waiting::Mutate { volume, term, ticket, proposed, .. }) => {
                let response = match self.seated(now, volume, term) {
                    Some((mut view, _)) => mutating::conclude(&mut view, proposed, answer),
                    // Dropped meanwhile.
                    None => refusal(Code::TableStopped),
                };
                self.outputs.extend(ticket.map(|ticket| Output::Mutated { ticket, response }));
            }
            Some(Waiting::Own { volume, term, work }) => {
                self.worked(now, (volume, term), work.proposed(volume, answer))
            }
            Some(Waiting::Barrier(_)) | None => {}
        }
    }
}
