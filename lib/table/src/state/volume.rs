//! State of the volume as a whole: its configuration, feature level, time, policy and barrier.

mod clock;
mod holds;
mod replica;
mod tenure;
#[cfg(test)]
mod tests;

pub(crate) use clock::MILLISECOND_NS;
pub use clock::Present;
pub(crate) use holds::{hold_key, hold_owner};
pub(crate) use tenure::is_tenure_refusal;

use super::sessions::Sessions;
use super::snapshots::Catalog;
use crate::level::{LIMITS_LEVEL, PAGES_LEVEL, RECLAIMING_LEVEL, names_trash_limits, session_policy};
use crate::records::narrow_u8;
use crate::{Broken, Denial, Outcome, RestoreError, broken};
use holdfast_common::limits::FEATURE_LEVEL;
use holdfast_common::{Incarnation, InodeId, VolumeId};
use holdfast_proto::Wire as _;
use holdfast_proto::clock::TableClock;
use holdfast_proto::dedupe::State;
use holdfast_proto::meta::Code;
use holdfast_proto::snapshot::{Aging, Governance, Header};
use holdfast_proto::volume::{Mode, Policy, PurgeRule, RatePolicy, VolumeQuota};
use std::ops::Deref;
use std::sync::Arc;

/// The volume manager's decisions about the volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Configuration {
    /// Volume of the table; also the number of its Raft group.
    pub volume: VolumeId,
    /// Life of the volume's table (R3).
    pub incarnation: Incarnation,
    /// k: data shards of a full stripe in the first layout.
    pub data_shards: u8,
    /// m: parity shards in the first layout.
    pub parity_shards: u8,
    /// Most mapped bytes; 0: no quota.
    pub quota_bytes: u64,
    /// Name that people gave the volume.
    pub name: String,
}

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
    sessions: None,
    raises_events: None,
    backups: None,
};

/// The stored [`Governance`] is read through [`Deref`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Volume {
    configuration: Option<Configuration>,
    feature_level: u32,
    last_time_ns: i64,
    governance: Arc<Governance>,
}

/// Repeated fields keep prost from deriving it.
impl Eq for Volume {}

impl Deref for Volume {
    type Target = Governance;

    fn deref(&self) -> &Governance {
        &self.governance
    }
}

impl Volume {
    fn stored(&mut self) -> &mut Governance {
        Arc::make_mut(&mut self.governance)
    }

    pub(crate) fn configuration(&self) -> Option<&Configuration> {
        self.configuration.as_ref()
    }

    pub(crate) fn feature_level(&self) -> u32 {
        self.feature_level
    }

    pub(crate) fn last_time_ns(&self) -> i64 {
        self.last_time_ns
    }

    pub(crate) fn policy(&self) -> &Policy {
        self.governance.policy.as_ref().unwrap_or(FIRST_POLICY)
    }

    /// Never lowers it: a proposal of a former leader may come late.
    pub(crate) fn raise_level(&mut self, level: u32) {
        self.feature_level = self.feature_level.max(level);
    }

    pub(crate) fn set_last_time(&mut self, time_ns: i64) {
        self.last_time_ns = time_ns;
    }

    /// A tighter quota raises a barrier, because mounts have accepted writes under the former one.
    pub(crate) fn configure(&mut self, new: Configuration, sessions: &Sessions) {
        let is_tighter = new.quota_bytes > 0 && !(1..=new.quota_bytes).contains(&self.quota_bytes());
        if is_tighter && sessions.len() > 0 && self.feature_level >= RECLAIMING_LEVEL {
            self.change_rules(sessions);
            self.stored().is_quota_pending = true;
        }
        self.configuration = Some(new);
    }

    /// Begins a later incarnation. Its Raft terms start over, so the last clock reading is void.
    pub(crate) fn reincarnate(&mut self, incarnation: Incarnation) -> Result<(), Broken> {
        match &mut self.configuration {
            Some(configuration) if configuration.incarnation < incarnation => configuration.incarnation = incarnation,
            _ => return broken(format!("it is of no incarnation before {incarnation}")),
        }
        if let Some(TableClock { timeline: Some(timeline), .. }) = &mut self.stored().clock {
            timeline.reading = None;
        }
        Ok(())
    }

    pub(crate) fn raise_barrier(&mut self, sessions: &Sessions) {
        self.stored().barrier = self.barrier.saturating_add(1);
        self.stored().barrier_sessions_below = sessions.next_id();
    }

    pub(crate) fn change_rules(&mut self, sessions: &Sessions) {
        self.raise_barrier(sessions);
        self.stored().unsettled_barrier = self.barrier;
    }

    pub(crate) fn pass_barrier(&mut self, number: u64) -> Result<(), Code> {
        if number > self.barrier {
            return Err(Code::Invalid);
        }
        if number >= self.unsettled_barrier {
            self.stored().is_quota_pending = false;
            (self.stored().unsettled_barrier, self.stored().commit_mode) = (0, self.policy().mode);
        }
        Ok(())
    }

    /// Returns the id of a new trash entry.
    pub(crate) fn take_trash_id(&mut self) -> u64 {
        self.stored().last_trashed = self.last_trashed.saturating_add(1);
        self.last_trashed
    }

    pub(crate) fn note_purged(&mut self, removed_ns: i64) {
        self.stored().purged_ns = self.purged_ns.max(removed_ns);
    }

