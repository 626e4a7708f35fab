//! Truncations and other changes of an inode that must stay in order with its writes and commits (R8, R9).

use super::Files;
use super::inode::Inode;
use crate::Error;
use crate::core::{Asker, Core, OpId, Response, Sabotage, State, Then};
use holdfast_common::mode::SUID_SGID;
use holdfast_common::{InodeId, Rights};
use holdfast_proto::BATCHED_ATTRIBUTES_LEVEL;
use holdfast_proto::lease::ByteRange;
use holdfast_proto::meta::{FallocateMode, SetAttr, mutation};
use std::collections::VecDeque;

/// A change of an inode that was sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change {
    pub(in crate::core) op: OpId,
    inode: InodeId,
    /// It sets the modification time, which overrides that of writes up to this time.
    overrules_ns: Option<i64>,
    /// The size that it sets.
    size_bytes: Option<u64>,
    /// See [`mutation::Op::replaced_bytes`].
    replaced: Option<ByteRange>,
}

/// The queue of one inode's changes.
#[derive(Debug, Default)]
pub(super) struct Changes {
    pub(super) under_way: Option<OpId>,
    pub(super) waiting: VecDeque<OpId>,
}

impl Files {
    /// The changes of an inode. To be followed by [`Files::forget_unchanged`] once one has ended.
    pub(super) fn changes(&mut self, id: InodeId) -> &mut Changes {
        self.changes.entry(id).or_default()
    }

    pub(crate) fn is_changing(&self, id: InodeId) -> bool {
        self.changes.get(&id).is_some_and(|changes| changes.under_way.is_some())
    }

    /// Whether a change of the inode is under way or waits for its turn.
    pub(crate) fn has_changes(&self, id: InodeId) -> bool {
        self.changes.get(&id).is_some_and(|changes| changes.under_way.is_some() || !changes.waiting.is_empty())
    }

    /// Drops the record of changes if there are none.
    pub(crate) fn forget_unchanged(&mut self, id: InodeId) {
        if !self.has_changes(id) {
            self.changes.remove(&id);
        }
    }

    /// Removes a change that waits for its turn.
    pub(crate) fn cancel_change(&mut self, id: InodeId, op: OpId) {
        self.changes(id).waiting.retain(|waiting| *waiting != op);
    }

    /// Flags a change of content that begins an edit. A truncation by path is an edit by itself.
    fn mark_overwrite(&mut self, id: InodeId, change: &mut mutation::Op) {
        let (offset, flag) = match change {
            mutation::Op::SetAttr(SetAttr { size_bytes: Some(size_bytes), is_first_overwrite, .. }) => {
                (*size_bytes, is_first_overwrite)
            }
            mutation::Op::Fallocate(op) if op.mode() != FallocateMode::Allocate => {
                (op.offset, &mut op.is_first_overwrite)
            }
            mutation::Op::CopyRange(op) => (op.offset, &mut op.is_first_overwrite),
            _ => return,
        };
        *flag = !self.has_writer(id) || self.inode(id).is_none_or(|inode| inode.edit.overwrites(offset));
    }

    /// Updates open inodes with what the reply to a change will not say.
    pub(crate) fn foresee(&mut self, change: &mutation::Op) {
        match change {
            mutation::Op::SetAttr(set) if set.size_bytes.is_some() => {
                self.inodes.entry(InodeId(set.inode)).and_modify(|inode| inode.was_truncated = true);
            }
            mutation::Op::NoteAccesses(noted) => {
                for access in &noted.accesses {
                    self.inodes.entry(InodeId(access.inode)).and_modify(|inode| inode.accessed(access.atime_ns));
                }
            }
            _ => {}
        }
    }
}

impl Core {
    /// Changes an inode after everything that was written to it before (R9).
    pub(in crate::core) fn begin_barrier(&mut self, op: OpId, inode: InodeId, change: Box<mutation::Op>) {
        let is_link = matches!(*change, mutation::Op::Link(_));
        let may_overtake = self.may_overtake(inode, &change);
        // The close would need a request of its own for the data.
        if may_overtake && self.as_sequel(inode, &change).is_some() && self.fits_batch(inode) {
            self.files.inode(inode).into_iter().for_each(|file| file.rhythm.was_fsynced = true);
            self.flush(op, inode, Then::Change(inode, change));
            self.start_jobs();
            return self.commit_ready();
        }
        if may_overtake
            || (is_link && !self.files.has_changes(inode) && self.defers_with_data(inode, &change))
            || self.settings.sabotage == Sabotage::BarriersOvertake
        {
            return self.begin_change(op, inode, change);
        }
        // Installers link the files that they have just unpacked. One flush serves all of them.
        let is_closed = |file: &Inode| file.handles.is_empty();
        if is_link && self.files.get(inode).is_some_and(|it| is_closed(it) && it.dirty_bytes() > 0) {
            self.writeback.freeze_where(&mut self.files, &mut |file| is_closed(file));
        }
        self.flush(op, inode, Then::Change(inode, change));
    }

