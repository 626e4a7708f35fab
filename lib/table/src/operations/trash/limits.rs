//! The bounds of the trash: its retention, its size limit, the shares of quotas, and the volume's quota (decision 27).

use crate::level::TRASH_LEVEL;
use crate::state::{PAGE, PURGED_MAX, Present, accounts};
use crate::{Outcome, Table};
use bytes::Bytes;
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::meta::Code;
use holdfast_proto::volume::{ChargePurged, Purge};

/// The part of the volume's quota above which entries are purged, so that writers rarely wait for that.
const PRESSED_PERCENT: u64 = 90;
/// With more orphans than this, the usage is about to change.
const ORPHANS_MAX: usize = 16 * PURGED_MAX;
/// A quota's share of the trash, as a multiple of its limits: all of its files, and as much from before.
const SHARE_FACTOR: u64 = 2;
/// So few inodes cost too little memory to purge them.
const SHARE_INODES_MIN: u64 = 10_000;

impl Table {
    /// The next entries that have expired, or exceed a limit.
    pub(crate) fn due_purge(&self, now: Present) -> Option<Purge> {
        if self.trash.count() == 0 {
            return None;
        }
        let limit_bytes = Some(self.policy().trash_limit_bytes).filter(|bytes| *bytes > 0);
        (self.trash.expired(self.policy().trash_s, |removed_ns| self.volume.age_ns(removed_ns, now)))
            .or_else(|| self.beyond_shares())
            .or_else(|| self.trash.shrink_to(limit_bytes.unwrap_or(u64::MAX).min(self.room_for_trash())))
    }

    /// The next entries to purge for a request that the volume's quota lacks so many bytes for. `None` if all would not suffice.
    pub fn purge_for(&self, short_bytes: u64) -> Option<Purge> {
        self.trash.shrink_to(self.trash.size_bytes().checked_sub(short_bytes)?)
    }

    fn beyond_shares(&self) -> Option<Purge> {
        self.trash.ledger().pools().find_map(|(pool, (bytes, count))| {
            let (bytes_max, count_max) = self.share_of(pool)?;
            (bytes > bytes_max || count > count_max).then(|| self.trash.beyond(pool, (bytes_max, count_max)))?
        })
    }

    /// The bytes and inodes that a quota may have in the trash.
    fn share_of(&self, pool: u64) -> Option<(u64, u64)> {
        let share = |limit: u64| if limit == 0 { u64::MAX } else { limit.saturating_mul(SHARE_FACTOR) };
        let quota = self.quotas.by_number(pool)?;
        let bytes_max = if self.policy().trash_limit_bytes > 0 { u64::MAX } else { share(quota.limit_bytes) };
        Some((bytes_max, share(quota.limit_inodes).max(SHARE_INODES_MIN)))
    }

    /// Whether the trash can take a file of this size without purging entries early.
    pub(in crate::operations) fn has_room_in_trash(&self, parent: InodeId, inode: InodeId, bytes: u64) -> bool {
        let fits_share = |pool: u64| {
            let (used_bytes, count) = self.trash.ledger().usage(pool);
            self.share_of(pool)
                .is_none_or(|(bytes_max, count_max)| used_bytes + bytes <= bytes_max && count < count_max)
        };
        let limit_bytes = self.policy().trash_limit_bytes;
        self.policy().trash_s > 0
            && (limit_bytes == 0 || self.trash.size_bytes() + bytes <= limit_bytes)
            && (self.volume.quota_bytes() == 0 || self.stat_fs().used_bytes <= self.pressed_bytes())
            && accounts(&self.payer_of_name(parent, inode)).all(fits_share)
    }

    /// The bytes that can be written before the volume's quota purges entries. `None` if it has none to purge.
    pub(crate) fn spare_bytes(&self) -> Option<u64> {
        let size_bytes = self.trash.size_bytes();
        (size_bytes > 0 && self.volume.quota_bytes() > 0)
            .then(|| self.pressed_bytes().saturating_sub(self.stat_fs().used_bytes))
    }

    fn pressed_bytes(&self) -> u64 {
        self.volume.quota_bytes() / 100 * PRESSED_PERCENT
    }

    /// The bytes that the volume's quota leaves to the trash.
    fn room_for_trash(&self) -> u64 {
        if self.volume.quota_bytes() == 0 || self.namespace.orphans().len() > ORPHANS_MAX {
            return u64::MAX;
        }
        let leaving = self.namespace.orphans().iter().filter_map(|(id, ())| self.namespace.inodes().get(&id));
        let deleted_bytes = leaving.map(|it| it.mapped_pages * PAGE).sum::<u64>() + self.trash.size_bytes();
        let live_bytes = self.stat_fs().used_bytes.saturating_sub(deleted_bytes);
        self.pressed_bytes().saturating_sub(live_bytes)
    }

    /// The quotas whose shares an entry counts against.
    pub(super) fn payer_of_name(&self, parent: InodeId, inode: InodeId) -> Bytes {
        let has_shares = self.quotas.len() > 0 && self.feature_level() >= TRASH_LEVEL;
        let Some(inode) = has_shares.then(|| self.namespace.inodes().get(&inode)).flatten() else {
            return Bytes::new();
        };
        let footprint =
            self.quotas.footprint(Some((inode.uid, inode.gid)), self.namespace.ancestry().scopes_above(parent), 0);
        self.quotas.payer(footprint, self.sessions.reservations())
    }

    /// Whether an inode has left the trash, and is still exempt from the quotas of owners and directories.
    pub fn escapes_quotas(&self, inode: InodeId) -> bool {
        self.quotas.len() > 0
            && self.feature_level() >= TRASH_LEVEL
            && self.namespace.inodes().get(&inode).is_some_and(|it| it.flags.contains(InodeFlags::PURGED))
    }

    pub(crate) fn charge_purged(&mut self, op: &ChargePurged) -> Outcome<()> {
        if op.inodes.len() > PURGED_MAX {
            return Err(Code::TooBig.into());
        }
        for inode in op.inodes.iter().copied().map(InodeId) {
            if self.escapes_quotas(inode) {
                self.known_mut(inode)?.flags -= InodeFlags::PURGED;
            }
        }
        Ok(())
    }
}
