//! Sets POSIX ACLs, keeps them in step with the mode, and passes them on to new inodes.

use super::namespace::with_attr;
use crate::level::POSIX_LEVEL;
use crate::records::NameProbe;
use crate::{Outcome, Table};
use holdfast_common::mode::SET_GID;
use holdfast_common::{AclKind, InodeId};
use holdfast_proto::acl::{Acl, PERMISSIONS};
use holdfast_proto::meta::{Code, CreateNode, Kind, MutateResponse, SetAcl};

impl Table {
    pub(super) fn set_acl(&mut self, op: &SetAcl, now_ns: i64) -> Outcome<MutateResponse> {
        let id = InodeId(op.inode);
        let acl = (!op.value.is_empty()).then(|| Acl::parse(&op.value)).transpose()?;
        match (self.inode_of_owner(id, op.if_owner)?.kind, op.is_default, acl) {
            (Kind::Symlink, ..) => return Err(Code::NotSupported.into()),
            (Kind::Directory, true, acl) | (_, true, acl @ None) => self.keep_acl(id, AclKind::Default, acl)?,
            (_, true, Some(_)) => return Err(Code::NotDirectory.into()),
            (_, false, None) => self.keep_acl(id, AclKind::Access, None)?,
            (_, false, Some(acl)) => {
                self.follow_acl(id, acl)?;
                if op.kill_sgid {
                    self.known_mut(id)?.mode &= !SET_GID;
                }
            }
        }
        Ok(with_attr(self.changed_mut(id, now_ns)?.attr(id)))
    }

    /// chmod(2).
    pub(super) fn set_mode(&mut self, id: InodeId, mode: u32) -> Outcome<()> {
        self.known_mut(id)?.mode = mode;
        self.view().acl(id, AclKind::Access).map_or(Ok(()), |acl| self.follow_acl(id, acl.with_mode(mode)))
    }

    /// Gives a new inode the default ACL of its directory, cut down to the mode that was asked for. The umask does not count then.
    pub(super) fn inherit_acl(&mut self, id: InodeId, op: &CreateNode) -> Outcome<()> {
        let default = self.view().acl(InodeId(op.parent), AclKind::Default).filter(|_| op.kind() != Kind::Symlink);
        let Some(default) = default else { return Ok(()) };
        if op.kind() == Kind::Directory {
            self.keep_acl(id, AclKind::Default, Some(default.clone()))?;
        }
        self.follow_acl(id, default.inherited_by(op))
    }

    /// An ACL is not changed as other extended attributes are: mode and flags would not follow.
    pub(super) fn refuse_acl(&self, name: &[u8]) -> Result<(), Code> {
        if self.feature_level() >= POSIX_LEVEL && AclKind::of_xattr(name).is_some() {
            Err(Code::Invalid)
        } else {
            Ok(())
        }
    }

    /// Makes this the access ACL. One that a mode can say is kept as the mode alone.
    fn follow_acl(&mut self, id: InodeId, acl: Acl) -> Outcome<()> {
        let mode = self.namespace.known(id)?.mode & !PERMISSIONS | acl.mode();
        self.known_mut(id)?.mode = mode;
        self.keep_acl(id, AclKind::Access, Some(acl).filter(Acl::is_extended))
    }

    fn keep_acl(&mut self, id: InodeId, kind: AclKind, acl: Option<Acl>) -> Outcome<()> {
        let probe = NameProbe::new(id, kind.xattr())?;
        self.known_mut(id)?.flags.set(kind.flag(), acl.is_some());
        self.namespace.take_xattr(&mut self.snapshots, id, kind.xattr());
        if let Some(acl) = acl {
            self.namespace.put_xattr(&mut self.snapshots, probe.to_key(), acl.encode());
        }
        Ok(())
    }
}
