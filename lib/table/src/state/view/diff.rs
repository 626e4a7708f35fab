//! The changes between two snapshots: the records saved under the older one and those in between.

use super::View;
use crate::records::{Item, Part};
use crate::state::snapshots::{Overlay, STEPS_MAX};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::meta::Code;
use holdfast_proto::snapshots::tagged;
use holdfast_proto::volume::{Diff, Difference, Report, Span};
use std::ops::Range;

/// Records that one page examines.
const EXAMINED_MAX: usize = 2048;
/// Ranges of one page, which then takes less than 256 KiB.
const RANGES_MAX: usize = 8192;

impl View<'_> {
    fn ids_of(self, diff: &Diff) -> Result<Range<u64>, Code> {
        self.snapshots.get(diff.from).and(self.snapshots.get(diff.to)).ok_or(Code::Stale)?;
        Ok(diff.from.min(diff.to)..diff.from.max(diff.to))
    }

    pub(crate) fn diff(self, diff: &Diff, cursor: &Bytes) -> Result<Report, Code> {
        let ids = self.ids_of(diff)?;
        match diff.inode {
            0 => self.changed_items(&ids, cursor, |item| self.differs(&ids, item)),
            inode => Ok(self.changed_ranges(InodeId(inode), ids, Item::number(cursor, 0))),
        }
    }

    /// The files of the older snapshot that have shared their data before the newer one.
    pub(crate) fn lenders(self, diff: &Diff, cursor: &Bytes) -> Result<Report, Code> {
        let ids = self.ids_of(diff)?;
        self.changed_items(&ids, cursor, |item| {
            item.part == Part::Lent && self.past_inode(tagged(ids.start, item.inode)).is_some()
        })
    }

    fn differs(self, ids: &Range<u64>, item: &Item) -> bool {
        let [old, new] = [ids.start, ids.end].map(|id| tagged(id, item.inode));
        match item.part {
            // An inode is saved only when it changes.
            Part::Inode => self.past_inode(old).is_some(),
            Part::Name => {
                self.value(old, Part::Name, &item.key) != self.value(new, Part::Name, &item.key)
                    && self.past_inode(old).is_some()
            }
            Part::Cookie | Part::Xattr | Part::Link | Part::Lent => false,
        }
    }

    /// Merging moves records back past the cursor. So the cursor begins with a hash of the snapshots' ids, followed by the next key.
    fn changed_items(
        self,
        ids: &Range<u64>,
        cursor: &Bytes,
        is_listed: impl Fn(&Item) -> bool,
    ) -> Result<Report, Code> {
        let between = || self.snapshots.starting_at(ids.start).take_while(|it| it.id < ids.end);
        if between().any(|it| it.is_deleted) {
            return Err(Code::Unavailable);
        }
        let hash = between().fold(0, |hash: u64, it| (hash ^ it.id).wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let number = |index| Item::number(cursor, index);
        let from = match cursor.get(32..) {
            None => (ids.start, Item::FIRST),
            Some(_) if number(0) != hash => return Err(Code::Changed),
            Some(key) => {
                let part = number(3).try_into().ok().and_then(Part::of).ok_or(Code::Invalid)?;
                (number(1), Item::new(InodeId(number(2)), part, key))
            }
        };
        let mut all = self.snapshots.versions().changes_from(from).take_while(|(id, _)| *id < ids.end);
        let page = all.by_ref().take(EXAMINED_MAX).map(|(_, item)| item).filter(is_listed);
        let differences = page.map(|item| Difference { inode: item.inode.0, name: item.key }).collect();
        let next = all.next().map(|(id, item)| {
            [[hash, id, item.inode.0, item.part as u64].map(u64::to_be_bytes).as_flattened(), &item.key].concat().into()
        });
        Ok(Report { differences, next, ..Report::default() })
    }

    fn changed_ranges(self, inode: InodeId, ids: Range<u64>, from: u64) -> Report {
        let layers = self
            .snapshots
            .past_extents()
            .layers_of(inode, ids)
            .map(|layer| (self.snapshots.past_extents().runs(), layer));
        let (mut changed, mut ranges) = (Overlay::new(layers, from..u64::MAX, STEPS_MAX), Vec::<Span>::new());
        while ranges.len() < RANGES_MAX
            && let Some((offset, run)) = changed.next()
        {
            let start = ranges.pop_if(|last| last.end == offset).map_or(offset, |last| last.start);
            ranges.push(Span { start, end: run.end(offset) });
        }
        let next = (changed.reached() < u64::MAX).then(|| Bytes::copy_from_slice(&changed.reached().to_be_bytes()));
        Report { ranges, next, ..Report::default() }
    }
}
