//! Packed trees against imbl's ordered map, and the memory that they take.

use super::btree::{ByteTree, KEY_BYTES_MAX};
use super::stored::{StoredTree, memory_source};
use super::{Bounded, PackedTree, Reader, Tree, Unpack, Writer};
use crate::records::{Item, NameProbe, Part};
use crate::tree::hasher::hash_key;
use bytes::Bytes;
use holdfast_common::limits::NAME_BYTES_MAX;
use holdfast_common::{InodeId, Random};
use imbl::OrdMap;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::{Bound, RangeBounds};

fn seeds() -> impl Iterator<Item = Random> {
    let count = std::env::var("HOLDFAST_SEEDS").map_or(6, |count| count.parse().unwrap());
    (0..count).inspect(|seed| println!("seed {seed}")).map(Random::new)
}

/// A tree and its oracle, changed alike.
#[derive(Clone, Default)]
struct Pair {
    tree: ByteTree,
    oracle: OrdMap<Vec<u8>, Bytes>,
}

fn borrowed<'a>((key, value): (&'a Vec<u8>, &'a Bytes)) -> (&'a [u8], &'a [u8]) {
    (key, value)
}

/// Keys repeat, and some are prefixes of others.
fn any_key(random: &mut Random) -> Vec<u8> {
    let mut key = random.below(5000).to_be_bytes()[6..].to_vec();
    key.resize([0, 1, 2, 2, 2, 3, 9, 264][random.index(8)], 0);
    key
}

fn any_value(random: &mut Random) -> Bytes {
    let bound = if random.one_in(200) { 100_000 } else { [1, 8, 60, 60, 700, 2500][random.index(6)] };
    let length = random.index(bound);
    random.bytes(length).into()
}

fn any_bound<'a>(random: &mut Random, key: &'a [u8]) -> Bound<&'a [u8]> {
    [Included(key), Excluded(key), Unbounded][random.index(3)]
}

impl Pair {
    fn insert(&mut self, key: Vec<u8>, value: Bytes) {
        let mut former = None;
        self.tree.insert(&key, &value, &mut |value| former = Some(Bytes::copy_from_slice(value)));
        assert_eq!(former, self.oracle.insert(key, value));
    }

    fn remove(&mut self, key: &[u8]) {
        self.tree.remove(key);
        self.oracle.remove(key);
    }

    fn compare_near(&self, key: &[u8], random: &mut Random) {
        assert_eq!(self.tree.get(key), self.oracle.get(key).map(|value| &value[..]));
        assert_eq!(self.tree.at_or_before(key), self.oracle.get_prev(key).map(borrowed));
        let near = self.oracle.range::<_, [u8]>((Included(key), Unbounded)).nth(random.index(8));
        let end = near.filter(|_| random.chance(70)).map_or_else(|| any_key(random), |(key, _)| key.clone());
        let (from, to) = (any_bound(random, key), any_bound(random, &end));
        let expected = self.oracle.range::<_, [u8]>((from, Unbounded)).map(borrowed);
        let expected = expected.take_while(|(key, _)| RangeBounds::<[u8]>::contains(&(Unbounded, to), *key));
        assert!(self.tree.range(from, to).take(10).eq(expected.take(10)), "{from:?} to {to:?}");
    }

    /// Returns the tree's depth.
    fn compare_all(&self) -> usize {
        assert!(self.tree.iter().eq(self.oracle.iter().map(borrowed)));
        self.tree.check().0
    }
}

#[test]
fn branches_of_the_longest_keys_split_and_merge() {
    for mut random in seeds().take(2) {
        let mut pair = Pair::default();
        for _ in 0..1000 {
            pair.insert(random.bytes(KEY_BYTES_MAX), any_value(&mut random));
        }
        assert_eq!(pair.compare_all(), 3);
        pair.oracle.clone().keys().filter(|_| random.chance(90)).for_each(|key| pair.remove(key));
        pair.compare_all();
    }
}

#[test]
fn the_longest_keys_and_values_have_their_declared_sizes() {
    fn slack<T: Unpack>(longest: &T) -> Option<usize> {
        T::BYTES_MAX.checked_sub(Writer::of(longest).as_bytes().len())
    }
    let (inode, name) = (InodeId(u64::MAX), [0xFF; NAME_BYTES_MAX]);
    assert_eq!(slack(&NameProbe::new(inode, &name).unwrap().to_key()), Some(0));
    assert_eq!(slack(&(Item::new(inode, Part::Lent, &name), u64::MAX)), Some(0));
    assert_eq!(slack(&Some((i64::MAX, Bounded::<3>::new("abc".into()).unwrap()))), Some(0));
    assert_eq!(Bounded::<3>::new("abcd".into()), None);
}

#[test]
fn a_tree_and_its_frozen_copies_agree_with_the_oracle_while_it_grows_and_empties() {
    for mut random in seeds() {
        let (mut pair, mut frozen) = (Pair::default(), Vec::new());
        for inserts_percent in [95, 50, 30, 0] {
            for _ in 0..5000 {
                let key = any_key(&mut random);
                if random.chance(inserts_percent) {
                    pair.insert(key.clone(), any_value(&mut random));
                } else {
                    let present = pair.oracle.get_next(&key).filter(|_| random.chance(60));
                    pair.remove(&present.map_or(&key, |(key, _)| key).clone());
                }
                pair.compare_near(&key, &mut random);
                frozen.extend(random.one_in(300).then(|| pair.clone()));
            }
        }
        pair.oracle.clone().keys().for_each(|key| pair.remove(key));
        assert_eq!(pair.compare_all(), 0);
        assert_eq!(frozen.iter().map(Pair::compare_all).max(), Some(3), "branches were split too");
    }
}

