//! Quotas of directories, users and groups ([decision 26](../../../../docs/internals/decisions/0026-quotas.md)).

mod crossing;
pub(crate) mod shortage;
mod uncharged;

use crate::level::RECLAIMING_LEVEL;
use crate::sabotage::Sabotage;
use crate::state::extents::PAGE;
use crate::state::quotas::{COUNTED, Footprint, directory_of};
use crate::state::sessions::reservations::is_valid;
use crate::{Broken, Outcome, Table};
use bytes::Bytes;
use holdfast_common::{InodeFlags, InodeId, SessionId};
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::meta::{Code, FileCommit, FsStat, MutateResponse, ReserveQuota};
use holdfast_proto::snapshot::Reservation;
use holdfast_proto::volume::{Account, Quota, VolumeQuota};
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

impl Table {
    fn footprint(&self, id: InodeId) -> Footprint {
        let is_trashed =
            |nlink, flags: InodeFlags| nlink == 0 && (flags.contains(InodeFlags::PURGED) || self.trash.has(id));
        let Some(inode) = self.inodes.get(&id).filter(|it| !is_trashed(it.nlink, it.flags)) else {
            return Footprint::default();
        };
        self.quotas.footprint(inode.uid, inode.gid, self.ancestry.scopes_of(id), inode.charged_bytes())
    }

    pub(crate) fn footprints_from(&self, first: InodeId) -> impl Iterator<Item = (InodeId, Footprint)> {
        self.inodes.range(Included(&first), Unbounded).lengths().map(|(id, _)| (id, self.footprint(id)))
    }

    /// Books what an entry has changed. False if an account has grown beyond a limit.
    pub(crate) fn book(&mut self, before: BTreeMap<InodeId, Footprint>) -> Result<bool, Broken> {
        let changed = before.into_iter().map(|(id, former)| (id, former, self.footprint(id))).collect();
        self.quotas.book(changed, &self.reservations)
    }

    /// Must precede every change of an inode's size, owner or names.
    pub(crate) fn note_footprint(&mut self, id: InodeId) {
        if self.quotas.len() > 0 && !self.scratch.footprints.contains_key(&id) {
            let footprint = self.footprint(id);
            self.scratch.footprints.insert(id, footprint);
        }
    }

    /// Whether an operation with these effects is undone if it exceeds a quota.
    pub(crate) fn is_limited(&self, effects: &[Effect<'_>]) -> bool {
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
            Effect::Transaction(_) | Effect::Administer => true,
            Effect::Batch => self.unsettled_barrier().is_none(),
            Effect::RemoveName(..) | Effect::Removal(_) | Effect::Purge(_) | Effect::AccessTimes(_) => false,
            Effect::SnapshotIndex(_) | Effect::UnlistSnapshot(_) | Effect::TakeSnapshot | Effect::SetPolicy(_) => false,
        };
        self.quotas.len() > 0 && effects.iter().any(may_charge)
    }

    pub(crate) fn set_quota(&mut self, wanted: &Quota) -> Outcome<()> {
        let Some(mut quota) = self.quotas.set_limits(wanted)? else { return Ok(()) };
        if let Some(directory) = directory_of(&quota)
            && self.is_empty_directory(self.live_directory(directory.0)?)
            && !self.ancestry.may_have_orphans(directory)
        {
            quota.counted_below = COUNTED;
        }
        self.add_quota(quota);
        self.change_rules();
        Ok(())
    }

    /// `None` if the record is impossible.
    pub(crate) fn add_quota(&mut self, quota: Quota) -> Option<()> {
        self.quotas.insert(quota)?;
        directory_of(&quota).into_iter().for_each(|directory| self.ancestry.count_scope(directory, 1));
        Some(())
    }

    pub(crate) fn remove_quota(&mut self, account: Account) -> Option<Quota> {
        let quota = self.quotas.remove(account)?;
        directory_of(&quota).into_iter().for_each(|directory| self.ancestry.count_scope(directory, -1));
        Some(quota)
    }

    /// Shows the directory quotas around an inode in place of the volume.
    pub fn narrow_stat(&self, inode: InodeId, stat: FsStat) -> FsStat {
        self.quotas.narrow_stat(self.ancestry.scopes_above(inode), stat)
    }

    /// The accounts in which a writer of this file reserves space.
    pub fn payer_of(&self, inode: InodeId) -> Bytes {
        self.quotas.payer(self.footprint(inode), &self.reservations)
    }

