//! Files that count against no quota, so that a multipart upload and the object that shares its data count once (decision 26).

use crate::level::RECLAIMING_LEVEL;
use crate::records::Inode;
use crate::state::PAGE;
use crate::{Broken, Outcome, Table};
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::meta::Code;

/// The most parts of an upload.
const UNCHARGED_MAX: usize = 10_000;

impl Table {
    /// Uncharged data duplicates charged data, so there is no reason for more of it than the volume's quota.
    fn uncharged_pages_max(&self) -> u64 {
        if self.volume.quota_bytes() == 0 { u64::MAX } else { self.volume.quota_bytes() / PAGE }
    }

    /// The pages that count against the volume's quota.
    pub(crate) fn charged_pages(&self) -> u64 {
        let (mapped, uncharged) = self.namespace.pages();
        mapped - uncharged.min(self.uncharged_pages_max())
    }

    fn is_uncharged(&self, id: InodeId) -> bool {
        self.namespace.inodes().get(&id).is_some_and(|it| it.flags.contains(InodeFlags::UNCHARGED))
    }

    /// The pages by which a file can grow without a charge.
    pub(crate) fn uncharged_room(&self, id: InodeId) -> u64 {
        if self.is_uncharged(id) { self.uncharged_pages_max().saturating_sub(self.namespace.pages().1) } else { 0 }
    }

    /// Skips files that are gone.
    pub(crate) fn uncharge(&mut self, inodes: &[u64]) -> Outcome<()> {
        if self.feature_level() < RECLAIMING_LEVEL {
            return Ok(());
        }
        if inodes.len() > UNCHARGED_MAX {
            return Err(Code::Invalid.into());
        }
        for id in inodes.iter().copied().map(InodeId) {
            if self.namespace.inodes().contains(&id) {
                self.change_charge(id, &|it| it.flags |= InodeFlags::UNCHARGED)?;
            }
        }
        Ok(())
    }

    pub(crate) fn charge_again(&mut self, id: InodeId) -> Result<(), Broken> {
        if self.is_uncharged(id) { self.change_charge(id, &|it| it.flags -= InodeFlags::UNCHARGED) } else { Ok(()) }
    }

    /// Changes the pages or flags of an inode.
    pub(crate) fn change_charge(&mut self, id: InodeId, change: &dyn Fn(&mut Inode)) -> Result<(), Broken> {
        self.before_change(id);
        self.note_redating(id, None);
        self.namespace.change_charge(id, change)
    }
}
