//! The policy and the barrier, and the entry point of administrative changes.

use crate::level::{LIMITS_LEVEL, LOCK_LEVEL, RULES_LEVEL};
use crate::state::volume::clock::Present;
use crate::{Denial, Outcome, Table};
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::{Code, MutateResponse};
use holdfast_proto::snapshot::Governance;
use holdfast_proto::snapshot::snapshot_record::Record;
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Manage, Mode, Policy, Rules};
use prost::Message as _;
use std::fmt::Debug;
use std::sync::Arc;

const POLICY_BYTES_MAX: usize = 64 << 10;
const FIRST_POLICY: &Policy = &Policy {
    version: 0,
    mode: 0,
    trash_s: 0,
    trash_limit_bytes: 0,
    trash_yields: false,
    has_trash_limits: false,
    has_feed: false,
    replica: None,
    replications: Vec::new(),
    rates: None,
};

/// Its repeated fields keep prost from deriving `Eq`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Shared(Arc<Governance>);

impl Eq for Shared {}

impl std::ops::Deref for Shared {
    type Target = Governance;

    fn deref(&self) -> &Governance {
        &self.0
    }
}

impl std::ops::DerefMut for Shared {
    fn deref_mut(&mut self) -> &mut Governance {
        Arc::make_mut(&mut self.0)
    }
}

impl Table {
    /// Whether the feature level allows modes, quotas, trash and snapshots.
    pub fn has_rules(&self) -> bool {
        self.feature_level() >= RULES_LEVEL
    }

    /// The mode, and the settings of the trash, the feed and replication.
    #[must_use]
    pub fn policy(&self) -> &Policy {
        self.governance.policy.as_ref().unwrap_or(FIRST_POLICY)
    }

    /// The rules that a session must follow.
    pub fn rules_for(&self, session: SessionId) -> Option<Rules> {
        let mode = self.mode_for(session, false).into();
        self.has_rules().then(|| Rules {
            barrier: self.barrier(),
            mode,
            has_quotas: self.quotas.len() > 0,
            quota_bytes: Some(self.quota_bytes()),
            expects_outage: false,
            assigned_rates: self.assigned_rates(session),
            shared_rates: None,
        })
    }

    /// The number of the latest barrier.
    pub fn barrier(&self) -> u64 {
        self.governance.barrier
    }

    /// The barrier of the last change of rules, until it is passed.
    pub fn unsettled_barrier(&self) -> Option<u64> {
        Some(self.governance.unsettled_barrier).filter(|number| *number != 0)
    }

    /// Whether an open session is older than the latest barrier.
    pub fn precedes_barrier(&self, session: SessionId) -> bool {
        session.0 < self.governance.barrier_sessions_below && self.has_session(session)
    }

    fn raise_barrier(&mut self) {
        self.governance.barrier = self.barrier().saturating_add(1);
        self.governance.barrier_sessions_below = self.counters.next_session;
    }

    pub(crate) fn change_rules(&mut self) {
        self.raise_barrier();
        self.governance.unsettled_barrier = self.barrier();
    }

    pub(crate) fn manage(&mut self, op: &Manage, session: SessionId, now_ns: i64) -> Outcome<MutateResponse> {
        let answer = |number| MutateResponse { number, ..MutateResponse::default() };
        match op.change.as_ref().filter(|_| self.has_rules()).ok_or(Code::NotSupported)? {
            Change::RaiseBarrier(_) => self.raise_barrier(),
            Change::PassBarrier(number) if *number > self.barrier() => return Err(Code::Invalid.into()),
            Change::PassBarrier(number) if *number < self.governance.unsettled_barrier => {}
            Change::PassBarrier(_) => {
                self.governance.is_quota_pending = false;
                (self.governance.unsettled_barrier, self.governance.commit_mode) = (0, self.policy().mode)
            }
            Change::SetPolicy(policy) => {
                self.set_policy(&Policy { replica: self.replica_to_store(policy).map(Box::new), ..policy.clone() })?;
                self.finish_round(now_ns);
            }
            Change::StoreSettings(part) => self.store_settings(part, session)?,
            Change::SetQuota(quota) => self.set_quota(quota)?,
            Change::RemoveQuota(account) => _ = self.remove_quota(*account).ok_or(Code::NotFound)?,
            Change::TakeSnapshot(snapshot) if self.is_in_round_for(session) => {
                return self.take_shown_snapshot(snapshot, now_ns).map(answer);
            }
            Change::TakeSnapshot(snapshot) => return self.take_snapshot(snapshot, now_ns).map(answer),
            Change::DeleteSnapshot(id) => self.delete_snapshot(*id, session, now_ns)?,
            Change::HoldSnapshot(hold) => self.hold_snapshot(hold, session)?,
            Change::HoldMounted(top) => self.hold_mounted(InodeId(*top), session)?,
            Change::RetireSnapshot(id) => self.retire_snapshot(*id)?,
            Change::ReleaseSnapshot(hold) => self.release_snapshot(hold, session)?,
            Change::SetSchedule(schedule) => self.set_schedule(schedule, now_ns)?,
            Change::Restore(op) => return self.restore_name(op, now_ns),
            Change::RemoveNames(op) => return self.remove_names(op, session, now_ns),
            Change::Purge(op) => self.purge(op)?,
            Change::ChargePurged(op) => self.charge_purged(op)?,
            Change::Dedupe(op) => return self.dedupe(op, session, now_ns),
            Change::Tick(_) => {}
            Change::CountQuota(_) => {
                self.quotas = self.quotas.after_count(self.pieces_budget(), |first| self.footprints_from(first))
            }
            Change::MergeHistory(_) => self.merge_history(now_ns)?,
        }
        Ok(answer(self.barrier()))
    }

