//! The values that inodes, names and attributes had in snapshots.
//!
//! A value saved under a snapshot's id holds for that snapshot, and for older ones back to the next that has its own.

use super::catalog::Catalog;
use crate::records::{Item, Part};
use crate::tree::{Digest, Hasher, PackedTree};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::snapshot::VersionRecord;
use holdfast_proto::snapshot::snapshot_record::Record;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Bound::{Excluded, Included, Unbounded};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Versions {
    /// `None`: the item did not exist.
    versions: PackedTree<(Item, u64), Option<Bytes>>,
    /// Derived: the same keys, by snapshot.
    changes: PackedTree<(u64, Item), ()>,
}

crate::tree::paged!(Versions: versions, changes);

impl Digest for Versions {
    fn feed(&self, to: &mut Hasher) {
        self.versions.feed(to);
    }
}

impl Versions {
    /// The first value saved under this snapshot or a later one.
    pub(crate) fn saved(&self, item: &Item, id: u64) -> Option<Option<Bytes>> {
        let ((found, _), value) = self.versions.range(Included(&(item.clone(), id)), Unbounded).next()?;
        (found == *item).then_some(value)
    }

    /// The latest snapshot before `id` under which the item has a value.
    pub(crate) fn saved_before(&self, item: &Item, id: u64) -> Option<u64> {
        let ((found, id), _) = self.versions.at_or_before(&(item.clone(), id.checked_sub(1)?))?;
        (found == *item).then_some(id)
    }

    pub(crate) fn save(&mut self, item: Item, id: u64, value: Option<Bytes>) {
        self.changes.insert((id, item.clone()), ());
        self.versions.insert((item, id), value);
    }

    /// Whether the derived keys are those of the versions, and each is of a known snapshot.
    pub(crate) fn is_consistent(&self, is_known: impl Fn(u64) -> bool) -> bool {
        self.changes.len() == self.versions.len()
            && self.versions.sum_is_right()
            && self.versions.iter().lengths().all(|((item, id), _)| is_known(id) && self.changes.contains(&(id, item)))
    }

    fn take(&mut self, item: Item, id: u64) -> Option<Bytes> {
        self.changes.remove(&(id, item.clone()));
        self.versions.remove(&(item, id)).flatten()
    }

    /// Called after an item was removed. One that came and went between two snapshots leaves no record.
    pub(crate) fn removed(&mut self, catalog: &Catalog, inode: InodeId, part: Part, key: &[u8]) {
        let Some(latest) = catalog.latest_with(inode, u64::MAX) else { return };
        let last = (Item::new(inode, part, key), u64::MAX);
        if let Some(((item, id), None)) = self.versions.at_or_before(&last)
            && item == last.0
            && id >= latest
        {
            self.take(item, id);
        }
    }

    /// The items of the same inode and part that have saved values, from this key on.
    pub(crate) fn saved_items(&self, from: Item) -> impl Iterator<Item = Item> {
        let (versions, owner) = (&self.versions, (from.inode, from.part));
        let first = versions.range(Included(&(from, 0)), Unbounded).next();
        let all = std::iter::successors(first, |((last, _), _)| {
            versions.range(Excluded(&(last.clone(), u64::MAX)), Unbounded).next()
        });
        all.map(|((item, _), _)| item).take_while(move |item| (item.inode, item.part) == owner)
    }

    /// The same, but only those after `last` that are saved under these snapshots. It begins with one search for each of them.
    pub(crate) fn items_saved_under(&self, ids: Vec<u64>, last: Item) -> impl Iterator<Item = Item> {
        let after = move |id: u64, last: &Item| {
            let ((found, item), ()) = self.changes.range(Excluded(&(id, last.clone())), Unbounded).next()?;
            ((found, item.inode, item.part) == (id, last.inode, last.part)).then_some(Reverse((item.key, id)))
        };
        let mut heap: BinaryHeap<_> = ids.into_iter().filter_map(|id| after(id, &last)).collect();
        let (inode, part) = (last.inode, last.part);
        std::iter::from_fn(move || {
            let item = Item { inode, part, key: heap.peek()?.0.0.clone() };
            while heap.peek().is_some_and(|it| it.0.0 == item.key) {
                let Reverse((_, id)) = heap.pop()?;
                heap.extend(after(id, &item));
            }
            Some(item)
        })
    }

    /// The saved items in the order of their snapshots.
    pub(crate) fn changes_from(&self, from: (u64, Item)) -> impl Iterator<Item = (u64, Item)> {
        self.changes.range(Included(&from), Unbounded).map(|(key, ())| key)
    }

    /// Hands values of a deleted snapshot to older ones. Returns their number, which is less than `budget` at the end.
    pub(crate) fn merge(&mut self, catalog: &Catalog, id: u64, budget: usize, exists: impl Fn(&Item) -> bool) -> usize {
        let own = self.changes_from((id, Item::FIRST)).map_while(|(its, item)| (its == id).then_some(item));
        let items: Vec<_> = own.take(budget).collect();
        let count = items.len();
        for item in items {
            let value = self.take(item.clone(), id);
            let Some(heir) = catalog.latest_with(item.inode, id) else { continue };
            let value = self.versions.get(&(item.clone(), heir)).unwrap_or(value);
            // An item that only the deleted snapshot had leaves no record.
            if value.is_none() && self.saved(&item, id).map_or_else(|| !exists(&item), |later| later.is_none()) {
                self.take(item, heir);
            } else {
                self.save(item, heir, value);
            }
        }
        count
    }

    pub(crate) fn bytes(&self) -> usize {
        self.versions.bytes() + self.changes.bytes()
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        self.versions.iter().map(|((Item { inode, part, key }, snapshot), value)| {
            Record::Version(VersionRecord { inode: inode.0, part: part as u32, key, snapshot, value })
        })
    }
}
