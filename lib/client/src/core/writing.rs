//! The write path. [`admission`] decides when a write is accepted, this file buffers it, [`writeback`] makes it durable, and
//! [`syncs`] waits for that.

pub(crate) mod admission;
mod shares;
mod syncs;
pub(crate) mod writeback;

use super::files::charges::is_counted;
use super::files::inode::{Freeze, Inode};
use super::{Answer, Core, Key, OpId, PendingWrite, Sabotage, Then};
use crate::{Error, WriteAt};
use holdfast_common::limits::COMMIT_EXTENTS_MAX;
use holdfast_proto::lease::ByteRange;

/// A file with this many dirty ranges is flushed, even if they do not fill a chunk.
const DIRTY_PIECES_MAX: usize = COMMIT_EXTENTS_MAX / 2;

/// The lease under which a write stays in memory (decisions 21 and 22).
///
/// Another mount's commit may wait for the data of a leased range. That data must therefore never wait for another mount: it is
/// flushed in a lane of its own, and never follows a write-through or a change of its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Buffering {
    /// This mount has the file to itself.
    Exclusive,
    /// The write lies in this mount's range of a shared file.
    Range,
    /// The table gives no leases.
    Unleased,
    /// The write is committed before it returns.
    Through,
}

impl Core {
    /// Buffers a write in the step that admits it, so that no other can use its reservations.
    fn buffer_write(&mut self, op: OpId, write: PendingWrite) -> Result<(), Error> {
        // Only the volume's quota refuses commits. A mapped page was accepted when it was stored to.
        let is_mapped = matches!(write.at, WriteAt::Mapped(_));
        let is_tentative = self.admission.quotas.volume().is_limited() && write.is_undercharged() && !is_mapped;
        let PendingWrite { handle, at, data, mtime_ns, kill_suid_sgid, payer, charge_bytes, target, .. } = write;
        let charge_bytes = if self.admission.quotas.of(&payer).is_limited() { charge_bytes } else { 0 };
        let (length, now) = (data.len(), self.now);
        self.files.file(handle)?.is_cut_short = false;
        let (file, inode) = self.files.opened(handle)?;
        let (id, sync, uid, losses_count) = (inode.id, file.mode.sync, file.uid, inode.losses_count);
        let inode = self.files.get(id).expect("a handle keeps its inode");
        let buffering = if is_tentative { Buffering::Through } else { self.buffering(inode, at, length) };
        let (is_in_range, is_through) = (buffering == Buffering::Range, buffering == Buffering::Through);
        let is_held = is_in_range || buffering == Buffering::Exclusive;
        let mtime_ns = self.clock.write_time_ns(mtime_ns, self.now);
        let mtime_ns = if self.asyncdirs.is_on() { mtime_ns.min(self.clock.latest_ns(now)) } else { mtime_ns };
        // It becomes the time of change too, which must rise.
        let mtime_ns = if is_held { mtime_ns.max(inode.attributes().ctime_ns.saturating_add(1)) } else { mtime_ns };
        let appends = is_through && self.recalls.has_leases() && matches!(at, WriteAt::End { .. });
        let is_merged = is_mapped && is_through;
        if appends
            || is_tentative
            || inode.is_dirty_mapped != is_merged
            || (inode.is_dirty_in_range, inode.dirty_target, inode.dirty_uid) != (is_in_range, target, uid)
        {
            self.writeback.freeze(id, Freeze::All, &mut self.files);
        }
        self.cache.note_use(id);
        let inode = self.files.inode(id).expect("a handle keeps its inode");
        (inode.is_dirty_in_range, inode.dirty_target, inode.dirty_uid) = (is_in_range, target, uid);
        inode.is_dirty_mapped = is_merged;
        if !is_mapped {
            inode.is_unfinished = std::mem::take(&mut inode.is_next_unfinished);
        }
        inode.lane = inode.kept_lane().unwrap_or(target.layout);
        let (offset, generation) = (inode.offset_of(at), inode.frozen_through());
        let written = inode.write(offset, data, mtime_ns, kill_suid_sgid, charge_bytes, now)?;
        inode.rhythm.note_write();
        if is_mapped {
            inode.mapped_through = generation + 1;
        }
        // Nobody waits for a mapped page. With a commit for each, they would queue faster than they end, and delay all other calls.
        let is_batched = is_merged && inode.is_flushing();
        inode.is_dirty_due |= is_batched;
        let batch_bytes = self.admission.throttle.batch_bytes(inode.is_flushing());
        self.admission.charge(inode.lane, length, written.replaced_bytes, now);
        self.admission.quotas.of(&payer).charge(charge_bytes, now);
        if written.first {
            self.writeback.note_dirty(id, now);
            self.files.touched.push(Key::Inode(id));
        }
        // It is not known which pages of a counted write were charged, so later writes go into other generations.
        let ends_generation = is_counted(offset, length as u64, charge_bytes);
        if is_through && !is_batched {
            self.writeback.freeze(id, Freeze::All, &mut self.files);
            for frozen in self.files.inode(id).into_iter().flat_map(|inode| inode.frozen_from(generation)) {
                (frozen.appends, frozen.tentative) = (appends, is_tentative.then_some(op));
            }
        } else if ends_generation
            || self.precedes_sync(id, length)
            || self.cluster.depth.settings.flush_from_bytes.is_some_and(|it| written.dirty_bytes >= it)
        {
            self.writeback.freeze(id, Freeze::All, &mut self.files);
        } else if written.dirty_bytes >= batch_bytes || written.pieces_count >= DIRTY_PIECES_MAX {
            self.writeback.freeze(id, Freeze::FullChunks, &mut self.files);
        }
        if self.admission.memory.is_pressed() {
            self.writeback.freeze_for_memory(&mut self.files);
        }
        // A recall may have dropped a page under this write; see `Invalidation::Overwritten`.
        let mut lost_pages = || self.cache.replace_lost_pages(id, false) || self.recalls.is_recalled(id);
        if is_mapped {
            self.recalls.check_mapped_write(id, &self.files, self.now, &mut self.out);
            self.finish(op, Ok(Answer::Done));
        } else if is_through || (is_in_range && lost_pages()) {
            let bytes = if appends { 0..0 } else { offset.0..offset.0 + length as u64 };
            self.flush(op, id, Then::Written { inode: id, losses_count, sync, bytes });
        } else if sync {
            self.flush(op, id, Then::Report { handle, closing: false });
        } else {
            self.finish(op, Ok(Answer::Done));
        }
        Ok(())
    }

    fn buffering(&self, inode: &Inode, at: WriteAt, length_bytes: usize) -> Buffering {
        let start = inode.offset_of(at).0;
        // Only the holder of the last range knows where the file ends.
        let end = if matches!(at, WriteAt::End { .. }) { u64::MAX } else { start.saturating_add(length_bytes as u64) };
        if self.rules.is_expiring {
            Buffering::Through
        } else if self.cache.may_hold_back(inode.id) && !inode.is_appending() {
            Buffering::Exclusive
        } else if self.cache.may_hold_range(inode.id, ByteRange { start, end })
            && inode.is_all_in_range()
            && !self.files.has_changes(inode.id)
        {
            Buffering::Range
        } else if !self.recalls.has_leases() || self.settings.sabotage == Sabotage::UnleasedWritesHeld {
            Buffering::Unleased
        } else {
            Buffering::Through
        }
    }
}

#[cfg(test)]
mod tests;
