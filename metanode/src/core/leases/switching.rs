//! Clears the caches of all directories before a replica shows another tree (decision 29).

use super::state::claims::ClaimKey;
use super::{LAPSE_MS, LeaseAccess, Lessor};
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::lease::RecallKind;
use holdfast_proto::snapshots::tagged;
use holdfast_proto::volume::Policy;
use holdfast_table::Need;

/// A claim on this number stands for all directories.
const ALL: InodeId = InodeId(0);

impl<L: LeaseAccess> Lessor<'_, L> {
    pub(super) fn is_switching(&self) -> bool {
        self.all.claims.claimants(ALL).next().is_some()
    }
}

impl Lessor<'_> {
    /// Whether some session would see another tree under this policy.
    pub(super) fn switches(&self, new: &Policy) -> bool {
        let view = |policy: &Policy| policy.incoming().map(|it| (it.receiver, it.shown));
        view(self.table.policy()) != view(new)
    }

    /// The key of the claim, once none of those sessions believes anything of a directory. Until then they are being recalled.
    pub(super) fn claim_switch(&mut self, asker: SessionId, new: &Policy) -> Option<ClaimKey> {
        let (table, now_ms) = (self.table, self.now_ms);
        let is_affected = |it: SessionId| table.policy().shown_to(it.0) != new.shown_to(it.0) && table.has_session(it);
        let mut cached = self.all.leases.records().between(ALL, InodeId(tagged(1, ALL).0 - 1), Rights::CACHE);
        cached.retain(|key| is_affected(key.1));
        let mut is_believed = self.is_former_believed(asker);
        for (inode, session) in cached {
            if !self.all.recalls.contains(session, inode, RecallKind::Cache) && self.is_directory_for(session, inode) {
                self.recall_cache(session, inode);
            }
            is_believed |=
                self.all.recalls.of(inode, RecallKind::Cache).any(|it| it.session == session && now_ms < it.lapses_ms);
        }
        // Names are not recalled one by one: their caches expire. The asker has no kernel.
        is_believed |=
            self.all.leases.showing_names(ALL, InodeId(u64::MAX), now_ms).any(|it| it != asker && is_affected(it));
        if is_believed {
            self.all.directories.pause(now_ms + LAPSE_MS);
            return None;
        }
        self.all.directories.pause(0);
        let key = (ALL, self.all.leases.next_stamp());
        self.all.claims.insert(key, asker, Need::Attributes, false);
        Some(key)
    }
}
