//! The values of items, now and in snapshots.

use super::Past;
use crate::records::convert::inode_record;
use crate::records::item::{Item, Part};
use crate::records::key::{NameKey, NameProbe};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::meta::DirectoryEntry;
use prost::Message as _;
use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};

impl<'a> Past<'a> {
    /// The live items of the same inode and part, from this key on.
    fn live_items(self, from: &Item) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + 'a> {
        let (inode, number, copy) = (from.inode, |index| Item::number(&from.key, index), Bytes::copy_from_slice);
        let probe = NameProbe::new(inode, &from.key).unwrap_or_else(|_| NameProbe::before_names(inode));
        let name = move |key: NameKey| (key.inode() == inode).then(|| copy(key.name()));
        match from.part {
            Part::Inode => {
                let named = self.inodes.get(&inode).filter(|it| it.nlink > 0);
                Box::new(named.map(|it| (Bytes::new(), inode_record(inode, &it).encode_to_vec().into())).into_iter())
            }
            Part::Name => Box::new(self.dentries.range(Included(&probe), Unbounded).map_while(move |(key, it)| {
                let entry =
                    DirectoryEntry { inode: it.inode.0, kind: it.kind.into(), cookie: it.cookie, ..Default::default() };
                Some((name(key)?, entry.encode_to_vec().into()))
            })),
            Part::Cookie => {
                let all = self.cookies.range(Included(&(inode, number(0))), Included(&(inode, u64::MAX)));
                Box::new(all.map(move |((_, cookie), key)| (copy(&cookie.to_be_bytes()), copy(key.name()))))
            }
            Part::Xattr => Box::new(
                self.xattrs.range(Included(&probe), Unbounded).map_while(move |(key, value)| Some((name(key)?, value))),
            ),
            Part::Lent => Box::new(std::iter::empty()),
            Part::Link => {
                let links = self.ancestry.links(inode, (InodeId(number(0)), number(1)));
                Box::new(links.map(move |link| (copy(&Item::link_key(link)), Bytes::new())))
            }
        }
    }

    pub(crate) fn live_value(self, item: &Item) -> Option<Bytes> {
        self.live_items(item).next().and_then(|(key, value)| (key == item.key).then_some(value))
    }

    pub(super) fn value_at(self, id: u64, item: &Item) -> Option<Bytes> {
        self.versions.saved(item, id).unwrap_or_else(|| self.live_value(item))
    }

    /// Saved items from this key on, including all that are saved under snapshot `id` or a later one.
    ///
    /// A directory may have lost any number of entries before the snapshot. Once passing their cookies has cost as much as searching
    /// each later snapshot would, the rest comes from those.
    fn saved_items_for(self, id: u64, from: Item) -> impl Iterator<Item = Item> {
        let (versions, snapshots) = (self.versions, self.snapshots);
        let later_count = self.governance.last_snapshot.saturating_sub(id).min(snapshots.records_count());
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
        let (mut live, mut saved) = (self.live_items(&from).peekable(), self.saved_items_for(id, from).peekable());
        std::iter::from_fn(move || {
            let Some(item) = saved.next_if(|item| live.peek().is_none_or(|(key, _)| item.key <= *key)) else {
                return live.next().map(|(key, value)| (key, Some(value)));
            };
            let current = live.next_if(|(key, _)| *key == item.key).map(|(_, value)| value);
            Some((item.key.clone(), self.versions.saved(&item, id).unwrap_or(current)))
        })
    }

    /// The latest snapshot up to `id` that may show the file: its directory is above a name that the file has, or has had.
    pub(crate) fn keeper(self, inode: InodeId, id: u64) -> Option<u64> {
        let (mut above, mut next) = (BTreeSet::new(), vec![inode]);
        while let Some(below) = next.pop() {
            let first_from = |parent: u64| {
                let link = self.versions.saved_items(Item::new(below, Part::Link, &parent.to_be_bytes())).next()?;
                Some(InodeId(Item::number(&link.key, 0)))
            };
            let former = std::iter::successors(first_from(0), |parent| first_from(parent.0.checked_add(1)?));
            next.extend(self.ancestry.parents_of(below).chain(former).filter(|parent| above.insert(*parent)));
        }
        let latest_until = |id| {
            let latest = above.iter().filter_map(|directory| self.snapshots.latest_of(*directory, id)).max()?;
            self.snapshots.latest_with(inode, latest)
        };
        let (item, mut id) = (Item::new(inode, Part::Inode, &[]), latest_until(id)?);
        // A file without a name had none in any snapshot since its previous saved value.
        while self.value_at(id, &item).is_none() {
            id = latest_until(self.versions.saved_before(&item, id)?)?;
        }
        Some(id)
    }
}
