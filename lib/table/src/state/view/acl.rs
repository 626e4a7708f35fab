//! POSIX ACLs (acl(5)), and the permissions that they give. The kernels of mounts enforce them.
//!
//! An ACL is an extended attribute in Linux's form. It counts only while its inode has the flag of its kind.

use super::View;
use crate::records::{Inode, NameProbe};
use holdfast_common::{AclKind, InodeId};
use holdfast_proto::acl::{Acl, PERMISSIONS};
use holdfast_proto::volume::Requester;

impl View<'_> {
    /// Whether a user has these permission bits of a live or deleted inode. Its owner could grant them with chmod(2).
    pub(crate) fn permits(self, by: &Requester, id: InodeId, bits: u32) -> bool {
        self.namespace.inodes().get(&id).is_some_and(|inode| {
            let acl = || self.acl(id, AclKind::Access).unwrap_or_else(|| Acl::of_mode(inode.mode));
            by.uid == 0 || by.uid == inode.uid || acl().permits(by, inode.gid, bits)
        })
    }

    /// As the kernel decides: unlike in [`Self::permits`], the mode binds the owner too. The inode may be in a snapshot.
    pub(crate) fn permits_strictly(self, by: &Requester, id: InodeId, inode: &Inode, bits: u32) -> bool {
        if by.uid == 0 || by.uid == inode.uid {
            return by.uid == 0 || (inode.mode >> 6) & bits == bits;
        }
        // Linux ignores an ACL whose mask is empty.
        if !inode.flags.contains(AclKind::Access.flag()) || inode.mode & 0o070 == 0 {
            return Acl::of_mode(inode.mode).permits(by, inode.gid, bits);
        }
        let stored = self.get_xattr(id, AclKind::Access.xattr());
        stored.is_ok_and(|value| Acl::parse(&value).is_ok_and(|acl| acl.permits(by, inode.gid, bits)))
    }

    /// Whether an inode has the ACLs that its flags say, and the mode that these say.
    pub(crate) fn acls_fit(self, id: InodeId, inode: &Inode) -> bool {
        let fits = |kind| {
            self.acl(id, kind).is_some_and(|acl| kind == AclKind::Default || acl.mode() == inode.mode & PERMISSIONS)
        };
        [AclKind::Access, AclKind::Default].into_iter().filter(|kind| inode.flags.contains(kind.flag())).all(fits)
    }

    pub(crate) fn acl(self, id: InodeId, kind: AclKind) -> Option<Acl> {
        self.namespace.inodes().get(&id).filter(|inode| inode.flags.contains(kind.flag()))?;
        Acl::parse(&self.namespace.xattrs().get(&NameProbe::new(id, kind.xattr()).ok()?)?).ok()
    }
}
