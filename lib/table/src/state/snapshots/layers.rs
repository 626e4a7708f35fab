//! The extents and holes that files had in snapshots. Those saved under one snapshot form a layer, and older layers cover newer ones.

use super::overlay::Overlay;
use crate::Broken;
use crate::records::{HOLE, Run};
use crate::state::extents::{Runs, intersecting, run, split_off};
use crate::tree::PackedTree;
use holdfast_common::InodeId;
use holdfast_common::limits::FILE_BYTES_MAX;
use holdfast_proto::snapshot::ExtentRecord;
use holdfast_proto::snapshots::{live, tag_of, tagged};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Range;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PastExtents {
    /// Under the tagged inode number.
    extents: Runs,
    /// Derived: the snapshots under which a file has past extents.
    layers: PackedTree<(InodeId, u64), ()>,
}

crate::tree::paged!(PastExtents: extents, layers);

impl PastExtents {
    pub(crate) fn runs(&self) -> &Runs {
        &self.extents
    }

    /// Whether the extents could be restored, and the derived layers are theirs. `id_of` gives the snapshot of a layer.
    pub(crate) fn is_consistent(&self, id_of: impl Fn(InodeId) -> Option<u64>) -> bool {
        let (mut last, mut layers_count) = (None, 0);
        let are_listed = self.extents.iter().all(|((layer, offset), run)| {
            layers_count += usize::from(last.replace(layer) != Some(layer));
            offset <= FILE_BYTES_MAX
                && run.length_bytes > 0
                && run.chunk_offset.checked_add(run.length_bytes).is_some()
                && id_of(layer).is_some_and(|id| self.layers.contains(&(live(layer), id)))
        });
        are_listed && layers_count == self.layers.len() && self.extents.sum_is_right()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.extents.bytes() + self.layers.bytes()
    }

    /// The tagged numbers of a file's layers, oldest first.
    pub(crate) fn layers_of(&self, inode: InodeId, ids: Range<u64>) -> impl Iterator<Item = InodeId> {
        let all = self.layers.range(Included(&(inode, ids.start)), Excluded(&(inode, ids.end)));
        all.map(move |((_, id), ())| tagged(id, inode))
    }

    /// The ids of the snapshots under which a file has layers, newest first.
    pub(crate) fn newest_layers(&self, inode: InodeId) -> impl Iterator<Item = u64> {
        let until = move |id: u64| {
            self.layers.at_or_before(&(inode, id)).and_then(|((owner, id), ())| (owner == inode).then_some(id))
        };
        std::iter::successors(until(u64::MAX), move |id| until(id.checked_sub(1)?))
    }

    /// The parts of a range that none of these layers covers.
    fn gaps(&self, inode: InodeId, ids: Range<u64>, bytes: Range<u64>) -> Vec<Range<u64>> {
        self.layers_of(inode, ids).fold(vec![bytes], |gaps, layer| {
            let mut left = Vec::new();
            for Range { mut start, end } in gaps {
                for (offset, run) in intersecting(&self.extents, layer, start, end) {
                    left.push(start..offset);
                    start = run.end(offset);
                }
                left.push(start..end);
            }
            left.retain(|gap| !gap.is_empty());
            left
        })
    }

    /// The most records that a layer from `id` on has in a range, up to `max_count`, and the lowest offset of one beyond that number.
    pub(crate) fn count(&self, inode: InodeId, id: u64, bytes: &Range<u64>, max_count: usize) -> (usize, Option<u64>) {
        let (mut most, mut beyond) = (0_usize, None::<u64>);
        for layer in self.layers_of(inode, id..u64::MAX) {
            let mut records = intersecting(&self.extents, layer, bytes.start, bytes.end);
            most = most.max(records.by_ref().take(max_count).count());
            beyond = records.next().map(|(offset, _)| offset).into_iter().chain(beyond).min();
        }
        (most, beyond)
    }

