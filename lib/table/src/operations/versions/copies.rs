//! Copies of whole files that share their chunks. A file with more extents than an entry may handle is copied in steps.

use crate::queries::bucket::Store;
use crate::records::{Inode, NameProbe};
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
        if self.advance_copy(store, id, self.pieces_budget(), now_ns)? { Ok(()) } else { Err(Code::Unavailable.into()) }
    }

    /// Charges the entry for what the copies of these files lack. If that is too much, it advances them, and answers `UNAVAILABLE`.
    pub(super) fn stage_copies(&mut self, store: Store, files: &[InodeId], now_ns: i64) -> Outcome<()> {
        let (mut steps, mut left) = (Vec::new(), self.pieces_budget());
        for &id in files {
            let count = self.missing_count(store, id, left + 1)?;
            steps.push((id, count.min(left)));
            if count > left {
                for (id, count) in steps.into_iter().filter(|(_, count)| *count > 0) {
                    self.advance_copy(store, id, count, now_ns)?;
                }
                return Err(Code::Unavailable.into());
            }
            left -= count;
        }
        self.scratch.copied_count += self.pieces_budget() - left;
        Ok(())
    }

    /// The extents that the copy of a file does not have yet, up to a limit.
    fn missing_count(&self, store: Store, id: InodeId, max_count: usize) -> Outcome<usize> {
        let directory = self.descend(store.directory, &format!("{PARTS}/{}", self.staging_name(id)?));
        let copy = directory.and_then(|it| self.view().inode(self.view().dentry(it, STAGED)?.inode).ok());
        let (start, end) = (copy.map_or(0, |it| it.size_bytes), self.namespace.known(id)?.size_bytes);
        Ok(if start < end { self.extents.live(id, start, end).take(max_count).count() } else { 0 })
    }

    /// Adds at most this many extents to the copy in `.s3/parts`. True if it is complete.
    fn advance_copy(&mut self, store: Store, id: InodeId, max_count: usize, now_ns: i64) -> Outcome<bool> {
        let directory = self.provide(store, &format!("{PARTS}/{}", self.staging_name(id)?), now_ns)?;
        let copy = match self.view().dentry(directory, STAGED) {
            Some(dentry) => dentry.inode,
            None => {
                let copy = self.new_copy(store, id, now_ns)?;
                self.give_name(copy, directory, STAGED, now_ns).map(|()| copy)?
            }
        };
        self.extend_copy(id, copy, max_count)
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
        let Inode { mode, uid, gid, flags, atime_ns, mtime_ns, stamps, .. } = self.namespace.known(id)?;
        let mut inode = self.known_mut(copy)?;
        inode.stamps = stamps;
        (inode.mode, inode.uid, inode.gid, inode.atime_ns, inode.mtime_ns) = (mode, uid, gid, atime_ns, mtime_ns);
        (inode.flags, inode.ctime_ns) = (flags & (InodeFlags::ACCESS_ACL | InodeFlags::STORAGE), now_ns);
        drop(inode);
        self.narrow(copy, self.withheld_from_names(store.directory, id)?)?;
        Ok(copy)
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
