//! Choice of the block group for a chunk, and of the slots in it that hold its shards.

use holdfast_common::ChunkId;

use crate::{CodeMode, Geometry};

/// Place and shape of a new chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stripe {
    /// Index of the block group among those that were offered.
    pub group: usize,
    /// Shape of the chunk's stripe.
    pub geometry: Geometry,
    /// Slot of each shard.
    pub slots: Vec<u8>,
}

/// Chooses among block groups one that can take the widest stripe, beginning at one that the chunk's id names. `usable` gives the slots of a
/// group that can take a shard now.
///
/// `None` if no group has 1 + m such slots.
#[must_use]
pub fn choose_stripe(
    mode: CodeMode,
    chunk: ChunkId,
    length_bytes: u32,
    groups_count: usize,
    usable: impl Fn(usize) -> Vec<u8>,
) -> Option<Stripe> {
    let start = usize::try_from(chunk.0 % groups_count.max(1) as u64).ok()?;
    let widest = Geometry::new(mode, length_bytes, usize::from(mode.k()) + usize::from(mode.m()))?.data_shards();
    let mut best: Option<Stripe> = None;
    for group in (start..groups_count).chain(0..start) {
        let usable_slots = usable(group);
        let Some(geometry) = Geometry::new(mode, length_bytes, usable_slots.len()) else { continue };
        if best.as_ref().is_some_and(|best| geometry.data_shards() <= best.geometry.data_shards()) {
            continue;
        }
        let Some(slots) = choose_slots(chunk, &usable_slots, geometry.shards_count()) else { continue };
        best = Some(Stripe { group, geometry, slots });
        if geometry.data_shards() == widest {
            break;
        }
    }
    best
}

/// Chooses `count` of the usable slots for a chunk: a run of them, cyclic, whose start is a hash of the chunk's id
/// (R13). By a hash, because a counter would march in step with clients that write in rhythm. Shard i goes to the i-th
/// slot of the answer; the choice is recorded with the chunk, so this function may change.
///
/// `None` if fewer than `count` are usable.
#[must_use]
pub fn choose_slots(chunk: ChunkId, usable_slots: &[u8], count: usize) -> Option<Vec<u8>> {
    if count > usable_slots.len() {
        return None;
    }
    let slots_count = u64::try_from(usable_slots.len()).ok()?.max(1);
    let start = usize::try_from(mix(chunk.0) % slots_count).ok()?;
    Some(usable_slots.iter().cycle().skip(start).take(count).copied().collect())
}

/// The finalizer of splitmix64 (Steele, Lea, Flood 2014).
fn mix(id: u64) -> u64 {
    let mut z = id.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chosen_slots_are_usable_and_distinct() {
        let usable = [0, 2, 3, 5, 9];
        for chunk in 0..1000 {
            for count in 0..=5 {
                let chosen = choose_slots(ChunkId(chunk), &usable, count).unwrap();
                let mut distinct = chosen.clone();
                distinct.sort_unstable();
                distinct.dedup();
                assert_eq!((chosen.len(), distinct.len()), (count, count));
                assert!(chosen.iter().all(|slot| usable.contains(slot)));
            }
        }
    }

    #[test]
    fn the_first_group_that_takes_the_whole_stripe_is_chosen_and_else_the_widest() {
        let mode: CodeMode = "4+2".parse().unwrap();
        let choose = |chunk, groups: &[u8]| {
            let stripe =
                choose_stripe(mode, ChunkId(chunk), 4 << 20, groups.len(), |group| (0..groups[group]).collect());
            stripe.map(|stripe| (stripe.group, stripe.geometry.data_shards(), stripe.slots.len()))
        };
        assert_eq!(
            [0, 1, 2].map(|chunk| choose(chunk, &[6, 6, 5])),
            [Some((0, 4, 6)), Some((1, 4, 6)), Some((0, 4, 6))]
        );
        assert_eq!([0, 1].map(|chunk| choose(chunk, &[4, 5])), [Some((1, 3, 5)); 2]);
        assert_eq!([choose(5, &[2, 2]), choose(5, &[])], [None, None]);
    }

    #[test]
    fn too_few_slots_give_none() {
        assert_eq!(choose_slots(ChunkId(1), &[0, 1], 3), None);
        assert_eq!(choose_slots(ChunkId(1), &[], 1), None);
        assert_eq!(choose_slots(ChunkId(1), &[], 0), Some(vec![]));
    }

    #[test]
    fn every_stride_of_ids_spreads_evenly() {
        for stride in [1, 2, 3, 6, 12, 256, 1 << 20] {
            let mut firsts = [0_u32; 6];
            for i in 0..6000 {
                let chosen = choose_slots(ChunkId(i * stride), &[0, 1, 2, 3, 4, 5], 3).unwrap();
                firsts[usize::from(chosen[0])] += 1;
            }
            assert!(firsts.iter().all(|n| (850..1150).contains(n)), "stride {stride}: {firsts:?}");
        }
    }

    #[test]
    fn the_hash_is_the_published_one() {
        // First outputs of splitmix64 from seed 0.
        assert_eq!(mix(0), 0xe220_a839_7b1d_cdaf);
        assert_eq!(mix(0x9e37_79b9_7f4a_7c15), 0x6e78_9e6a_a1b9_65f4);
    }
}
