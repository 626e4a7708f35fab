//! Where a file's data is: in which class, and how much in object stores (decision 41).

use crate::Table;
use holdfast_common::InodeId;
use holdfast_proto::classes::Preference;
use holdfast_proto::meta::{Attr, InStore, Kind};

/// A file with more extents is sampled at this many offsets, so that its size does not lengthen a listing.
const SAMPLES_MAX: u16 = 32;
/// Bounds the search for one extent of a snapshot.
const STEPS_MAX: usize = 256;

impl Table {
    /// The storage class in which the data of a regular file begins. Classes may share a layout; the file's own then decides.
    pub(super) fn class_of(&self, attr: &Attr, idle_s: u64) -> Option<&str> {
        let (storage, written) = (self.storage(), Preference::of(attr.flags).class);
        let first = self.visible_runs(InodeId(attr.inode), (0, attr.size_bytes), 1, STEPS_MAX).0.pop();
        let record = first.and_then(|(_, run)| self.chunk_record(run.chunk)).filter(|it| it.inline.is_none());
        let layout = record.map(|it| self.layout_of(it.group.into()));
        let own = [storage.class_after(written, idle_s), written].into_iter().filter_map(|it| storage.class(it));
        let found = own.chain(storage.live_classes().map(|(_, it)| it)).find(|it| Some(it.layout) == layout);
        Some(&found.or_else(|| storage.class(written)).or_else(|| storage.class(0))?.name)
    }

    /// `None` if no data of the file is in a store. Exact if all of it is.
    pub(super) fn in_store(&self, attr: &Attr) -> Option<InStore> {
        if attr.kind() != Kind::File || !self.storage().has_stores() {
            return None;
        }
        let runs = |from, count| self.visible_runs(InodeId(attr.inode), (from, attr.size_bytes), count, STEPS_MAX);
        let weighted = match runs(0, SAMPLES_MAX.into()) {
            (all, reached) if reached == attr.size_bytes => {
                Vec::from_iter(all.into_iter().map(|(_, run)| (run.chunk, u64::from(run.length_bytes))))
            }
            _ => {
                let offsets = (0..SAMPLES_MAX).map(|index| attr.size_bytes / u64::from(SAMPLES_MAX) * u64::from(index));
                Vec::from_iter(offsets.filter_map(|offset| Some((runs(offset, 1).0.pop()?.1.chunk, 1))))
            }
        };
        let (mut layout, mut stored, mut total) = (None, 0, 0);
        for (chunk, weight) in weighted {
            total += u128::from(weight);
            if let Some(record) = self.chunk_record(chunk).filter(|it| it.is_in_store()) {
                (layout, stored) = (Some(self.layout_of(record.group.into())), stored + u128::from(weight));
            }
        }
        let bytes = (u128::from(attr.mapped_bytes) * stored).checked_div(total)?;
        Some(InStore { layout: layout?, bytes: bytes.try_into().ok()? })
    }
}
