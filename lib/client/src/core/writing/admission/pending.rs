//! A write that waits to be admitted, and how far it has come. Pure.

use crate::core::files::charges::charge;
use crate::core::requests::postponing::next_attempt;
use crate::core::{Moment, OpId, Operations, State};
use crate::{FileHandle, WriteAt};
use bytes::Bytes;
use holdfast_common::FileOffset;
use holdfast_common::limits::PAGE_BYTES;
use holdfast_proto::classes::Target;

/// Progress of the search for space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Space {
    Fresh,
    Asked,
    /// The disks seem full: what is dirty is flushed, and they are asked again.
    Flushing,
    /// The leader is asked about deleted data. That comes first, because the data may be gone after the disks have answered.
    AskedLeader,
    AskedAgain,
    /// Too few disks answered to say anything.
    Unknown,
}

/// Progress of the search for quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Share {
    Fresh,
    /// With slack beyond the need.
    AskedMore,
    Asked,
    /// The quota seems used up: what is dirty is flushed, which turns cautious charges into true ones.
    Flushing,
    /// The unmapped bytes under the write are counted: from this offset on, so far so many.
    Counting {
        at: FileOffset,
        unmapped: u64,
    },
    AskedExactly,
}

/// A write that waits to be admitted. It holds nothing but its bytes.
#[derive(Debug)]
pub(crate) struct PendingWrite {
    pub(crate) handle: FileHandle,
    pub(crate) at: WriteAt,
    pub(crate) data: Bytes,
    pub(crate) mtime_ns: i64,
    pub(crate) kill_suid_sgid: bool,
    /// The payer whose reservation it uses.
    pub(crate) payer: Bytes,
    /// Its charge, if that payer has a limit.
    pub(crate) charge_bytes: u64,
    pub(crate) target: Target,
    pub(super) space: Space,
    /// Deleted data may make space for it until then.
    pub(super) freeing_until: Moment,
    pub(super) share: Share,
    /// It has not passed the bound that follows the throughput yet.
    pub(super) is_throttled: bool,
    pub(super) begun: Moment,
    pub(super) paused_until: Moment,
}

/// The offset for the full charge. An append may begin anywhere in a page, so it is charged from the last byte of one.
pub(crate) fn charged_from(at: WriteAt) -> FileOffset {
    match at {
        WriteAt::Offset(offset) | WriteAt::Mapped(offset) => FileOffset(offset),
        WriteAt::End { .. } => FileOffset(u64::from(PAGE_BYTES) - 1),
    }
}

impl PendingWrite {
    /// Waits for space or quota to be freed. False if it has waited too long.
    pub(crate) fn pause(&mut self, now: Moment) -> bool {
        next_attempt(self.begun, now).map(|at| self.paused_until = at).is_some()
    }

    /// Whether its charge relies on the file's map or size, which may change before the commit.
    pub(crate) fn is_undercharged(&self) -> bool {
        self.charge_bytes < charge(charged_from(self.at), self.data.len() as u64)
    }

    /// Reason of its wait, as its timeout tells it.
    pub(crate) fn wanting(&self) -> &'static str {
        match (self.space, self.share) {
            (Space::Asked | Space::AskedAgain | Space::Flushing, _) => "the disks did not reserve space in time",
            (Space::AskedLeader, _) => "the disks are full, and the metadata leader did not respond",
            (_, Share::Fresh) => "the write buffer is full and cannot be flushed",
            _ => "the metadata leader did not grant quota in time",
        }
    }
}

impl Operations {
    /// The write, if the operation waits for admission.
    pub(crate) fn write(&self, op: OpId) -> Option<&PendingWrite> {
        if let State::Writing(write) = self.state(op)? { Some(write) } else { None }
    }

    pub(crate) fn write_mut(&mut self, op: OpId) -> Option<&mut PendingWrite> {
        if let State::Writing(write) = self.state_mut(op)? { Some(write) } else { None }
    }
}
