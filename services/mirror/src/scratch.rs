//! Ordered maps of any size in bounded memory, for everything that grows with the size of a job.

mod packed;
mod store;

pub(crate) use self::packed::Packed;
use self::store::Store;
use crate::error::{Error, Result};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;
use std::task::Poll;

/// The records that are read, and worked on, together.
pub(crate) const PAGE_RECORDS: usize = if cfg!(test) { 7 } else { 2048 };

/// Its maps share one budget of memory and one temporary file.
#[derive(Clone, Default)]
pub(crate) struct Scratch(Arc<Mutex<Store>>);

impl Scratch {
    pub(crate) fn map<K, V>(&self) -> Map<K, V> {
        Map { scratch: self.clone(), prefix: self.0.lock().new_prefix(), types: PhantomData }
    }
}

pub(crate) struct Map<K, V = ()> {
    scratch: Scratch,
    prefix: u64,
    types: PhantomData<fn() -> (K, V)>,
}

/// The unread records of a map, which may change meanwhile.
pub(crate) struct Reader<K, V> {
    map: Map<K, V>,
    from: Vec<u8>,
}

fn failed(error: redb::Error) -> Error {
    Error::Scratch(io::Error::other(error.to_string()))
}

fn unpack<T: Packed>(mut bytes: Bytes) -> Result<T> {
    T::unpack(&mut bytes).ok_or_else(|| Error::Scratch(io::ErrorKind::InvalidData.into()))
}

impl<K: Packed, V: Packed> Map<K, V> {
    fn key(&self, key: &K) -> Vec<u8> {
        let mut bytes = self.prefix.packed();
        key.pack(&mut bytes);
        bytes
    }

    pub(crate) fn insert(&self, key: &K, value: &V) -> Result<()> {
        self.scratch.0.lock().insert(&self.key(key), &value.packed()).map_err(failed)
    }

    pub(crate) fn remove(&self, key: &K) -> Result<()> {
        self.scratch.0.lock().remove(&self.key(key)).map_err(failed)
    }

    pub(crate) fn get(&self, key: &K) -> Result<Option<V>> {
        self.scratch.0.lock().get(&self.key(key)).map_err(failed)?.map(unpack).transpose()
    }

    pub(crate) fn contains(&self, key: &K) -> Result<bool> {
        Ok(self.get(key)?.is_some())
    }

    pub(crate) fn is_empty(&self) -> Result<bool> {
        Ok(self.records(&self.prefix.packed(), 1)?.is_empty())
    }

    fn records(&self, from: &[u8], count: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.scratch.0.lock().range(from, &(self.prefix + 1).packed(), count).map_err(failed)
    }

    pub(crate) fn reader(&self) -> Reader<K, V> {
        let map = Self { scratch: self.scratch.clone(), prefix: self.prefix, types: PhantomData };
        Reader { map, from: self.prefix.packed() }
    }

    /// Visits the records in order.
    pub(crate) async fn visit(&self, mut visit: impl FnMut(K, V) -> Result<()>) -> Result<()> {
        let mut reader = self.reader();
        while let Some(page) = reader.next().await? {
            page.into_iter().try_for_each(|(key, value)| visit(key, value))?;
        }
        Ok(())
    }

    /// Works on the records concurrently.
    pub(crate) fn each<'f>(
        &self,
        run: impl Fn(K, V) -> BoxFuture<'f, Result<()>> + Send + Sync + 'f,
    ) -> BoxFuture<'f, Result<()>> {
        let mut reader = self.reader();
        async move {
            while let Some(page) = reader.next().await? {
                holdfast_volume::each(page, |(key, value)| run(key, value)).await?;
            }
            Ok(())
        }
        .boxed()
    }
}

impl<K: Packed, T: Packed> Map<K, (Option<T>, Option<T>)> {
    /// Sets the halves of a record that are given.
    pub(crate) fn merge(&self, key: &K, first: Option<T>, second: Option<T>) -> Result<()> {
        let present = self.get(key)?.unwrap_or_default();
        self.insert(key, &(first.or(present.0), second.or(present.1)))
    }
}

impl<K: Packed, V: Packed> Reader<K, V> {
    /// Lets other tasks run first, so that a long loop does not starve the session.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<(K, V)>>> {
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

    pub(crate) fn next_page(&mut self) -> Result<Option<Vec<(K, V)>>> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_common::Random;
    use std::collections::BTreeMap;

    #[test]
    fn maps_that_share_a_file_match_their_models() {
        let (scratch, mut random) = (Scratch::default(), Random::new(1));
        let mut all = [(); 3].map(|()| (scratch.map::<(Bytes, u64), Vec<u64>>(), BTreeMap::new()));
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
        let map = Scratch::default().map::<(), (Option<u64>, Option<u64>)>();
        for (first, second) in [(None, Some(2)), (Some(1), None), (Some(1), None)] {
            map.merge(&(), first, second).unwrap();
        }
        assert_eq!(map.get(&()).unwrap(), Some((Some(1), Some(2))));
    }
}
