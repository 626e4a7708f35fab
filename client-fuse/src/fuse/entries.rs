//! The entries and attributes that the kernel gets, and for how long it may cache them.

use super::Adapter;
use super::convert::{self, errno};
use holdfast_client::{Attributes, NodeKind};
use holdfast_common::mode::SUID_SGID;
use holdfast_common::{InodeFlags, InodeId};
use holdfast_fuse::answer::{self, Entry};
use holdfast_fuse::{Call, Errno, NodeId, Result};

impl Adapter {
    pub(super) fn shown(&self, attributes: &Attributes) -> answer::Attributes {
        let inode = InodeId(attributes.inode.0 & crate::snapshot::shown_bits(self.root));
        convert::attributes(&Attributes { inode, atime_ns: self.access_times.of(attributes), ..*attributes })
    }

    pub(super) fn entry(&self, attributes: &Attributes) -> Entry {
        // A restored table gives numbers again, of which NFS clients may still have handles. The kernel keeps 32 bits.
        let generation = attributes.btime_ns.cast_unsigned() & u64::from(u32::MAX);
        let (node, generation) =
            (self.caches.node(attributes.inode), if attributes.inode == self.root { 0 } else { generation });
        Entry { node, generation, attributes: self.shown(attributes), ..Entry::default() }
    }

    /// An entry with attributes that the kernel may keep. Not for the answer to a change: the kernel takes that one even behind a recall.
    pub(super) fn lend(&self, inode: InodeId) -> Option<Entry> {
        let (attributes, validity) =
            self.resizing.unless_under_way(inode, || self.file_system.lend_attributes(inode))?;
        if !self.caches.pages.admits_size(self.caches.node(inode), attributes.size_bytes) {
            return None;
        }
        let mut entry = self.entry(&attributes);
        // A write takes these bits away, and the kernel does not notice.
        let is_privileged = attributes.kind == NodeKind::File && attributes.mode & SUID_SGID != 0;
        let has_acl = attributes.flags.intersects(InodeFlags::ACCESS_ACL | InodeFlags::DEFAULT_ACL);
        if !is_privileged && !has_acl && !self.with_acl.lock().contains(&inode) {
            entry.attributes.validity = validity;
        }
        Some(entry)
    }

    /// The entry for attributes that were just fetched, as soon as the kernel may learn their size.
    pub(super) async fn show(&self, found: &Attributes) -> Entry {
        if let Some(lent) = self.lend(found.inode) {
            return lent;
        }
        self.caches.pages.await_size(self.caches.node(found.inode), found.size_bytes).await;
        self.entry(found)
    }

    /// The entry, valid for as long as its name is lent.
    pub(super) fn named(&self, call: &Call, name: &[u8], entry: Entry) -> Entry {
        let inode = (entry.node != NodeId(0)).then(|| self.inode(entry.node));
        self.count(call.node(), name, &entry);
        Entry { validity: self.file_system.lend_name(self.inode(call.node()), name, inode), ..entry }
    }

    /// Notes an entry that the kernel is about to get. An empty name stands for none.
    pub(super) fn count(&self, parent: NodeId, name: &[u8], entry: &Entry) {
        let (node, mut nodes) = (Some(entry.node).filter(|node| node.0 != 0), self.caches.nodes.lock());
        node.into_iter().for_each(|node| nodes.look_up(node, &entry.attributes));
        if !name.is_empty() {
            nodes.bind(parent, name, node);
        }
    }

    /// "." and "..", by which the kernel finds the inode of a file handle and its place. It has the inodes of open files itself.
    pub(super) async fn find_exported(&self, inode: InodeId, name: &[u8]) -> Result<Attributes> {
        let found = match name {
            b".." if inode != self.root => self.file_system.lookup(inode, name).await,
            _ => self.file_system.get_attributes(inode).await,
        };
        let found = found.map_err(errno)?;
        // The root above a mounted subdirectory has no number that the kernel could be told.
        let is_outside = found.inode == InodeId::ROOT && self.root != InodeId::ROOT;
        if found.nlink == 0 || is_outside { Err(Errno::ESTALE) } else { Ok(found) }
    }
}
