//! Results of operations.

pub(crate) mod encode;

use crate::abi::{self, Dirent, EntryOut};
use crate::types::{Handle, NodeId, Time};
use bytes::Bytes;
use std::time::Duration;
use zerocopy::IntoBytes;

/// An inode as stat(2) shows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    /// `st_ino`; it need not be the [`NodeId`].
    pub inode: u64,
    /// Kind and permission bits, as `st_mode`.
    pub mode: u32,
    /// Count of names.
    pub nlink: u32,
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
    /// Number of a device, in the kernel's 32-bit form.
    pub rdev: u32,
    /// At most `i64::MAX`.
    pub size_bytes: u64,
    /// Space that it takes, in units of 512 bytes.
    pub blocks: u64,
    /// `st_blksize`: a power of two, or 0 for a page.
    pub preferred_io_bytes: u32,
    /// Last access.
    pub atime: Time,
    /// Last change of data.
    pub mtime: Time,
    /// Last change of data or attributes.
    pub ctime: Time,
    /// Creation, for statx(2).
    pub btime: Option<Time>,
    /// Time for which the kernel believes all this without asking.
    pub validity: Duration,
}

/// The inode behind a name. The kernel counts each such answer, and gives the count back by [`crate::Operations::forget`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// 0 tells a lookup that there is no such name, for as long as `validity` says.
    pub node: NodeId,
    /// Differs between inodes that had the same number.
    pub generation: u64,
    /// Time for which the kernel believes the name without asking.
    pub validity: Duration,
    /// These have a validity of their own.
    pub attributes: Attributes,
}

bitflags::bitflags! {
    /// Treatment of an open file by the kernel: `FOPEN_*`.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct OpenFlags: u32 {
        /// Reads and writes go past the page cache.
        const DIRECT_IO = 1;
        /// Pages from before this open stay.
        const KEEP_CACHE = 1 << 1;
        /// Direct writes inside the file do not wait for each other.
        const PARALLEL_DIRECT_WRITES = 1 << 6;
    }
}

/// An open file or directory. It is released once, also if the kernel did not take this answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Opened {
    /// Later requests name it.
    pub handle: Handle,
    /// They hold until it is released.
    pub flags: OpenFlags,
}

/// statfs(2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// Unit of the next two.
    pub block_bytes: u32,
    /// Used and free together.
    pub blocks: u64,
    /// For all users alike.
    pub free_blocks: u64,
    /// Used and free together.
    pub inodes: u64,
    /// Files that can still be made.
    pub free_inodes: u64,
    /// Longest name.
    pub name_bytes_max: u32,
}

/// Answer about extended attributes, made by [`crate::request::Room::fill`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Xattr {
    /// Bytes that the value would take.
    Length(usize),
    /// The value, or the names, each with a zero behind it.
    Value(Bytes),
}

/// A name in a [`Listing`].
#[derive(Clone, Copy, Debug)]
pub struct Listed<'a> {
    /// Not empty, without a slash.
    pub name: &'a [u8],
    /// `d_ino`.
    pub inode: u64,
    /// As `st_mode`; only the kind counts.
    pub mode: u32,
    /// The listing goes on behind this name when it is asked with this. Not 0.
    pub offset: u64,
    /// Saves a lookup, and counts as one, if [`Listing::takes_entries`].
    pub entry: Option<Entry>,
}

/// Room that a listing begins with: two hundred names with their attributes.
const LISTING_BYTES_USUAL: usize = 32 << 10;

/// Names of a directory, as many as the kernel has room for. An empty listing means the end.
#[derive(Debug)]
pub struct Listing {
    bytes: Vec<u8>,
    bytes_max: usize,
    takes_entries: bool,
    inode_bits: u64,
}

impl Listing {
    pub(crate) fn new(bytes_max: usize, takes_entries: bool) -> Self {
        Self {
            bytes: Vec::with_capacity(bytes_max.min(LISTING_BYTES_USUAL)),
            bytes_max,
            takes_entries,
            inode_bits: u64::MAX,
        }
    }

    /// Limits the `d_ino` of later names to these bits.
    pub fn mask_inodes(&mut self, bits: u64) {
        self.inode_bits = bits;
    }

    /// Whether the kernel asks for attributes too: READDIRPLUS.
    #[must_use]
    pub fn takes_entries(&self) -> bool {
        self.takes_entries
    }

    /// Count of names of this length that still fit.
    #[must_use]
    pub fn room_for(&self, name_bytes: usize) -> usize {
        let entry_bytes = if self.takes_entries { size_of::<EntryOut>() } else { 0 };
        (self.bytes_max - self.bytes.len()) / (entry_bytes + size_of::<Dirent>() + name_bytes).next_multiple_of(8)
    }

    /// Adds a name. False if it does not fit; no later one may be added then, or this one is never listed.
    #[must_use]
    pub fn push(&mut self, Listed { name, inode, mode, offset, entry }: Listed<'_>) -> bool {
        if self.room_for(name.len()) == 0 {
            return false;
        }
        if self.takes_entries {
            self.bytes.extend_from_slice(EntryOut::from(&entry.unwrap_or_default()).as_bytes());
        }
        let ino = inode & self.inode_bits;
        let head = Dirent { ino, offset, namelen: abi::length(name.len()), kind: (mode & libc::S_IFMT) >> 12 };
        self.bytes.extend_from_slice(head.as_bytes());
        self.bytes.extend_from_slice(name);
        self.bytes.resize(self.bytes.len().next_multiple_of(8), 0);
        true
    }
}
