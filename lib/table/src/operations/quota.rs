//! Quotas of directories, users and groups ([decision 26](../../../../docs/internals/decisions/0026-quotas.md)).

pub(crate) mod shortage;
mod uncharged;

use crate::level::LOWER_LIMITS_LEVEL;
use crate::sabotage::Sabotage;
use crate::state::{COUNTED, Footprint, PAGE, directory_of, is_valid_payer};
use crate::{Broken, Outcome, Table};
use bytes::Bytes;
use holdfast_common::{InodeFlags, InodeId, SessionId};
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::meta::{Code, FileCommit, FsStat, MutateResponse, QuotaScope, ReserveQuota};
use holdfast_proto::volume::{Account, AccountKind, Quota, QuotaUse};
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

/// The quotas in a heartbeat.
const REPORTED_MAX: usize = 16;

impl Table {
    fn footprint(&self, id: InodeId) -> Footprint {
        let is_trashed =
            |nlink, flags: InodeFlags| nlink == 0 && (flags.contains(InodeFlags::PURGED) || self.trash.has(id));
        let Some(inode) = self.namespace.inodes().get(&id).filter(|it| !is_trashed(it.nlink, it.flags)) else {
            return Footprint::default();
        };
        let owners = (!inode.flags.contains(InodeFlags::OLDER_VERSION)).then_some((inode.uid, inode.gid));
        self.quotas.footprint(owners, self.namespace.ancestry().scopes_of(id), inode.charged_bytes())
    }

    pub(crate) fn footprints_from(&self, first: InodeId) -> impl Iterator<Item = (InodeId, Footprint)> {
        self.namespace.inodes().range(Included(&first), Unbounded).lengths().map(|(id, _)| (id, self.footprint(id)))
    }

    /// Books what an entry has changed. False if an account has grown beyond a limit.
    pub(crate) fn book(&mut self, before: BTreeMap<InodeId, Footprint>) -> Result<bool, Broken> {
        let changed = before.into_iter().map(|(id, former)| (id, former, self.footprint(id))).collect();
        self.quotas.book(changed, self.sessions.reservations())
    }

    /// Must precede every change of an inode's size, owner or names.
    pub(super) fn note_footprint(&mut self, id: InodeId) {
        if self.quotas.len() > 0 && !self.scratch.footprints.contains_key(&id) {
            let footprint = self.footprint(id);
            self.scratch.footprints.insert(id, footprint);
        }
    }

    /// Whether an operation with these effects is undone if it exceeds a quota.
    pub(super) fn is_limited(&self, effects: &[Effect<'_>]) -> bool {
        let may_charge = |effect: &Effect<'_>| match *effect {
            Effect::Inode(_, how) => match how {
                Use::Link | Use::Allocate | Use::Zero(_) | Use::Copy(_) => true,
                Use::Attributes { sets_owner } | Use::Size { sets_owner, .. } => sets_owner,
                // Its writes have returned, against a reservation.
                Use::Commit(_) => false,
                Use::Read | Use::Placement | Use::Indirect | Use::Times => false,
                Use::Record(_) | Use::Lock | Use::Flags(_) | Use::Storage => false,
            },
            Effect::Create(_) | Effect::AddName(..) | Effect::Rename(_) | Effect::Restore(_) => true,
            Effect::Transaction(_) | Effect::Copies(_) | Effect::Administer => true,
            Effect::Batch => self.volume.unsettled_barrier().is_none(),
            Effect::RemoveName(..) | Effect::Removal(_) | Effect::Purge(_) | Effect::AccessTimes(_) => false,
            Effect::SnapshotIndex(_) | Effect::UnlistSnapshot(_) | Effect::TakeSnapshot | Effect::SetPolicy(_) => false,
        };
        self.quotas.len() > 0 && effects.iter().any(may_charge)
    }

    pub(super) fn set_quota(&mut self, wanted: &Quota) -> Outcome<()> {
        let former = directory_of(wanted).and_then(|it| self.quotas.of(AccountKind::Directory, it.0));
        let former_bytes = self.quotas.limit_bytes(wanted.account);
        let Some(mut quota) = self.quotas.set_limits(wanted)? else {
            self.announce_lower_limit(wanted.account, former_bytes);
            // Mounts have deferred creates below it.
            if former.is_some_and(|it| it.limit_inodes == 0) && wanted.limit_inodes > 0 && self.takes_ordered_batches()
            {
                self.volume.change_rules(&self.sessions);
            }
            return Ok(());
        };
        if let Some(directory) = directory_of(&quota)
            && self.view().is_empty_directory(self.view().live_directory(directory.0)?)
            && !self.namespace.ancestry().may_have_orphans(directory)
        {
            quota.counted_below = COUNTED;
        }
        self.add_quota(quota);
        self.volume.change_rules(&self.sessions);
        Ok(())
    }

    /// Mounts have reserved under the former limit.
    fn announce_lower_limit(&mut self, account: Option<Account>, former_bytes: u64) {
        if self.quotas.limit_bytes(account) < former_bytes && self.feature_level() >= LOWER_LIMITS_LEVEL {
            self.volume.raise_barrier(&self.sessions);
        }
    }

    /// `None` if the record is impossible.
    pub(crate) fn add_quota(&mut self, quota: Quota) -> Option<()> {
        self.quotas.insert(quota)?;
        directory_of(&quota).into_iter().for_each(|directory| self.namespace.ancestry_mut().count_scope(directory, 1));
        Some(())
    }

