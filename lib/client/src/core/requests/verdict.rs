//! Interprets the code of an answer. Pure.

use crate::Error;
use crate::core::code_of;
use crate::core::effects::Response;
use holdfast_proto::meta::Code;
use std::net::SocketAddr;

/// Meaning of an answer's code.
pub(super) enum Verdict {
    Done,
    Expired,
    /// This one leads: it is asked next.
    Follow(SocketAddr),
    /// Ask another one, after a pause.
    Another,
    /// Ask the same one again, after a pause.
    Again,
    /// Its number is used up: ask again under another one, behind those that wait for theirs.
    Anew,
}

pub(super) fn judge(code: Code, leader: &str) -> Verdict {
    match code {
        Code::NotLeader => leader.parse().map_or(Verdict::Another, Verdict::Follow),
        Code::NoSuchVolume | Code::TableStopped => Verdict::Another,
        Code::Unavailable => Verdict::Again,
        Code::Recalling => Verdict::Anew,
        Code::SessionExpired => Verdict::Expired,
        Code::Ok
        | Code::NotFound
        | Code::Exists
        | Code::NotDirectory
        | Code::IsDirectory
        | Code::NotEmpty
        | Code::Invalid
        | Code::NameTooLong
        | Code::TooManyLinks
        | Code::NoData
        | Code::TooBig
        | Code::FileTooLarge
        | Code::NoSpace
        | Code::Quota
        | Code::Stale
        | Code::NotSupported
        | Code::NotPermitted
        | Code::SequenceStale
        | Code::RewriteChunk
        | Code::Truncated
        | Code::Changed => Verdict::Done,
    }
}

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

    pub(super) fn detail(&self) -> &str {
        match self {
            Self::Mutate(response) => &response.detail,
            Self::Read(response) => &response.detail,
        }
    }

    pub(super) fn checked(self) -> Result<Self, Error> {
        match self.code()? {
            Code::Ok => Ok(self),
            code => Err(Error::Refused { code, detail: self.detail().to_owned() }),
        }
    }
}
