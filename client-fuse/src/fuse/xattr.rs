//! Extended attributes by their names: those that a volume keeps, ACLs, and those by which a mount tells of itself.

use super::convert::errno;
use super::{Adapter, caller};
use crate::losses::LossReport;
use crate::measured::{
    CLUSTER_XATTR, MEASURED_XATTR, REQUESTS_XATTR, SYNC_REPORT_XATTR, TAG_XATTR, TIMELINE_XATTR, VOLUME_XATTR,
};
use bytes::Bytes;
use holdfast_client::{FileSystem, XattrMode};
use holdfast_common::limits::CAPABILITY_XATTR;
use holdfast_common::{AclKind, InodeId};
use holdfast_fuse::request::SetXattr;
use holdfast_fuse::{Call, Errno, Result};

/// Most requests that are told of: their lines must fit one value.
const REQUESTS_MAX: usize = 1000;

async fn get(file_system: &FileSystem, call: &Call, top: InodeId, inode: InodeId, name: &[u8]) -> Result<Bytes> {
    if name == MEASURED_XATTR.to_bytes() {
        return Ok(holdfast_metrics::sums().into());
    }
    if name == VOLUME_XATTR.to_bytes() {
        return Ok(file_system.identity().1.0.to_string().into());
    }
    if name == CLUSTER_XATTR.to_bytes() {
        return Ok(file_system.identity().0.to_string().into());
    }
    if name == TAG_XATTR.to_bytes() {
        return Ok(crate::snapshot::hidden_tag(top).to_string().into());
    }
    if name == TIMELINE_XATTR.to_bytes() {
        return serde_json::to_vec(&holdfast_metrics::timeline::current()).map(Bytes::from).map_err(|_| Errno::EIO);
    }
    if name == REQUESTS_XATTR.to_bytes() {
        let line = |call: &Call| {
            format!("{} {} {} {}\n", call.operation(), call.node().0, call.thread(), call.age().as_millis())
        };
        return Ok(call.others().iter().take(REQUESTS_MAX).map(line).collect::<String>().into());
    }
    if name == SYNC_REPORT_XATTR.to_bytes() {
        let uid = caller::ids(call).map_or(u32::MAX, |(uid, _)| uid);
        let report = Box::pin(LossReport::after_sync(file_system, top, uid, call.is_resent())).await.map_err(errno)?;
        return serde_json::to_vec(&report).map(Bytes::from).map_err(|_| Errno::EIO);
    }
    acl_or_plain(name)?;
    file_system.get_xattr(inode, name).await.map_err(errno)
}

impl Adapter {
    pub(super) async fn get_xattr(&self, call: &Call, name: &[u8]) -> Result<Bytes> {
        let inode = self.inode(call.node());
        if name == CAPABILITY_XATTR {
            self.copy_ups.lock().cancel(call.node());
        }
        if name == SYNC_REPORT_XATTR.to_bytes() && !Box::pin(self.caches.pages.finish_sync()).await {
            return Err(Errno::EIO);
        }
        let value = get(&self.file_system, call, self.root, inode, name).await;
        let is_acl = AclKind::of_xattr(name).is_some();
        if is_acl && value.is_ok() {
            self.with_acl.lock().insert(inode);
        }
        // Without its ACL, a removed inode would be open to its whole group.
        let had_acl = is_acl && value.is_err() && self.with_acl.lock().contains(&inode);
        self.unless_vanished(call, value, if had_acl { Errno::ENOENT } else { Errno::ENODATA }).await
    }

    pub(super) async fn set_xattr(
        &self,
        call: &Call,
        SetXattr { name, value, flags, kill_sgid }: SetXattr,
    ) -> Result<()> {
        let mode = match flags {
            0 => XattrMode::Any,
            libc::XATTR_CREATE => XattrMode::Create,
            libc::XATTR_REPLACE => XattrMode::Replace,
            _ => return Err(Errno::EINVAL),
        };
        if let Some(kind) = acl_or_plain(&name)? {
            return self.set_acl(call, (kind, value), kill_sgid).await;
        }
        let capabilities = (name == CAPABILITY_XATTR).then(|| Bytes::copy_from_slice(&value));
        self.acting(call, false).set_xattr(self.inode(call.node()), &name, value, mode).await.map_err(errno)?;
        capabilities.into_iter().for_each(|it| self.copy_ups.lock().set_capabilities(call.node(), call.thread(), it));
        Ok(())
    }

    pub(super) async fn remove_xattr(&self, call: &Call, name: &[u8]) -> Result<()> {
        if name == CAPABILITY_XATTR {
            self.copy_ups.lock().cancel(call.node());
        }
        match acl_or_plain(name)? {
            Some(kind) => self.set_acl(call, (kind, Bytes::new()), false).await,
            None => self.acting(call, false).remove_xattr(self.inode(call.node()), name).await.map_err(errno),
        }
    }

    /// Each name ends with a zero byte. Trusted ones are for root, and for unknown callers, who may be root's backup. The kernel guards
    /// their values.
    pub(super) async fn list_xattrs(&self, call: &Call) -> Result<Bytes> {
        let names = self.file_system.list_xattr(self.inode(call.node())).await.map_err(errno);
        let mut names = match self.unless_vanished(call, names, Errno::ENODATA).await {
            Err(Errno::ENODATA) => Vec::new(),
            names => names?,
        };
        let is_trusted = |name: &Bytes| name.starts_with(b"trusted.");
        if names.iter().any(is_trusted)
            && (self.file_system.squashes_root() || caller::ids(call).is_some_and(|(uid, _)| uid != 0))
        {
            names.retain(|name| !is_trusted(name));
        }
        Ok(names.iter().flat_map(|name| name.iter().copied().chain([0])).collect())
    }
}

/// Refuses names that a volume does not keep. Other `system.` ones are access lists that nobody would enforce, and a namespace alone is no name.
fn acl_or_plain(name: &[u8]) -> Result<Option<AclKind>> {
    match name {
        b"user." | b"trusted." | b"security." => Err(Errno::EINVAL),
        _ if name.starts_with(b"system.") => AclKind::of_xattr(name).map(Some).ok_or(Errno::EOPNOTSUPP),
        _ => Ok(None),
    }
}
