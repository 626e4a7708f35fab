//! Gives an inode the attributes of its record.

use crate::archive::Node;
use crate::error::Result;
use holdfast_client::FileSystem;
use holdfast_common::{InodeFlags, InodeId};
use holdfast_mirror::attributes::{self, Wanted};
use holdfast_mirror::names::{Inode, stat, stat_new};
use holdfast_proto::meta::Attr;

/// An archive has no access times.
pub(super) fn attr_of(node: &Node) -> Attr {
    let Node { kind, rdev, size_bytes, mode, uid, gid, mtime_ns, .. } = *node;
    Attr { kind, rdev, size_bytes, mode, uid, gid, atime_ns: mtime_ns, mtime_ns, ..Attr::default() }
}

/// Everything but the storage settings and the chattr(1) flags.
pub(super) async fn set(fs: &FileSystem, inode: InodeId, node: &Node) -> Result<()> {
    change(fs, stat(fs, inode).await?, node, false).await
}

/// The same for an inode that this session has just created.
pub(super) async fn set_new(fs: &FileSystem, inode: InodeId, node: &Node) -> Result<()> {
    change(fs, stat_new(fs, inode).await?, node, true).await
}

async fn change(fs: &FileSystem, present: Inode, node: &Node, is_new: bool) -> Result<()> {
    let wanted = Wanted {
        attr: attr_of(node),
        record: node.object.clone().map(|record| (record, node.is_modified)),
        xattrs: node.xattrs.iter().map(|it| (it.name.clone(), it.value.clone())).collect(),
        is_new,
        ..Wanted::default()
    };
    Ok(attributes::set(fs, present, wanted).await?)
}

pub(super) async fn protect(fs: &FileSystem, inode: InodeId, node: &Node) -> Result<()> {
    Ok(attributes::protect(fs, inode, InodeFlags::from_bits_retain(node.protection)).await?)
}
