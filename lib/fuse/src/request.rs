//! Arguments of operations. The inode that a request is about, or the directory of its name, is [`crate::Call::node`].
//!
//! Names are bytes without a zero. Names and data are views of the request's own buffer.

pub(crate) mod parse;

use crate::answer::{Listing, Xattr};
use crate::types::{Handle, Lock, LockOwner, NodeId, Result, Time};
use bytes::Bytes;
use nix::errno::Errno;

/// A time to set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetTime {
    /// The file system's present time.
    Now,
    /// This one.
    At(Time),
}

/// chmod(2), chown(2), truncate(2), utimensat(2). Attributes that are `None` stay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SetAttributes {
    /// Kind and permission bits, as `st_mode`.
    pub mode: Option<u32>,
    /// The owner.
    pub uid: Option<u32>,
    /// The group.
    pub gid: Option<u32>,
    /// Cuts or extends.
    pub size_bytes: Option<u64>,
    /// Last access.
    pub atime: Option<SetTime>,
    /// Last change of data.
    pub mtime: Option<SetTime>,
    /// Only with a write-back cache.
    pub ctime: Option<Time>,
    /// Suid goes, and sgid if the group may execute.
    pub kill_suid_sgid: bool,
}

/// mknod(2), mkdir(2), symlink(2).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MakeNode {
    /// The new name.
    pub name: Bytes,
    /// Kind and permission bits, as `st_mode`.
    pub mode: u32,
    /// Applied already, unless `DONT_MASK` was agreed on.
    pub umask: u32,
    /// Number of a device, in the kernel's 32-bit form.
    pub rdev: u32,
    /// Target of a symbolic link.
    pub target: Bytes,
}

/// renameat2(2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rename {
    /// The name that goes.
    pub name: Bytes,
    /// Directory of the new name.
    pub new_parent: NodeId,
    /// It may be taken.
    pub new_name: Bytes,
    /// `RENAME_*`.
    pub flags: u32,
}

/// link(2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// The inode that gets one more name.
    pub node: NodeId,
    /// The new name.
    pub name: Bytes,
}

/// open(2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Open {
    /// `O_*`.
    pub flags: i32,
    /// With O_TRUNC: see [`SetAttributes::kill_suid_sgid`].
    pub kill_suid_sgid: bool,
}

/// open(2) that makes a regular file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Create {
    /// `None` for O_TMPFILE. The answer must show one link then, which the kernel takes away.
    pub name: Option<Bytes>,
    /// See [`MakeNode::mode`].
    pub mode: u32,
    /// See [`MakeNode::umask`].
    pub umask: u32,
    /// Flags of the open file.
    pub open: Open,
}

/// read(2), a page fault, or readahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Read {
    /// The open file.
    pub handle: Handle,
    /// Of the first byte.
    pub offset: u64,
    /// A shorter answer means the end of the file.
    pub length_bytes: u32,
    /// `O_*`, as they are now.
    pub flags: i32,
    /// Only of a read that goes past the page cache.
    pub owner: Option<LockOwner>,
}

/// write(2), or write-back of pages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The open file; any writable one if `is_cached`.
    pub handle: Handle,
    /// Of the first byte; with O_APPEND the size that the kernel believes.
    pub offset: u64,
    /// May be kept: it holds no more memory than its request took.
    pub data: Bytes,
    /// `O_*`, as they are now.
    pub flags: i32,
    /// Only of a write that goes past the page cache.
    pub owner: Option<LockOwner>,
    /// The kernel writes pages back.
    pub is_cached: bool,
    /// See [`SetAttributes::kill_suid_sgid`].
    pub kill_suid_sgid: bool,
}

/// close(2) of one descriptor; the file may have others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flush {
    /// The open file.
    pub handle: Handle,
    /// The process. Its locks of fcntl(2) on this inode end.
    pub owner: LockOwner,
}

/// getdents(2).
#[derive(Debug)]
pub struct ReadDirectory {
    /// The open directory.
    pub handle: Handle,
    /// Offset of the entry that was taken last; 0 at the start.
    pub offset: u64,
    /// `O_*`, as they are now.
    pub flags: i32,
    /// The answer, still empty.
    pub listing: Listing,
}

/// setxattr(2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetXattr {
    /// With its namespace.
    pub name: Bytes,
    /// At most 64 KiB.
    pub value: Bytes,
    /// `XATTR_*`.
    pub flags: i32,
    /// An ACL is set by somebody outside the file's group: sgid goes.
    pub kill_sgid: bool,
}

/// getxattr(2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GetXattr {
    /// With its namespace.
    pub name: Bytes,
    /// Makes the answer.
    pub room: Room,
}

/// The buffer of getxattr(2) or listxattr(2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room(usize);

impl Room {
    /// The value, or its length if only that was asked for.
    ///
    /// # Errors
    /// ERANGE if it does not fit.
    pub fn fill(self, value: Bytes) -> Result<Xattr> {
        match self.0 {
            0 => Ok(Xattr::Length(value.len())),
            room if room < value.len() => Err(Errno::ERANGE),
            _ => Ok(Xattr::Value(value)),
        }
    }
}

/// flock(2), and the locks of fcntl(2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Locking {
    /// The open file.
    pub handle: Handle,
    /// Locks of one owner replace each other.
    pub owner: LockOwner,
    /// Of flock(2): on all bytes.
    pub lock: Lock,
    /// It comes from flock(2).
    pub is_flock: bool,
    /// The caller waits while another owner is in the way.
    pub waits: bool,
}

/// fallocate(2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allocate {
    /// The open file.
    pub handle: Handle,
    /// Of the first byte.
    pub offset: u64,
    /// Never 0.
    pub length_bytes: u64,
    /// `FALLOC_FL_*`.
    pub mode: i32,
}

/// lseek(2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seek {
    /// The open file.
    pub handle: Handle,
    /// As the caller gave it: it may be negative.
    pub offset: i64,
    /// SEEK_DATA or SEEK_HOLE. The kernel answers the others.
    pub whence: i32,
}

/// copy_file_range(2) within the mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyRange {
    /// The open source, and an offset in it.
    pub from: (Handle, u64),
    /// The open target, and an offset in it.
    pub to: (Handle, u64),
    /// Less may be copied.
    pub length_bytes: u64,
}

/// ioctl(2), with the sizes that its number tells.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Control {
    /// The open file or directory.
    pub handle: Handle,
    /// Its number.
    pub command: u32,
    /// Bytes that the argument points to.
    pub input: Bytes,
    /// Longest answer.
    pub output_bytes_max: u32,
}
