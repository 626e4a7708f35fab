//! Decides which predictable changes may be deferred, by what their loss would mean to a program (decision 23).

use super::prediction::{Obstacle, Prediction, Terms, predict, require};
use crate::FileHandle;
use crate::core::Core;
use crate::core::files::inode::Inode;
use crate::core::namespace::lookups::UNKNOWN_INODE;
use holdfast_common::InodeId;
use holdfast_proto::meta::SetAttr;
use holdfast_proto::meta::mutation::Op;

/// A longer file is truncated synchronously: the table may need several entries for that.
const TRUNCATED_BYTES_MAX: u64 = 1 << 20;

impl Core {
    pub(super) fn predict(&self, change: &Op) -> Result<Prediction, Obstacle> {
        let dirs = &self.asyncdirs;
        require(!dirs.inodes.is_empty() && !dirs.journal.is_full() && self.rules.may_defer(change))?;
        let joins = |inode| dirs.journal.joins_creation_of(InodeId(inode));
        let is_clean = |inode| self.files.get(InodeId(inode)).is_none_or(Inode::is_clean);
        let mut joined = match change {
            Op::Create(_) | Op::Unlink(_) | Op::Rename(_) | Op::SetAcl(_) => None,
            Op::SetAttr(SetAttr { size_bytes: None, .. }) => None,
            _ if !self.writeback.inlining.takes_ordered => return Err(Obstacle::Unsuitable),
            Op::Link(op) => joins(op.inode).then_some(op.inode),
            Op::SetAttr(op) if self.is_empty_and_unsent(op.inode) => Some(op.inode),
            Op::SetAttr(op) => require(self.begins_overwrite(op)).map(|()| None)?,
            Op::SetXattr(op) => require(joins(op.inode)).map(|()| Some(op.inode))?,
            Op::CopyRange(op) if self.is_empty_and_unsent(op.inode) && is_clean(op.from_inode) => Some(op.inode),
            _ => return Err(Obstacle::Unsuitable),
        };
        let terms = Terms {
            rules: self.rules.current(),
            squashes_root: self.settings.squashes_root,
            new_inode: dirs.inodes.start,
            time_ns: self.clock.change_time_ns(self.now),
        };
        let prediction = predict(&self.cache, change, &terms, self.now)?;
        let inode = prediction.attrs.last().map_or(0, |attr| attr.inode);
        // A batch is atomic, so a name that comes and goes within one is never left behind.
        if dirs.commit_points.include(change, InodeId(inode), self.files.has_writer(InodeId(inode))) {
            joined = require(joins(inode)).map(|()| Some(inode))?;
        }
        require(!self.cache.is_changing(UNKNOWN_INODE))?;
        Ok(Prediction { joined: joined.map(InodeId), ..prediction })
    }

    fn is_empty_and_unsent(&self, inode: u64) -> bool {
        let id = InodeId(inode);
        self.asyncdirs.journal.joins_creation_of(id)
            && self.files.get(id).is_none_or(Inode::is_clean)
            && self.cache.last_attributes(id).is_some_and(|attr| attr.size_bytes == 0)
    }

    /// Whether a truncation is that of open(2) with O_TRUNC. The close waits for it, together with the new content.
    /// SQLite can commit by truncating its journal, but has then written to it.
    fn begins_overwrite(&self, op: &SetAttr) -> bool {
        let id = InodeId(op.inode);
        let Some((file, leased)) = self.files.get(id).zip(self.cache.last_attributes(id)) else { return false };
        op.size_bytes == Some(0)
            && file.is_just_opened
            && file.is_clean()
            && file.loss.is_none()
            && file.attributes().data_version == leased.data_version
            && leased.size_bytes.max(leased.mapped_bytes) <= TRUNCATED_BYTES_MAX
            && self.files.has_writer(id)
            && self.cache.may_hold_back(id)
            && self.cache.may_defer(id)
            && !self.asyncdirs.commit_points.synced.contains(id)
    }

    /// Whether a change truncates a file that has never had any content to lose.
    pub(in crate::core) fn empties_new_file(&self, change: &Op) -> bool {
        matches!(change, Op::SetAttr(SetAttr { inode, size_bytes: Some(0), .. }) if self.is_empty_and_unsent(*inode))
    }

    /// Whether a link would be deferred now, and take the file's unflushed data into its batch.
    pub(in crate::core) fn defers_with_data(&self, inode: InodeId, link: &Op) -> bool {
        self.fits_batch(inode) && self.predict(link).is_ok_and(|it| it.joined.is_some())
    }

    pub(in crate::core) fn has_deferred_truncation(&self, handle: FileHandle) -> bool {
        self.files
            .of_handle(handle)
            .is_some_and(|it| it.was_truncated && self.asyncdirs.journal.replaces_content(it.id))
    }
}
