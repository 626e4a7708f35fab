//! Trees of derived sums.

use super::codec::Unpack;
use super::hasher::Digest;
use super::packed::PackedTree;

/// No record is 0, so equal sums make equal trees.
pub(crate) type Counts<K> = PackedTree<K, u64>;

/// Returns the former sum and the new one.
pub(crate) fn adjust<K: Unpack + Digest>(counts: &mut Counts<K>, key: K, by: i64) -> (u64, u64) {
    let former = counts.get(&key).unwrap_or(0);
    let new = former.wrapping_add_signed(by);
    if new == 0 {
        counts.remove(&key);
    } else {
        counts.insert(key, new);
    }
    (former, new)
}