    /// Holes are joined, so appending to a file takes one record for each 4 GiB.
    fn insert_hole(&mut self, layer: InodeId, offset: u64, length_bytes: u32) {
        let before = self.extents.at_or_before(&(layer, offset));
        let before =
            before.filter(|((owner, start), run)| *owner == layer && run.chunk == HOLE && run.end(*start) == offset);
        let joined = before.and_then(|((_, start), run)| Some((start, run.length_bytes.checked_add(length_bytes)?)));
        let (start, length_bytes) = joined.unwrap_or((offset, length_bytes));
        self.extents.insert((layer, start), Run { length_bytes, chunk_offset: 0, chunk: HOLE });
    }

    /// The past extents that are no holes.
    pub(crate) fn data_from(&self, from: (InodeId, u64)) -> impl Iterator<Item = ((InodeId, u64), Run)> {
        self.extents.range(Included(&from), Unbounded).filter(|(_, run)| run.chunk != HOLE)
    }

    /// Saves under the first of these snapshots the parts of an extent that none of them covers. Returns the bytes of data saved.
    pub(crate) fn save(&mut self, inode: InodeId, ids: Range<u64>, offset: u64, run: Run) -> Result<u32, Broken> {
        let (id, mut saved_bytes) = (ids.start, 0);
        for gap in self.gaps(inode, ids, offset..run.end(offset)) {
            let (start, part) = run.part(offset, gap.start, gap.end)?;
            self.layers.insert((inode, id), ());
            if part.chunk == HOLE {
                self.insert_hole(tagged(id, inode), start, part.length_bytes);
            } else {
                self.extents.insert((tagged(id, inode), start), part);
                saved_bytes += part.length_bytes;
            }
        }
        Ok(saved_bytes)
    }

    /// The first extent saved under a snapshot, with its live inode.
    pub(crate) fn first_of(&self, id: u64) -> Option<(InodeId, u64, Run)> {
        let first = tagged(id, InodeId(0));
        let ((layer, offset), run) = self.extents.range(Included(&(first, 0)), Unbounded).next()?;
        (tag_of(layer) == tag_of(first)).then_some((live(layer), offset, run))
    }

    /// Removes as much of an extent of snapshot `id` as can be merged into `heir` within the budget, which must not be 0.
    pub(crate) fn take_front(
        &mut self,
        (inode, offset, run): (InodeId, u64, Run),
        (id, heir): (u64, u64),
        budget: &mut usize,
    ) -> Result<Run, Broken> {
        let (layer, end) = (tagged(id, inode), run.end(offset));
        // A long hole may lie under many extents of the older layer.
        let above: Vec<_> = intersecting(&self.extents, tagged(heir, inode), offset, end).take(*budget + 1).collect();
        let front = offset..above.get(*budget).map_or(end, |(start, _)| *start);
        *budget -= above.len().clamp(1, *budget);
        let (_, run) = split_off(&mut self.extents, layer, (offset, run), front)?;
        if intersecting(&self.extents, layer, 0, u64::MAX).next().is_none() {
            self.layers.remove(&(inode, id));
        }
        Ok(run)
    }

    /// Points a part of an extent to a copy of its data. The caller counts the references to both chunks.
    pub(crate) fn relocate(&mut self, layer: InodeId, extent: (u64, Run), start: u64, to: Run) -> Result<(), Broken> {
        split_off(&mut self.extents, layer, extent, start..to.end(start))?;
        self.extents.insert((layer, start), to);
        Ok(())
    }

    /// `None` if the record is impossible.
    pub(crate) fn restore(&mut self, id: u64, it: &ExtentRecord) -> Option<()> {
        it.chunk_offset.checked_add(it.length_bytes)?;
        (it.file_offset <= FILE_BYTES_MAX && it.length_bytes > 0).then(|| {
            self.layers.insert((live(InodeId(it.inode)), id), ());
            self.extents.insert((InodeId(it.inode), it.file_offset), run(it));
        })
    }

    /// The extents and saved holes of a file in a snapshot.
    pub(crate) fn read<'a>(
        &'a self,
        present: &'a Runs,
        (inode, id): (InodeId, u64),
        bytes: Range<u64>,
        steps_max: usize,
    ) -> Overlay<'a> {
        let past = self.layers_of(live(inode), id..u64::MAX).map(|layer| (&self.extents, layer));
        Overlay::new(past.chain([(present, live(inode))]), bytes, steps_max)
    }
}