    pub(crate) fn set_last_snapshot(&mut self, id: u64) {
        self.stored().last_snapshot = id;
    }

    pub(crate) fn note_snapshots_changed(&mut self, now_ns: i64) {
        self.stored().snapshots_changed_ns = self.time_after(now_ns, || Some(self.snapshots_changed_ns));
    }

    pub(crate) fn set_aging(&mut self, aging: Aging) {
        self.stored().aging = Some(aging);
    }

    pub(crate) fn set_purge_rules(&mut self, rules: Vec<PurgeRule>) {
        self.stored().purge_rules = rules;
    }

    pub(crate) fn set_dedupe(&mut self, state: State) {
        self.stored().dedupe = Some(state);
    }

    /// Returns the configuration in the header, which the volume has only if the header is marked as configured.
    pub(crate) fn restore_header(&mut self, header: &Header) -> Result<Option<Configuration>, RestoreError> {
        if header.feature_level > FEATURE_LEVEL {
            return Err(RestoreError::FeatureLevel(header.feature_level));
        }
        (self.feature_level, self.last_time_ns) = (header.feature_level, header.last_time_ns);
        if !header.configured && (header.data_shards == 0 || self.feature_level < PAGES_LEVEL) {
            return Ok(None);
        }
        let configuration = Configuration {
            volume: VolumeId(header.volume),
            incarnation: Incarnation(header.incarnation),
            data_shards: narrow_u8(header.data_shards)?,
            parity_shards: narrow_u8(header.parity_shards)?,
            quota_bytes: header.quota_bytes,
            name: header.name.clone(),
        };
        self.configuration = header.configured.then(|| configuration.clone());
        Ok(Some(configuration))
    }

    /// `None` if the record is impossible. An import brings the parts of a source's settings in further records.
    pub(crate) fn restore(&mut self, mut record: Governance) -> Option<()> {
        if *self.governance == Governance::default() {
            self.governance = Arc::new(record);
            return Some(());
        }
        let parts = std::mem::take(&mut record.source_settings);
        let is_part = self.feature_level >= LIMITS_LEVEL && record == Governance::default();
        is_part.then(|| self.stored().source_settings.extend(parts))
    }

    /// The barrier of the last change of rules, until it is passed.
    pub fn unsettled_barrier(&self) -> Option<u64> {
        Some(self.governance.unsettled_barrier).filter(|number| *number != 0)
    }

    pub(crate) fn set_policy(&mut self, wanted: &Policy, snapshots: &Catalog, sessions: &Sessions) -> Outcome<()> {
        let new = &Policy { replica: self.replica_to_store(wanted).map(Box::new), ..wanted.clone() };
        let (old, mode) = (self.policy(), Mode::try_from(new.mode).map_err(|_| Code::Invalid)?);
        if new.version != old.version {
            return Err(Code::Changed.into());
        }
        Denial::unless(new.encoded_len() <= POLICY_BYTES_MAX, Code::TooBig, "the volume's settings exceed 64 KiB")?;
        let shown = new.replica.as_ref().and_then(|it| snapshots.get(it.shown));
        let shows_all = shown.is_some_and(|it| it.directory == InodeId::ROOT.0);
        Denial::unless(
            mode != Mode::Replica || shows_all,
            Code::Invalid,
            "a replica must show a snapshot of the whole volume",
        )?;
        let rules = |policy: &Policy| (policy.mode, policy.replica.as_ref().map(|it| it.receiver));
        if rules(old) != rules(new) {
            self.change_rules(sessions);
        }
        self.stored().commit_mode = self.governance.commit_mode.min(new.mode);
        self.stored().policy = Some(Policy {
            version: new.version.wrapping_add(1),
            rates: self.rates_to_store(new),
            // An earlier release drops the field.
            sessions: session_policy(if new.sessions.is_some() { new } else { self.policy() }),
            raises_events: new.raises_events.or(self.policy().raises_events).filter(|is_on| *is_on),
            backups: new
                .backups
                .as_ref()
                .or(self.policy().backups.as_ref())
                .filter(|it| it.schedule.is_some())
                .cloned(),
            ..self.with_trash_limits(new)
        });
        Ok(())
    }

    /// 0: there is none.
    pub(crate) fn quota_bytes(&self) -> u64 {
        self.configuration.as_ref().map_or(0, |configuration| configuration.quota_bytes)
    }

    pub(crate) fn volume_quota(&self) -> VolumeQuota {
        VolumeQuota { limit_bytes: self.quota_bytes(), is_pending: self.governance.is_quota_pending }
    }

    /// A new policy, with the current limits if it comes from a release that does not know them.
    fn with_trash_limits(&self, new: &Policy) -> Policy {
        let source = if names_trash_limits(new) { new } else { self.policy() };
        let Policy { trash_limit_bytes, trash_yields, .. } = *source;
        let has_trash_limits = trash_limit_bytes > 0 || trash_yields;
        Policy { trash_limit_bytes, trash_yields, has_trash_limits, ..new.clone() }
    }

    /// An earlier release drops the field from a policy that it changes.
    fn rates_to_store(&self, new: &Policy) -> Option<Box<RatePolicy>> {
        new.rates.as_ref().or(self.policy().rates.as_ref()).filter(|it| ***it != RatePolicy::default()).cloned()
    }
}
