//! Looks up paths, and adds and removes names in spite of chattr(1) flags. Paths are relative; the empty one is the top.

use crate::error::{Error, Result};
use bytes::Bytes;
use futures::FutureExt as _;
use holdfast_client::FileSystem;
use holdfast_common::{AclKind, InodeFlags, InodeId};
use holdfast_proto::meta::step::Change;
use holdfast_proto::meta::{
    Attr, Code, KeyEntry, Kind, Link, NameGuard, Protect, Rename, Resolve, StateGuard, Step, Transact, Unlink,
};
use holdfast_proto::snapshots::{INDEX_TAG, tag_of};
use holdfast_proto::volume::query::Subject;
use holdfast_spill::{Map, Store};
use holdfast_volume::{Pages, Rest, unless, walk};

/// So many of the largest records fit one answer.
const RESOLVED_MAX: usize = 8;

/// An inode's attributes and its S3 record.
#[derive(Clone, Debug)]
pub struct Inode {
    /// Its number, with the tag of its snapshot.
    pub id: InodeId,
    /// As the table has them.
    pub attr: Attr,
    /// With whether the content has changed since it was set.
    pub record: Option<(Bytes, bool)>,
    /// The part of its data that is in object stores.
    pub store_bytes: u64,
}

impl From<KeyEntry> for Inode {
    fn from(KeyEntry { attr, record, is_modified, in_store, .. }: KeyEntry) -> Self {
        let attr = attr.unwrap_or_default();
        let has_record = !record.is_empty() || (attr.kind() == Kind::File && !is_modified);
        let (record, store_bytes) = (has_record.then_some((record, is_modified)), in_store.map_or(0, |it| it.bytes));
        Self { id: InodeId(attr.inode), attr, record, store_bytes }
    }
}

impl Inode {
    /// Whether it is a directory.
    pub fn is_directory(&self) -> bool {
        self.attr.kind() == Kind::Directory
    }

    /// Its chattr(1) flags.
    pub fn protection(&self) -> InodeFlags {
        InodeFlags::from_bits_retain(self.attr.flags) & InodeFlags::PROTECTION
    }
}

/// Either part may be empty.
pub fn join(directory: &[u8], name: &[u8]) -> Bytes {
    [directory, if directory.is_empty() || name.is_empty() { b"" } else { b"/" }, name].concat().into()
}

/// The directory and the name.
pub fn split(path: &Bytes) -> (Bytes, Bytes) {
    let slash = path.iter().rposition(|byte| *byte == b'/');
    (path.slice(..slash.unwrap_or(0)), path.slice(slash.map_or(0, |at| at + 1)..))
}

/// The inodes along a path.
pub struct Trail {
    /// From the top to the parent.
    pub above: Vec<InodeId>,
    /// `None` if the last name does not exist.
    pub last: Option<Inode>,
}

/// `None` if the parent does not exist. It takes no leases, and so never lists a directory.
pub async fn trail(fs: &FileSystem, top: InodeId, path: &[u8]) -> Result<Option<Trail>> {
    let names: Vec<_> =
        path.split(|byte| *byte == b'/').filter(|it| !it.is_empty()).map(Bytes::copy_from_slice).collect();
    let (mut above, mut inode) = (Vec::new(), top);
    loop {
        let end = names.len().min(above.len() + RESOLVED_MAX);
        let page = fs
            .resolve(Resolve { inode: inode.0, names: names[above.len()..end].to_vec(), ..Resolve::default() })
            .await?;
        let mut found: Vec<_> =
            page.entries.into_iter().map(Inode::from).take_while(|it| tag_of(it.id) != INDEX_TAG).collect();
        let last = found.pop().ok_or(Error::SnapshotIndex)?;
        above.extend(found.iter().map(|it| it.id));
        if above.len() >= names.len() {
            return Ok(Some(Trail { above, last: Some(last) }));
        }
        if above.len() < end {
            above.push(last.id);
            return Ok((above.len() == names.len()).then_some(Trail { above, last: None }));
        }
        inode = last.id;
    }
}

/// The inode at a path, if it exists. Symbolic links are not followed.
pub async fn find(fs: &FileSystem, top: InodeId, path: &[u8]) -> Result<Option<Inode>> {
    Ok(trail(fs, top, path).await?.and_then(|trail| trail.last))
}

pub(crate) async fn require(fs: &FileSystem, top: InodeId, path: &[u8]) -> Result<Inode> {
    find(fs, top, path).await?.ok_or(Error::Interfered)
}

/// Reads an inode from the table, never from the cache.
pub async fn stat(fs: &FileSystem, inode: InodeId) -> Result<Inode> {
    require(fs, inode, b"").await
}

/// An inode that this session has just created, and given no record. Its lease usually answers.
pub async fn stat_new(fs: &FileSystem, inode: InodeId) -> Result<Inode> {
    Ok(Inode { id: inode, attr: fs.raw_attributes(inode).await?, record: None, store_bytes: 0 })
}

/// From the volume's root, or from the directory of the inode's snapshot.
pub async fn paths_of(fs: &FileSystem, inode: InodeId) -> Result<Vec<Bytes>> {
    Ok(fs.query_all(Subject::Paths(inode.0), |page| page.paths).await?)
}

/// Clears the chattr(1) flags.
pub async fn unprotect(fs: &FileSystem, inode: &Inode) -> Result<()> {
    if !inode.protection().is_empty() {
        fs.protect(inode.id, InodeFlags::empty()).await?;
    }
    Ok(())
}

