//! Dispatches administrative changes, and reports the volume's rules and its due background work.

use crate::state::Present;
use crate::{Outcome, Table};
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::{Code, Event, MutateResponse};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Manage, Policy, Replica, Rules};

impl Table {
    /// The mode, and the settings of the trash, the feed and replication.
    #[must_use]
    pub fn policy(&self) -> &Policy {
        self.volume.policy()
    }

    /// The rules that a session must follow.
    pub fn rules_for(&self, session: SessionId) -> Option<Rules> {
        let mode = self.volume.mode_for(session, false).into();
        self.has_rules().then(|| Rules {
            barrier: self.barrier(),
            mode,
            has_quotas: self.quotas.len() > 0,
            has_only_directory_quotas: self.has_only_directory_quotas(),
            quota_bytes: Some(self.volume.quota_bytes()),
            expects_outage: false,
            assigned_rates: self.assigned_rates(session),
            shared_rates: None,
            has_feed: self.names_actors() && self.policy().has_feed,
            has_trash: self.names_actors() && self.policy().trash_s > 0,
            raises_events: self.raises_events_for(session),
        })
    }

    /// The number of the latest barrier.
    pub fn barrier(&self) -> u64 {
        self.volume.barrier
    }

    /// Whether an open session is older than the latest barrier.
    pub fn precedes_barrier(&self, session: SessionId) -> bool {
        session.0 < self.volume.barrier_sessions_below && self.has_session(session)
    }

    pub(crate) fn manage(&mut self, op: &Manage, session: SessionId, now_ns: i64) -> Outcome<MutateResponse> {
        let answer = |number| MutateResponse { number, ..MutateResponse::default() };
        match op.change.as_ref().filter(|_| self.has_rules()).ok_or(Code::NotSupported)? {
            Change::RaiseBarrier(_) => self.volume.raise_barrier(&self.sessions),
            Change::PassBarrier(number) => self.volume.pass_barrier(*number)?,
            Change::SetPolicy(policy) => {
                let had_feed = self.policy().has_feed;
                self.volume.set_policy(policy, &self.snapshots, &self.sessions)?;
                if had_feed && !policy.has_feed {
                    self.events.append(Event { time_ns: self.last_time_ns(), ..Event::default() });
                }
                self.finish_round(now_ns);
            }
            Change::StoreSettings(part) => self.volume.store_settings(part, session)?,
            Change::SetQuota(quota) => self.set_quota(quota)?,
            Change::RemoveQuota(account) => _ = self.remove_quota(*account).ok_or(Code::NotFound)?,
            Change::TakeSnapshot(snapshot) if self.volume.is_in_round_for(session) => {
                return self.take_shown_snapshot(snapshot, now_ns).map(answer);
            }
            Change::TakeSnapshot(snapshot) => return self.take_snapshot(snapshot, now_ns).map(answer),
            Change::DeleteSnapshot(id) => self.delete_snapshot(*id, session, now_ns)?,
            Change::HoldSnapshot(hold) => self.hold_snapshot(hold, session)?,
            Change::HoldMounted(top) => self.hold_mounted(InodeId(*top), session)?,
            Change::RetireSnapshot(id) => self.retire_snapshot(*id)?,
            Change::ReleaseSnapshot(hold) => self.volume.release_snapshot(hold, session)?,
            Change::SetSchedule(schedule) => self.set_schedule(schedule, now_ns)?,
            Change::SetPurgeRule(rule) => self.set_purge_rule(*rule, now_ns)?,
            Change::WriteOff(op) => self.write_off(op)?,
            Change::Restore(op) => return self.restore_name(op, now_ns),
            Change::RemoveNames(op) => return self.remove_names(op, session, now_ns),
            Change::CopyNames(op) => return self.copy_names(op, session, now_ns),
            Change::Purge(op) => self.purge(op)?,
            Change::ChargePurged(op) => self.charge_purged(op)?,
            Change::Dedupe(op) => return self.dedupe(op, session, now_ns),
            Change::Tick(_) => {}
            Change::NoteUses(op) => self.note_uses(op, now_ns)?,
            Change::CountQuota(_) => {
                self.quotas = self.quotas.after_count(self.pieces_budget(), |first| self.footprints_from(first))
            }
            Change::MergeHistory(_) => self.merge_history(now_ns)?,
        }
        Ok(answer(self.barrier()))
    }

    /// The next step of each kind of background work that is due.
    pub fn due_maintenance(&self, now: Present) -> impl Iterator<Item = Change> + use<> {
        let merge = self.snapshots.oldest_deleted().map(|_| Change::MergeHistory(true));
        [self.due_purge(now).map(Change::Purge), self.quotas.is_counting().then_some(Change::CountQuota(true)), merge]
            .into_iter()
            .flatten()
            .chain(self.locks.is_due(&self.volume, now).then_some(Change::Tick(true)))
    }

    /// Whether it has a trash, scheduled snapshots, retained versions or purge rules, which all need the running time.
    pub fn has_retention(&self) -> bool {
        self.trash.count() > 0
            || self.purge_rules().next().is_some()
            || self.snapshots.schedules().next().is_some()
            || self.locks.next_due().is_some()
    }

    /// Whether some background work is due, or will be with time alone.
    pub fn has_maintenance(&self) -> bool {
        self.has_retention()
            || self.retired_snapshots().next().is_some()
            || self.volume.unsettled_barrier().is_some()
            || self.due_maintenance(0.into()).next().is_some()
    }

    /// `None` unless the volume is in replica mode.
    pub fn replica(&self) -> Option<&Replica> {
        self.volume.replica()
    }
}
