//! Creates a copied or restored inode, and gives it its attributes.
//!
//! The order matters. Setting the size outdates the S3 record and the times, and setting the size or the owner removes capabilities.
//! The mode follows the ACL, or it would grant access for a moment that the ACL denies. The modification time comes last,
//! because a repeated restore takes it as proof that a file is complete.

use crate::error::Result;
use crate::gateways::is_gateway_xattr;
use crate::names::{Inode, stat};
use bytes::Bytes;
use holdfast_client::{FileHandle, FileSystem, NewNode, OpenMode, Owner, SetAttributes, SetTime, XattrMode};
use holdfast_common::{AclKind, InodeFlags, InodeId};
use holdfast_proto::RECORD_XATTR;
use holdfast_proto::meta::step::Change;
use holdfast_proto::meta::{Attr, Code, Kind, SetRecord, Step, Transact};
use holdfast_volume::unless;
use std::collections::BTreeMap;

/// Only its owner can open an inode until it is complete.
pub const UNFINISHED_MODE: u32 = 0o700;

const WRITING: OpenMode = OpenMode { read: false, write: true, append: false, sync: false };

/// Extended attributes by name.
pub type Xattrs = BTreeMap<Bytes, Bytes>;

/// The input of [`set`].
#[derive(Default)]
pub struct Wanted {
    /// The size, owner, mode, and the times of access and modification.
    pub attr: Attr,
    /// As [`Inode::record`].
    pub record: Option<(Bytes, bool)>,
    /// Including the ACLs.
    pub xattrs: Xattrs,
    /// The present S3 record stays.
    pub keeps_record: bool,
    /// The extended attributes of gateways stay.
    pub keeps_gateway_xattrs: bool,
    /// The inode has no extended attributes yet, except inherited ACLs.
    pub is_new: bool,
}

/// An inode that [`create`] has made.
pub struct Created {
    /// Its number.
    pub inode: InodeId,
    /// The flags that it has inherited.
    pub flags: u32,
    /// A file that is not to stay empty is open for writing, which saves a request.
    pub writer: Option<FileHandle>,
}

/// Where the inode of a copy came from.
#[derive(Clone, Copy)]
pub enum Obtained {
    /// It was just created, with the handle of [`Created::writer`].
    New(Option<FileHandle>),
    /// It existed, with these attributes.
    Found(Attr),
}

/// Creates an unfinished inode of the wanted kind and owner. Only symbolic links use `target`. `None` if the name exists.
pub async fn create(
    fs: &FileSystem,
    (parent, name): (InodeId, &[u8]),
    wanted: &Attr,
    target: Bytes,
) -> Result<Option<Created>> {
    let owner = Owner { uid: wanted.uid, gid: wanted.gid };
    let made = if wanted.kind() == Kind::File && wanted.size_bytes > 0 {
        let made = fs.create(parent, name, UNFINISHED_MODE, owner, true, WRITING).await;
        made.map(|(made, writer)| (made, Some(writer)))
    } else {
        let node = new_node(wanted.kind, wanted.rdev, target)?;
        fs.create_node(parent, name, node, UNFINISHED_MODE, owner).await.map(|made| (made, None))
    };
    Ok(unless(Code::Exists, made)?.map(|(made, writer)| Created {
        inode: made.inode,
        flags: made.flags.bits(),
        writer,
    }))
}

/// The given handle, or else a new one for writing.
pub async fn writer_of(fs: &FileSystem, inode: InodeId, writer: Option<FileHandle>) -> Result<FileHandle> {
    match writer {
        Some(writer) => Ok(writer),
        None => Ok(fs.open(inode, WRITING).await?),
    }
}

fn new_node(kind: i32, rdev: u32, target: Bytes) -> Result<NewNode> {
    Ok(match Kind::try_from(kind).unwrap_or(Kind::Unknown) {
        Kind::File => NewNode::File,
        Kind::Directory => NewNode::Directory,
        Kind::Symlink => NewNode::Symlink(target),
        Kind::Fifo => NewNode::Fifo,
        Kind::Socket => NewNode::Socket,
        Kind::CharDevice => NewNode::CharDevice(rdev),
        Kind::BlockDevice => NewNode::BlockDevice(rdev),
        Kind::Unknown => Err(holdfast_client::Error::Unknown { what: "kind of inode", number: kind })?,
    })
}