    /// tar(1) and cp(1) set owner, mode and times of each new file. Its data need not precede that, because the close commits it.
    fn may_overtake(&self, inode: InodeId, change: &mutation::Op) -> bool {
        let mutation::Op::SetAttr(set) = change else { return false };
        let is_new = self.cache.last_attributes(inode).is_some_and(|attr| attr.size_bytes == 0);
        let is_harmless = set.size_bytes.is_none() && set.mode.unwrap_or(0) & SUID_SGID == 0;
        is_new && is_harmless && !self.may_change_quotas(set) && self.outlasts_close(inode)
    }

    /// A change of attributes that may share a request with the inline commit that it waits for (decision 18).
    pub(in crate::core) fn as_sequel(&self, inode: InodeId, change: &mutation::Op) -> Option<SetAttr> {
        let mutation::Op::SetAttr(set) = *change else { return None };
        let is_plain = set.size_bytes.is_none() && !self.may_change_quotas(&set) && !self.files.has_changes(inode);
        (is_plain && self.feature_level >= BATCHED_ATTRIBUTES_LEVEL && !self.asyncdirs.is_on()).then_some(set)
    }

    /// The state that is needed to apply the reply to a change that is sent now.
    pub(in crate::core) fn describe_change(&self, op: OpId, inode: InodeId, change: &mutation::Op) -> Change {
        let sets_mtime = matches!(change, mutation::Op::SetAttr(set) if set.mtime_ns.is_some() || set.mtime_now);
        let overrules_ns = self.files.get(inode).filter(|_| sets_mtime).map(|state| state.mtime_ns);
        let size_bytes = if let mutation::Op::SetAttr(set) = change { set.size_bytes } else { None };
        Change { op, inode, overrules_ns, size_bytes, replaced: change.replaced_bytes().map(|(_, named)| named) }
    }

    /// Changes the inode when no other change or commit of it is under way (R8, R9).
    pub(in crate::core) fn begin_change(&mut self, op: OpId, inode: InodeId, change: Box<mutation::Op>) {
        self.operations.set(op, State::Changing(inode, Some(change)));
        self.files.changes(inode).waiting.push_back(op);
        self.writeback.flush_range(inode, &mut self.files);
        self.next_barrier(inode);
    }

    fn send_change(&mut self, op: OpId, inode: InodeId) {
        let Some(State::Changing(_, change)) = self.operations.state_mut(op) else {
            return self.end_barrier(op, inode);
        };
        let Some(mut change) = change.take() else { return self.end_barrier(op, inode) };
        if let Some(error) = self.files.refuse_change(inode, &change) {
            self.finish(op, Err(error));
            return self.end_barrier(op, inode);
        }
        if self.cache.range(inode).is_some() {
            // It is flushed, and may lie beyond the end after this change.
            self.cache.keep(inode, !Rights::HOLD_RANGE, 0);
        }
        self.files.mark_overwrite(inode, &mut change);
        let asker = Asker::Barrier(self.describe_change(op, inode, &change));
        self.submit(op, *change, asker);
    }

    /// Sends the next change of an inode, unless a commit or another change is in flight.
    pub(in crate::core) fn next_barrier(&mut self, id: InodeId) {
        if self.files.inode(id).is_some_and(|inode| inode.committing || inode.in_range_through() > 0) {
            return;
        }
        let changes = self.files.changes(id);
        if changes.under_way.is_none()
            && let Some(op) = changes.waiting.pop_front()
        {
            changes.under_way = Some(op);
            self.send_change(op, id);
        }
    }

    fn end_barrier(&mut self, op: OpId, inode: InodeId) {
        let changes = self.files.changes(inode);
        if changes.under_way == Some(op) {
            changes.under_way = None;
            self.next_barrier(inode);
            self.progressed(inode);
        }
        self.files.forget_unchanged(inode);
    }

    pub(in crate::core) fn barrier_answered(&mut self, change: Change, answer: Result<Response, Error>) {
        let Change { op, inode, overrules_ns, size_bytes, replaced } = change;
        if let (Ok(Response::Mutate(reply)), Some(named)) = (&answer, replaced) {
            self.recalls.note_unsettled(inode, reply.replaced_bytes(named));
        }
        if let (Ok(_), Some(size_bytes)) = (&answer, size_bytes) {
            self.files.note_truncation(inode, size_bytes);
        }
        match (&answer, self.files.inode(inode), overrules_ns) {
            (Err(error), state, _) => {
                state.into_iter().for_each(|state| state.edit.begin(state.size_bytes()));
                self.files.doubt_after(inode, error);
            }
            (Ok(_), Some(state), Some(through_ns)) => state.forget_write_times(through_ns),
            _ => {}
        }
        if !self.operations.contains(op) {
            // The kernel assumes that the change failed, and has kept its pages.
            self.cache.drop_pages(inode, &mut self.out);
        }
        let outcome = self.outcome_of(op, answer);
        self.settle(op, inode, Then::Answer(outcome));
        self.end_barrier(op, inode);
    }
}
