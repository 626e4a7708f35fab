//! The access that a restore needs. An administrator has it through a session, and a user through their mount.

use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use crate::{find, unless};
use anyhow::Result;
use bytes::Bytes;
use holdfast_client::{Attributes, FileSystem, NewNode, NodeKind, Owner, XattrMode};
use holdfast_common::{AclKind, InodeId};
use holdfast_proto::meta::Code;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Inspection, Report, Restore, Summary};

const MARK_XATTR: &[u8] = b"trusted.holdfast.restore";

/// The target of a path.
#[derive(Clone, Copy, Debug)]
pub struct Found {
    /// Its number in the volume.
    pub inode: InodeId,
    /// It is a directory of the volume.
    pub is_directory: bool,
    /// It is a regular file.
    pub is_file: bool,
}

/// A tree and its trash. All paths start at its top. A refusal is an error of the client library, or an I/O error.
#[allow(async_fn_in_trait, reason = "a restore runs in one task")]
pub trait Store {
    /// It shows only one user's entries, and only those whose directories all exist or are in the trash.
    const IS_PERSONAL: bool = false;

    /// The top directory.
    fn top(&self) -> InodeId;
    /// At least the retention and `purged_ns`.
    async fn summary(&self) -> Result<Summary>;
    /// A page of entries.
    async fn page(&self, cursor: Bytes) -> Result<Report>;
    /// Does not follow a symbolic link at the end.
    async fn find(&self, path: &Path) -> Result<Option<Found>>;
    /// A live or deleted inode; `None` if it is gone or hidden.
    async fn inspect(&self, inode: InodeId) -> Result<Option<Inspection>>;
    /// Gives one entry a name.
    async fn restore(&self, restore: Restore) -> Result<()>;
    /// Creates the directory `path` in `parent`, with mode 0700.
    async fn create_private(&self, parent: InodeId, path: &Path) -> Result<InodeId>;
    /// The record of an unfinished restore to this inode and path; empty if there is none.
    async fn mark(&self, inode: InodeId, path: &Path) -> Result<Bytes>;
    /// Writes or removes that record.
    async fn set_mark(&self, inode: InodeId, path: &Path, value: Option<Bytes>) -> Result<()>;
}

impl Store for FileSystem {
    fn top(&self) -> InodeId {
        InodeId::ROOT
    }

    async fn summary(&self) -> Result<Summary> {
        Ok(FileSystem::summary(self).await?)
    }

    async fn page(&self, cursor: Bytes) -> Result<Report> {
        Ok(self.query(Subject::Trash(true), cursor).await?)
    }

    async fn find(&self, path: &Path) -> Result<Option<Found>> {
        // A key can have longer names than a path.
        let found = unless(Code::NameTooLong, find(self, InodeId::ROOT, path).await)?.flatten();
        Ok(found.map(|it| Found {
            inode: it.inode,
            is_directory: it.kind == NodeKind::Directory,
            is_file: it.kind == NodeKind::File,
        }))
    }

    async fn inspect(&self, inode: InodeId) -> Result<Option<Inspection>> {
        let Some(found) = unless(Code::Stale, self.get_attributes(inode).await)? else { return Ok(None) };
        let Attributes { kind, uid, gid, mode, btime_ns, mtime_ns, .. } = found;
        let is_directory = kind == NodeKind::Directory;
        let acl = if is_directory {
            unless(Code::NoData, self.get_xattr(inode, AclKind::Access.xattr()).await)?
        } else {
            None
        };
        Ok(Some(Inspection { is_directory, uid, gid, mode, acl: acl.unwrap_or_default(), btime_ns, mtime_ns }))
    }

    async fn restore(&self, restore: Restore) -> Result<()> {
        Ok(self.manage(Change::Restore(restore)).await.map(drop)?)
    }

    async fn create_private(&self, parent: InodeId, path: &Path) -> Result<InodeId> {
        let owner = Owner { uid: nix::unistd::geteuid().as_raw(), gid: nix::unistd::getegid().as_raw() };
        let name = path.file_name().unwrap_or_default().as_bytes();
        Ok(self.create_node(parent, name, NewNode::Directory, 0o700, owner).await?.inode)
    }

    async fn mark(&self, inode: InodeId, _: &Path) -> Result<Bytes> {
        Ok(unless(Code::NoData, self.get_xattr(inode, MARK_XATTR).await)?.unwrap_or_default())
    }

    async fn set_mark(&self, inode: InodeId, _: &Path, value: Option<Bytes>) -> Result<()> {
        match value {
            Some(value) => Ok(self.set_xattr(inode, MARK_XATTR, value, XattrMode::Any).await?),
            None => Ok(unless(Code::NoData, self.remove_xattr(inode, MARK_XATTR).await).map(drop)?),
        }
    }
}
