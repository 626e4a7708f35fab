//! Reads inodes, names and attributes, live or in a snapshot.

mod acl;
mod diff;
mod entrances;
mod objects;
mod past;
mod paths;
mod values;

pub(crate) use paths::{PATH_BYTES_MAX, absolute, is_upload};

use super::namespace::Namespace;
use super::snapshots::Snapshots;
use super::volume::Volume;
use crate::Denial;
use crate::records::{Body, Dentry, Inode, NameKey, NameProbe, Part};
use bytes::Bytes;
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::meta::{Attr, Code, CreateNode, DirectoryEntry, Kind};
use holdfast_proto::snapshots::{DIRECTORY_NAME, INDEX_TAG, live, tag_of, tagged};
use holdfast_proto::volume::{TrashEntry, Trashed};
use std::ops::Bound;

/// The owners that a read of files needs. A tagged inode number is read from its snapshot: saved values over the live namespace.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) namespace: &'a Namespace,
    pub(crate) snapshots: &'a Snapshots,
    pub(crate) volume: &'a Volume,
}

impl<'a> View<'a> {
    /// The ctime for a change that keeps the data version. Mounts ignore attributes whose ctime is lower at the same version.
    pub(crate) fn change_time(self, id: InodeId, now_ns: i64) -> i64 {
        self.volume.time_after(now_ns, || self.namespace.inodes().get(&id).map(|inode| inode.ctime_ns))
    }

    /// The directory of the shown snapshot that this request recreates, if an undone round had removed it.
    pub(crate) fn former_directory(self, op: &CreateNode) -> Option<InodeId> {
        let replica = self.volume.replica().filter(|it| it.is_restoring && op.kind() == Kind::Directory)?;
        let parent = self.live_directory(op.parent).ok().filter(|it| self.dentry(*it, &op.name).is_none())?;
        let former =
            self.dentry(tagged(replica.shown, parent), &op.name).filter(|it| it.kind == Kind::Directory)?.inode;
        (self.namespace.orphans().contains(&live(former)) || !self.namespace.inodes().contains(&live(former)))
            .then_some(former)
    }

    /// An inode that a request names. It may be in a snapshot; the guards keep changes away from those.
    pub(crate) fn inode(self, id: InodeId) -> Result<Inode, Code> {
        if tag_of(id) == 0 { self.namespace.inodes().get(&id) } else { self.past_inode(id) }.ok_or(Code::Stale)
    }

    /// A directory that a request names.
    pub(crate) fn directory(self, id: InodeId) -> Result<Inode, Code> {
        let inode = self.inode(id)?;
        if inode.is_directory() { Ok(inode) } else { Err(Code::NotDirectory) }
    }

    /// Of a live directory, or of one in a snapshot.
    pub(crate) fn dentry(self, parent: InodeId, name: &[u8]) -> Option<Dentry> {
        if tag_of(parent) == 0 {
            self.namespace.dentries().get(&NameProbe::new(parent, name).ok()?)
        } else {
            self.past_dentry(parent, name)
        }
    }

    pub(crate) fn is_empty_directory(self, directory: InodeId) -> bool {
        if tag_of(directory) != 0 {
            return self.read_directory(directory, 0, 1, false).is_ok_and(|page| page.entries.is_empty());
        }
        let from = (directory, 0);
        self.namespace
            .cookies()
            .range(Bound::Included(&from), Bound::Unbounded)
            .next()
            .is_none_or(|((parent, _), _)| parent != directory)
    }

    pub(crate) fn is_removable(self, directory: InodeId) -> bool {
        self.is_empty_directory(directory)
            && self.inode(directory).is_ok_and(|it| !it.flags.contains(InodeFlags::SNAPSHOTS))
    }

    /// A directory that has a name, and is not in a snapshot.
    pub(crate) fn live_directory(self, inode: u64) -> Result<InodeId, Denial> {
        let id = InodeId(inode);
        Denial::unless(tag_of(id) == 0, Code::Invalid, "the directory is in a snapshot")?;
        if self.directory(id)?.nlink > 0 { Ok(id) } else { Err(Code::Stale.into()) }
    }

    /// An object's record is not listed: `cp -a` would try to copy it.
    pub(crate) fn listed_xattrs(self, id: InodeId) -> impl Iterator<Item = NameKey> {
        let past = (tag_of(id) != 0).then(|| self.items(id, Part::Xattr, &[])).into_iter().flatten();
        let past =
            past.filter_map(move |(name, value)| value.and(NameProbe::new(id, &name).ok())).map(|probe| probe.to_key());
        self.namespace
            .xattrs_of(id)
            .map(|(key, _)| key)
            .chain(past)
            .filter(|key| key.name() != holdfast_proto::RECORD_XATTR)
    }

