//! Typed records over the tree of bytes. This code is compiled for each kind of record, so it only encodes, decodes and hashes.

use super::btree::{ByteTree, Cursor, KEY_BYTES_MAX};
use super::codec::{Pack, Reader, Unpack, Writer};
use super::hasher::{Digest, Hasher, hash_key, hash_record};
use super::pager::{Paged, Pager};
use super::stored::RECORD_BYTES_MAX;
use holdfast_common::meter::count_read;
use std::fmt;
use std::fmt::Debug;
use std::marker::PhantomData;
use std::ops::{Bound, Deref, DerefMut};

/// Stands for a key of type `K` in a lookup: it is encoded and hashed as that key is.
pub(crate) trait Probe<K>: Pack + Digest {}

impl<K: Pack + Digest> Probe<K> for K {}

/// An ordered map of encoded records, whose clone is a frozen copy made in O(1).
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PackedTree<K, V> {
    pub(super) records: ByteTree,
    /// Of the hashes of all records, wrapping. They are hashed decoded, so digests do not depend on the encoding.
    sum: u64,
    types: PhantomData<(K, V)>,
}

/// A record's value, to be changed; it is written back when this is dropped.
pub(crate) struct Unpacked<'a, V: Pack + Digest> {
    value: V,
    key: Writer,
    key_hash: Hasher,
    records: &'a mut ByteTree,
    sum: &'a mut u64,
}

impl<V: Pack + Digest> Deref for Unpacked<'_, V> {
    type Target = V;

    fn deref(&self) -> &V {
        &self.value
    }
}

impl<V: Pack + Digest> DerefMut for Unpacked<'_, V> {
    fn deref_mut(&mut self) -> &mut V {
        &mut self.value
    }
}

impl<V: Pack + Digest> Drop for Unpacked<'_, V> {
    fn drop(&mut self) {
        *self.sum = self.sum.wrapping_add(hash_record(self.key_hash, &self.value));
        self.records.insert(self.key.as_bytes(), Writer::of(&self.value).as_bytes(), &mut |_| {});
    }
}

/// Ascending records of a [`PackedTree`].
pub(crate) struct Records<'a, K, V>(Cursor<'a>, PhantomData<(K, V)>);

impl<K: Unpack, V: Unpack> Iterator for Records<'_, K, V> {
    type Item = (K, V);

    #[inline]
    fn next(&mut self) -> Option<(K, V)> {
        count_read();
        let (key, value) = self.0.next()?;
        Some((unpack(key), unpack(value)))
    }
}

impl<K: Unpack, V> Records<'_, K, V> {
    /// The keys with the encoded lengths of their values, which are not copied.
    pub(crate) fn lengths(self) -> impl Iterator<Item = (K, usize)> {
        self.0.inspect(|_| count_read()).map(|(key, value)| (unpack(key), value.len()))
    }
}

#[inline]
fn unpack<T: Unpack>(bytes: &[u8]) -> T {
    T::unpack(&mut Reader(bytes))
}

impl<K, V> Default for PackedTree<K, V> {
    fn default() -> Self {
        Self { records: ByteTree::default(), sum: 0, types: PhantomData }
    }
}

impl<K: Unpack + Digest, V: Unpack + Digest> PackedTree<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    /// The size of the encoded records. It depends on the contents alone.
    pub(crate) fn bytes(&self) -> usize {
        self.records.bytes()
    }

    pub(crate) fn get(&self, key: &impl Probe<K>) -> Option<V> {
        count_read();
        self.records.get(Writer::of(key).as_bytes()).map(unpack)
    }

    pub(crate) fn contains(&self, key: &impl Probe<K>) -> bool {
        count_read();
        self.records.get(Writer::of(key).as_bytes()).is_some()
    }

    /// The record with the largest key that is not above `key`.
    pub(crate) fn at_or_before(&self, key: &K) -> Option<(K, V)> {
        count_read();
        let (key, value) = self.records.at_or_before(Writer::of(key).as_bytes())?;
        Some((unpack(key), unpack(value)))
    }

    pub(crate) fn range<Q: Probe<K>>(&self, from: Bound<&Q>, to: Bound<&Q>) -> Records<'_, K, V> {
        let (from, to) = (from.map(|key| Writer::of(key)), to.map(|key| Writer::of(key)));
        Records(self.records.range(from.as_ref().map(Writer::as_bytes), to.as_ref().map(Writer::as_bytes)), PhantomData)
    }

    pub(crate) fn iter(&self) -> Records<'_, K, V> {
        Records(self.records.iter(), PhantomData)
    }

    pub(crate) fn get_mut(&mut self, key: &impl Probe<K>) -> Option<Unpacked<'_, V>> {
        let (key, key_hash) = (Writer::of(key), hash_key(key));
        let value = unpack(self.records.get(key.as_bytes())?);
        self.sum = self.sum.wrapping_sub(hash_record(key_hash, &value));
        Some(Unpacked { value, key, key_hash, records: &mut self.records, sum: &mut self.sum })
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        const { assert!(K::BYTES_MAX <= KEY_BYTES_MAX, "the longest key must fit a branch") };
        const { assert!(K::BYTES_MAX + V::BYTES_MAX <= RECORD_BYTES_MAX, "the longest record must fit a page") };
        let key_hash = hash_key(&key);
        self.sum = self.sum.wrapping_add(hash_record(key_hash, &value));
        self.records.insert(Writer::of(&key).as_bytes(), Writer::of(&value).as_bytes(), &mut |former| {
            self.sum = self.sum.wrapping_sub(hash_record(key_hash, &unpack::<V>(former)));
        });
    }

    pub(crate) fn remove(&mut self, key: &impl Probe<K>) -> Option<V> {
        let packed = Writer::of(key);
        let removed = unpack(self.records.get(packed.as_bytes())?);
        self.records.remove(packed.as_bytes());
        self.sum = self.sum.wrapping_sub(hash_record(hash_key(key), &removed));
        Some(removed)
    }

    /// Whether the sum is that of the records there are. Reads everything.
    pub(crate) fn sum_is_right(&self) -> bool {
        self.iter().fold(0, |sum, (key, value)| hash_record(hash_key(&key), &value).wrapping_add(sum)) == self.sum
    }
}

impl<K, V> Paged for PackedTree<K, V> {
    fn visit(&mut self, pager: &mut Pager<'_>) -> std::io::Result<()> {
        self.sum.visit(pager)?;
        self.records.visit(pager)
    }
}

impl<K, V> Digest for PackedTree<K, V> {
    fn feed(&self, to: &mut Hasher) {
        (self.records.len() as u64, self.sum).feed(to);
    }
}

impl<K: Unpack + Digest + Debug, V: Unpack + Digest + Debug> Debug for PackedTree<K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.iter()).finish()
    }
}
