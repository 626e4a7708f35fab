//! Snapshots, and the former values that they read ([decision 28](../../../../docs/internals/decisions/0028-snapshots.md)).

mod catalog;
mod layers;
mod overlay;
#[cfg(test)]
mod tests;
mod versions;

pub use catalog::Catalog;
pub(crate) use overlay::{Overlay, STEPS_MAX};

use super::extents::extent_record;
use super::getters;
use crate::Broken;
use crate::level::HISTORY_LEVEL;
use crate::records::{HOLE, Item, Part, Run};
use crate::tree::{Digest, Hasher, paged};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_common::limits::NAME_BYTES_MAX;
use holdfast_proto::snapshot::snapshot_record::Record;
use holdfast_proto::snapshots::tagged;
use layers::PastExtents;
use std::ops::{Deref, Range};
use versions::Versions;

/// The [`Catalog`] is read through [`Deref`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Snapshots {
    catalog: Catalog,
    versions: Versions,
    past_extents: PastExtents,
}

paged!(Snapshots: versions, past_extents; catalog);

impl Deref for Snapshots {
    type Target = Catalog;

    fn deref(&self) -> &Catalog {
        &self.catalog
    }
}

impl Digest for Snapshots {
    fn feed(&self, to: &mut Hasher) {
        let Self { catalog, versions, past_extents } = self;
        catalog.feed(to);
        versions.feed(to);
        past_extents.runs().feed(to);
    }
}

impl Snapshots {
    getters!(versions: Versions, past_extents: PastExtents);

    pub(crate) fn catalog_mut(&mut self) -> &mut Catalog {
        &mut self.catalog
    }

    /// Saves the live value of an item, unless the latest snapshot has one already.
    pub(super) fn preserve(
        &mut self,
        inode: InodeId,
        part: Part,
        key: &[u8],
        live: impl FnOnce(&Item) -> Option<Bytes>,
    ) {
        let Some(latest) = self.latest_with(inode, u64::MAX) else { return };
        let item = Item::new(inode, part, key);
        if self.versions.saved(&item, latest).is_none() {
            let value = live(&item);
            self.versions.save(item, latest, value);
        }
    }

    pub(super) fn removed(&mut self, inode: InodeId, part: Part, key: &[u8]) {
        self.versions.removed(&self.catalog, inode, part, key);
    }

    /// Records that a live file, or a former state of it, has shared its data.
    pub(crate) fn note_lender(&mut self, inode: InodeId) {
        if let Some(latest) = self.latest_with(inode, u64::MAX) {
            self.versions.save(Item::new(inode, Part::Lent, &[]), latest, Some(Bytes::new()));
        }
    }

    /// As [`PastExtents::save`], and charges the bytes to the snapshot.
    pub(crate) fn save(&mut self, inode: InodeId, ids: Range<u64>, offset: u64, run: Run) -> Result<u32, Broken> {
        let (id, saved_bytes) = (ids.start, self.past_extents.save(inode, ids, offset, run)?);
        if saved_bytes > 0 {
            self.catalog.count_held(id, saved_bytes.into());
        }
        Ok(saved_bytes)
    }

    /// As [`PastExtents::take_front`], and credits the bytes to the snapshot.
    pub(crate) fn take_front(
        &mut self,
        extent: (InodeId, u64, Run),
        ids: (u64, u64),
        budget: &mut usize,
    ) -> Result<Run, Broken> {
        let run = self.past_extents.take_front(extent, ids, budget)?;
        if run.chunk != HOLE {
            self.catalog.count_held(ids.0, -i64::from(run.length_bytes));
        }
        Ok(run)
    }

    pub(crate) fn relocate(&mut self, layer: InodeId, extent: (u64, Run), start: u64, to: Run) -> Result<(), Broken> {
        self.past_extents.relocate(layer, extent, start, to)
    }

    /// Merges up to `budget` values of a deleted snapshot into older ones, and forgets it after the last.
    pub(crate) fn merge(&mut self, id: u64, budget: usize, exists: impl Fn(&Item) -> bool) {
        if self.versions.merge(&self.catalog, id, budget, exists) < budget {
            self.catalog.forget(id);
        }
    }

    /// Whether all indexes match their records.
    pub(crate) fn is_indexed(&self) -> bool {
        let mut derived = Catalog::default();
        self.catalog.records().all(|record| derived.restore(record).is_some())
            && derived == self.catalog
            && self.versions.is_consistent(|id| self.id_of(tagged(id, InodeId(0))) == Some(id))
            && self.past_extents.is_consistent(|layer| self.id_of(layer))
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        let extents = self.past_extents.runs().iter().map(|((layer, at), run)| extent_record(layer, at, &run));
        self.catalog.records().chain(self.versions.records()).chain(extents.map(Record::PastExtent))
    }

    /// `None` if the record is impossible.
    pub(crate) fn restore(&mut self, record: Record) -> Option<()> {
        match record {
            Record::Version(it) => {
                let item = Item { inode: InodeId(it.inode), part: Part::of(it.part)?, key: it.key };
                let is_known = self.catalog.id_of(tagged(it.snapshot, InodeId(0))) == Some(it.snapshot);
                (is_known && item.key.len() <= NAME_BYTES_MAX).then(|| self.versions.save(item, it.snapshot, it.value))
            }
            Record::PastExtent(it) => self.past_extents.restore(self.catalog.id_of(InodeId(it.inode))?, &it),
            other => self.catalog.restore(other),
        }
    }

    /// The newest of several deleted layers that follow the keeper's. A write saves its former data there, to avoid searching them all.
    /// Older layers hide what it saves needlessly, and the merge drops that.
    pub(crate) fn unmerged_layer(&self, inode: InodeId, keeper: u64, level: u32) -> Option<u64> {
        self.oldest_deleted().filter(|_| level >= HISTORY_LEVEL)?;
        let newest = self.past_extents.newest_layers(inode);
        let mut deleted = newest.take_while(|id| *id > keeper && self.get(*id).is_none());
        // The last one that remains must not grow while it is merged.
        let id = deleted.next()?;
        deleted.next().map(|_| id)
    }
}
