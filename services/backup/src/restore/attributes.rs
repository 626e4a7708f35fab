//! Gives an inode the attributes of its record.
//!
//! The order matters. Setting the size outdates the S3 record, and setting the size or the owner removes capabilities. The
//! modification time comes last, because a repeated restore takes it as proof that a file is complete.

use super::tree::UNFINISHED_MODE;
use crate::archive::{Node, Xattr};
use crate::error::Result;
use crate::inspect::xattrs_of;
use bytes::Bytes;
use holdfast_client::{FileSystem, SetAttributes, SetTime, XattrMode};
use holdfast_common::{AclKind, InodeFlags, InodeId};
use holdfast_mirror::names::stat;
use holdfast_proto::RECORD_XATTR;
use holdfast_proto::meta::step::Change;
use holdfast_proto::meta::{Kind, SetRecord, Step, Transact};

/// Everything but the storage settings and the chattr(1) flags.
pub(super) async fn set(fs: &FileSystem, inode: InodeId, node: &Node) -> Result<()> {
    let (mut present, is_file) = (stat(fs, inode).await?, node.kind() == Kind::File);
    if is_file && present.attr.size_bytes != node.size_bytes {
        set_size(fs, inode, node.size_bytes).await?;
        present = stat(fs, inode).await?;
    }
    if present.record != node.object.clone().map(|record| (record, node.is_modified)) {
        set_record(fs, inode, node.object.clone()).await?;
        if is_file && node.is_modified {
            set_size(fs, inode, node.size_bytes).await?;
        }
    }
    if (present.attr.uid, present.attr.gid) != (node.uid, node.gid) {
        let (uid, gid, mode) = (Some(node.uid), Some(node.gid), Some(UNFINISHED_MODE));
        fs.set_attributes(inode, SetAttributes { uid, gid, mode, ..SetAttributes::default() }).await?;
    }
    set_xattrs(fs, inode, &node.xattrs).await?;
    let (mode, time) = (Some(node.mode), Some(SetTime::At(node.mtime_ns)));
    fs.set_attributes(inode, SetAttributes { mode, atime: time, mtime: time, ..SetAttributes::default() }).await?;
    Ok(())
}

pub(super) async fn protect(fs: &FileSystem, inode: InodeId, node: &Node) -> Result<()> {
    if node.protection != 0 {
        fs.protect(inode, InodeFlags::from_bits_retain(node.protection)).await?;
    }
    Ok(())
}

async fn set_size(fs: &FileSystem, inode: InodeId, size_bytes: u64) -> Result<()> {
    fs.set_attributes(inode, SetAttributes { size_bytes: Some(size_bytes), ..SetAttributes::default() }).await?;
    Ok(())
}

/// The table stamps the record with the inode's present data version.
pub(super) async fn set_record(fs: &FileSystem, inode: InodeId, record: Option<Bytes>) -> Result<()> {
    let Some(record) = record else { return Ok(fs.remove_xattr(inode, RECORD_XATTR).await?) };
    let step = Step { change: Some(Change::Record(SetRecord { inode: inode.0, record })) };
    Ok(fs.transact(Transact { steps: vec![step], ..Transact::default() }).await?)
}

/// Removes first, because an inode's attributes have a total limit.
async fn set_xattrs(fs: &FileSystem, inode: InodeId, wanted: &[Xattr]) -> Result<()> {
    let present = xattrs_of(fs, inode).await?;
    for old in &present {
        match AclKind::of_xattr(&old.name) {
            _ if wanted.contains(old) => {}
            Some(_) if wanted.iter().any(|new| new.name == old.name) => {}
            Some(kind) => fs.set_acl(inode, kind, Bytes::new(), false, None).await?,
            None => fs.remove_xattr(inode, &old.name).await?,
        }
    }
    for new in wanted {
        match AclKind::of_xattr(&new.name) {
            _ if present.contains(new) => {}
            Some(kind) => fs.set_acl(inode, kind, new.value.clone(), false, None).await?,
            None => fs.set_xattr(inode, &new.name, new.value.clone(), XattrMode::Any).await?,
        }
    }
    Ok(())
}
