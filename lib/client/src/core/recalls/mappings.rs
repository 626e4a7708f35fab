//! Notices when pages of a shared mapping may undo another client's write. Pure.
//!
//! The leader prevents that unless the write came from a mapping too, or the leader is of an older release.
//! That write recalls this mount's pages. A page from before it is then either still being committed, or written back for the recall.
//! The kernel does not say which bytes were stored, nor the recall which were written, so a conflict does not prove a loss.

use super::Recalls;
use crate::core::{Core, Effects, Files, Moment, Note, State, Then};
use holdfast_common::{InodeId, OrderedSet, Rights};
use holdfast_proto::lease::{Kept, Recall, RecallKind, Unsettled};
use std::time::Duration;

/// Within this time, a file is named once, and at most [`FILES_MAX`] are.
const WARNING_PERIOD: Duration = Duration::from_secs(600);
const FILES_MAX: usize = 10;

#[derive(Debug, Default)]
pub(super) struct Conflicts {
    /// Files whose pages a new leader is about to recall as a precaution.
    attached: OrderedSet<InodeId>,
    /// The warnings of the last period.
    warned: Vec<(InodeId, Moment)>,
}

impl Conflicts {
    pub(super) fn attach(&mut self, files: &[Kept]) {
        let is_recalled =
            |file: &&Kept| !Rights::from_bits_truncate(file.rights).intersects(Rights::HOLD_BACK | Rights::DEFER);
        self.attached.clear();
        self.attached.extend(files.iter().filter(is_recalled).map(|file| InodeId(file.inode)));
    }

    pub(super) fn is_precaution(&self, inode: InodeId) -> bool {
        self.attached.contains(&inode)
    }

    fn admit_warning(&mut self, inode: InodeId, now: Moment) -> bool {
        self.warned.retain(|(_, at)| now < *at + WARNING_PERIOD);
        let is_due = self.warned.len() < FILES_MAX && self.warned.iter().all(|(named, _)| *named != inode);
        self.warned.extend(is_due.then_some((inode, now)));
        is_due
    }
}

impl Recalls {
    fn report_conflict(&mut self, inode: InodeId, files: &Files, now: Moment, out: &mut Effects) {
        let name = files.file_name(inode);
        let warns = self.conflicts.admit_warning(inode, now);
        out.notes.push(Note::MappingConflict { inode, name, warns });
    }

    /// Reports a recall that finds mapped pages uncommitted. Returns whether a write-back during the recall is still to be reported.
    pub(super) fn check_recall(&mut self, recall: &Recall, files: &Files, now: Moment, out: &mut Effects) -> bool {
        let id = InodeId(recall.inode);
        if recall.kind() != RecallKind::Pages || self.conflicts.attached.remove(&id) || recall.is_merged {
            return false;
        }
        let is_uncommitted = files.get(id).is_some_and(|inode| {
            inode.mapped_through > inode.frozen_through() || !inode.has_ended(inode.mapped_through)
        });
        if is_uncommitted {
            self.report_conflict(id, files, now, out);
        }
        !is_uncommitted
    }

    /// Mapped pages were written back.
    pub(crate) fn check_mapped_write(&mut self, id: InodeId, files: &Files, now: Moment, out: &mut Effects) {
        if self.pending.range_mut((id, 0)..=(id, u64::MAX)).any(|(_, it)| std::mem::take(&mut it.may_conflict)) {
            self.report_conflict(id, files, now, out);
        }
    }
}

impl Core {
    /// For an attach: a former leader may have applied them, and died before other mounts had written their pages back.
    pub(super) fn unsettled_writes(&self) -> Vec<Unsettled> {
        let unsettled = self.operations.states().filter_map(|state| match state {
            State::Flushing { then: Then::Written { inode, bytes, .. }, .. }
            | State::Settling(_, Then::Written { inode, bytes, .. }) => {
                Some(Unsettled { inode: inode.0, offset: bytes.start, length_bytes: bytes.end - bytes.start })
            }
            _ => None,
        });
        unsettled.filter(|it| it.length_bytes > 0).take(super::PAGE_MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_names_each_file_once_and_only_a_few() {
        let (mut conflicts, start) = (Conflicts::default(), Moment::default());
        assert!(conflicts.admit_warning(InodeId(2), start));
        let later = start + WARNING_PERIOD / 2;
        assert!(!conflicts.admit_warning(InodeId(2), later));
        assert_eq!((3..100).filter(|inode| conflicts.admit_warning(InodeId(*inode), later)).count(), FILES_MAX - 1);
        assert!(!conflicts.admit_warning(InodeId(3), start + WARNING_PERIOD));
        assert!(conflicts.admit_warning(InodeId(2), start + WARNING_PERIOD));
    }
}
