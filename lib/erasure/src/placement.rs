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
/// group that can take a shard now. The stripe has full parity, and is spread over the zones as evenly as those slots allow.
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
    choose_widest(mode, chunk, length_bytes, groups_count, |group| {
        let slots = usable(group);
        Some((Geometry::new(mode, length_bytes, slots.len())?, slots))
    })
}

/// The fallback for [`choose_stripe`] during a zone outage: a stripe with at least [`CodeMode::least_parity`], in a group for which
/// [`CodeMode::is_outage`] holds. The chunk may not survive the loss of another zone, so the caller must offer no slots of a group whose
/// missing disks are merely full or slow.
#[must_use]
pub fn choose_reduced_stripe(
    mode: CodeMode,
    chunk: ChunkId,
    length_bytes: u32,
    groups_count: usize,
    usable: impl Fn(usize) -> Vec<u8>,
) -> Option<Stripe> {
    choose_widest(mode, chunk, length_bytes, groups_count, |group| {
        let slots = Some(usable(group)).filter(|slots| mode.is_outage(slots))?;
        Some((Geometry::reduced(mode, length_bytes, slots.len())?, slots))
    })
}

/// `offer` gives the stripe that a group can take, and its usable slots.
fn choose_widest(
    mode: CodeMode,
    chunk: ChunkId,
    length_bytes: u32,
    groups_count: usize,
    offer: impl Fn(usize) -> Option<(Geometry, Vec<u8>)>,
) -> Option<Stripe> {
    let start = usize::try_from(chunk.0 % groups_count.max(1) as u64).ok()?;
    let widest = Geometry::new(mode, length_bytes, usize::from(mode.k()) + usize::from(mode.m()))?.data_shards();
    let mut best: Option<Stripe> = None;
    for group in (start..groups_count).chain(0..start) {
        let Some((geometry, usable_slots)) = offer(group) else { continue };
        if best.as_ref().is_some_and(|best| geometry.data_shards() <= best.geometry.data_shards()) {
            continue;
        }
        let Some(slots) = spread_slots(mode, chunk, &usable_slots, geometry.shards_count()) else { continue };
        best = Some(Stripe { group, geometry, slots });
        if geometry.data_shards() == widest {
            break;
        }
    }
    best
}

/// As [`choose_slots`], but the zones take turns.
fn spread_slots(mode: CodeMode, chunk: ChunkId, usable_slots: &[u8], count: usize) -> Option<Vec<u8>> {
    if mode.zones_count() == 0 {
        return choose_slots(chunk, usable_slots, count);
    }
    let mut taken = vec![0; mode.zones_count().into()];
    let mut turns: Vec<(usize, u8)> = Vec::new();
    for slot in choose_slots(chunk, usable_slots, usable_slots.len())? {
        let turn = &mut taken[usize::from(mode.zone_of(slot))];
        *turn += 1;
        turns.push((*turn, slot));
    }
    turns.sort_by_key(|(turn, _)| *turn);
    Some(turns.get(..count)?.iter().map(|(_, slot)| *slot).collect())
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
    holdfast_common::Random::new(id).bits()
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
    fn a_stripe_is_spread_evenly_and_survives_any_zone_whichever_disks_are_out() {
        let mut random = holdfast_common::Random::new(1);
        for (k, m, zones) in [(6, 6, 3), (15, 12, 3), (6, 12, 2), (16, 22, 2), (4, 2, 3), (2, 2, 2)].repeat(500) {
            let mode = CodeMode::new(k, m).unwrap().with_zones(zones);
            let usable: Vec<u8> = (0..mode.k() + mode.m()).filter(|_| random.chance(80)).collect();
            let stripe = choose_stripe(mode, ChunkId(random.bits()), 4096 << random.below(11), 1, |_| usable.clone());
            assert_eq!(stripe.is_some(), usable.len() > mode.m().into());
            let Some(Stripe { geometry, slots, .. }) = stripe else { continue };
            assert!(!mode.is_exposed(geometry.parity_shards().into()));
            assert_eq!(usable.iter().filter(|slot| slots.contains(slot)).count(), geometry.shards_count());
            let count = |slots: &[u8], zone| slots.iter().filter(|slot| mode.zone_of(**slot) == zone).count();
            let most = (0..mode.zones_count()).map(|zone| count(&slots, zone)).max().unwrap();
            assert!(slots.len() - most >= geometry.data_shards().into(), "{mode} {slots:?}");
            for zone in 0..mode.zones_count() {
                assert!(count(&slots, zone) >= count(&usable, zone).min(most - 1), "{mode} {slots:?} of {usable:?}");
            }
        }
    }

    #[test]
    fn parity_is_reduced_only_with_zones_and_never_below_the_least() {
        let shape = |zones, length_bytes, usable: &[u8]| {
            let mode = CodeMode::new(6, 12).unwrap().with_zones(zones);
            assert_eq!(choose_stripe(mode, ChunkId(1), length_bytes, 1, |_| usable.to_vec()), None);
            let stripe = choose_reduced_stripe(mode, ChunkId(1), length_bytes, 1, |_| usable.to_vec());
            assert_eq!(stripe.is_some(), usable.len() >= mode.least_slots(usable));
            stripe.map(|stripe| (stripe.geometry.data_shards(), stripe.geometry.parity_shards()))
        };
        let one_zone: Vec<u8> = (0..18).step_by(2).collect();
        let shapes = [9, 8, 4, 3].map(|count| shape(2, 4 << 20, &one_zone[..count]));
        assert_eq!(shapes, [Some((6, 3)), Some((5, 3)), Some((1, 3)), None]);
        assert_eq!(shape(2, 4096, &one_zone), Some((1, 8)));
        assert_eq!(shape(2, 4096, &[&one_zone[..], &[1]].concat()), Some((1, 9)));
        assert_eq!(shape(2, 4 << 20, &[&one_zone[..], &[1, 3, 5]].concat()), Some((6, 6)));
        assert_eq!(shape(0, 4096, &one_zone), None);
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
