//! The state of a replica: its mode for each session, and its source's settings
//! ([decision 29](../../../../../docs/internals/decisions/0029-replication.md)).

use super::Volume;
use crate::level::REPLICA_LEVEL;
use crate::{Denial, Outcome};
use bytes::Bytes;
use holdfast_common::SessionId;
use holdfast_proto::meta::Code;
use holdfast_proto::volume::{Mode, Policy, Replica, SettingsPart, Snapshot};

/// Enough for the most quotas, each with a path of nearly 1 KiB.
const SETTINGS_PARTS_MAX: u32 = 256;

impl Volume {
    /// Whether scheduled snapshots can be taken now. A replica takes them between rounds, once it has data.
    pub fn follows_schedules(&self) -> bool {
        self.replica().is_none_or(|it| {
            self.feature_level() >= REPLICA_LEVEL && it.is_at_rest() && it.freshness.unwrap_or_default().synced_ns != 0
        })
    }

    /// The replica's state to store for a new policy. Older metanodes and older commands drop the fields that they do not know.
    pub(super) fn replica_to_store(&self, new: &Policy) -> Option<Replica> {
        let mut replica = new.replica.as_deref()?.clone();
        if self.feature_level() < REPLICA_LEVEL {
            return Some(Replica {
                is_restoring: false,
                settings: 0,
                has_adopted: false,
                own_settings: 0,
                bookmark: None,
                ..replica
            });
        }
        if let Some(old) = self.replica().filter(|_| new.incoming().is_some()) {
            replica.own_settings |= old.own_settings;
            if replica.settings == 0 {
                replica.settings = old.settings;
            }
        }
        Some(replica)
    }

    fn settings_id(&self) -> u64 {
        self.policy().replica.as_ref().map_or(0, |it| it.settings)
    }

    pub(crate) fn drop_unused_settings(&mut self) {
        let id = self.settings_id();
        self.stored().source_settings.retain(|it| it.id == id);
    }

    pub(crate) fn store_settings(&mut self, part: &SettingsPart, session: SessionId) -> Outcome<()> {
        if self.feature_level() < REPLICA_LEVEL {
            return Err(Code::NotSupported.into());
        }
        let is_receiver = self.is_receiver(session);
        Denial::unless(is_receiver, Code::NotPermitted, "another process has taken over the replica")?;
        let fits = part.index < SETTINGS_PARTS_MAX && part.data.len() <= SettingsPart::BYTES_MAX;
        Denial::unless(fits, Code::TooBig, "the source's settings exceed 64 MiB")?;
        let last = self.governance.source_settings.last();
        let follows = |index| last.is_some_and(|it| (it.id, it.index) == (part.id, index));
        if part.id == self.settings_id() || !part.index.checked_sub(1).is_none_or(follows) {
            return Err(Code::Invalid.into());
        }
        if part.index == 0 {
            self.drop_unused_settings();
        }
        self.stored().source_settings.push(SettingsPart { data: Bytes::copy_from_slice(&part.data), ..*part });
        Ok(())
    }

    pub(crate) fn source_settings(&self) -> Result<impl Iterator<Item = &SettingsPart>, Code> {
        let parts = self.governance.source_settings.iter().filter(|it| it.id == self.settings_id());
        if self.feature_level() >= REPLICA_LEVEL { Ok(parts) } else { Err(Code::NotSupported) }
    }

    /// Whether a later round may need to know which files have shared their data. After a promotion, that is a failback.
    pub(crate) fn records_lenders(&self) -> bool {
        let policy = self.policy();
        let is_source = !policy.replications.is_empty() || policy.replica.is_some();
        is_source && self.replica().is_none() && self.feature_level() >= REPLICA_LEVEL
    }

    pub(crate) fn replica(&self) -> Option<&Replica> {
        self.policy().incoming()
    }

    /// Changes that a mount has buffered follow a new mode only after its barrier.
    pub(crate) fn mode_for(&self, session: SessionId, was_buffered: bool) -> Mode {
        match self.replica() {
            Some(replica) if replica.receiver == session.0 && session.0 != 0 => Mode::ReadWrite,
            _ if was_buffered => self.governance.commit_mode(),
            _ => self.policy().mode(),
        }
    }

    pub(crate) fn is_receiver(&self, session: SessionId) -> bool {
        self.replica().is_some() && !self.is_replica_for(session)
    }

    /// Whether the live tree is hidden from this session.
    pub fn is_replica_for(&self, session: SessionId) -> bool {
        self.policy().shown_to(session.0).is_some()
    }

    pub(crate) fn is_current_replica(&self) -> bool {
        self.replica().is_some() && self.feature_level() >= REPLICA_LEVEL
    }

    pub(crate) fn spare_ids_for(&self, wanted: &Snapshot) -> u32 {
        if self.is_current_replica() && wanted.is_for_replication() { SPARE_IDS } else { 0 }
    }

    /// Whether the live tree may differ from the one that the session sees.
    pub(crate) fn is_in_round_for(&self, session: SessionId) -> bool {
        self.is_replica_for(session) && self.replica().is_some_and(|it| !it.is_at_rest())
    }
}

/// Snapshots that can be taken during one round.
const SPARE_IDS: u32 = 16;
