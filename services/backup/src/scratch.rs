//! Collections that move to an unnamed temporary file as they grow, so that memory does not depend on the number of files.

use crate::error::{Error, Result};
use prost::Message;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::marker::PhantomData;
use tempfile::SpooledTempFile;

const MEMORY_BYTES_MAX: usize = 8 << 20;
/// They take 32 MiB once all are used.
const BUCKETS: usize = 1 << 22;

/// Byte strings, each preceded by its length.
struct Log {
    file: SpooledTempFile,
    end: u64,
}

impl Default for Log {
    fn default() -> Self {
        Self { file: SpooledTempFile::new(MEMORY_BYTES_MAX), end: 0 }
    }
}

impl Log {
    fn append(&mut self, message: &impl Message) -> io::Result<()> {
        let bytes = [&message.encoded_len().to_le_bytes()[..], &message.encode_to_vec()[..]].concat();
        self.file.seek(SeekFrom::Start(self.end))?;
        self.end += bytes.len() as u64;
        self.file.write_all(&bytes)
    }

    /// The message at an offset, and the offset of the next one.
    fn read<T: Message + Default>(&mut self, offset: u64) -> io::Result<(T, u64)> {
        let mut length = [0; size_of::<usize>()];
        self.file.seek(SeekFrom::Start(offset))?;
        self.file.read_exact(&mut length)?;
        let mut bytes = vec![0; usize::from_le_bytes(length)];
        self.file.read_exact(&mut bytes)?;
        Ok((T::decode(&bytes[..]).map_err(io::Error::other)?, offset + (length.len() + bytes.len()) as u64))
    }
}

/// First in, first out.
#[derive(Default)]
pub(crate) struct Queue<T> {
    log: Log,
    head: u64,
    items: PhantomData<T>,
}

impl<T: Message + Default> Queue<T> {
    pub(crate) fn push(&mut self, item: &T) -> Result<()> {
        self.log.append(item).map_err(Error::Scratch)
    }

    pub(crate) fn pop(&mut self) -> Result<Option<T>> {
        if self.head == self.log.end {
            return Ok(None);
        }
        let (item, next) = self.log.read(self.head).map_err(Error::Scratch)?;
        self.head = next;
        Ok(Some(item))
    }
}

/// Precedes a value of an [`Index`].
#[derive(Message)]
struct Slot {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(uint64, tag = "2")]
    next: u64,
}

/// A hash table with chaining. A reference is an offset plus one, or 0 at the end of a chain.
pub(crate) struct Index<T> {
    log: Log,
    heads: Vec<u64>,
    values: PhantomData<T>,
}

impl<T: Message + Default> Index<T> {
    pub(crate) fn new() -> Self {
        Self { log: Log::default(), heads: vec![0; BUCKETS], values: PhantomData }
    }

    /// Returns the key's first value, if this is not it.
    pub(crate) fn first(&mut self, key: &[u8], value: &T) -> Result<Option<T>> {
        self.find_or_insert(key, value).map_err(Error::Scratch)
    }

    fn find_or_insert(&mut self, key: &[u8], value: &T) -> io::Result<Option<T>> {
        let [a, b, c, d, ..] = *blake3::hash(key).as_bytes();
        let bucket = u32::from_le_bytes([a, b, c, d]) as usize % self.heads.len();
        let mut next = self.heads[bucket];
        while let Some(offset) = next.checked_sub(1) {
            let (slot, value_offset) = self.log.read::<Slot>(offset)?;
            if slot.key == key {
                return Ok(Some(self.log.read(value_offset)?.0));
            }
            next = slot.next;
        }
        let next = std::mem::replace(&mut self.heads[bucket], self.log.end + 1);
        self.log.append(&Slot { key: key.to_vec(), next })?;
        self.log.append(value).map(|()| None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_queue_moves_to_disk_and_keeps_its_order() {
        let (mut queue, item) = (Queue::default(), |byte: u8| vec![byte; MEMORY_BYTES_MAX / 4]);
        (0..6).for_each(|byte| queue.push(&item(byte)).unwrap());
        assert!(queue.log.file.is_rolled());
        assert!(std::iter::from_fn(|| queue.pop().unwrap()).eq((0..6).map(item)));
    }

    #[test]
    fn colliding_keys_keep_their_first_values() {
        let mut index = Index::<u32> { heads: vec![0; 3], ..Index::new() };
        assert!((0..50_u32).all(|it| index.first(&it.to_le_bytes(), &it).unwrap().is_none()));
        assert!((0..50_u32).all(|it| index.first(&it.to_le_bytes(), &99).unwrap() == Some(it)));
    }
}
