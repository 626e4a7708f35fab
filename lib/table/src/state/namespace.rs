//! Inodes, their names and their extended attributes.

mod ancestry;
#[cfg(test)]
mod tests;

pub(crate) use ancestry::Ancestry;

use super::snapshots::Snapshots;
use super::{Next, getters};
use crate::records::{Body, Dentry, Inode, Item, Link, NameKey, NameProbe, Part, inode_record};
use crate::tree::{PackedTree, Paged, Unpacked};
use crate::{Broken, RestoreError, broken};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::Wire as _;
use holdfast_proto::meta::DirectoryEntry;
use holdfast_proto::snapshot::{DentryRecord, Header, XattrRecord};
use std::ops::Bound;
use std::ops::Bound::{Included, Unbounded};

/// Methods that take the [`Snapshots`] save there what they change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Namespace {
    next_inode: Next<{ InodeId::ROOT.0 + 1 }>,
    /// The sums over all inodes, and over the uncharged ones.
    mapped_pages: u64,
    uncharged_pages: u64,
    inodes: PackedTree<InodeId, Inode>,
    dentries: PackedTree<NameKey, Dentry>,
    /// (parent, cookie) to (parent, name): readdir in an order that no change disturbs.
    cookies: PackedTree<(InodeId, u64), NameKey>,
    xattrs: PackedTree<NameKey, Bytes>,
    /// Inodes without a name, until the leader knows that nobody has them open.
    orphans: PackedTree<InodeId, ()>,
    ancestry: Ancestry,
}

impl Namespace {
    getters!(inodes: PackedTree<InodeId, Inode>, dentries: PackedTree<NameKey, Dentry>, cookies: PackedTree<Link, NameKey>);
    getters!(xattrs: PackedTree<NameKey, Bytes>, orphans: PackedTree<InodeId, ()>, ancestry: Ancestry);

    /// For scopes and pins. Its links and orphans change only with the names.
    pub(crate) fn ancestry_mut(&mut self) -> &mut Ancestry {
        &mut self.ancestry
    }

    /// The mapped pages, and the uncharged ones among them.
    pub(crate) fn pages(&self) -> (u64, u64) {
        (self.mapped_pages, self.uncharged_pages)
    }

    pub(crate) fn next_inode(&self) -> InodeId {
        InodeId(self.next_inode.0)
    }

    /// Returns the first of `count` unused inode numbers.
    pub(crate) fn take_inodes(&mut self, count: u64) -> u64 {
        self.next_inode.0 += count;
        self.next_inode.0 - count
    }

