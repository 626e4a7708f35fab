//! Why an operation, or the loading of a checkpoint, fails.

use holdfast_common::limits::FEATURE_LEVEL;
use holdfast_proto::meta::{Code, MutateResponse, ReadResponse, Reason};
use std::io;

/// An invariant does not hold, or a command is not understood: the replica must stop this table (R26).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("metadata table is inconsistent: {0}")]
pub struct Broken(pub String);

/// Reason why an operation did not happen. `Refused` has changed nothing.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Refused(Code),
    Denied(Denial),
    Broken(Broken),
}

impl From<Code> for Fault {
    fn from(code: Code) -> Self {
        Self::Refused(code)
    }
}

impl From<Denial> for Fault {
    fn from(denial: Denial) -> Self {
        Self::Denied(denial)
    }
}

impl From<Broken> for Fault {
    fn from(broken: Broken) -> Self {
        Self::Broken(broken)
    }
}

pub(crate) type Outcome<T> = Result<T, Fault>;

pub(crate) fn broken<T>(what: impl Into<String>) -> Result<T, Broken> {
    Err(Broken(what.into()))
}

/// A refusal, with a reason if its code says too little.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Denial {
    /// The code of the response.
    pub code: Code,
    pub(crate) reason: Reason,
    text: &'static str,
}

impl Denial {
    /// As NFS does, an inode outside is reported as stale: it may have been moved out while a program had it open.
    pub(crate) const OUTSIDE: Self = Self::new(Code::Stale, "the inode is outside the credential's directory");
    pub(crate) const SQUASHED: Self = Self::new(Code::NotPermitted, "the credential has no root privileges");

    /// One session would write a program that another runs.
    pub const TEXT_BUSY: Self =
        Self { code: Code::NotPermitted, reason: Reason::TextBusy, text: "another mount runs or writes the file" };

    /// A refusal for lack of permission.
    pub const fn new(code: Code, text: &'static str) -> Self {
        Self { code, reason: Reason::Denied, text }
    }

    pub(crate) fn read_only(text: &'static str) -> Self {
        Self { code: Code::NotPermitted, reason: Reason::ReadOnly, text }
    }

    pub(crate) fn retained(text: &'static str) -> Self {
        Self { code: Code::NotPermitted, reason: Reason::Retained, text }
    }

    pub(crate) fn crossing(text: &'static str) -> Self {
        Self { code: Code::NotSupported, reason: Reason::Crossing, text }
    }

    pub(crate) fn unless(holds: bool, code: Code, text: &'static str) -> Result<(), Self> {
        if holds { Ok(()) } else { Err(Self { code, reason: Reason::Unspecified, text }) }
    }

    /// A refusal without a reason.
    pub const fn of(code: Code) -> Self {
        Self { code, reason: Reason::Unspecified, text: "" }
    }

    /// A client takes `Stale` from a commit to mean that the file is gone, and would not report the lost write.
    pub(crate) fn commit_code(self) -> Code {
        if self == Self::OUTSIDE { Code::NotPermitted } else { self.code }
    }

    fn detail(self) -> String {
        self.reason.labeled(self.text)
    }
}

impl From<Code> for Denial {
    fn from(code: Code) -> Self {
        Self::of(code)
    }
}

impl From<Denial> for MutateResponse {
    fn from(denial: Denial) -> Self {
        Self { code: denial.code.into(), reason: denial.reason.into(), detail: denial.detail(), ..Self::default() }
    }
}

impl From<Denial> for ReadResponse {
    fn from(denial: Denial) -> Self {
        Self { code: denial.code.into(), reason: denial.reason.into(), detail: denial.detail(), ..Self::default() }
    }
}

/// Reason why a snapshot cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// Reading failed, or the stream ended early.
    #[error("cannot read the snapshot: {0}")]
    Io(#[from] io::Error),
    /// Not a snapshot of a table, or of a newer version.
    #[error("not a snapshot this version can read")]
    Version,
    /// The table behaves in a way that this version does not know (R26).
    #[error("the table has feature level {0}, but this version supports levels up to {FEATURE_LEVEL}")]
    FeatureLevel(u32),
    /// A block's checksum differs.
    #[error("a block of the snapshot is damaged")]
    Damaged,
    /// Records do not fit together.
    #[error("the snapshot's records are malformed: {0}")]
    Malformed(&'static str),
}

impl From<holdfast_proto::DecodeError> for RestoreError {
    fn from(_: holdfast_proto::DecodeError) -> Self {
        Self::Malformed("a record does not decode")
    }
}
