//! Allocated pages: what fallocate set aside in a file and nothing was written to yet. They read as holes and are charged as
//! mapped pages are; a commit that maps one takes it over. From feature level 1 on; before, fallocate only set the size.

use super::attributes::may_have_size;
use super::namespace::with_attr;
use crate::level::{LIMITS_LEVEL, POSIX_LEVEL, STRICT_LEVEL, THINNING_LEVEL};
use crate::state::PAGE;
use crate::{Outcome, Table};
use holdfast_common::InodeId;
use holdfast_proto::meta::{Code, Fallocate, FallocateMode, MutateResponse};
use std::ops::Range;

/// Allocated intervals that weigh as much as one piece of a file in an entry's bound: a piece is taken out of several trees, an interval of
/// one.
const INTERVALS_OF_A_PIECE: usize = 16;
/// Allocations stop here whatever the disks report, so that the size of a volume in bytes cannot overflow.
const MAPPED_PAGES_MAX: u64 = (1 << 63) / PAGE;

impl Table {
    pub(crate) fn fallocate(&mut self, op: &Fallocate, now_ns: i64) -> Outcome<MutateResponse> {
        let id = InodeId(op.inode);
        let inode = self.view().inode(id)?;
        let Ok(mode) = FallocateMode::try_from(op.mode) else {
            return Err(Code::NotSupported.into());
        };
        if op.length_bytes == 0 {
            return Err(Code::Invalid.into());
        }
        let end = op.offset.checked_add(op.length_bytes).ok_or(Code::FileTooLarge)?;
        may_have_size(inode.kind, end)?;
        let (removes, allocates) = match mode {
            FallocateMode::Allocate => (false, true),
            FallocateMode::PunchHole => (true, false),
            FallocateMode::ZeroRange => (true, true),
        };
        if removes {
            self.extents.may_cut(id, self.pieces_max.0)?;
        }
        let pages = op.offset / PAGE..end.div_ceil(PAGE);
        let charges = allocates && self.feature_level() >= STRICT_LEVEL;
        if charges {
            let free = self.extents.free_pages(id, pages.clone());
            // Zeroing leaves no pieces: behind where the walk ended, all is taken for new.
            let unseen = if removes { pages.end - free.reached } else { 0 };
            self.may_allocate(free.count() + unseen, op.available_bytes)?;
        }
        let whole_pages = op.offset.div_ceil(PAGE)..end / PAGE;
        if removes {
            self.thin_allocated(id, whole_pages.clone())?;
        }
        self.before_edit(id, self.harm_from(id, op.offset, removes && op.is_first_overwrite), now_ns)?;
        if removes {
            self.unmap(id, op.offset, end, now_ns)?;
            self.edit_map(id, &mut Vec::new(), |map| map.deallocate(whole_pages))?;
        }
        let mut covered_bytes = 0;
        if charges {
            let reached = self.edit_map(id, &mut Vec::new(), |map| Ok(map.allocate(pages)))?;
            covered_bytes = reached.saturating_mul(PAGE).min(end) - op.offset;
        }
        self.kill_capability(id);
        if op.kill_suid_sgid && self.feature_level() >= POSIX_LEVEL {
            self.known_mut(id)?.kill_suid_sgid();
        }
        let mut inode = self.edited_mut(id)?;
        if removes {
            inode.truncate_generation += 1;
        }
        if allocates && !op.keep_size {
            inode.size_bytes = inode.size_bytes.max(end);
        }
        inode.touch(now_ns);
        Ok(MutateResponse { covered_bytes, ..with_attr(inode.attr(id)) })
    }

    /// R29: within the quota, and with all that is allocated within what the disks had left when the leader looked.
    fn may_allocate(&self, more_pages: u64, available_bytes: Option<u64>) -> Result<(), Code> {
        if !self.fits_quota(self.sessions.reservations().total_bytes(), more_pages) {
            return Err(Code::Quota);
        }
        let allocated_bytes = self.extents.allocated_pages().saturating_add(more_pages).saturating_mul(PAGE);
        let is_too_large = self.feature_level() >= LIMITS_LEVEL
            && self.namespace.pages().0.saturating_add(more_pages) > MAPPED_PAGES_MAX;
        if more_pages > 0 && (is_too_large || available_bytes.is_some_and(|bytes| allocated_bytes > bytes)) {
            return Err(Code::NoSpace);
        }
        Ok(())
    }

    /// Bound on the allocated intervals that one entry takes away: beyond it the first go now, and the operation answers UNAVAILABLE and is
    /// asked again. They read as zeros before and after.
    pub(crate) fn thin_allocated(&mut self, inode: InodeId, pages: Range<u64>) -> Outcome<()> {
        if self.feature_level() < THINNING_LEVEL || pages.is_empty() {
            return Ok(());
        }
        let max = self.pieces_budget().saturating_mul(INTERVALS_OF_A_PIECE);
        let has_more = self.edit_map(inode, &mut Vec::new(), |map| map.thin_allocated(pages, max))?;
        if has_more { Err(Code::Unavailable.into()) } else { Ok(()) }
    }
}