    fn set_policy(&mut self, new: &Policy) -> Outcome<()> {
        let (old, mode) = (self.policy(), Mode::try_from(new.mode).map_err(|_| Code::Invalid)?);
        if new.version != old.version {
            return Err(Code::Changed.into());
        }
        Denial::unless(new.encoded_len() <= POLICY_BYTES_MAX, Code::TooBig, "the volume's settings exceed 64 KiB")?;
        let shown = new.replica.as_ref().and_then(|it| self.snapshots.get(it.shown));
        let shows_all = shown.is_some_and(|it| it.directory == InodeId::ROOT.0);
        Denial::unless(
            mode != Mode::Replica || shows_all,
            Code::Invalid,
            "a replica must show a snapshot of the whole volume",
        )?;
        let rules = |policy: &Policy| (policy.mode, policy.replica.as_ref().map(|it| it.receiver));
        let (has_new_rules, ends_feed) = (rules(old) != rules(new), old.has_feed && !new.has_feed);
        if has_new_rules {
            self.change_rules();
        }
        if ends_feed {
            self.end_feed();
        }
        self.governance.commit_mode = self.governance.commit_mode.min(new.mode);
        self.governance.policy = Some(Policy {
            version: new.version.wrapping_add(1),
            rates: self.rates_to_store(new),
            ..self.with_trash_limits(new)
        });
        Ok(())
    }

    /// A directory that has a name, and is not in a snapshot.
    pub(crate) fn live_directory(&self, inode: u64) -> Result<InodeId, Denial> {
        let id = InodeId(inode);
        Denial::unless(tag_of(id) == 0, Code::Invalid, "the directory is in a snapshot")?;
        if self.directory(id)?.nlink > 0 { Ok(id) } else { Err(Code::Stale.into()) }
    }

    /// The next step of each kind of background work that is due.
    pub fn due_maintenance(&self, now: Present) -> impl Iterator<Item = Change> + use<> {
        let merge = self.snapshots.oldest_deleted().map(|_| Change::MergeHistory(true));
        [self.due_purge(now).map(Change::Purge), self.quotas.is_counting().then_some(Change::CountQuota(true)), merge]
            .into_iter()
            .flatten()
            .chain(self.has_due_lock(now).then_some(Change::Tick(true)))
    }

    /// Whether it has a trash, scheduled snapshots or retained versions, which expire.
    pub fn has_retention(&self) -> bool {
        self.trash.count() > 0 || self.snapshots.schedules().next().is_some() || self.locks.next_due().is_some()
    }

    /// Whether some background work is due, or will be with time alone.
    pub fn has_maintenance(&self) -> bool {
        self.has_retention()
            || self.retired_snapshots().next().is_some()
            || self.unsettled_barrier().is_some()
            || self.due_maintenance(0.into()).next().is_some()
    }

    /// They follow the inodes and the sessions in a checkpoint.
    pub(crate) fn managed_records(&self) -> impl Iterator<Item = Record> {
        let governance = (self.governance != Shared::default()).then(|| Record::Governance((*self.governance).clone()));
        (governance.into_iter())
            .chain(self.quotas.accounts_from(0).map(|(_, quota)| Record::Quota(quota)))
            .chain(self.reservations.records().map(Record::Reservation))
            .chain(self.trash.entries_from(0).map(Record::Trashed))
            .chain(self.locks.records().map(Record::Lock))
            .chain(self.snapshot_records())
    }

    /// `None` if the record is impossible.
    pub(crate) fn restore_managed(&mut self, record: Record) -> Option<()> {
        match record {
            _ if !self.has_rules() => None,
            Record::Governance(mut it)
                if self.feature_level() >= LIMITS_LEVEL && self.governance != Shared::default() =>
            {
                let parts = std::mem::take(&mut it.source_settings);
                (it == Governance::default()).then(|| self.governance.source_settings.extend(parts))
            }
            Record::Governance(it) => (self.governance == Shared::default()).then(|| *self.governance = it),
            Record::Quota(it) => self.add_quota(it),
            Record::Reservation(it) => self.restore_reservation(&it),
            Record::Lock(it) if self.feature_level() >= LOCK_LEVEL => self.add_lock(it),
            Record::Trashed(it) => self.add_trashed(it),
            other => self.restore_snapshot_record(other),
        }
    }
}
