//! The size of the trash by owner, and the order in which entries go when it is too large (decision 27). It is derived, and not stored.
//!
//! A *pool* is the whole trash, or the part that was deleted within one quota. Only inodes without a name are charged.

use crate::tree::PackedTree;
use bytes::Bytes;
use holdfast_common::InodeId;
use std::collections::BinaryHeap;
use std::ops::Bound::{Excluded, Included};

/// The pool of the whole trash. The others have the numbers of their accounts, and no account has this one.
pub(super) const WHOLE: u64 = 0;
/// Smaller files are not indexed by size.
const LARGE_BYTES: u64 = 1 << 20;

/// Bytes and inodes.
pub(crate) type Usage = (u64, u64);
/// A pool and a uid.
type Owner = (u64, u64);
/// The fields of a [`Charge`].
type Packed = ((u64, u64), (u64, Bytes));

/// An inode's contribution to its pools.
pub(crate) struct Charge {
    /// Its latest entry.
    pub(crate) id: u64,
    pub(crate) uid: u64,
    pub(crate) bytes: u64,
    pub(crate) payer: Bytes,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ledger {
    charges: PackedTree<InodeId, Packed>,
    /// Bytes by owner and entry.
    queues: PackedTree<(Owner, u64), u64>,
    /// Pool, bytes and entry.
    large: PackedTree<((u64, u64), u64), ()>,
    owners: PackedTree<Owner, Usage>,
    pools: PackedTree<u64, Usage>,
}

crate::tree::paged!(Ledger: charges, queues, large, owners, pools);

fn pools_of(payer: &[u8]) -> impl Iterator<Item = u64> {
    payer.as_chunks().0.iter().map(|bytes| u64::from_le_bytes(*bytes)).chain([WHOLE])
}

impl Ledger {
    pub(super) fn memory_bytes(&self) -> usize {
        self.charges.bytes() + self.queues.bytes() + self.large.bytes() + self.owners.bytes() + self.pools.bytes()
    }

    pub(crate) fn usage(&self, pool: u64) -> Usage {
        self.pools.get(&pool).unwrap_or_default()
    }

    pub(crate) fn pools(&self) -> impl Iterator<Item = (u64, Usage)> {
        self.pools.iter()
    }

    /// Replaces the charge of an inode.
    pub(super) fn set(&mut self, inode: InodeId, charge: Option<Charge>) {
        if let Some(((id, uid), (bytes, payer))) = self.charges.remove(&inode) {
            for pool in pools_of(&payer) {
                self.queues.remove(&((pool, uid), id));
                self.large.remove(&((pool, bytes), id));
                self.change_sums((pool, uid), |(sum, count)| (sum.wrapping_sub(bytes), count - 1));
            }
        }
        let Some(Charge { id, uid, bytes, payer }) = charge else { return };
        for pool in pools_of(&payer) {
            self.queues.insert(((pool, uid), id), bytes);
            if bytes >= LARGE_BYTES {
                self.large.insert(((pool, bytes), id), ());
            }
            self.change_sums((pool, uid), |(sum, count)| (sum.wrapping_add(bytes), count + 1));
        }
        self.charges.insert(inode, ((id, uid), (bytes, payer)));
    }

    /// Whether it holds exactly these charges, each of another inode. Only the sums are built again.
    pub(super) fn matches(&self, charges: impl Iterator<Item = (InodeId, Charge)>) -> bool {
        let (mut sums, mut counts, mut are_listed) = (Self::default(), [0; 3], true);
        for (inode, Charge { id, uid, bytes, payer }) in charges {
            for pool in pools_of(&payer) {
                let is_large = bytes >= LARGE_BYTES;
                are_listed &= self.queues.get(&((pool, uid), id)) == Some(bytes)
                    && self.large.contains(&((pool, bytes), id)) == is_large;
                counts[1] += 1;
                counts[2] += usize::from(is_large);
                sums.change_sums((pool, uid), |(sum, count)| (sum.wrapping_add(bytes), count + 1));
            }
            are_listed &= self.charges.get(&inode) == Some(((id, uid), (bytes, payer)));
            counts[0] += 1;
        }
        are_listed
            && counts == [self.charges.len(), self.queues.len(), self.large.len()]
            && (&sums.owners, &sums.pools) == (&self.owners, &self.pools)
    }

    fn change_sums(&mut self, owner: Owner, change: impl Fn(Usage) -> Usage) {
        match change(self.owners.get(&owner).unwrap_or_default()) {
            (_, 0) => _ = self.owners.remove(&owner),
            usage => self.owners.insert(owner, usage),
        }
        match change(self.usage(owner.0)) {
            (_, 0) => _ = self.pools.remove(&owner.0),
            usage => self.pools.insert(owner.0, usage),
        }
    }

    /// An owner's next entry, and its bytes.
    pub(super) fn next_after(&self, owner: Owner, id: u64) -> Option<(u64, u64)> {
        let mut later = self.queues.range(Excluded(&(owner, id)), Included(&(owner, u64::MAX)));
        later.next().map(|((_, id), bytes)| (id, bytes))
    }

    /// The next entries that must go for a pool to fit into `limit`; none if it does.
    pub(super) fn victims(&self, pool: u64, limit: Usage, max_count: usize) -> Vec<u64> {
        let (bytes, count) = self.usage(pool);
        if bytes <= limit.0 {
            return self.take_from_largest(pool, count.saturating_sub(limit.1), |it| it.1, max_count);
        }
        // A file that does not fit by itself would displace all older ones, and then go too.
        let (from, to) = (((pool, limit.0), u64::MAX), ((pool, u64::MAX), u64::MAX));
        let oversized = self.large.range(Excluded(&from), Included(&to)).map(|((_, id), ())| id);
        let ids = Vec::from_iter(oversized.take(max_count));
        if ids.is_empty() { self.take_from_largest(pool, bytes - limit.0, |it| it.0, max_count) } else { ids }
    }

    /// Repeatedly takes the oldest entry of the owner who has the most.
    fn take_from_largest(&self, pool: u64, mut excess: u64, measure: fn(Usage) -> u64, max_count: usize) -> Vec<u64> {
        let owners =
            self.owners.range(Included(&(pool, 0_u64)), Included(&(pool, u64::MAX))).take_while(|_| excess > 0);
        let mut largest = BinaryHeap::from_iter(owners.map(|(owner, usage)| (measure(usage), owner, 0)));
        let mut ids = Vec::new();
        while excess > 0
            && ids.len() < max_count
            && let Some((held, owner, last)) = largest.pop()
        {
            let Some((id, bytes)) = self.next_after(owner, last) else { continue };
            let freed = measure((bytes, 1));
            excess = excess.saturating_sub(freed);
            largest.push((held.saturating_sub(freed), owner, id));
            ids.push(id);
        }
        ids
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_on_inodes_takes_from_the_owner_with_the_most_inodes_in_bounded_steps() {
        let mut ledger = Ledger::default();
        for (id, (uid, bytes)) in (1..).zip([(1, 900), (2, 0), (2, 0), (2, 0)]) {
            ledger.set(InodeId(id), Some(Charge { id, uid, bytes, payer: Bytes::new() }));
        }
        assert_eq!([1, 9].map(|max_count| ledger.victims(WHOLE, (900, 2), max_count)), [vec![2], vec![2, 3]]);
        assert!(ledger.victims(WHOLE, (900, 4), 9).is_empty());
        (1..=4).for_each(|id| ledger.set(InodeId(id), None));
        assert_eq!(ledger, Ledger::default());
    }
}
