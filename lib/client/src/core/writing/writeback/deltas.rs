//! Deltas of inline writes: the bytes that the table has already are left out (decision 18). Pure.
//!
//! A database writes the last page of its log again with each transaction, and changes a small part of it. The *base* of a file is its
//! last inline write that was committed. It is of one data version, as the known map is.

use bytes::Bytes;
use holdfast_common::{FileOffset, InodeId};
use std::collections::VecDeque;
use std::ops::Range;

/// Files that have a base, of 64 KiB at most each.
const BASES_MAX: usize = 16;
/// Bytes that are compared as one. Smaller blocks would save less than their extents cost.
const BLOCK_BYTES: usize = 128;

/// Durable content of a range of a file.
#[derive(Debug)]
pub(crate) struct Base {
    pub(crate) inode: InodeId,
    pub(crate) data_version: u64,
    pub(crate) offset: FileOffset,
    pub(crate) data: Bytes,
}

impl Base {
    /// The part of a write from its first to its last changed block. If none has changed it is the first one: a commit needs an extent.
    ///
    /// `None` if the write leaves the base, or that part is more than half of it. A whole write frees all pieces below it, and so
    /// a log's page ends as one extent when a record runs on into the next.
    pub(super) fn delta(&self, offset: FileOffset, data: &[u8]) -> Option<Range<usize>> {
        let skipped = usize::try_from(offset.0.checked_sub(self.offset.0)?).ok()?;
        let former = self.data.get(skipped..)?.get(..data.len())?;
        let mut blocks = data.chunks(BLOCK_BYTES).zip(former.chunks(BLOCK_BYTES));
        let first = blocks.clone().position(|(new, old)| new != old).unwrap_or(0);
        let last = blocks.rposition(|(new, old)| new != old).unwrap_or(0);
        Some(first * BLOCK_BYTES..data.len().min((last + 1) * BLOCK_BYTES))
            .filter(|delta| delta.len() <= data.len() / 2)
    }
}

/// Bases of the files that were synced last, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Bases(VecDeque<Base>);

impl Bases {
    pub(crate) fn get(&self, inode: InodeId) -> Option<&Base> {
        self.0.iter().find(|base| base.inode == inode)
    }

    pub(crate) fn set(&mut self, base: Base) {
        self.0.retain(|other| other.inode != base.inode);
        if self.0.len() == BASES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(base);
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zeros(inode: u64) -> Base {
        Base { inode: InodeId(inode), data_version: 1, offset: FileOffset(1000), data: vec![0; 700].into() }
    }

    #[test]
    fn a_delta_reaches_from_the_first_changed_block_to_the_last() {
        for (changed, delta) in [(&[][..], 0..128), (&[128], 128..256), (&[127, 255], 0..256), (&[599], 512..600)] {
            let mut data = [0; 600];
            changed.iter().for_each(|at| data[*at] = 1);
            assert_eq!(zeros(1).delta(FileOffset(1100), &data), Some(delta));
        }
    }

    #[test]
    fn a_write_that_leaves_the_base_or_changes_much_has_no_delta() {
        assert_eq!(zeros(1).delta(FileOffset(1000), &[[1; 300], [0; 300]].concat()), None);
        for offset in [0, 999, 1101, 1701, u64::MAX] {
            assert_eq!(zeros(1).delta(FileOffset(offset), &[0; 600]), None);
        }
    }

    #[test]
    fn the_file_that_was_synced_longest_ago_loses_its_base() {
        let mut bases = Bases::default();
        (0..BASES_MAX as u64).chain([0, 99]).for_each(|inode| bases.set(zeros(inode)));
        assert_eq!([0, 1, 2, 99].map(|inode| bases.get(InodeId(inode)).is_some()), [true, false, true, true]);
    }
}
