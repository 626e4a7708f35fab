//! Exclusive use of a volume ([decision 33](../../../../../docs/internals/decisions/0033-kubernetes.md)).
//!
//! The token outlasts its sessions, so a holder continues after an outage unless another one has begun meanwhile.

use super::Volume;
use crate::level::TENURE_LEVEL;
use crate::refusal;
use crate::state::sessions::Sessions;
use holdfast_common::SessionId;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, MutateResponse, Tenure};

/// A holder needs one session, and ends those of its crashed processes.
const SESSIONS_MAX: usize = 256;

/// These refusals are responses, because they have a detail. Like all others, they must not advance the table's time.
pub(crate) fn is_tenure_refusal(op: &Op, response: &MutateResponse) -> bool {
    matches!(op, Op::OpenSession(open) if open.tenure.is_some()) && response.code() != Code::Ok
}

impl Volume {
    pub(crate) fn tenure_sessions(&self, sessions: &Sessions) -> impl Iterator<Item = SessionId> {
        self.governance.tenure_sessions.iter().map(|id| SessionId(*id)).filter(|id| sessions.contains(id))
    }

    /// The answer, if no session may be opened under this tenure.
    pub(crate) fn refuse_tenure(&self, tenure: Tenure, sessions: &Sessions) -> Option<MutateResponse> {
        if self.feature_level() < TENURE_LEVEL {
            return Some(refusal(Code::NotSupported));
        }
        if tenure.token == 0 {
            return Some(refusal(Code::Invalid));
        }
        if tenure.token == self.governance.tenure {
            return (self.tenure_sessions(sessions).count() >= SESSIONS_MAX).then(|| refusal(Code::NoSpace));
        }
        if !tenure.begins {
            let detail = "another client has taken over the volume, or this one was evicted".to_owned();
            return Some(MutateResponse { detail, ..refusal(Code::Stale) });
        }
        let holder = self.tenure_sessions(sessions).last()?;
        let detail = format!("client {}, {}", holder.0, sessions.get(&holder)?.description);
        Some(MutateResponse { detail, ..refusal(Code::Exists) })
    }

    /// Follows the opening of a session. `fenced` is the one that had its key.
    pub(crate) fn record_tenure(
        &mut self,
        tenure: Option<Tenure>,
        opened: SessionId,
        fenced: Option<SessionId>,
        sessions: &Sessions,
    ) {
        if let Some(tenure) = tenure {
            let open: Vec<u64> = self.tenure_sessions(sessions).chain([opened]).map(|id| id.0).collect();
            self.stored().tenure_sessions = open;
            self.stored().tenure = tenure.token;
        } else if fenced.is_some_and(|id| self.governance.tenure_sessions.contains(&id.0)) {
            // An evicted holder would otherwise reconnect before its successor could begin.
            self.stored().tenure = 0;
        }
    }
}
