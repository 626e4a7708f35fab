//! Extended attributes, with the limits Linux has.

use crate::level::{LIMITS_LEVEL, STRICT_LEVEL};
use crate::records::NameProbe;
use crate::{Outcome, Table};
use holdfast_common::limits::{CAPABILITY_XATTR, XATTR_LIST_BYTES_MAX, XATTR_VALUE_BYTES_MAX};
use holdfast_common::{AclKind, InodeId};
use holdfast_proto::meta::{Code, MutateResponse, RemoveXattr, SetXattr};

/// Most bytes of values on one inode: sixteen of the largest. Keeps one inode's share of memory bounded (D12).
const XATTR_TOTAL_BYTES_MAX: usize = 16 * XATTR_VALUE_BYTES_MAX;
/// Of Linux. Which of them a mount keeps is its adapter's to say.
const NAMESPACES: [&[u8]; 4] = [b"user.", b"trusted.", b"security.", b"system."];

/// A namespace alone is no name; NUL would cut a list of names in two. An attribute that a table of feature level 0 let in
/// under such a name can still be read and removed.
fn may_be_set(name: &[u8]) -> bool {
    !NAMESPACES.contains(&name) && !name.contains(&0)
}

impl Table {
    pub(crate) fn set_xattr(&mut self, op: &SetXattr, now_ns: i64) -> Outcome<MutateResponse> {
        let id = InodeId(op.inode);
        let probe = NameProbe::new(id, &op.name)?;
        self.view().inode(id)?;
        self.refuse_acl(&op.name)?;
        if self.feature_level() >= STRICT_LEVEL && !may_be_set(&op.name) {
            return Err(Code::Invalid.into());
        }
        if op.value.len() > XATTR_VALUE_BYTES_MAX {
            return Err(Code::TooBig.into());
        }
        let former = self.namespace.xattrs().get(&probe).map(|value| value.len());
        match former {
            Some(_) if op.create => return Err(Code::Exists.into()),
            None if op.replace => return Err(Code::NoData.into()),
            Some(_) | None => {}
        }
        let others = self.namespace.xattrs_of(id).filter(|(key, _)| key.name() != op.name);
        let others = others.map(|(key, length)| self.xattr_charge(key.name(), length));
        let add = |(list, values), (name_bytes, value_bytes)| (list + name_bytes, values + value_bytes);
        let (list_bytes, value_bytes) = others.fold(self.xattr_charge(&op.name, op.value.len()), add);
        if list_bytes > XATTR_LIST_BYTES_MAX || value_bytes > XATTR_TOTAL_BYTES_MAX {
            return Err(Code::NoSpace.into());
        }
        self.namespace.put_xattr(&mut self.snapshots, probe.to_key(), op.value.clone());
        self.known_mut(id)?.ctime_ns = self.view().change_time(id, now_ns);
        Ok(MutateResponse::default())
    }

    /// The bytes with which an attribute counts against the limits of names and of values. Users' attributes must not
    /// keep a file from getting an S3 record, nor an ACL a copy from getting the attributes of its original.
    fn xattr_charge(&self, name: &[u8], value_bytes: usize) -> (usize, usize) {
        match self.feature_level() >= LIMITS_LEVEL {
            true if name == holdfast_proto::RECORD_XATTR => (0, 0),
            true if AclKind::of_xattr(name).is_some() => (name.len() + 1, 0),
            _ => (name.len() + 1, value_bytes),
        }
    }

    pub(crate) fn remove_xattr(&mut self, op: &RemoveXattr, now_ns: i64) -> Outcome<MutateResponse> {
        let id = InodeId(op.inode);
        let probe = NameProbe::new(id, &op.name)?;
        self.view().inode(id)?;
        self.refuse_acl(&op.name)?;
        if self.namespace.take_xattr(&mut self.snapshots, id, probe.name()).is_none() {
            return Err(Code::NoData.into());
        }
        self.known_mut(id)?.ctime_ns = self.view().change_time(id, now_ns);
        Ok(MutateResponse::default())
    }

    /// A file whose content changes loses its capabilities, whoever changes it, as FUSE_HANDLE_KILLPRIV_V2 demands. This
    /// also covers a capability that another mount set after the writer's kernel had looked for one.
    pub(super) fn kill_capability(&mut self, id: InodeId) {
        self.namespace.take_xattr(&mut self.snapshots, id, CAPABILITY_XATTR);
    }
}
