//! A file that takes the place of another gets its owner, mode and ACL, so that an upload changes nobody's access through mounts.

use bytes::Bytes;
use holdfast_client::{Error, SetAttributes};
use holdfast_common::{AclKind, InodeFlags, InodeId};
use holdfast_proto::acl::PERMISSIONS;
use holdfast_proto::meta::{Attr, Code, Kind};

use super::transaction::Transaction;
use super::{Bucket, Entry};
use crate::error::Result;

fn has_acl(attr: &Attr) -> bool {
    attr.flags & InodeFlags::ACCESS_ACL.bits() != 0
}

impl Entry {
    /// The attributes for a copy to its own key. An older version has not been narrowed if it is still a file elsewhere, or
    /// left its key below feature level 25.
    pub(crate) fn restored_attr(&self) -> Attr {
        let is_whole = !self.name.is_empty() && self.attr.flags & InodeFlags::OLDER_VERSION.bits() == 0;
        let may_be_private = is_whole && (self.attr.nlink > 1 || self.key.contains('/'));
        Attr { mode: if may_be_private { self.attr.mode & !0o077 } else { self.attr.mode }, ..self.attr }
    }
}

impl Bucket {
    /// Gives `heir` the permissions of `former`, without set-ID bits. Sends nothing if it has them already.
    pub(crate) async fn copy_permissions(&self, former: &Attr, heir: InodeId) -> Result<()> {
        let (present, mode) = (self.fs.raw_attributes(heir).await?, former.mode & PERMISSIONS);
        let sets_acl = has_acl(former) || has_acl(&present);
        if sets_acl {
            let acl = match self.fs.get_xattr(InodeId(former.inode), AclKind::Access.xattr()).await {
                // If the file has changed or is gone, so that this is wrong, the guard on its state fails.
                Err(Error::Refused { code: Code::NoData | Code::Stale, .. }) => Bytes::new(),
                acl => acl?,
            };
            self.fs.set_acl(heir, AclKind::Access, acl, false, None).await?;
        }
        if sets_acl || (present.uid, present.gid, present.mode) != (former.uid, former.gid, mode) {
            let (uid, gid, mode) = (Some(former.uid), Some(former.gid), Some(mode));
            self.fs.set_attributes(heir, SetAttributes { uid, gid, mode, ..SetAttributes::default() }).await?;
        }
        Ok(())
    }

    /// For a transaction that replaces `current` by `heir`. It then holds only while the permissions stay.
    pub(super) async fn inherit(
        &self,
        transaction: &mut Transaction<'_>,
        current: Option<&Entry>,
        heir: InodeId,
    ) -> Result<()> {
        let Some(former) = current.filter(|it| it.attr.kind() == Kind::File) else { return Ok(()) };
        transaction.guard_state(&former.attr);
        Box::pin(self.copy_permissions(&former.attr, heir)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_of_a_version_that_was_never_narrowed_is_private() {
        let mode = |key: &str, name: &str, flags: InodeFlags| {
            let attr = Attr { mode: 0o644, nlink: 1, flags: flags.bits(), ..Attr::default() };
            Entry { key: key.into(), name: name.into(), attr, ..Entry::default() }.restored_attr().mode
        };
        let none = InodeFlags::empty();
        assert_eq!(mode("d/k", "f", none), 0o600);
        assert_eq!(
            [mode("d/k", "f", InodeFlags::OLDER_VERSION), mode("d/k", "", none), mode("k", "f", none)],
            [0o644; 3]
        );
    }
}
