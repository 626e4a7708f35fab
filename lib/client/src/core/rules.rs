//! The volume's mode, and barriers: flushes that the leader asks of all mounts (decision 26).

use super::{Core, Files, Moment};
use crate::{Error, FileHandle, WriteAt};
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::lease::Barriers;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, SetAttr};
use holdfast_proto::volume::{Mode, Rules};
use std::time::Duration;

/// Time for which a host that shuts down waits for a cluster that has gone silent. It outlasts a change of leader, and is well
/// within the 90 s that systemd gives a service to stop.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(30);

/// The changes that were unflushed when work on a barrier began.
#[derive(Debug)]
struct Flush {
    barrier: u64,
    journal_position: u64,
    /// Files, with the generation below which all must have ended.
    files: Vec<(InodeId, u64)>,
}

#[derive(Debug, Default)]
pub(crate) struct VolumeRules {
    current: Rules,
    flushed: u64,
    /// It is finished before a later barrier is begun, so that frequent barriers cannot starve each other.
    flush: Option<Flush>,
    host_stopping_since: Option<Moment>,
    /// The host is shutting down, and its programs may still write.
    is_leaving: bool,
    /// The mount's credential ends within seconds, or has ended.
    pub(crate) is_expiring: bool,
}

impl VolumeRules {
    pub(super) fn barriers(&self) -> Barriers {
        Barriers { heard: self.current.barrier, flushed: self.flushed }
    }

    /// The next session may be with a restored table, whose barriers start again. The mode stays until the leader sends it.
    pub(super) fn end_session(&mut self) {
        *self = Self { current: Rules { barrier: 0, ..self.current }, ..Self::default() };
    }

    /// Whether the volume's mode is certain to allow this change later.
    pub(super) fn may_defer(&self, change: &Op) -> bool {
        let adds = matches!(change, Op::Create(_) | Op::SetAttr(SetAttr { size_bytes: None, .. }));
        self.current.mode() <= if adds { Mode::AppendOnly } else { Mode::ReadWrite } && !self.may_lose_access()
    }

    /// Whether the servers are about to stop, or the credential to expire.
    pub(super) fn may_lose_access(&self) -> bool {
        self.current.expects_outage || self.is_expiring
    }

    pub(crate) fn current(&self) -> Rules {
        self.current
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    pub(crate) fn expects_outage(&self) -> bool {
        self.current.expects_outage
    }

    pub(crate) fn note_host_shutdown(&mut self, has_writers: bool, now: Moment) {
        self.host_stopping_since.get_or_insert(now);
        self.is_leaving = has_writers;
    }

    pub(crate) fn refuses_overwrites(&self) -> bool {
        self.current.mode() != Mode::ReadWrite
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.current.mode() >= Mode::ReadOnly
    }

    pub(super) fn check_mode(&self, handle: FileHandle, at: WriteAt, files: &mut Files) -> Result<(), Error> {
        match self.current.mode() {
            Mode::ReadWrite => Ok(()),
            Mode::ReadOnly | Mode::Replica => Err(Error::ReadOnly),
            Mode::AppendOnly => {
                let (_, file) = files.opened(handle)?;
                let attr = file.attributes();
                if file.offset_of(at).0 >= attr.size_bytes || attr.flags & InodeFlags::LINKABLE.bits() != 0 {
                    return Ok(());
                }
                Err(Error::Refused { code: Code::NotPermitted, detail: "the volume is append-only".to_owned() })
            }
        }
    }
}

impl Core {
    pub(super) fn apply_rules(&mut self, rules: Rules) {
        self.admission.quotas.heed_limit(self.rules.current.quota_bytes, rules.quota_bytes, self.now);
        if rules.barrier > self.rules.current.barrier {
            self.admission.quotas.give_up_slack();
        }
        self.rate_limiter.heed(&rules, self.now);
        self.rules.current = rules;
    }

    /// Flushes for the newest barrier. Returns whether a barrier was completed.
    pub(super) fn advance_barrier(&mut self) -> bool {
        let before = self.rules.flushed;
        while self.rules.flushed < self.rules.current.barrier {
            let mut flush = self.rules.flush.take().unwrap_or_else(|| {
                self.writeback.freeze_everything(&mut self.files);
                self.asyncdirs.journal.hurry_all();
                let files =
                    self.files.inodes().filter(|it| !it.is_clean()).map(|it| (it.id, it.frozen_through())).collect();
                Flush { barrier: self.rules.current.barrier, journal_position: self.asyncdirs.journal.end(), files }
            });
            while flush.files.pop_if(|(id, through)| self.files.has_ended(*id, *through)).is_some() {}
            if !flush.files.is_empty() || !self.asyncdirs.journal.has_applied(flush.journal_position) {
                self.rules.flush = Some(flush);
                break;
            }
            self.rules.flushed = flush.barrier;
        }
        self.rules.flushed > before
    }

    /// This host is shutting down, and the cluster has stopped as announced or stays silent. Waiting would only delay the shutdown.
    pub(super) fn is_stranded(&self) -> bool {
        let has_waited = |since| self.rules.expects_outage() || self.now >= since + SHUTDOWN_WAIT;
        self.rules.host_stopping_since.is_some_and(has_waited) && self.session.lease_left(self.now).is_none()
    }
}
