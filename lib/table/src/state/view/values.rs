//! The values of items, now and in snapshots.

use super::View;
use crate::records::{Item, Part};
use bytes::Bytes;
use holdfast_common::InodeId;
use std::collections::BTreeSet;

impl<'a> View<'a> {
    pub(super) fn value_at(self, id: u64, item: &Item) -> Option<Bytes> {
        self.snapshots.versions().saved(item, id).unwrap_or_else(|| self.namespace.live_value(item))
    }

    /// Saved items from this key on, including all that are saved under snapshot `id` or a later one.
    ///
    /// A directory may have lost any number of entries before the snapshot. Once passing their cookies has cost as much as searching
    /// each later snapshot would, the rest comes from those.
    fn saved_items_for(self, id: u64, from: Item) -> impl Iterator<Item = Item> {
        let (versions, snapshots) = (self.snapshots.versions(), self.snapshots);
        let later_count = self.volume.last_snapshot.saturating_sub(id).min(snapshots.records_count());
        let mut skips_left = (from.part == Part::Cookie).then_some(later_count);
        let mut items: Box<dyn Iterator<Item = Item> + 'a> = Box::new(versions.saved_items(from));
        std::iter::from_fn(move || {
            let item = items.next()?;
            if let Some(left) = skips_left
                && versions.saved(&item, id).is_none()
            {
                skips_left = left.checked_sub(1);
                if skips_left.is_none() {
                    let later = snapshots.starting_at(id).map(|it| it.id).collect();
                    items = Box::new(versions.items_saved_under(later, item.clone()));
                }
            }
            Some(item)
        })
    }

    /// Keys with their values in a snapshot. Keys that it lacks come too, so that the caller can stop among them.
    pub(super) fn items_at(self, id: u64, from: Item) -> impl Iterator<Item = (Bytes, Option<Bytes>)> {
        let (mut live, mut saved) =
            (self.namespace.live_items(&from).peekable(), self.saved_items_for(id, from).peekable());
        std::iter::from_fn(move || {
            let Some(item) = saved.next_if(|item| live.peek().is_none_or(|(key, _)| item.key <= *key)) else {
                return live.next().map(|(key, value)| (key, Some(value)));
            };
            let current = live.next_if(|(key, _)| *key == item.key).map(|(_, value)| value);
            Some((item.key.clone(), self.snapshots.versions().saved(&item, id).unwrap_or(current)))
        })
    }

    /// The latest snapshot up to `id` that may show the file: its directory is above a name that the file has, or has had.
    pub(crate) fn keeper(self, inode: InodeId, id: u64) -> Option<u64> {
        let (mut above, mut next) = (BTreeSet::new(), vec![inode]);
        while let Some(below) = next.pop() {
            let first_from = |parent: u64| {
                let link = self
                    .snapshots
                    .versions()
                    .saved_items(Item::new(below, Part::Link, &parent.to_be_bytes()))
                    .next()?;
                Some(InodeId(Item::number(&link.key, 0)))
            };
            let former = std::iter::successors(first_from(0), |parent| first_from(parent.0.checked_add(1)?));
            next.extend(
                self.namespace.ancestry().parents_of(below).chain(former).filter(|parent| above.insert(*parent)),
            );
        }
        let latest_until = |id| {
            let latest = above.iter().filter_map(|directory| self.snapshots.latest_of(*directory, id)).max()?;
            self.snapshots.latest_with(inode, latest)
        };
        let (item, mut id) = (Item::new(inode, Part::Inode, &[]), latest_until(id)?);
        // A file without a name had none in any snapshot since its previous saved value.
        while self.value_at(id, &item).is_none() {
            id = latest_until(self.snapshots.versions().saved_before(&item, id)?)?;
        }
        Some(id)
    }
}