/// The mode, the owner, the group and the ACL.
pub(crate) async fn permissions(fs: &FileSystem, inode: &Inode) -> Result<([u32; 3], Option<Bytes>)> {
    let Attr { mode, uid, gid, flags, .. } = inode.attr;
    let acl = match flags & InodeFlags::ACCESS_ACL.bits() {
        0 => None,
        _ => Some(fs.get_xattr(inode.id, AclKind::Access.xattr()).await?),
    };
    Ok(([mode, uid, gid], acl))
}

/// Lifts the flags only within one transaction, because the inode may have other names that nothing else visits.
async fn change_names(fs: &FileSystem, mut inode: Inode, change: Change) -> Result<()> {
    loop {
        let (Attr { inode: id, ctime_ns, data_version, .. }, flags) = (inode.attr, inode.protection().bits());
        let protect = |flags| Change::Protect(Protect { inode: id, flags });
        let (states, changes) = match flags {
            0 => (vec![], vec![change.clone()]),
            _ => (
                vec![StateGuard { inode: id, ctime_ns, data_version }],
                vec![protect(0), change.clone(), protect(flags)],
            ),
        };
        let steps = changes.into_iter().map(|change| Step { change: Some(change) }).collect();
        if unless(Code::Changed, fs.transact(Transact { states, steps, ..Transact::default() }).await)?.is_some() {
            return Ok(());
        }
        inode = stat(fs, inode.id).await?;
    }
}

/// Gives a file another name.
pub async fn link(fs: &FileSystem, inode: InodeId, parent: InodeId, name: Bytes) -> Result<()> {
    change_names(fs, stat(fs, inode).await?, Change::Link(Link { inode: inode.0, parent: parent.0, name })).await
}

/// Gives an entry a free name in its directory, and keeps its flags.
pub(crate) async fn rename_protected(fs: &FileSystem, parent: InodeId, name: Bytes, new_name: Bytes) -> Result<()> {
    let inode = require(fs, parent, &name).await?;
    let op = Rename { parent: parent.0, name, new_parent: parent.0, new_name, no_replace: true, ..Rename::default() };
    match change_names(fs, inode, Change::Rename(op)).await {
        Err(Error::Volume(holdfast_client::Error::Refused { code: Code::Exists, .. })) => Err(Error::Exists),
        outcome => outcome,
    }
}

/// A directory and a name in it.
pub(crate) type Name = (InodeId, Bytes);

/// Returns false, and changes nothing, unless the old name leads to the inode.
pub(crate) async fn rename(fs: &FileSystem, inode: InodeId, (parent, name): Name, to: Name) -> Result<bool> {
    let names = vec![NameGuard { parent: parent.0, name: name.clone(), inode: inode.0 }];
    let op =
        Rename { parent: parent.0, name, new_parent: to.0.0, new_name: to.1, no_replace: true, ..Rename::default() };
    let steps = vec![Step { change: Some(Change::Rename(op)) }];
    Ok(unless(Code::Changed, fs.transact(Transact { names, steps, ..Transact::default() }).await)?.is_some())
}

enum Removal {
    Name(InodeId, Bytes),
    Entries(Pages),
    Emptied(InodeId, Bytes),
}

/// Removes the names, if they exist, with everything below them.
pub async fn remove(fs: &FileSystem, names: Vec<(InodeId, Bytes)>) -> Result<()> {
    remove_except(fs, names, &Store::default().map()).await
}

/// Leaves the spared names, and the directories above them.
pub(crate) async fn remove_except(fs: &FileSystem, names: Vec<Name>, spared: &Map<Name>) -> Result<()> {
    let first = names.into_iter().map(|(parent, name)| Removal::Name(parent, name)).collect();
    walk(first, |task| remove_one(fs, task, spared).boxed()).await
}

async fn remove_one(fs: &FileSystem, task: Removal, spared: &Map<Name>) -> Result<Rest<Removal>> {
    match task {
        Removal::Name(parent, name) if spared.contains(&(parent, name.clone()))? => {}
        Removal::Emptied(parent, name) if !spared.is_empty()? => {
            unless(Code::NotEmpty, fs.remove_directory(parent, &name).await)?;
        }
        Removal::Name(parent, name) => match find(fs, parent, &name).await? {
            Some(inode) if inode.is_directory() => {
                unprotect(fs, &inode).await?;
                return Ok(Rest {
                    children: vec![Removal::Entries(Pages::of(inode.id))],
                    then: Some(Removal::Emptied(parent, name)),
                });
            }
            Some(inode) if inode.protection().is_empty() => fs.unlink(parent, &name).await?,
            Some(inode) => {
                change_names(
                    fs,
                    inode,
                    Change::Unlink(Unlink { parent: parent.0, name, directory: false, remover: None }),
                )
                .await?
            }
            None => {}
        },
        Removal::Entries(pages) => {
            let (entries, next) = pages.read(fs).await?;
            let children = entries.into_iter().map(|entry| Removal::Name(pages.directory, entry.name)).collect();
            return Ok(Rest { children, then: next.map(Removal::Entries) });
        }
        Removal::Emptied(parent, name) => {
            if let Err(error) = fs.remove_directory(parent, &name).await {
                let is_pinned = require(fs, parent, &name).await?.attr.flags & InodeFlags::SNAPSHOTS.bits() != 0;
                return Err(if is_pinned {
                    Error::NestedSnapshots(String::from_utf8_lossy(&name).into())
                } else {
                    Error::from(error).at(&name)
                });
            }
        }
    }
    Ok(Rest::NONE)
}
