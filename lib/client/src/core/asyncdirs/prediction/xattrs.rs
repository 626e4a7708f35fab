//! ACLs and other extended attributes. Pure.

use super::{Obstacle, Outcome, Predictor, require};
use crate::core::namespace::Facts;
use bytes::Bytes;
use holdfast_common::limits::NAME_BYTES_MAX;
use holdfast_common::mode::SET_GID;
use holdfast_common::{AclKind, InodeFlags};
use holdfast_proto::acl::{Acl, PERMISSIONS};
use holdfast_proto::meta::{Attr, CreateNode, Kind, SetAcl, SetXattr, Xattr};

/// Names and values that are cached for one inode. It is far below the table's limits.
const XATTRS_BYTES_MAX: usize = 4096;

fn stored(kind: AclKind, acl: &Acl) -> Xattr {
    Xattr { name: kind.xattr().into(), value: acl.encode() }
}

fn acl_of(facts: &Facts, kind: AclKind) -> Option<Acl> {
    Acl::parse(facts.xattr(kind.xattr())??).ok()
}

/// The known attributes of an inode, with this one added or replaced.
fn with(facts: &Facts, new: Xattr) -> Vec<Xattr> {
    let mut all = Vec::from_iter(facts.xattrs.iter().flatten().filter(|it| it.name != new.name).cloned());
    all.insert(all.partition_point(|it| it.name < new.name), new);
    all
}

/// Applies a directory's default ACL to a new inode, and returns the ACLs of that.
pub(super) fn inherit_acl(parent: &Facts, op: &CreateNode, attr: &mut Attr) -> Outcome<Option<Vec<Xattr>>> {
    if parent.attr.flags & InodeFlags::DEFAULT_ACL.bits() == 0 || op.kind() == Kind::Symlink {
        return Ok(None);
    }
    let default = acl_of(parent, AclKind::Default).ok_or(Obstacle::Unsuitable)?;
    let access = default.clone().inherited_by(op);
    attr.mode = attr.mode & !PERMISSIONS | access.mode();
    let access = access.is_extended().then_some((AclKind::Access, access));
    let acls = access.into_iter().chain((op.kind() == Kind::Directory).then_some((AclKind::Default, default)));
    Ok(Some(acls.inspect(|(kind, _)| attr.flags |= kind.flag().bits()).map(|(kind, acl)| stored(kind, &acl)).collect()))
}

/// `None` if they do not change.
pub(super) fn after_chmod(facts: &Facts, mode: u32) -> Option<Vec<Xattr>> {
    Some(with(facts, stored(AclKind::Access, &acl_of(facts, AclKind::Access)?.with_mode(mode))))
}

impl Predictor<'_> {
    /// `cp -a` sets the mode by an ACL of three entries, and removes ACLs that are not there.
    pub(super) fn set_acl(&mut self, op: &SetAcl) -> Outcome<()> {
        let plain = Acl::parse(&op.value).ok().filter(|acl| !acl.is_extended() && !op.is_default);
        require(plain.is_some() || op.value.is_empty())?;
        let facts = self.read_owned(op.inode, op.if_owner)?;
        let kind = if op.is_default { AclKind::Default } else { AclKind::Access };
        let others = facts.xattrs.iter().flatten().filter(|it| it.name != kind.xattr());
        self.out.xattrs = Some(others.cloned().collect());
        let attr = self.change(facts.attr);
        attr.flags &= !kind.flag().bits();
        if let Some(acl) = plain {
            attr.mode = attr.mode & !PERMISSIONS & !if op.kill_sgid { SET_GID } else { 0 } | acl.mode();
        }
        require(attr.kind() != Kind::Symlink)
    }

    pub(super) fn set_xattr(&mut self, op: &SetXattr) -> Outcome<()> {
        let is_valid = op.name.strip_prefix(b"user.").is_some_and(|rest| !rest.is_empty() && !rest.contains(&0));
        require(is_valid && op.name.len() <= NAME_BYTES_MAX)?;
        let facts = self.read_owned(op.inode, None)?;
        require(if facts.xattr(&op.name).flatten().is_some() { !op.create } else { !op.replace })?;
        require(op.value.len() <= XATTRS_BYTES_MAX)?;
        let all = with(facts, Xattr { name: op.name.clone(), value: Bytes::copy_from_slice(&op.value) });
        require(all.iter().map(|it| it.name.len() + it.value.len()).sum::<usize>() <= XATTRS_BYTES_MAX)?;
        self.out.xattrs = Some(all);
        self.change(facts.attr);
        Ok(())
    }
}
