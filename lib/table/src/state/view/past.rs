//! Reads inodes and names by tagged numbers: those in a snapshot, and the `.snapshots` directories.

use super::View;
use crate::records::{Body, Dentry, Inode, Item, NameKey, NameProbe, Part, inode_of, root_directory};
use bytes::Bytes;
use holdfast_common::limits::FIRST_COOKIE;
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::Wire as _;
use holdfast_proto::meta::{DirectoryEntry, Kind};
use holdfast_proto::snapshot::InodeRecord;
use holdfast_proto::snapshots::{INDEX_TAG, live, tag_of, tagged};
use holdfast_proto::volume::Snapshot;

fn dentry_of(directory: InodeId, value: Bytes) -> Option<Dentry> {
    let entry = DirectoryEntry::decode_shared(&value).ok()?;
    Some(Dentry { inode: tagged(tag_of(directory), InodeId(entry.inode)), kind: entry.kind(), cookie: entry.cookie })
}

fn index_dentry(index: InodeId, snapshot: &Snapshot) -> Dentry {
    Dentry {
        inode: tagged(snapshot.id, index),
        kind: Kind::Directory,
        cookie: snapshot.id.saturating_add(FIRST_COOKIE),
    }
}

impl<'a> View<'a> {
    /// The id of the snapshot of a tagged inode, unless the inode is newer than that.
    fn snapshot_with(self, inode: InodeId) -> Option<u64> {
        self.snapshots
            .snapshot_of(inode)
            .filter(|snapshot| live(inode).0 < snapshot.next_inode)
            .map(|snapshot| snapshot.id)
    }

    pub(crate) fn value(self, inode: InodeId, part: Part, key: &[u8]) -> Option<Bytes> {
        self.value_at(self.snapshot_with(inode)?, &Item::new(live(inode), part, key))
    }

    pub(crate) fn items(
        self,
        inode: InodeId,
        part: Part,
        from: &[u8],
    ) -> Box<dyn Iterator<Item = (Bytes, Option<Bytes>)> + 'a> {
        match self.snapshot_with(inode) {
            Some(id) => Box::new(self.items_at(id, Item::new(live(inode), part, from))),
            None => Box::new(std::iter::empty()),
        }
    }

    pub(super) fn past_inode(self, id: InodeId) -> Option<Inode> {
        if tag_of(id) == INDEX_TAG {
            return self.index_inode(live(id));
        }
        let item = Item::new(live(id), Part::Inode, &[]);
        let mut inode = match self.snapshots.versions().saved(&item, self.snapshot_with(id)?) {
            Some(saved) => inode_of(&InodeRecord::decode_shared(&saved?).ok()?).ok()?.1,
            None => self.namespace.inodes().get(&item.inode).filter(|it| it.nlink > 0)?,
        };
        // Changes of these two are not saved.
        inode.atime_ns = inode.mtime_ns;
        inode.flags -= InodeFlags::SNAPSHOTS;
        if let Body::Directory { parent, .. } = &mut inode.body {
            *parent = if self.snapshots.snapshot_of(id)?.root() == id {
                tagged(INDEX_TAG, id)
            } else {
                tagged(tag_of(id), *parent)
            };
        }
        Some(inode)
    }

    /// Its link count of 1 tells find(1) that subdirectories are not counted.
    fn index_inode(self, parent: InodeId) -> Option<Inode> {
        let inherits = |it: &Inode| it.is_directory() && self.entrance(parent).listed_from(0).next().is_some();
        let Inode { uid, gid, btime_ns, .. } = self
            .namespace
            .inodes()
            .get(&parent)
            .filter(|it| it.flags.contains(InodeFlags::SNAPSHOTS) || inherits(it))?;
        let changed_ns = self.volume.snapshots_changed_ns;
        let body = Body::Directory { parent, next_cookie: self.volume.last_snapshot.saturating_add(FIRST_COOKIE + 1) };
        Some(Inode {
            mode: 0o555,
            nlink: 1,
            uid,
            gid,
            btime_ns,
            data_version: changed_ns.cast_unsigned(),
            body,
            ..root_directory(changed_ns)
        })
    }

    pub(super) fn past_dentry(self, directory: InodeId, name: &[u8]) -> Option<Dentry> {
        match tag_of(directory) {
            INDEX_TAG => self.entrance(live(directory)).named(name).map(|it| index_dentry(directory, it)),
            _ => dentry_of(directory, self.value(directory, Part::Name, name)?),
        }
    }

    /// Entries in the order of their names. Names that the snapshot lacks have `Kind::Unknown`, so that a page can end among them.
    pub(crate) fn names(self, directory: InodeId, from: &[u8]) -> impl Iterator<Item = (NameKey, Dentry)> + use<'a> {
        let entry = move |(name, value): (Bytes, Option<Bytes>)| {
            let absent = Dentry { inode: InodeId(0), kind: Kind::Unknown, cookie: 0 };
            let dentry = value.and_then(|value| dentry_of(directory, value)).unwrap_or(absent);
            Some((NameProbe::new(directory, &name).ok()?.to_key(), dentry))
        };
        self.items(directory, Part::Name, from).filter_map(entry)
    }

    /// The names with cookies between these two, in their order.
    pub(crate) fn listing(self, directory: InodeId, after: u64, before: u64) -> Box<dyn Iterator<Item = Bytes> + 'a> {
        if tag_of(directory) == INDEX_TAG {
            let first = after.saturating_sub(FIRST_COOKIE - 1);
            let later = self.entrance(live(directory)).listed_from(first);
            return Box::new(later.map(|it| it.name.clone().into()));
        }
        let later = self.items(directory, Part::Cookie, &after.saturating_add(1).to_be_bytes());
        Box::new(later.take_while(move |(cookie, _)| Item::number(cookie, 0) < before).filter_map(|(_, name)| name))
    }
}
