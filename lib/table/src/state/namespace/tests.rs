//! Access for the tests of the table.

use super::*;

/// For tests that damage the state.
pub(crate) struct Raw<'a> {
    pub(crate) next_inode: &'a mut u64,
    pub(crate) mapped_pages: &'a mut u64,
    pub(crate) inodes: &'a mut PackedTree<InodeId, Inode>,
    pub(crate) dentries: &'a mut PackedTree<NameKey, Dentry>,
    pub(crate) cookies: &'a mut PackedTree<Link, NameKey>,
    pub(crate) xattrs: &'a mut PackedTree<NameKey, Bytes>,
    pub(crate) orphans: &'a mut PackedTree<InodeId, ()>,
}

impl Namespace {
    pub(crate) fn raw(&mut self) -> Raw<'_> {
        // A new field that the replicas share belongs in `Table::digest`.
        let Self {
            next_inode,
            mapped_pages,
            inodes,
            dentries,
            cookies,
            xattrs,
            orphans,
            uncharged_pages: _,
            ancestry: _,
        } = self;
        Raw { next_inode: &mut next_inode.0, mapped_pages, inodes, dentries, cookies, xattrs, orphans }
    }

    /// Adds a link to the index alone.
    pub(crate) fn add_stray_link(&mut self, inode: InodeId, link: Link) {
        self.ancestry.add_link(inode, link);
    }
}