    /// Saves nothing for snapshots. The pages and the uncharged flag change only by [`Self::change_charge`].
    pub(crate) fn inode_mut(&mut self, id: InodeId) -> Option<Unpacked<'_, Inode>> {
        self.inodes.get_mut(&id)
    }

    /// `None` if the mapped pages overflow.
    pub(crate) fn insert_inode(&mut self, id: InodeId, inode: Inode) -> Option<()> {
        self.mapped_pages = self.mapped_pages.checked_add(inode.mapped_pages)?;
        self.uncharged_pages += inode.uncharged_pages();
        if inode.nlink == 0 {
            self.orphans.insert(id, ());
        }
        self.inodes.insert(id, inode);
        Some(())
    }

    /// Removes an orphan that has no data left.
    pub(crate) fn remove_inode(&mut self, snapshots: &mut Snapshots, id: InodeId) {
        for (key, _) in Vec::from_iter(self.xattrs_of(id)) {
            self.take_xattr(snapshots, id, key.name());
        }
        self.clear_orphan(id);
        self.inodes.remove(&id);
        snapshots.removed(id, Part::Inode, &[]);
    }

    /// Changes the pages or flags of an inode, and keeps the sums of pages.
    pub(crate) fn change_charge(&mut self, id: InodeId, change: &dyn Fn(&mut Inode)) -> Result<(), Broken> {
        let mut inode = self.inodes.get_mut(&id).ok_or_else(|| missing_inode(id))?;
        let (mapped, uncharged) = (inode.mapped_pages, inode.uncharged_pages());
        change(&mut inode);
        let Some(others) = self.mapped_pages.checked_sub(mapped) else { return broken("mapped pages do not add up") };
        self.mapped_pages = others.saturating_add(inode.mapped_pages);
        self.uncharged_pages = self.uncharged_pages - uncharged + inode.uncharged_pages();
        Ok(())
    }

    /// An inode without a name is an orphan unless the trash has it.
    pub(crate) fn set_orphan(&mut self, id: InodeId, is_orphan: bool) {
        if is_orphan { self.orphans.insert(id, ()) } else { _ = self.orphans.remove(&id) }
    }

    /// For an inode that gets a name again, or is removed.
    pub(crate) fn clear_orphan(&mut self, id: InodeId) {
        self.orphans.remove(&id);
        self.ancestry.remove_orphan(id);
    }

    /// Must precede every change of an item.
    pub(crate) fn preserve(&self, snapshots: &mut Snapshots, inode: InodeId, part: Part, key: &[u8]) {
        snapshots.preserve(inode, part, key, |item| self.live_value(item));
    }

    fn preserve_name(&self, snapshots: &mut Snapshots, link: Link, name: &[u8], inode: InodeId) {
        self.preserve(snapshots, link.0, Part::Name, name);
        self.preserve(snapshots, link.0, Part::Cookie, &link.1.to_be_bytes());
        self.preserve(snapshots, inode, Part::Link, &Item::link_key(link));
    }

    pub(crate) fn add_name(&mut self, snapshots: &mut Snapshots, key: NameKey, dentry: Dentry) {
        self.preserve_name(snapshots, (key.inode(), dentry.cookie), key.name(), dentry.inode);
        self.insert_name(key, dentry);
    }

    fn insert_name(&mut self, key: NameKey, dentry: Dentry) {
        let link = (key.inode(), dentry.cookie);
        self.cookies.insert(link, key.clone());
        self.dentries.insert(key, dentry);
        self.ancestry.add_link(dentry.inode, link);
    }

    /// `dentry` is the one that the name has.
    pub(crate) fn remove_name(
        &mut self,
        snapshots: &mut Snapshots,
        parent: InodeId,
        probe: &NameProbe,
        dentry: Dentry,
    ) {
        let link = (parent, dentry.cookie);
        self.preserve_name(snapshots, link, probe.name(), dentry.inode);
        self.dentries.remove(probe);
        self.cookies.remove(&link);
        snapshots.removed(parent, Part::Name, probe.name());
        snapshots.removed(parent, Part::Cookie, &dentry.cookie.to_be_bytes());
        self.remove_link(snapshots, dentry.inode, link);
    }

    /// Points a name to another inode. It keeps its cookie.
    pub(crate) fn redirect(&mut self, snapshots: &mut Snapshots, key: NameKey, from: Dentry, to: Dentry) {
        let link = (key.inode(), from.cookie);
        for inode in [from.inode, to.inode] {
            self.preserve_name(snapshots, link, key.name(), inode);
        }
        self.remove_link(snapshots, from.inode, link);
        self.ancestry.add_link(to.inode, link);
        self.dentries.insert(key, Dentry { cookie: from.cookie, ..to });
    }

    fn remove_link(&mut self, snapshots: &mut Snapshots, inode: InodeId, link: Link) {
        self.ancestry.remove_link(inode, link);
        snapshots.removed(inode, Part::Link, &Item::link_key(link));
    }

    pub(crate) fn put_xattr(&mut self, snapshots: &mut Snapshots, key: NameKey, value: Bytes) {
        self.preserve(snapshots, key.inode(), Part::Xattr, key.name());
        self.xattrs.insert(key, value);
    }

    pub(crate) fn take_xattr(&mut self, snapshots: &mut Snapshots, id: InodeId, name: &[u8]) -> Option<Bytes> {
        let probe = NameProbe::new(id, name).ok().filter(|probe| self.xattrs.contains(probe))?;
        self.preserve(snapshots, id, Part::Xattr, name);
        snapshots.removed(id, Part::Xattr, name);
        self.xattrs.remove(&probe)
    }

    /// An inode that the table itself names.
    pub(crate) fn known(&self, id: InodeId) -> Result<Inode, Broken> {
        self.inodes.get(&id).ok_or_else(|| missing_inode(id))
    }

    pub(crate) fn bytes(&self) -> usize {
        let names = self.dentries.bytes() + self.cookies.bytes() + self.ancestry.bytes();
        self.inodes.bytes() + self.orphans.bytes() + self.xattrs.bytes() + names
    }

    /// The parts that a paged checkpoint stores before the extents, and after the chunks.
    pub(crate) fn paged(&mut self) -> ([&mut dyn Paged; 5], [&mut dyn Paged; 3]) {
        let Self { next_inode: _, mapped_pages, uncharged_pages, inodes, dentries, cookies, xattrs, orphans, ancestry } =
            self;
        ([mapped_pages, uncharged_pages, inodes, dentries, cookies], [xattrs, orphans, ancestry])
    }

    pub(crate) fn restore_header(&mut self, header: &Header) {
        self.next_inode.0 = header.next_inode;
    }

    /// Inodes come before dentries, so that the kind is known.
    pub(crate) fn restore_dentry(&mut self, record: &DentryRecord) -> Result<(), RestoreError> {
        let inode = InodeId(record.inode);
        let kind = self.inodes.get(&inode).ok_or(RestoreError::Malformed("a name of no inode"))?.kind;
        self.insert_name(stored_key(record.parent, &record.name)?, Dentry { inode, kind, cookie: record.cookie });
        Ok(())
    }

    pub(crate) fn restore_xattr(&mut self, record: &XattrRecord) -> Result<(), RestoreError> {
        stored_key(record.inode, &record.name).map(|key| self.xattrs.insert(key, Bytes::copy_from_slice(&record.value)))
    }

    /// The names of an inode's attributes, with the lengths of their values.
    pub(crate) fn xattrs_of(&self, id: InodeId) -> impl Iterator<Item = (NameKey, usize)> {
        let probe = NameProbe::before_names(id);
        self.xattrs
            .range(Bound::Excluded(&probe), Bound::Unbounded)
            .lengths()
            .take_while(move |(key, _)| key.inode() == id)
    }

    /// Whether `directory` is `ancestor` or below it.
    pub(crate) fn is_inside(&self, mut directory: InodeId, ancestor: InodeId) -> Result<bool, Broken> {
        for _ in 0..=self.inodes.len() {
            if directory == ancestor {
                return Ok(true);
            }
            match self.known(directory)?.body {
                // The root is its own parent. A removed directory is inside nothing.
                Body::Directory { parent, .. } if parent != directory && self.inodes.contains(&parent) => {
                    directory = parent;
                }
                Body::Directory { .. } => return Ok(false),
                Body::Plain | Body::Symlink(_) => return broken(format!("parent {directory} is not a directory")),
            }
        }
        broken(format!("the parents of directory {directory} form a ring"))
    }

    /// The live items of the same inode and part, from this key on.
    pub(super) fn live_items(&self, from: &Item) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + '_> {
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

    pub(crate) fn live_value(&self, item: &Item) -> Option<Bytes> {
        self.live_items(item).next().and_then(|(key, value)| (key == item.key).then_some(value))
    }
}

pub(crate) fn missing_inode(id: InodeId) -> Broken {
    Broken(format!("inode {id} is not there"))
}

fn stored_key(inode: u64, name: &[u8]) -> Result<NameKey, RestoreError> {
    let probe = NameProbe::new(InodeId(inode), name).map_err(|_| RestoreError::Malformed("a name that cannot be"))?;
    Ok(probe.to_key())
}
