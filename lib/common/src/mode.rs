//! Bits of an inode's mode that a write takes away.

/// The suid bit.
pub const SET_UID: u32 = 0o4000;
/// The sgid bit.
pub const SET_GID: u32 = 0o2000;
/// Both.
pub const SUID_SGID: u32 = SET_UID | SET_GID;
const GROUP_EXECUTE: u32 = 0o0010;

/// A file's mode after a write, truncation or change of owner. Sgid without execution by the group marks mandatory locking, and stays.
#[must_use]
pub fn without_suid_sgid(mode: u32) -> u32 {
    mode & !if mode & GROUP_EXECUTE == 0 { SET_UID } else { SUID_SGID }
}
