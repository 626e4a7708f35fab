//! POSIX ACLs (acl(5)) in the form of Linux's extended attributes. Tables store them, and mounts predict their inheritance.

use crate::meta::{Code, CreateNode};
use crate::volume::Requester;
use bytes::Bytes;

/// The version in front of the entries.
const HEADER: [u8; 4] = 2_u32.to_le_bytes();
/// Every inode below a default ACL gets a copy. Ext4 holds about as many.
const ENTRIES_MAX: usize = 512;
/// The bits of a mode that an ACL determines.
pub const PERMISSIONS: u32 = 0o777;

// Tags, in the order in which entries stand.
const OWNER: u8 = 1;
const USER: u8 = 2;
const OWNING_GROUP: u8 = 4;
const GROUP: u8 = 8;
const MASK: u8 = 16;
const OTHERS: u8 = 32;

/// Entries of a tag and permissions of 16 bits each and an id of 32, little-endian.
#[derive(Clone, Debug)]
pub struct Acl(Vec<[u8; 8]>);

impl Acl {
    /// Decodes and validates an extended attribute.
    ///
    /// # Errors
    /// `NO_SPACE` for too many entries, or else `INVALID`.
    pub fn parse(value: &[u8]) -> Result<Self, Code> {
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

    /// The value of its extended attribute.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        [&HEADER, self.0.as_flattened()].concat().into()
    }

    /// Whether it says more than a mode can.
    #[must_use]
    pub fn is_extended(&self) -> bool {
        self.0.len() > 3
    }

    /// The entries that the mode shows, each with its place there. The last but one is the mask, or without one the owning group.
    fn classes(&self) -> [(usize, u32); 3] {
        [(0, 6), (self.0.len() - 2, 3), (self.0.len() - 1, 0)]
    }

    /// The permission bits that stat(2) shows.
    #[must_use]
    pub fn mode(&self) -> u32 {
        self.classes().into_iter().map(|(index, shift)| u32::from(self.0[index][2]) << shift).sum()
    }

    /// The ACL that says the same as a mode.
    #[must_use]
    pub fn of_mode(mode: u32) -> Self {
        Self([OWNER, OWNING_GROUP, OTHERS].map(|tag| [tag, 0, 0, 0, 0, 0, 0, 0]).to_vec()).with_mode(mode)
    }

    /// The access check of acl(5), for a user other than the owner. One whose groups are unknown must pass it in any group.
    #[must_use]
    pub fn permits(&self, by: &Requester, owning_gid: u32, bits: u32) -> bool {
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

    /// Whether the mask, and each entry that it limits, has these permission bits.
    #[must_use]
    pub fn grants_group_class(&self, bits: u32) -> bool {
        self.0.iter().filter(|it| !matches!(it[0], OWNER | OTHERS)).all(|it| u32::from(it[2]) & bits == bits)
    }

    /// The access ACL that a new inode gets from this default ACL. The umask does not apply.
    #[must_use]
    pub fn inherited_by(self, op: &CreateNode) -> Self {
        let mode = self.mode() & (op.mode | op.masked_mode);
        self.with_mode(mode)
    }

    /// The result of chmod(2).
    #[must_use]
    pub fn with_mode(mut self, mode: u32) -> Self {
        for (index, shift) in self.classes() {
            self.0[index][2] = (mode >> shift).to_le_bytes()[0] & 7;
        }
        self
    }
}
