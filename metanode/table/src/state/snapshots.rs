//! Snapshots in checkpoints, and their invariants.

pub(crate) mod catalog;
pub(crate) mod layers;
pub(crate) mod overlay;
#[cfg(test)]
mod tests;
pub(crate) mod versions;

use super::extents::extent_record;
use crate::Table;
use crate::records::HOLE;
use crate::records::item::{Item, Part};
use holdfast_common::limits::NAME_BYTES_MAX;
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::snapshot::snapshot_record::Record;
use holdfast_proto::snapshots::{INDEX_TAG, live, tag_of, tagged};
use std::collections::BTreeMap;

impl Table {
    pub(crate) fn snapshot_records(&self) -> impl Iterator<Item = Record> {
        let extents = self.past_extents.runs().iter().map(|((layer, at), run)| extent_record(layer, at, &run));
        self.snapshots.records().chain(self.versions.records()).chain(extents.map(Record::PastExtent))
    }

    /// `None` if the record is impossible.
    pub(crate) fn restore_snapshot_record(&mut self, record: Record) -> Option<()> {
        match record {
            Record::Version(it) => {
                let item = Item { inode: InodeId(it.inode), part: Part::of(it.part)?, key: it.key };
                let is_known = self.snapshots.id_of(tagged(it.snapshot, InodeId(0))) == Some(it.snapshot);
                (is_known && item.key.len() <= NAME_BYTES_MAX).then(|| self.versions.save(item, it.snapshot, it.value))
            }
            Record::PastExtent(it) => self.past_extents.restore(self.snapshots.id_of(InodeId(it.inode))?, &it),
            other => self.snapshots.restore(other),
        }
    }

    pub(crate) fn snapshots_are_consistent(&self) -> bool {
        let mut derived = Self::default();
        if !self.snapshots.records().all(|record| derived.restore_snapshot_record(record).is_some())
            || derived.snapshots != self.snapshots
            || !self.versions.is_consistent(|id| self.snapshots.id_of(tagged(id, InodeId(0))) == Some(id))
            || !self.past_extents.is_consistent(|layer| self.snapshots.id_of(layer))
        {
            return false;
        }
        let (mut held, mut last) = (BTreeMap::<u64, u64>::new(), (InodeId(0), 0));
        let are_extents_valid = self.past_extents.runs().iter().all(|((layer, offset), run)| {
            *held.entry(tag_of(layer)).or_default() += if run.chunk == HOLE { 0 } else { run.length_bytes.into() };
            std::mem::replace(&mut last, (layer, run.end(offset))) <= (layer, offset)
                && (run.chunk == HOLE || self.lies_in_chunk(live(layer), offset, run))
        });
        let is_marked = |id| {
            self.inodes.get(&InodeId(id)).is_some_and(|it| it.flags.contains(InodeFlags::SNAPSHOTS) && it.nlink > 0)
        };
        are_extents_valid
            && self.snapshot_holds_are_consistent()
            && self.snapshots.schedules().all(|it| is_marked(it.directory) || self.replica().is_some())
            && self.snapshots.starting_at(0).all(|it| {
                it.held_bytes == held.get(&(it.id & INDEX_TAG)).copied().unwrap_or(0)
                    && it.id <= self.governance.last_snapshot
                    && (it.is_deleted || it.is_detached() != is_marked(it.directory))
            })
    }
}
