//! Ordered maps and queues. Each is a range of keys in one redb transaction, which is never committed.

use crate::packed::Packed;
use crate::spool::Spool;
use crate::{Error, Result};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use redb::{Database, ReadableTable as _, Table, TableDefinition, WriteTransaction};
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;
use std::task::Poll;

/// The records that are read, and worked on, together.
pub const PAGE_RECORDS: usize = if cfg!(test) { 7 } else { 2048 };
/// A smaller store needs no file.
const SPOOL_BYTES: usize = if cfg!(test) { 2 << 20 } else { 12 << 20 };
const CACHE_BYTES: usize = if cfg!(test) { 1 << 20 } else { 8 << 20 };

type Slice = &'static [u8];

const TABLE: TableDefinition<'static, Slice, Slice> = TableDefinition::new("records");

/// Its collections share one budget of memory, and one file in `$TMPDIR`. Both are freed with the last of them.
#[derive(Clone, Default)]
pub struct Store(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// Opened for the first record. The transaction must be dropped first.
    open: Option<(WriteTransaction, Database)>,
    last_prefix: u64,
}

impl Store {
    /// A new, empty map.
    pub fn map<K, V>(&self) -> Map<K, V> {
        let mut state = self.0.lock();
        state.last_prefix += 1;
        Map { store: self.clone(), prefix: state.last_prefix, types: PhantomData }
    }

    /// A new, empty queue.
    pub fn queue<T>(&self) -> Queue<T> {
        Queue { items: self.map(), head: 0, tail: 0 }
    }

    fn open(&self) -> Result<()> {
        let mut state = self.0.lock();
        if state.open.is_none() {
            let spool = Spool::new(&std::env::temp_dir(), SPOOL_BYTES);
            let database =
                Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(spool).map_err(failed)?;
            state.open = Some((database.begin_write().map_err(failed)?, database));
        }
        Ok(())
    }

    /// Returns the default if the store has never had a record.
    fn with_table<T: Default>(&self, work: impl FnOnce(&mut Table<'_, Slice, Slice>) -> redb::Result<T>) -> Result<T> {
        let state = self.0.lock();
        let Some((transaction, _)) = &state.open else { return Ok(T::default()) };
        let mut table = transaction.open_table(TABLE).map_err(failed)?;
        work(&mut table).map_err(failed)
    }
}

/// An ordered map. A lookup or change takes logarithmic time.
pub struct Map<K, V = ()> {
    store: Store,
    prefix: u64,
    types: PhantomData<fn() -> (K, V)>,
}

/// The unread records of a map, which may change meanwhile.
pub struct Reader<K, V> {
    map: Map<K, V>,
    from: Vec<u8>,
}

/// Protobuf messages, first in, first out.
pub struct Queue<T> {
    items: Map<u64, T>,
    head: u64,
    tail: u64,
}

fn failed(error: impl Into<redb::Error>) -> Error {
    Error(match error.into() {
        redb::Error::Io(cause) => cause,
        other => io::Error::other(other.to_string()),
    })
}

fn damaged() -> Error {
    Error(io::ErrorKind::InvalidData.into())
}

fn unpack<T: Packed>(mut bytes: Bytes) -> Result<T> {
    T::unpack(&mut bytes).ok_or_else(damaged)
}

impl<K: Packed, V> Map<K, V> {
    fn key(&self, key: &K) -> Vec<u8> {
        let mut bytes = self.prefix.packed();
        key.pack(&mut bytes);
        bytes
    }

    fn insert_bytes(&self, key: &K, value: &[u8]) -> Result<()> {
        self.store.open()?;
        self.store.with_table(|table| table.insert(&self.key(key)[..], value).map(drop))
    }

    fn get_bytes(&self, key: &K) -> Result<Option<Bytes>> {
        self.store.with_table(|table| Ok(table.get(&self.key(key)[..])?.map(|it| Bytes::copy_from_slice(it.value()))))
    }

    fn records(&self, from: &[u8], count: usize) -> Result<Vec<(Bytes, Bytes)>> {
        let end = (self.prefix + 1).packed();
        self.store.with_table(|table| {
            let mut records = Vec::new();
            for record in table.range::<&[u8]>(from..&end[..])?.take(count) {
                let (key, value) = record?;
                records.push((Bytes::copy_from_slice(key.value()), Bytes::copy_from_slice(value.value())));
            }
            Ok(records)
        })
    }
}

#[allow(missing_docs, reason = "as in BTreeMap")]
impl<K: Packed, V: Packed> Map<K, V> {
    pub fn insert(&self, key: &K, value: &V) -> Result<()> {
        self.insert_bytes(key, &value.packed())
    }

    /// Returns the key's present value instead, if it has one.
    pub fn insert_if_absent(&self, key: &K, value: &V) -> Result<Option<V>> {
        match self.get(key)? {
            None => self.insert(key, value).map(|()| None),
            present => Ok(present),
        }
    }

    pub fn remove(&self, key: &K) -> Result<()> {
        self.store.with_table(|table| table.remove(&self.key(key)[..]).map(drop))
    }