#[test]
fn stored_trees_follow_random_changes_and_release_every_page() {
    for mut random in seeds() {
        let (mut pair, mut stored, mut pages) = (Pair::default(), StoredTree::default(), Vec::<Vec<u8>>::new());
        for round in 0..120 {
            for _ in 0..random.below(60) {
                let key = any_key(&mut random);
                match random.chance(if round < 50 { 90 } else { 10 }) {
                    true => pair.insert(key, any_value(&mut random)),
                    false => pair.remove(&pair.oracle.get_next(&key).map_or(&key, |(key, _)| key).clone()),
                }
            }
            let mut root = Vec::new();
            stored = stored.update(&pair.tree, &mut pages, &mut root).unwrap();
            let loaded = StoredTree::load(&mut &root[..], &memory_source(&pages)).unwrap();
            assert!(loaded.0 == pair.tree, "round {round}");
            if random.one_in(10) {
                (pair.tree, stored) = loaded;
                pair.compare_all();
            }
        }
        stored.update(&ByteTree::default(), &mut pages, &mut Vec::new()).unwrap();
        assert!(pages.concat().is_empty());
    }
}

#[test]
fn a_deep_tree_empties_from_either_end() {
    let mut full = Pair::default();
    let keys: Vec<_> = (0..6000_u16).map(u16::to_be_bytes).collect();
    keys.iter().for_each(|key| full.insert(key.into(), Bytes::from_static(&[7; 1500])));
    assert_eq!(full.compare_all(), 4);
    for keys in [keys.iter().rev().copied().collect(), keys] {
        let mut pair = full.clone();
        for some in keys.chunks(199) {
            some.iter().for_each(|key| pair.remove(key));
            pair.compare_all();
        }
        assert_eq!(pair.tree.len(), 0);
    }
}

#[test]
fn packed_and_plain_trees_have_the_same_order_and_digest() {
    for mut random in seeds() {
        let (mut packed, mut plain) = (PackedTree::<(i64, u64), u64>::default(), Tree::default());
        for _ in 0..5000 {
            let key = (random.below(16).cast_signed() - 8, u64::MAX >> random.below(64));
            let value = random.bits() >> random.below(64);
            match random.below(4) {
                0 => assert_eq!(packed.remove(&key), plain.remove(&key)),
                1 => assert_eq!(
                    packed.get_mut(&key).map(|mut former| std::mem::replace(&mut *former, value)),
                    plain.get_mut(&key).map(|mut former| std::mem::replace(&mut *former, value))
                ),
                _ => {
                    packed.insert(key, value);
                    plain.insert(key, value);
                }
            }
            assert_eq!(hash_key(&packed).finish(), hash_key(&plain).finish());
        }
        assert!(packed.sum_is_right() && packed.iter().eq(plain.iter().map(|(key, value)| (*key, *value))));
    }
}

#[test]
fn numbers_of_every_length_are_read_back_and_sort_as_their_encodings() {
    let numbers: BTreeSet<u64> = (0..64).flat_map(|bit| [(1 << bit) - 1, 1 << bit, u64::MAX << bit]).collect();
    assert!(numbers.iter().is_sorted_by_key(|number| Writer::of(number).as_bytes().to_vec()));
    for (number, base) in numbers.into_iter().flat_map(|number| [i64::MIN, 0, i64::MAX].map(|base| (number, base))) {
        let mut writer = Writer::of(&number);
        writer.delta(number.cast_signed(), base);
        let mut reader = Reader(writer.as_bytes());
        assert_eq!((u64::unpack(&mut reader), reader.delta(base).cast_unsigned()), (number, number));
        assert!(reader.rest().is_empty());
    }
}

fn tree_of(keys: impl Iterator<Item = u64>) -> PackedTree<u64, Bytes> {
    let mut tree = PackedTree::default();
    keys.for_each(|key| tree.insert(key, Bytes::from_static(&[7; 30])));
    tree
}

#[test]
fn leaves_stay_dense_in_any_order_of_insertion_and_shrink_after_removals() {
    const COUNT: u64 = 20_011;
    let is_within = |tree: &PackedTree<u64, Bytes>, percent: usize| {
        let (_, leaves) = tree.records.check();
        leaves.concat().len() <= tree.bytes() * percent / 100 && leaves.len() <= tree.bytes() / 600
    };
    for stride in [1, COUNT - 1, 7919] {
        let mut tree = tree_of((0..COUNT).map(|index| index * stride % COUNT));
        assert!(is_within(&tree, 115), "stride {stride}");
        (0..COUNT).filter(|key| key % 10 != 0).for_each(|key| drop(tree.remove(&key)));
        assert!(is_within(&tree, 130), "stride {stride}");
    }
}

#[test]
fn a_change_copies_one_leaf_of_a_frozen_tree() {
    let mut tree = tree_of(0..20_000);
    let frozen = tree.clone();
    tree.insert(777, Bytes::new());
    let leaves = std::iter::zip(tree.records.check().1, frozen.records.check().1);
    assert_eq!(leaves.filter(|(changed, frozen)| !std::ptr::eq(*changed, *frozen)).count(), 1);
}
