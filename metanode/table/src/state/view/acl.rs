//! POSIX ACLs (acl(5)), and the permissions that they give. The kernels of mounts enforce them.
//!
//! An ACL is an extended attribute in Linux's form. It counts only while its inode has the flag of its kind.

use super::View;
use crate::records::{Inode, NameProbe};
use bytes::Bytes;
use holdfast_common::{AclKind, InodeId};
use holdfast_proto::meta::Code;
use holdfast_proto::volume::Requester;

/// The version in front of the entries.
const HEADER: [u8; 4] = 2_u32.to_le_bytes();
/// Every inode below a default ACL gets a copy. Ext4 holds about as many.
const ENTRIES_MAX: usize = 512;
pub(crate) const PERMISSIONS: u32 = 0o777;

// Tags, in the order in which entries stand.
const OWNER: u8 = 1;
const USER: u8 = 2;
const OWNING_GROUP: u8 = 4;
const GROUP: u8 = 8;
const MASK: u8 = 16;
const OTHERS: u8 = 32;

/// Entries of a tag and permissions of 16 bits each and an id of 32, little-endian.
#[derive(Clone)]
pub(crate) struct Acl(Vec<[u8; 8]>);

impl Acl {
    pub(crate) fn parse(value: &[u8]) -> Result<Self, Code> {
        let (entries, rest) = value.strip_prefix(&HEADER).ok_or(Code::Invalid)?.as_chunks();
        if entries.len() > ENTRIES_MAX {
            return Err(Code::NoSpace);
        }
        let is_entry =
            |entry: &[u8; 8]| matches!(entry, [OWNER | USER | OWNING_GROUP | GROUP | MASK | OTHERS, 0, 0..8, 0, ..]);
        let count = |tag| entries.iter().filter(|entry| entry[0] == tag).count();
        let is_whole =
            [OWNER, OWNING_GROUP, OTHERS].map(count) == [1; 3] && count(MASK) == usize::from(entries.len() > 3);
        let is_valid =
            is_whole && rest.is_empty() && entries.iter().all(is_entry) && entries.is_sorted_by_key(|entry| entry[0]);
        if is_valid { Ok(Self(entries.to_vec())) } else { Err(Code::Invalid) }
    }

    pub(crate) fn encode(&self) -> Bytes {
        [&HEADER, self.0.as_flattened()].concat().into()
    }

    /// Whether it says more than a mode can.
    pub(crate) fn is_extended(&self) -> bool {
        self.0.len() > 3
    }

    /// The entries that the mode shows, each with its place there. The last but one is the mask, or without one the owning group.
    fn classes(&self) -> [(usize, u32); 3] {
        [(0, 6), (self.0.len() - 2, 3), (self.0.len() - 1, 0)]
    }

    pub(crate) fn mode(&self) -> u32 {
        self.classes().into_iter().map(|(index, shift)| u32::from(self.0[index][2]) << shift).sum()
    }

    /// The ACL that says the same as a mode.
    fn of_mode(mode: u32) -> Self {
        Self([OWNER, OWNING_GROUP, OTHERS].map(|tag| [tag, 0, 0, 0, 0, 0, 0, 0]).to_vec()).with_mode(mode)
    }

    /// The access check of acl(5), for a user other than the owner. One whose groups are unknown must pass it in any group.
    fn permits(&self, by: &Requester, owning_gid: u32, bits: u32) -> bool {
        let id = |it: &[u8; 8]| {
            if it[0] == OWNING_GROUP { owning_gid } else { u32::from_le_bytes([it[4], it[5], it[6], it[7]]) }
        };
        let grants = |it: &[u8; 8]| u32::from(it[2]) & (self.mode() >> 3) & bits == bits;
        if let Some(named) = self.0.iter().find(|it| it[0] == USER && id(it) == by.uid) {
            return grants(named);
        }
        let groups = || self.0.iter().filter(|it| matches!(it[0], OWNING_GROUP | GROUP));
        let as_member = groups().filter(|it| by.gids.contains(&id(it))).map(grants).max();
        as_member.unwrap_or_else(|| self.mode() & bits == bits && (!by.has_unknown_groups || groups().all(grants)))
    }

    pub(crate) fn with_mode(mut self, mode: u32) -> Self {
        for (index, shift) in self.classes() {
            self.0[index][2] = (mode >> shift).to_le_bytes()[0] & 7;
        }
        self
    }
}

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
