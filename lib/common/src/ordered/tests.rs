//! Each operation is compared with the standard library's.

use super::*;
use crate::Random;
use std::collections::{BTreeMap, BTreeSet};

/// Large enough for leaves of fewer than 30 entries.
type Value = [u64; 32];

fn bound(random: &mut Random, key: u64) -> Bound<u64> {
    [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][random.index(3)]
}

/// Takes entries from both ends in random order.
fn assert_same<T: PartialEq + std::fmt::Debug>(
    random: &mut Random,
    mut ours: impl DoubleEndedIterator<Item = T>,
    mut model: impl DoubleEndedIterator<Item = T>,
) {
    loop {
        let at_least = ours.size_hint().0;
        let pair = if random.one_in(2) { (ours.next(), model.next()) } else { (ours.next_back(), model.next_back()) };
        assert_eq!(pair.0, pair.1);
        if pair.0.is_none() {
            return assert_eq!(at_least, 0);
        }
    }
}

fn step(random: &mut Random, map: &mut OrderedMap<u64, Value>, model: &mut BTreeMap<u64, Value>, grows: bool) {
    let (key, value) = (random.below(600), [random.below(1000); 32]);
    match random.below(if grows { 400 } else { 160 }) {
        0 if random.one_in(4) => {
            let (upper, expected) = (map.split_off(&key), model.split_off(&key));
            assert_eq!(upper.len(), expected.len());
            assert_same(random, upper.clone().into_iter(), expected.clone().into_iter());
            if random.one_in(2) {
                (*map, *model) = (upper, expected);
            }
        }
        1 => {
            let keep = |other: &u64, value: &mut Value| {
                value[1] += 1;
                other.abs_diff(key) > 40
            };
            map.retain(keep);
            model.retain(keep);
        }
        2 => {
            let is_taken = |other: &u64, _: &mut Value| other % 50 > 3;
            let expected: Vec<_> = model.extract_if(key..key + 70, is_taken).collect();
            assert_eq!(map.extract_if(key..key + 70, is_taken).as_slice(), expected);
        }
        3..12 => assert_eq!(map.pop_first(), model.pop_first()),
        12..20 => {
            let expected = model.first_entry().filter(|it| it.key() % 2 == 0).map(|it| it.remove_entry());
            assert_eq!(map.pop_first_if(|key| key % 2 == 0), expected);
        }
        20..40 => assert_eq!(map.pop_last(), model.pop_last()),
        40..140 => assert_eq!(map.remove(&key), model.remove(&key)),
        140..160 => {
            let width = 1 + random.below(200);
            let range = (bound(random, key), bound(random, key + width));
            assert_same(random, map.range(range), model.range(range));
            assert_same(random, map.range_mut(range), model.range_mut(range));
        }
        160..200 => assert_eq!(
            map.entry(key).and_modify(|value| value[2] += 1).or_insert(value),
            model.entry(key).and_modify(|value| value[2] += 1).or_insert(value)
        ),
        200..260 => {
            let key = model.last_key_value().map_or(0, |(last, _)| last + 1);
            assert_eq!(map.insert(key, value), model.insert(key, value));
        }
        _ => assert_eq!(map.insert(key, value), model.insert(key, value)),
    }
    assert_eq!(map.get_mut(&key), model.get_mut(&key));
}

#[test]
fn a_map_agrees_with_a_btree_while_it_grows_and_empties() {
    let mut random = Random::new(1);
    let (mut map, mut model) = (OrderedMap::new(), BTreeMap::new());
    let (mut leaves_max, mut times_empty) = (0, 0);
    for count in 0..200_000 {
        step(&mut random, &mut map, &mut model, count % 4000 < 2000);
        assert_eq!(map.len(), model.len());
        assert_eq!((map.first_key_value(), map.last_key_value()), (model.first_key_value(), model.last_key_value()));
        assert!(map.leaves.len() == 1 || map.leaves.iter().all(|leaf| !leaf.is_empty()));
        assert!(map.leaves.iter().all(|leaf| leaf.capacity() <= OrderedMap::<u64, Value>::LEAF_MAX));
        if count % 100 == 0 {
            assert_same(&mut random, map.iter(), model.iter());
            assert_eq!(map, model.clone().into_iter().collect(), "equality does not depend on the leaves");
        }
        leaves_max = leaves_max.max(map.leaves.len());
        times_empty += usize::from(map.is_empty());
    }
    assert!(leaves_max > 10 && times_empty > 0);
}

#[test]
fn a_range_that_ends_before_it_starts_is_empty() {
    let set: OrderedSet<u32> = (0..1000).collect();
    for (start, end) in [(5, 4), (900, 4), (2000, 1000), (128, 127)] {
        assert_eq!(set.range(start..=end).next(), None);
    }
}

#[test]
fn a_map_that_shrinks_returns_its_memory() {
    let mut set: OrderedMap<u32, ()> = (0..100_000).map(|key| (key, ())).collect();
    let capacity = |set: &OrderedMap<u32, ()>| set.leaves.iter().map(Vec::capacity).sum::<usize>();
    assert!(capacity(&set) < 101_000);
    (0..100_000).filter(|key| key % 100 != 0).for_each(|key| assert!(set.remove(&key).is_some()));
    assert!(capacity(&set) < 13 * set.len());
}

#[test]
fn sets_combine_and_compare_as_btrees_do() {
    let mut random = Random::new(2);
    for _ in 0..2000 {
        let [a, b]: [BTreeSet<u64>; 2] = [(); 2].map(|()| (0..random.below(6)).map(|_| random.below(8)).collect());
        let [ours, other]: [OrderedSet<u64>; 2] = [a.iter().copied().collect(), b.iter().copied().collect()];
        assert!(ours.difference(&other).eq(a.difference(&b)));
        assert!((&ours | &other).iter().eq(a.union(&b)));
        assert!(ours.intersection(&other).eq(a.intersection(&b)));
        assert_eq!((ours.is_subset(&other), ours.is_disjoint(&other)), (a.is_subset(&b), a.is_disjoint(&b)));
        assert_eq!((ours.cmp(&other), format!("{ours:?}")), (a.cmp(&b), format!("{a:?}")));
    }
}

#[test]
fn the_sort_is_stable() {
    let mut random = Random::new(3);
    for len in 0..300 {
        let mut ours: Vec<_> = (0..len).map(|index| (random.below(20), index)).collect();
        let mut model = ours.clone();
        ours.order_by_key(|(key, _)| *key);
        model.sort_by_key(|(key, _)| *key);
        assert_eq!(ours, model);
    }
}
