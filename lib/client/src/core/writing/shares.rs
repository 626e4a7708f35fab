//! The order of waiting writes and flushes, in which the owners of files get equal shares of the bytes (decision 42). Pure.

use crate::core::files::inode::Inode;
use holdfast_common::InodeId;
use std::collections::BTreeMap;

/// An item of a queue.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Claim {
    pub(super) inode: InodeId,
    pub(super) owner: u32,
    pub(super) bytes: usize,
}

impl Claim {
    pub(super) fn of(inode: &Inode, bytes: usize) -> Self {
        Self { inode: inode.id, owner: inode.owner(), bytes }
    }

    /// Its place in a queue: before the first item up to which that item's owner has more bytes than its own owner has in all.
    ///
    /// The items of one file, and those of one owner, keep their order. The first `fixed_count` items are not passed, and
    /// the very first never is, so nothing starves.
    pub(super) fn place(self, queue_length: usize, fixed_count: usize, item: impl Fn(usize) -> Self) -> usize {
        let related = (0..queue_length)
            .rfind(|at| Some(item(*at)).is_some_and(|it| it.owner == self.owner || it.inode == self.inode));
        let earliest = related.map_or(1, |at| at + 1).max(fixed_count);
        if earliest >= queue_length {
            return queue_length;
        }
        let mut sums = BTreeMap::from([(self.owner, self.bytes)]);
        let passed = (0..queue_length).find(|at| {
            let Self { owner, bytes, .. } = item(*at);
            *sums.entry(owner).or_default() += bytes;
            *at >= earliest && sums[&owner] > sums[&self.owner]
        });
        passed.unwrap_or(queue_length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The inodes in the order of the queue, after items of an inode, an owner and some bytes have arrived.
    fn order(arrivals: &[(u64, u32, usize)]) -> Vec<u64> {
        let mut queue = Vec::<Claim>::new();
        for &(inode, owner, bytes) in arrivals {
            let claim = Claim { inode: InodeId(inode), owner, bytes };
            queue.insert(claim.place(queue.len(), 0, |at| queue[at]), claim);
        }
        queue.iter().map(|it| it.inode.0).collect()
    }

    #[test]
    fn owners_get_equal_bytes_however_many_files_they_write() {
        let crowd = [(1, 7, 10), (2, 7, 10), (3, 7, 10), (4, 7, 10)];
        assert_eq!(order(&crowd), [1, 2, 3, 4]);
        assert_eq!(order(&[&crowd[..], &[(9, 8, 10); 3]].concat()), [1, 9, 2, 9, 3, 9, 4]);
        assert_eq!(order(&[&crowd[..], &[(9, 8, 1); 3]].concat()), [1, 9, 9, 9, 2, 3, 4]);
    }

    #[test]
    fn a_file_keeps_its_order_when_its_owner_changes() {
        assert_eq!(order(&[(1, 7, 10), (2, 7, 10), (3, 7, 10), (4, 7, 10), (3, 8, 1)]), [1, 2, 3, 3, 4]);
    }
}
