//! The ages of files: when each was last used and last written, by the table's time
//! ([decision 17](../../../../docs/internals/decisions/0017-storage-classes.md#ages)).
//!
//! A file's record has its [`Stamps`], which no program can set. [`Stamper`] changes them, and [`Ages`] reads them. Uses are recorded
//! at most once in a step, so every age is a lower bound.

use super::view::View;
use crate::records::{Inode, seconds};
use holdfast_common::InodeId;
use holdfast_common::limits::USE_PERIOD_S_MAX;
use holdfast_proto::meta::{Attr, Kind};
use holdfast_proto::snapshot::{Aging, Stamps};
use holdfast_proto::storage::Storage;

const SECOND_NS: i64 = 1_000_000_000;
/// The step is this part of the shortest transition or purge rule, within these bounds.
const STEP_PART: u64 = 16;
const STEP_S_MAX: u32 = 3600;
/// The step of a volume without either, as for `relatime`.
const COARSE_STEP_S: u32 = 24 * 3600;

pub(crate) fn shortest_after_s(storage: &Storage) -> Option<u64> {
    storage.live_classes().filter_map(|(_, class)| Some(class.transition?.after_s)).filter(|it| *it > 0).min()
}

/// The latest time of a use that followed a recorded one, and that the table or a client has passed over.
fn end_of_step(used_ns: i64, step_s: u32) -> i64 {
    used_ns.saturating_add(i64::from(step_s + step_s.min(USE_PERIOD_S_MAX)) * SECOND_NS)
}

/// A file from before the record of uses may have been read without a trace, so it ages from the record's beginning. One that a
/// transition had already taken keeps its age, or else the upgrade would move it back.
fn stamps_of(inode: &Inode, aging: Aging) -> Stamps {
    inode.stamps.unwrap_or_else(|| {
        let (begun_s, dated_s) = (seconds(aging.begun_ns), seconds(inode.mtime_ns.max(inode.atime_ns)));
        let has_moved = aging.shortest_after_s.is_some_and(|it| dated_s.saturating_add_unsigned(it) <= begun_s);
        Stamps { used_s: if has_moved { dated_s } else { begun_s }, written_s: seconds(inode.mtime_ns).min(begun_s) }
    })
}

/// Stamps the files that one entry changes. It does nothing below feature level 25, and to other kinds of inodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stamper {
    pub(crate) aging: Option<Aging>,
    pub(crate) now_s: i64,
    /// The entry belongs to a clone, a rollback or the like. The data that it shares is not new, and may stay in a store.
    pub(crate) is_cloning: bool,
}

impl Stamper {
    fn change(self, inode: &mut Inode, change: impl FnOnce(Stamps) -> Stamps) {
        if let Some(aging) = self.aging.filter(|_| inode.kind == Kind::File) {
            inode.stamps = Some(change(stamps_of(inode, aging)));
        }
    }

    /// Must precede a change of the inode's times, from which an older file's stamps follow.
    pub(crate) fn keep(self, inode: &mut Inode) {
        self.change(inode, |stamps| stamps);
    }

    pub(crate) fn created(self, inode: &mut Inode) {
        self.change(inode, |_| Stamps { used_s: self.now_s, written_s: if self.is_cloning { 0 } else { self.now_s } });
    }

    pub(crate) fn used(self, inode: &mut Inode) {
        self.change(inode, |stamps| Stamps { used_s: self.now_s, ..stamps });
    }

    pub(crate) fn written(self, inode: &mut Inode) {
        self.change(inode, |_| Stamps { used_s: self.now_s, written_s: self.now_s });
    }

    /// For a change of the content that brings no data.
    pub(crate) fn edited(self, inode: &mut Inode) {
        if self.is_cloning { self.used(inode) } else { self.written(inode) }
    }
}

/// The times from which a file ages. The first two may lie a little in the future.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileAge {
    /// No use is later, unless its report is still under way.
    pub unused_since_ns: i64,
    /// No write is later.
    pub unwritten_since_ns: i64,
    /// The last recorded use.
    pub used_ns: i64,
}

/// The ages in one state of a table.
#[derive(Clone, Copy)]
pub struct Ages<'a> {
    view: View<'a>,
    step_s: u32,
}

impl<'a> Ages<'a> {
    pub(crate) fn new(view: View<'a>, storage: &Storage) -> Self {
        let periods = view.volume.purge_rules.iter().map(|it| it.unused_s).chain(shortest_after_s(storage));
        let of_period = |period_s: u64| u32::try_from(period_s / STEP_PART).unwrap_or(u32::MAX).clamp(1, STEP_S_MAX);
        Self { view, step_s: periods.min().map_or(COARSE_STEP_S, of_period) }
    }

    /// The interval within which further uses of a file are not recorded.
    pub(crate) fn step_s(self) -> u32 {
        self.step_s
    }

    /// The attributes and the age of a regular file, which may be in the trash or in a snapshot.
    #[must_use]
    pub fn of(self, id: InodeId) -> Option<(Attr, FileAge)> {
        let inode = self.view.inode(id).ok().filter(|inode| inode.kind == Kind::File)?;
        Some((inode.attr(id), self.of_inode(&inode)))
    }

    pub(crate) fn of_inode(self, inode: &Inode) -> FileAge {
        let Some(aging) = self.view.volume.aging else {
            let used_ns = inode.mtime_ns.max(inode.atime_ns);
            return FileAge { unused_since_ns: used_ns, unwritten_since_ns: inode.mtime_ns, used_ns };
        };
        let Stamps { used_s, written_s } = stamps_of(inode, aging);
        let used_ns = self.time_of(used_s);
        let before_refinement_ns = end_of_step(used_ns, COARSE_STEP_S).min(aging.refined_ns);
        FileAge {
            unused_since_ns: end_of_step(used_ns, self.step_s).max(before_refinement_ns),
            unwritten_since_ns: self.time_of(written_s).saturating_add(SECOND_NS),
            used_ns,
        }
    }

    /// A stamp lies in the future if a wrong clock has been corrected since. It then counts by the running time.
    fn time_of(self, stamp_s: i64) -> i64 {
        let (volume, stamp_ns) = (self.view.volume, stamp_s.saturating_mul(SECOND_NS));
        let now_ns = volume.last_time_ns();
        if stamp_ns <= now_ns { stamp_ns } else { now_ns.saturating_sub(volume.age_ns(stamp_ns, now_ns.into())) }
    }

    /// Whether a use at this time would be recorded. That of a file in a snapshot never is.
    #[must_use]
    pub fn is_due(self, id: InodeId, now_ns: i64) -> bool {
        let file = self.view.namespace.inodes().get(&id).filter(|inode| inode.kind == Kind::File);
        self.view.volume.aging.zip(file).is_some_and(|(aging, inode)| {
            let elapsed_s = seconds(now_ns).saturating_sub(stamps_of(&inode, aging).used_s);
            !(0..i64::from(self.step_s)).contains(&elapsed_s)
        })
    }

    /// The interval at which clients must report a file that stays in use.
    #[must_use]
    pub fn period_s(self) -> u32 {
        self.step_s.min(USE_PERIOD_S_MAX)
    }
}
