//! The records of an inode as keys and values of one kind, so that history is kept in one way for all. Both are stored in checkpoints.

use crate::tree::{Digest, Hasher, NUMBER_BYTES_MAX, Pack, Reader, Unpack, Writer};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_common::limits::NAME_BYTES_MAX;

/// Numbers in keys are big-endian.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// No key; an `InodeRecord`. An inode without a name counts as absent.
    Inode,
    /// A name in this directory; a `DirectoryEntry` without the name.
    Name,
    /// A cookie of this directory; the name.
    Cookie,
    /// The name of an extended attribute; its value.
    Xattr,
    /// The directory and cookie of a name of this inode; no value.
    Link,
    /// No key or value, and never live: the file has shared its data since the snapshot.
    Lent,
}

impl Part {
    pub(crate) fn of(number: u32) -> Option<Self> {
        [Self::Inode, Self::Name, Self::Cookie, Self::Xattr, Self::Link, Self::Lent].get(number as usize).copied()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Item {
    pub(crate) inode: InodeId,
    pub(crate) part: Part,
    /// No longer than a name, if the item is stored.
    pub(crate) key: Bytes,
}

impl Item {
    pub(crate) const FIRST: Self = Self { inode: InodeId(0), part: Part::Inode, key: Bytes::new() };

    pub(crate) fn new(inode: InodeId, part: Part, key: &[u8]) -> Self {
        Self { inode, part, key: Bytes::copy_from_slice(key) }
    }

    pub(crate) fn link_key((parent, cookie): (InodeId, u64)) -> [u8; 16] {
        (u128::from(parent.0) << 64 | u128::from(cookie)).to_be_bytes()
    }

    /// The number at this index of a key or cursor, or 0.
    pub(crate) fn number(key: &[u8], index: usize) -> u64 {
        key.as_chunks().0.get(index).map_or(0, |bytes| u64::from_be_bytes(*bytes))
    }
}

impl Pack for Item {
    /// The key is terminated, because a snapshot's id follows it.
    fn pack(&self, to: &mut Writer) {
        (self.inode, self.part as u64).pack(to);
        self.key.iter().for_each(|byte| to.number(u64::from(*byte) + 1));
        to.number(0);
    }
}

impl Unpack for Item {
    /// A byte above 0x7E takes two.
    const BYTES_MAX: usize = NUMBER_BYTES_MAX + 1 + 2 * NAME_BYTES_MAX + 1;

    fn unpack(from: &mut Reader<'_>) -> Self {
        let (inode, part) = (InodeId(from.number()), Part::of(from.narrow()).expect("it was written from a part"));
        Self { inode, part, key: std::iter::from_fn(|| u8::try_from(from.number().checked_sub(1)?).ok()).collect() }
    }
}

impl Digest for Item {
    fn feed(&self, to: &mut Hasher) {
        (self.inode, self.part as u64).feed(to);
        self.key.feed(to);
    }
}