/// Sets everything but the storage settings and the chattr(1) flags.
pub async fn set(fs: &FileSystem, mut present: Inode, mut wanted: Wanted) -> Result<()> {
    let Attr { size_bytes, mode, uid, gid, atime_ns, mtime_ns, .. } = wanted.attr;
    let (inode, is_file) = (present.id, wanted.attr.kind() == Kind::File);
    if is_file && present.attr.size_bytes != size_bytes {
        set_size(fs, inode, size_bytes).await?;
        present = stat(fs, inode).await?;
    }
    if present.record != wanted.record && !wanted.keeps_record {
        let (record, is_modified) = wanted.record.unzip();
        set_record(fs, inode, record).await?;
        if is_file && is_modified == Some(true) {
            set_size(fs, inode, size_bytes).await?;
        }
    }
    if (present.attr.uid, present.attr.gid) != (uid, gid) {
        let (uid, gid, mode) = (Some(uid), Some(gid), Some(UNFINISHED_MODE));
        fs.set_attributes(inode, SetAttributes { uid, gid, mode, ..SetAttributes::default() }).await?;
    }
    let has_acl = present.attr.flags & (InodeFlags::ACCESS_ACL | InodeFlags::DEFAULT_ACL).bits() != 0;
    let mut xattrs = if wanted.is_new && !has_acl { Xattrs::new() } else { xattrs_of(fs, inode).await? };
    if wanted.keeps_gateway_xattrs {
        xattrs.retain(|name, _| !is_gateway_xattr(name));
        wanted.xattrs.retain(|name, _| !is_gateway_xattr(name));
    }
    set_xattrs(fs, inode, xattrs, wanted.xattrs).await?;
    let (mode, atime, mtime) = (Some(mode), Some(SetTime::At(atime_ns)), Some(SetTime::At(mtime_ns)));
    fs.set_attributes(inode, SetAttributes { mode, atime, mtime, ..SetAttributes::default() }).await?;
    Ok(())
}

/// Sets the chattr(1) flags, if there are any. They forbid further changes.
pub async fn protect(fs: &FileSystem, inode: InodeId, flags: InodeFlags) -> Result<()> {
    if !flags.is_empty() {
        fs.protect(inode, flags).await?;
    }
    Ok(())
}

pub(crate) async fn set_size(fs: &FileSystem, inode: InodeId, size_bytes: u64) -> Result<()> {
    fs.set_attributes(inode, SetAttributes { size_bytes: Some(size_bytes), ..SetAttributes::default() }).await?;
    Ok(())
}

/// Sets or removes the S3 record. The table stamps it with the inode's present data version.
pub async fn set_record(fs: &FileSystem, inode: InodeId, record: Option<Bytes>) -> Result<()> {
    let Some(record) = record else { return Ok(fs.remove_xattr(inode, RECORD_XATTR).await?) };
    let step = Step { change: Some(Change::Record(SetRecord { inode: inode.0, record })) };
    Ok(fs.transact(Transact { steps: vec![step], ..Transact::default() }).await?)
}

/// All extended attributes of an inode.
pub async fn xattrs_of(fs: &FileSystem, inode: InodeId) -> Result<Xattrs> {
    let mut all = Xattrs::new();
    for name in fs.list_xattr(inode).await? {
        all.insert(name.clone(), fs.get_xattr(inode, &name).await?);
    }
    Ok(all)
}

/// Removes first, because an inode's attributes have a total limit.
async fn set_xattrs(fs: &FileSystem, inode: InodeId, present: Xattrs, mut wanted: Xattrs) -> Result<()> {
    for (name, value) in present {
        match AclKind::of_xattr(&name) {
            _ if wanted.get(&name) == Some(&value) => _ = wanted.remove(&name),
            Some(_) if wanted.contains_key(&name) => {}
            Some(kind) => fs.set_acl(inode, kind, Bytes::new(), false, None).await?,
            None => fs.remove_xattr(inode, &name).await?,
        }
    }
    for (name, value) in wanted {
        match AclKind::of_xattr(&name) {
            Some(kind) => fs.set_acl(inode, kind, value, false, None).await?,
            None => fs.set_xattr(inode, &name, value, XattrMode::Any).await?,
        }
    }
    Ok(())
}