    pub fn get(&self, key: &K) -> Result<Option<V>> {
        self.get_bytes(key)?.map(unpack).transpose()
    }

    pub fn contains(&self, key: &K) -> Result<bool> {
        Ok(self.get_bytes(key)?.is_some())
    }

    pub fn is_empty(&self) -> Result<bool> {
        Ok(self.records(&self.prefix.packed(), 1)?.is_empty())
    }

    /// Starts at the first key.
    pub fn reader(&self) -> Reader<K, V> {
        let map = Self { store: self.store.clone(), prefix: self.prefix, types: PhantomData };
        Reader { map, from: self.prefix.packed() }
    }

    /// Visits the records in order.
    pub async fn visit<E: From<Error>>(&self, mut visit: impl FnMut(K, V) -> Result<(), E>) -> Result<(), E> {
        let mut reader = self.reader();
        while let Some(page) = reader.next().await? {
            page.into_iter().try_for_each(|(key, value)| visit(key, value))?;
        }
        Ok(())
    }
}

impl<K: Packed, T: Packed> Map<K, (Option<T>, Option<T>)> {
    /// Sets the halves of a record that are given.
    pub fn merge(&self, key: &K, first: Option<T>, second: Option<T>) -> Result<()> {
        let present = self.get(key)?.unwrap_or_default();
        self.insert(key, &(first.or(present.0), second.or(present.1)))
    }
}

impl<K: Packed, V: Packed> Reader<K, V> {
    /// As [`Self::next_page`], but lets other tasks run first, so that a long loop does not starve them.
    pub async fn next(&mut self) -> Result<Option<Vec<(K, V)>>> {
        let mut has_yielded = false;
        let turn = std::future::poll_fn(|context| {
            if std::mem::replace(&mut has_yielded, true) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        });
        turn.await;
        self.next_page()
    }

    /// The next records in the order of their keys, or `None` at the end.
    pub fn next_page(&mut self) -> Result<Option<Vec<(K, V)>>> {
        let records = self.map.records(&self.from, PAGE_RECORDS)?;
        let Some((last, _)) = records.last() else { return Ok(None) };
        self.from = [&last[..], &[0]].concat();
        let mut page = Vec::with_capacity(records.len());
        for (key, value) in records {
            page.push((unpack::<(u64, K)>(key)?.1, unpack(value)?));
        }
        Ok(Some(page))
    }
}

impl<T: Message + Default> Queue<T> {
    /// Appends an item.
    pub fn push(&mut self, item: &T) -> Result<()> {
        self.tail += 1;
        self.items.insert_bytes(&self.tail, &item.encode_to_vec())
    }

    /// Takes the oldest item. Its space is not freed.
    pub fn pop(&mut self) -> Result<Option<T>> {
        if self.head == self.tail {
            return Ok(None);
        }
        self.head += 1;
        self.items.get_bytes(&self.head)?.and_then(|it| T::decode(it).ok()).map(Some).ok_or_else(damaged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_common::Random;
    use std::collections::BTreeMap;

    #[test]
    fn maps_that_share_a_file_match_their_models() {
        let (store, mut random) = (Store::default(), Random::new(1));
        let mut all = [(); 3].map(|()| (store.map::<(Bytes, u64), Vec<u64>>(), BTreeMap::new()));
        for number in 0..6000 {
            let (map, model) = &mut all[random.index(3)];
            let key = (Bytes::from(random.below(300).to_string()), 255 * random.below(3));
            assert_eq!(map.get(&key).unwrap().as_ref(), model.get(&key));
            assert_eq!(map.is_empty().unwrap(), model.is_empty());
            if random.below(4) == 0 {
                map.remove(&key).unwrap();
                model.remove(&key);
            } else {
                let value = vec![number; random.index(400)];
                map.insert(&key, &value).unwrap();
                model.insert(key, value);
            }
        }
        for (map, model) in all {
            let mut reader = map.reader();
            assert!(std::iter::from_fn(|| reader.next_page().unwrap()).flatten().eq(model));
        }
    }

    #[test]
    fn halves_and_repetitions_become_one_record() {
        let map = Store::default().map::<(), (Option<u64>, Option<u64>)>();
        for (first, second) in [(None, Some(2)), (Some(1), None), (Some(1), None)] {
            map.merge(&(), first, second).unwrap();
        }
        assert_eq!(map.get(&()).unwrap(), Some((Some(1), Some(2))));
    }

    #[test]
    fn a_queue_that_exceeds_the_memory_keeps_its_order() {
        let (mut queue, item) = (Store::default().queue(), |byte: u8| vec![byte; SPOOL_BYTES / 4]);
        (0..6).for_each(|byte| queue.push(&item(byte)).unwrap());
        assert!(std::iter::from_fn(|| queue.pop().unwrap()).eq((0..6).map(item)));
    }

    #[test]
    fn keys_keep_their_first_values() {
        let map = Store::default().map::<u64, u64>();
        assert!((0..50).all(|it| map.insert_if_absent(&it, &it).unwrap().is_none()));
        for _ in 0..2 {
            assert!((0..50).all(|it| map.insert_if_absent(&it, &99).unwrap() == Some(it)));
        }
    }
}