    pub(super) fn remove_quota(&mut self, account: Account) -> Option<Quota> {
        let former_bytes = self.quotas.limit_bytes(Some(account));
        let quota = self.quotas.withdraw(account)?;
        self.announce_lower_limit(Some(account), former_bytes);
        directory_of(&quota).into_iter().for_each(|directory| self.namespace.ancestry_mut().count_scope(directory, -1));
        Some(quota)
    }

    /// The quotas that are at least half full, the fullest first.
    pub fn fullest_quotas(&self) -> Vec<QuotaUse> {
        let with_path = |quota: Quota| {
            let path = directory_of(&quota).and_then(|it| self.view().recorded_path(it)).unwrap_or_default();
            QuotaUse { quota: Some(quota), path }
        };
        self.quotas.fullest(50, REPORTED_MAX).into_iter().map(with_path).collect()
    }

    /// Shows the directory quotas around an inode in place of the volume.
    pub fn narrow_stat(&self, inode: InodeId, stat: FsStat) -> FsStat {
        self.quotas.narrow_stat(self.namespace.ancestry().scopes_above(inode), stat)
    }

    /// The accounts in which a writer of this file reserves space.
    pub fn payer_of(&self, inode: InodeId) -> Bytes {
        self.quotas.payer(self.footprint(inode), self.sessions.reservations())
    }

    /// Whether mounts can tell from [`Self::quota_scope`] which quotas a change meets.
    pub(crate) fn has_only_directory_quotas(&self) -> bool {
        self.quotas.len() > 0 && !self.quotas.limits_owners() && self.takes_ordered_batches()
    }

    pub(crate) fn quota_scope(&self, directory: InodeId) -> Option<QuotaScope> {
        let payer = || self.quotas.payer_below(self.namespace.ancestry().scopes_above(directory));
        self.has_only_directory_quotas().then(|| QuotaScope { barrier: self.barrier(), payer: payer() })
    }

    /// Whether the mapped pages, these many more, and `reserved_bytes` stay inside the quota.
    pub(super) fn fits_quota(&self, reserved_bytes: u64, more_pages: u64) -> bool {
        let quota = self.volume.quota_bytes();
        let mapped = self.charged_pages().saturating_add(more_pages).saturating_mul(PAGE);
        quota == 0
            || self.scratch.is_trial
            || self.breaks(Sabotage::QuotaIgnored)
            || mapped.saturating_add(reserved_bytes) <= quota
    }

    pub(crate) fn reserve_quota(&mut self, op: &ReserveQuota, session: SessionId) -> Outcome<MutateResponse> {
        if !is_valid_payer(&op.payer) || !(op.payer.is_empty() || self.has_rules()) {
            return Err(Code::Invalid.into());
        }
        let reserved = self.sessions.reservations();
        let held_bytes = reserved.held(session, self.sessions.known(session)?.reserved_bytes, &op.payer);
        let room_bytes = match self.feature_level() {
            LOWER_LIMITS_LEVEL.. => self.quotas.free_for(&op.payer, reserved, held_bytes),
            _ => self.quotas.free_for(&op.payer, reserved, 0).saturating_add(held_bytes),
        };
        let taken_bytes = if self.volume.quota_bytes() == 0 { 0 } else { reserved.total_bytes() };
        let available_bytes = || self.stat_fs().available_bytes.saturating_sub(taken_bytes);
        let fits = |total| self.fits_quota(total, 0);
        let bytes = reserved.grant(op, (session, held_bytes), room_bytes, available_bytes, fits).ok_or(Code::Quota)?;
        self.sessions.set_reservation(session, &op.payer, bytes)?;
        Ok(MutateResponse { reserved_bytes: bytes, ..MutateResponse::default() })
    }

    /// Turns a reservation into use. What it does not cover must fit the volume's quota.
    pub(super) fn consume_quota(&mut self, session: SessionId, file: &FileCommit) -> Outcome<()> {
        let (id, payer) = (InodeId(file.inode), file.payer.clone().unwrap_or_default());
        let is_unchecked = file.payer.is_none() && self.quotas.len() > 0 && self.volume.unsettled_barrier().is_none();
        let ranges = file.extents.iter().map(|extent| (extent.file_offset, extent.file_offset + extent.length_bytes));
        // Counting takes a descent of the tree for each extent.
        let counts = (self.volume.quota_bytes() > 0 && !self.volume.is_quota_pending) || is_unchecked;
        let more_pages = if counts { self.extents.newly_mapped_pages(id, ranges, self.pieces_budget()) } else { 0 };
        let reserved = self.sessions.reservations().held(session, self.sessions.known(session)?.reserved_bytes, &payer);
        let (consumed, more_bytes) = (file.quota_bytes.min(reserved), more_pages.saturating_mul(PAGE));
        if (more_bytes > consumed
            && !self.fits_quota(self.sessions.reservations().total_bytes() - consumed, more_pages))
            || (is_unchecked && more_bytes > self.quotas.free_for(&self.payer_of(id), self.sessions.reservations(), 0))
        {
            return Err(Code::Quota.into());
        }
        Ok(self.sessions.set_reservation(session, &payer, reserved - consumed)?)
    }

    /// Has the leader count the usage of a directory again.
    pub(super) fn recount_quota(&mut self, directory: InodeId) {
        let account = Account { kind: AccountKind::Directory.into(), id: directory.0 };
        if let Some(quota) = self.quotas.remove(account) {
            self.quotas.insert(Quota { used_bytes: 0, used_inodes: 0, counted_below: 0, ..quota });
            self.volume.change_rules(&self.sessions);
        }
    }
}
