//! Copies of whole files that share their chunks. A file with more extents than an entry may handle is copied in steps.

use super::KEPT_MAX;
use crate::queries::bucket::Store;
use crate::records::{Inode, Link, NameProbe};
use crate::{Outcome, Table};
use holdfast_common::{AclKind, InodeFlags, InodeId};
use holdfast_proto::bucket::fingerprint;
use holdfast_proto::meta::{Code, CreateNode, Kind};

/// Unfinished copies look like the parts of an ended upload, so gateways remove those that were abandoned.
const PARTS: &str = "parts";
/// The name of the copy in its directory. Its size says how far it has come.
const STAGED: &[u8] = b"copy";

impl Table {
    /// It differs for each content of each file.
    fn staging_name(&self, id: InodeId) -> Outcome<String> {
        Ok(format!("copy-{}", fingerprint(&self.view().get_attr(id)?)))
    }

    /// Whether the entry has room for a copy of this file. If so, that is charged.
    pub(super) fn charge_copy(&mut self, id: InodeId) -> bool {
        let left = self.pieces_budget().saturating_sub(self.scratch.copied_count);
        let count = self.extents.live(id, 0, u64::MAX).take(left + 1).count();
        let fits = count <= left && self.chunks.inline_room_bytes() > 0;
        self.scratch.copied_count += if fits { count } else { left };
        fits
    }

    /// Advances the copy of a large file, and answers `UNAVAILABLE` while it is unfinished.
    pub(super) fn stage_copy(&mut self, store: Store, id: InodeId, now_ns: i64) -> Outcome<()> {
        // Inline data is duplicated, so the leader must spill some first.
        if self.chunks.inline_room_bytes() == 0 {
            return Err(Code::Unavailable.into());
        }
        if self.extents.live(id, 0, u64::MAX).nth(self.pieces_budget()).is_none() {
            return Ok(());
        }
        let directory = self.provide(store, &format!("{PARTS}/{}", self.staging_name(id)?), now_ns)?;
        let copy = match self.view().dentry(directory, STAGED) {
            Some(dentry) => dentry.inode,
            None => {
                let copy = self.new_copy(store, id, now_ns)?;
                self.give_name(copy, directory, STAGED, now_ns).map(|()| copy)?
            }
        };
        if self.extend_copy(id, copy, self.pieces_budget())? { Ok(()) } else { Err(Code::Unavailable.into()) }
    }

    /// A complete copy with the file's attributes. The caller must give it a name and a record.
    pub(super) fn take_copy(&mut self, store: Store, id: InodeId, now_ns: i64) -> Outcome<InodeId> {
        let name = self.staging_name(id)?;
        let place = self.descend(store.directory, PARTS).and_then(|it| Some((it, self.descend(it, &name)?)));
        let copy = match place.filter(|(_, directory)| self.view().dentry(*directory, STAGED).is_some()) {
            Some((parts, directory)) => {
                let copy = self.take_name(directory, STAGED, now_ns)?;
                self.take_name(parts, name.as_bytes(), now_ns)?;
                self.drop_link(directory, parts, now_ns)?;
                self.known_mut(copy)?.nlink = 0;
                copy
            }
            None => self.new_copy(store, id, now_ns)?,
        };
        self.extend_copy(id, copy, usize::MAX - 1)?;
        self.namespace.take_xattr(&mut self.snapshots, copy, AclKind::Access.xattr());
        for key in Vec::from_iter(self.view().listed_xattrs(id)) {
            let value = self.get_xattr(id, key.name())?;
            self.namespace.put_xattr(&mut self.snapshots, NameProbe::new(copy, key.name())?.to_key(), value);
        }
        let Inode { mode, uid, gid, flags, atime_ns, mtime_ns, .. } = self.namespace.known(id)?;
        let mut inode = self.known_mut(copy)?;
        (inode.mode, inode.uid, inode.gid, inode.atime_ns, inode.mtime_ns) = (mode, uid, gid, atime_ns, mtime_ns);
        (inode.flags, inode.ctime_ns) = (flags & (InodeFlags::ACCESS_ACL | InodeFlags::STORAGE), now_ns);
        drop(inode);
        let narrowed = mode & !self.unreachable_bits(store, id, gid);
        if narrowed != mode {
            self.set_mode(copy, narrowed)?;
        }
        Ok(copy)
    }

    /// The permissions of a file that its directories withhold. A version loses them, because it may return without those directories.
    fn unreachable_bits(&self, store: Store, id: InodeId, gid: u32) -> u32 {
        let ancestry = self.namespace.ancestry();
        let parents = ancestry.links(id, Link::default()).take(KEPT_MAX).map(|link| link.0);
        let above = parents.filter(|it| !ancestry.is_within(*it, store.directory)).flat_map(|it| ancestry.upward(it));
        let withheld = |directory: Inode| match directory.mode & 0o011 {
            0o011 => 0,
            0o010 if directory.gid == gid => 0o007,
            _ => 0o077,
        };
        above
            .filter(|it| *it != InodeId::ROOT)
            .filter_map(|it| self.view().inode(it).ok())
            .fold(0, |bits, it| bits | withheld(it))
    }

    /// An empty file without links. It has the storage settings from the start, so that no shared chunk is converted.
    fn new_copy(&mut self, store: Store, id: InodeId, now_ns: i64) -> Outcome<InodeId> {
        let Inode { uid, gid, flags, .. } = self.namespace.known(id)?;
        let op = CreateNode { parent: store.directory.0, kind: Kind::File.into(), uid, gid, ..CreateNode::default() };
        let copy = self.add_inode(&op, None, now_ns)?;
        let mut inode = self.known_mut(copy)?;
        (inode.nlink, inode.flags) = (0, (inode.flags - InodeFlags::STORAGE) | (flags & InodeFlags::STORAGE));
        Ok(copy)
    }

    /// Adds at most this many extents at the end of a copy. True if it is complete.
    fn extend_copy(&mut self, id: InodeId, copy: InodeId, max_count: usize) -> Outcome<bool> {
        let (start, end) = (self.namespace.known(copy)?.size_bytes, self.namespace.known(id)?.size_bytes);
        if start >= end {
            return Ok(true);
        }
        let (runs, reached) = self.visible_runs(id, (start, end), max_count, usize::MAX);
        let runs = runs.into_iter().map(|(offset, run)| run.part(offset, start, end)).collect::<Result<_, _>>()?;
        self.share_runs(id, copy, runs)?;
        let mut inode = self.known_mut(copy)?;
        (inode.size_bytes, inode.data_version) = (reached, inode.data_version + 1);
        Ok(reached == end)
    }
}