    pub(crate) fn trash_entry(self, trashed: Trashed) -> Option<TrashEntry> {
        let inode = self.namespace.inodes().get(&InodeId(trashed.inode))?;
        Some(TrashEntry {
            trashed: Some(trashed),
            is_directory: inode.is_directory(),
            uid: inode.uid,
            size_bytes: inode.size_bytes,
        })
    }

    pub(crate) fn get_attr(self, inode: InodeId) -> Result<Attr, Code> {
        Ok(self.inode(inode)?.attr(inode))
    }

    pub(crate) fn lookup(self, parent: InodeId, name: &[u8]) -> Result<Attr, Code> {
        NameProbe::new(parent, name)?;
        let directory = self.directory(parent)?;
        match (name, &directory.body) {
            (b".", _) => Ok(directory.attr(parent)),
            (b"..", Body::Directory { parent, .. }) => self.get_attr(*parent),
            _ => match self.dentry(parent, name) {
                Some(dentry) => self.get_attr(dentry.inode),
                None if name == DIRECTORY_NAME && directory.flags.contains(InodeFlags::SNAPSHOTS) => {
                    self.get_attr(tagged(INDEX_TAG, parent))
                }
                None => Err(Code::NotFound),
            },
        }
    }

    pub(crate) fn read_directory(
        self,
        directory: InodeId,
        after_cookie: u64,
        max_entries: usize,
        with_attributes: bool,
    ) -> Result<DirectoryPage, Code> {
        let Body::Directory { next_cookie, .. } = self.inode(directory)?.body else { return Err(Code::NotDirectory) };
        let max_entries = max_entries.clamp(1, READ_DIRECTORY_ENTRIES_MAX);
        let from = (directory, after_cookie);
        let mut page = DirectoryPage { next_cookie, ..DirectoryPage::default() };
        let mut bytes = 0;
        let live = self.namespace.cookies().range(Bound::Excluded(&from), Bound::Unbounded);
        let live =
            live.map_while(|((parent, _), key)| (parent == directory).then(|| Bytes::copy_from_slice(key.name())));
        let past = (tag_of(directory) != 0).then(|| self.listing(directory, after_cookie, next_cookie));
        for name in live.chain(past.into_iter().flatten()) {
            if page.entries.len() >= max_entries || bytes >= READ_DIRECTORY_BYTES_MAX {
                return Ok(page);
            }
            let dentry = self.dentry(directory, &name).ok_or(Code::TableStopped)?;
            let attr = if with_attributes { Some(self.get_attr(dentry.inode)?) } else { None };
            bytes += name.len() + if with_attributes { ENTRY_BYTES } else { BARE_ENTRY_BYTES };
            page.entries.push(DirectoryEntry {
                name,
                inode: dentry.inode.0,
                kind: dentry.kind.into(),
                cookie: dentry.cookie,
                attr,
            });
        }
        page.end = true;
        Ok(page)
    }

    pub(crate) fn get_xattr(self, inode: InodeId, name: &[u8]) -> Result<Bytes, Code> {
        let probe = NameProbe::new(inode, name)?;
        self.inode(inode)?;
        self.namespace.xattrs().get(&probe).or_else(|| self.value(inode, Part::Xattr, name)).ok_or(Code::NoData)
    }

    pub(crate) fn entry(self, parent: InodeId, name: &Bytes) -> DirectoryEntry {
        let absent = DirectoryEntry { name: name.clone(), ..DirectoryEntry::default() };
        match self.dentry(parent, name) {
            Some(dentry) => {
                DirectoryEntry { inode: dentry.inode.0, kind: dentry.kind.into(), cookie: dentry.cookie, ..absent }
            }
            None => absent,
        }
    }
}

/// Most entries of one page of a directory, and about how many bytes of them.
const READ_DIRECTORY_ENTRIES_MAX: usize = 4096;
const READ_DIRECTORY_BYTES_MAX: usize = 256 << 10;
/// About what an entry and its attributes take besides the name.
const ENTRY_BYTES: usize = 160;
/// Upper bound on the encoding of an entry without attributes, besides the name.
const BARE_ENTRY_BYTES: usize = 32;

/// Entries of a directory in cookie order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DirectoryPage {
    /// In the order in which the names were made.
    pub entries: Vec<DirectoryEntry>,
    /// True if nothing follows.
    pub end: bool,
    /// Cookie of the next name that is made.
    pub next_cookie: u64,
}
