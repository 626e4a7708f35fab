//! Interprets the code of an answer. Pure.

use super::{Body, Request};
use crate::core::{Response, code_of};
use crate::{CallFailed, Error};
use holdfast_proto::meta::Code;

impl Response {
    pub(super) fn code(&self) -> Result<Code, Error> {
        code_of(match self {
            Self::Mutate(response) => response.code,
            Self::Read(response) => response.code,
        })
    }

    pub(super) fn leader(&self) -> &str {
        match self {
            Self::Mutate(response) => &response.leader,
            Self::Read(response) => &response.leader,
        }
    }

    /// Labeled by the typed reason, however the server words it.
    pub(super) fn detail(&self) -> String {
        match self {
            Self::Mutate(response) => response.reason().labeled(&response.detail),
            Self::Read(response) => response.reason().labeled(&response.detail),
        }
    }

    pub(super) fn checked(self) -> Result<Self, Error> {
        match self.code()? {
            Code::Ok => Ok(self),
            code => Err(Error::Refused { code, detail: self.detail() }),
        }
    }
}

/// The error for a request or a response that does not fit a frame. The outcome of a mutation is unknown if the server has received
/// it, or an earlier attempt, which was a few bytes shorter.
pub(super) fn oversized<A>(request: &Request<A>, failed: &CallFailed) -> Error {
    let is_unknown = matches!(request.body, Body::Mutation(_)) && (request.attempts > 1 || failed.is_refusal());
    let detail = failed.to_string();
    if is_unknown { Error::TimedOut(detail) } else { Error::Refused { code: Code::TooBig, detail } }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::meta::{MutateResponse, Reason};

    #[test]
    fn the_reason_chooses_the_errno_and_the_text_only_in_its_absence() {
        for (code, reason, released, errno) in [
            (Code::NotPermitted, Reason::Denied, "access denied: x", libc::EACCES),
            (Code::NotPermitted, Reason::ReadOnly, "read-only: x", libc::EROFS),
            (Code::NotSupported, Reason::Crossing, "cannot move or link: x", libc::EXDEV),
            (Code::Stale, Reason::Denied, "access denied: x", libc::ESTALE),
        ] {
            let error = |reason, detail: &str| {
                let response =
                    MutateResponse { code: code.into(), reason, detail: detail.into(), ..Default::default() };
                Response::Mutate(response.into()).checked().map(drop).unwrap_err()
            };
            for (reason, detail) in [(reason.into(), "x"), (reason.into(), released), (0, released), (99, released)] {
                assert_eq!(error(reason, detail), Error::Refused { code, detail: released.into() });
            }
            assert_eq!(error(0, released).errno(), errno);
            assert_eq!(error(reason.into(), "read-only: misleading").errno(), errno);
        }
    }
}
