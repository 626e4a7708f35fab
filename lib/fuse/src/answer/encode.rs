//! From answers to the kernel's bytes.

use super::{Attributes, Entry, Listing, Opened, Space, Xattr};
use crate::abi::{self, opcode};
use crate::types::{Handle, Lock, LockKind, NodeId, Time};
use bytes::Bytes;
use zerocopy::IntoBytes;

/// Takes the parts of one message.
pub(crate) type Sink<'a> = &'a mut dyn FnMut(&[&[u8]]);

/// Result of an operation.
pub(crate) trait Answer {
    /// Calls `to` once.
    fn encode(&self, opcode: u32, to: Sink<'_>);

    /// The lookup and the handle that the kernel is to give back.
    fn lent(&self) -> (Option<NodeId>, Option<Handle>) {
        (None, None)
    }
}

impl From<&Attributes> for abi::Attr {
    fn from(from: &Attributes) -> Self {
        let Attributes { mode, nlink, uid, gid, rdev, blocks, .. } = *from;
        let times = [from.atime, from.mtime, from.ctime];
        let (seconds, nanoseconds) = (times.map(|time| time.seconds), times.map(|time| time.nanoseconds));
        let (ino, size, blksize) = (from.inode, from.size_bytes, from.preferred_io_bytes);
        Self { ino, size, blocks, seconds, nanoseconds, mode, nlink, uid, gid, rdev, blksize, flags: 0 }
    }
}

impl From<&Attributes> for abi::Statx {
    fn from(from: &Attributes) -> Self {
        let abi::Attr { ino, size, blocks, mode, nlink, uid, gid, rdev, blksize, .. } = from.into();
        let mask = libc::STATX_BASIC_STATS | from.btime.map_or(0, |_| libc::STATX_BTIME);
        let times = [from.atime, from.btime.unwrap_or_default(), from.ctime, from.mtime];
        let times = times.map(|Time { seconds, nanoseconds }| abi::StatxTime { seconds, nanoseconds, padding: 0 });
        let (mode, rdev) = (u16::try_from(mode).unwrap_or(0), [libc::major(rdev.into()), libc::minor(rdev.into())]);
        Self { mask, blksize, nlink, uid, gid, mode, ino, size, blocks, times, rdev, ..Self::default() }
    }
}

impl From<&Entry> for abi::EntryOut {
    fn from(Entry { node, generation, validity, attributes }: &Entry) -> Self {
        Self {
            node: node.0,
            generation: *generation,
            entry_valid: validity.as_secs(),
            entry_valid_nsec: validity.subsec_nanos(),
            attr_valid: attributes.validity.as_secs(),
            attr_valid_nsec: attributes.validity.subsec_nanos(),
            attr: attributes.into(),
        }
    }
}

impl From<&Opened> for abi::OpenOut {
    fn from(opened: &Opened) -> Self {
        Self { fh: opened.handle.0, open_flags: opened.flags.bits(), backing_id: 0 }
    }
}

impl Answer for () {
    fn encode(&self, _: u32, to: Sink<'_>) {
        to(&[]);
    }
}

impl Answer for Attributes {
    fn encode(&self, opcode: u32, to: Sink<'_>) {
        let (valid, valid_nsec) = (self.validity.as_secs(), self.validity.subsec_nanos());
        match opcode {
            opcode::STATX => {
                to(&[abi::StatxOut { valid, valid_nsec, statx: self.into(), ..Default::default() }.as_bytes()])
            }
            _ => to(&[abi::AttrOut { valid, valid_nsec, padding: 0, attr: self.into() }.as_bytes()]),
        }
    }
}

impl Answer for Entry {
    fn encode(&self, _: u32, to: Sink<'_>) {
        to(&[abi::EntryOut::from(self).as_bytes()]);
    }

    fn lent(&self) -> (Option<NodeId>, Option<Handle>) {
        (Some(self.node).filter(|node| node.0 != 0), None)
    }
}

impl Answer for Opened {
    fn encode(&self, _: u32, to: Sink<'_>) {
        to(&[abi::OpenOut::from(self).as_bytes()]);
    }

    fn lent(&self) -> (Option<NodeId>, Option<Handle>) {
        (None, Some(self.handle))
    }
}

impl Answer for (Entry, Opened) {
    fn encode(&self, _: u32, to: Sink<'_>) {
        to(&[abi::EntryOut::from(&self.0).as_bytes(), abi::OpenOut::from(&self.1).as_bytes()]);
    }

    fn lent(&self) -> (Option<NodeId>, Option<Handle>) {
        (Some(self.0.node), Some(self.1.handle))
    }
}

impl Answer for Bytes {
    fn encode(&self, opcode: u32, to: Sink<'_>) {
        match opcode {
            opcode::IOCTL => to(&[abi::IoctlOut::default().as_bytes(), self]),
            _ => to(&[self]),
        }
    }
}

impl Answer for Vec<Bytes> {
    fn encode(&self, _: u32, to: Sink<'_>) {
        to(&self.iter().map(|piece| &piece[..]).collect::<Vec<_>>());
    }
}

/// A count of bytes, or an offset.
impl Answer for u64 {
    fn encode(&self, opcode: u32, to: Sink<'_>) {
        match opcode {
            opcode::LSEEK | opcode::COPY_FILE_RANGE_64 => to(&[self.as_bytes()]),
            _ => to(&[abi::Size { size: u32::try_from(*self).unwrap_or(u32::MAX), padding: 0 }.as_bytes()]),
        }
    }
}

impl Answer for Xattr {
    fn encode(&self, opcode: u32, to: Sink<'_>) {
        match self {
            Self::Length(bytes) => (*bytes as u64).encode(opcode, to),
            Self::Value(value) => to(&[value]),
        }
    }
}

impl Answer for Listing {
    fn encode(&self, _: u32, to: Sink<'_>) {
        to(&[&self.bytes]);
    }
}

impl Answer for Space {
    fn encode(&self, _: u32, to: Sink<'_>) {
        let out = abi::StatfsOut {
            blocks: self.blocks,
            bfree: self.free_blocks,
            bavail: self.free_blocks,
            files: self.inodes,
            ffree: self.free_inodes,
            bsize: self.block_bytes,
            namelen: self.name_bytes_max,
            frsize: self.block_bytes,
            ..Default::default()
        };
        to(&[out.as_bytes()]);
    }
}

impl Answer for Option<Lock> {
    fn encode(&self, _: u32, to: Sink<'_>) {
        let Lock { kind, first, last, pid } = self.unwrap_or(Lock { kind: None, first: 0, last: 0, pid: 0 });
        let kind = match kind {
            Some(LockKind::Shared) => libc::F_RDLCK,
            Some(LockKind::Exclusive) => libc::F_WRLCK,
            None => libc::F_UNLCK,
        };
        to(&[abi::FileLock { start: first, end: last, kind, pid }.as_bytes()]);
    }
}
