//! The volume's mode, and barriers: flushes that the leader asks of all mounts (decision 26).

use super::Core;
use super::pending::PendingWrite;
use crate::Error;
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::lease::Barriers;
use holdfast_proto::meta::Code;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::volume::{Mode, Rules};

/// The changes that were unflushed when work on a barrier began.
#[derive(Debug)]
struct Flush {
    barrier: u64,
    journal_position: u64,
    /// Files, with the generation below which all must have ended.
    files: Vec<(InodeId, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct Heeding {
    pub(super) rules: Rules,
    flushed: u64,
    /// It is finished before a later barrier is begun, so that frequent barriers cannot starve each other.
    flush: Option<Flush>,
    is_host_stopping: bool,
    /// The host is shutting down, and its programs may still write.
    pub(super) is_leaving: bool,
}

impl Heeding {
    pub(super) fn barriers(&self) -> Barriers {
        Barriers { heard: self.rules.barrier, flushed: self.flushed }
    }

    /// The next session may be of a restored table, which counts barriers anew. The mode stays until it is told.
    pub(super) fn forget_barriers(&mut self) {
        *self = Self { rules: Rules { barrier: 0, ..self.rules }, ..Self::default() };
    }

    /// Whether the table is certain to accept this change later.
    pub(super) fn may_defer(&self, change: &Op) -> bool {
        let (adds, may_charge) = match change {
            Op::Create(_) => (true, true),
            Op::SetAttr(op) => (true, op.uid.or(op.gid).is_some()),
            Op::Rename(op) => (false, op.parent != op.new_parent),
            _ => (false, false),
        };
        self.rules.mode() <= if adds { Mode::AppendOnly } else { Mode::ReadWrite }
            && !(may_charge && self.rules.has_quotas)
            && !self.rules.expects_outage
    }
}

impl Core {
    pub(super) fn heed_rules(&mut self, rules: Rules) {
        self.quotas.heed_limit(self.heeding.rules.quota_bytes, rules.quota_bytes, self.now);
        self.pacing.heed(&rules, self.now);
        self.heeding.rules = rules;
    }

    /// Works toward the last barrier that was heard. True if one was reached.
    pub(super) fn advance_barrier(&mut self) -> bool {
        let before = self.heeding.flushed;
        while self.heeding.flushed < self.heeding.rules.barrier {
            let mut flush = self.heeding.flush.take().unwrap_or_else(|| self.begin_barrier_flush());
            while flush
                .files
                .pop_if(|(id, through)| self.files.get(*id).is_none_or(|file| file.has_ended(*through)))
                .is_some()
            {}
            if !flush.files.is_empty() || !self.journal.has_applied(flush.journal_position) {
                self.heeding.flush = Some(flush);
                break;
            }
            self.heeding.flushed = flush.barrier;
        }
        self.heeding.flushed > before
    }

    fn begin_barrier_flush(&mut self) -> Flush {
        self.freeze_everything();
        self.journal.hurry(self.journal.end());
        let files =
            self.files.inodes().filter(|file| !file.is_clean()).map(|file| (file.id, file.frozen_through())).collect();
        Flush { barrier: self.heeding.rules.barrier, journal_position: self.journal.end(), files }
    }

    pub(crate) fn expects_outage(&self) -> bool {
        self.heeding.rules.expects_outage
    }

    pub(crate) fn note_host_shutdown(&mut self, has_writers: bool) {
        (self.heeding.is_host_stopping, self.heeding.is_leaving) = (true, has_writers);
    }

    /// The cluster has stopped as announced, and this host is shutting down too. Waiting would only delay that.
    pub(super) fn is_stranded(&self) -> bool {
        self.heeding.is_host_stopping && self.expects_outage() && self.session.lease_left(self.now).is_none()
    }

    pub(crate) fn refuses_overwrites(&self) -> bool {
        self.heeding.rules.mode() != Mode::ReadWrite
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.heeding.rules.mode() >= Mode::ReadOnly
    }

    pub(super) fn check_mode(&mut self, write: &PendingWrite) -> Result<(), Error> {
        match self.heeding.rules.mode() {
            Mode::ReadWrite => Ok(()),
            Mode::ReadOnly | Mode::Replica => Err(Error::ReadOnly),
            Mode::AppendOnly => {
                let (_, file) = self.files.opened(write.handle)?;
                let attr = file.attributes();
                if file.offset_of(write.at).0 >= attr.size_bytes || attr.flags & InodeFlags::LINKABLE.bits() != 0 {
                    return Ok(());
                }
                Err(Error::Refused { code: Code::NotPermitted, detail: "the volume is append-only".to_owned() })
            }
        }
    }
}