    /// Whether the mapped pages, these many more, and `reserved_bytes` stay inside the quota.
    pub(crate) fn fits_quota(&self, reserved_bytes: u64, more_pages: u64) -> bool {
        let quota = self.quota_bytes();
        let mapped = self.charged_pages().saturating_add(more_pages).saturating_mul(PAGE);
        quota == 0
            || self.scratch.is_trial
            || self.breaks(Sabotage::QuotaIgnored)
            || mapped.saturating_add(reserved_bytes) <= quota
    }

    /// 0: there is none.
    pub(crate) fn quota_bytes(&self) -> u64 {
        self.configuration.as_ref().map_or(0, |configuration| configuration.quota_bytes)
    }

    pub(crate) fn volume_quota(&self) -> VolumeQuota {
        VolumeQuota { limit_bytes: self.quota_bytes(), is_pending: self.governance.is_quota_pending }
    }

    /// Must precede a change of the volume's quota. Mounts have accepted writes under the former one.
    pub(crate) fn announce_quota(&mut self, new_bytes: u64) {
        let is_tighter = new_bytes > 0 && !(1..=new_bytes).contains(&self.quota_bytes());
        if is_tighter && self.sessions.len() > 0 && self.feature_level() >= RECLAIMING_LEVEL {
            self.change_rules();
            self.governance.is_quota_pending = true;
        }
    }

    fn set_reservation(&mut self, id: SessionId, payer: &Bytes, bytes: u64) -> Result<(), Broken> {
        let mut session = self.sessions.get_mut(&id).ok_or_else(|| Broken(format!("session {id} is not there")))?;
        self.reservations.set(id, &mut session.reserved_bytes, payer, bytes)
    }

    pub(crate) fn restore_reservation(&mut self, Reservation { session, payer, bytes }: &Reservation) -> Option<()> {
        is_valid(payer).then(|| self.set_reservation(SessionId(*session), payer, *bytes).ok())?
    }

    pub(crate) fn reserve_quota(&mut self, op: &ReserveQuota, session: SessionId) -> Outcome<MutateResponse> {
        if !is_valid(&op.payer) || !(op.payer.is_empty() || self.has_rules()) {
            return Err(Code::Invalid.into());
        }
        let (holder, free_bytes) =
            ((session, self.session(session)?.reserved_bytes), self.quotas.free_for(&op.payer, &self.reservations));
        let taken_bytes = if self.quota_bytes() == 0 { 0 } else { self.reservations.total_bytes() };
        let available_bytes = || self.stat_fs().available_bytes.saturating_sub(taken_bytes);
        let fits = |total| self.fits_quota(total, 0);
        let bytes = self.reservations.grant(op, holder, free_bytes, available_bytes, fits).ok_or(Code::Quota)?;
        self.set_reservation(session, &op.payer, bytes)?;
        Ok(MutateResponse { reserved_bytes: bytes, ..MutateResponse::default() })
    }

    /// Turns a reservation into use. What it does not cover must fit the volume's quota.
    pub(crate) fn consume_quota(&mut self, session: SessionId, file: &FileCommit) -> Outcome<()> {
        let (id, payer) = (InodeId(file.inode), file.payer.clone().unwrap_or_default());
        let is_unchecked = file.payer.is_none() && self.quotas.len() > 0 && self.unsettled_barrier().is_none();
        let ranges = file.extents.iter().map(|extent| (extent.file_offset, extent.file_offset + extent.length_bytes));
        // Counting takes a descent of the tree for each extent.
        let counts = (self.quota_bytes() > 0 && !self.governance.is_quota_pending) || is_unchecked;
        let more_pages = if counts { self.extents.newly_mapped_pages(id, ranges, self.pieces_budget()) } else { 0 };
        let reserved = self.reservations.held(session, self.session(session)?.reserved_bytes, &payer);
        let (consumed, more_bytes) = (file.quota_bytes.min(reserved), more_pages.saturating_mul(PAGE));
        if (more_bytes > consumed && !self.fits_quota(self.reservations.total_bytes() - consumed, more_pages))
            || (is_unchecked && more_bytes > self.quotas.free_for(&self.payer_of(id), &self.reservations))
        {
            return Err(Code::Quota.into());
        }
        Ok(self.set_reservation(session, &payer, reserved - consumed)?)
    }
}
