//! The ledger: a table in shared memory that outlives the process of a mount (`docs/internals/formats/ledger.md`).
//!
//! One process writes at a time, and may die after any store. A record therefore appears and disappears with one word, its head.

mod mapping;
#[cfg(test)]
mod tests;

use crate::Error;
use crate::core::formats::records::{Flags, Key, Record, Records};
use holdfast_common::{InodeId, SessionId, VolumeId};
use mapping::Mapping;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Version of the ledger and of the state of a suspended mount.
pub const FORMAT: u32 = 1;
const MAGIC: u64 = u64::from_le_bytes(*b"HFLG\0\0\0\0") | (FORMAT as u64) << 32;
/// They take 64 MiB of address space, but memory only as far as they are used.
const SLOTS_MAX: usize = 1 << 21;
const SLOT_WORDS: usize = 4;
const HEADER_WORDS: usize = 8;
const MAGIC_AT: usize = 0;
/// The number of slots that were ever used. It exceeds the capacity once a record did not fit.
const USED_AT: usize = 1;
const IDENTITY_AT: usize = 2;

/// The two halves of the cluster's id, the volume's id, and its incarnation. Sessions and inodes mean nothing elsewhere.
pub(crate) type Identity = [u64; 4];

/// Shared memory in which a mount records its handles, and all that it has acknowledged and not made durable.
#[derive(Clone)]
pub struct Ledger(Arc<dyn AsRef<[AtomicU64]> + Send + Sync>);

impl std::fmt::Debug for Ledger {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ledger").finish_non_exhaustive()
    }
}

impl Ledger {
    /// Maps a memfd that is empty, or that an earlier process has used as its ledger.
    ///
    /// # Errors
    /// The file cannot be extended or mapped.
    pub fn map(file: &std::fs::File) -> std::io::Result<Self> {
        Ok(Self(Arc::new(Mapping::new(file, start_of(SLOTS_MAX))?)))
    }

    /// The volume of the mount that started this ledger.
    #[must_use]
    pub fn volume(&self) -> Option<VolumeId> {
        let [_, _, volume, _] = self.load(IDENTITY_AT);
        (self.load(MAGIC_AT) == [MAGIC]).then_some(VolumeId(volume))
    }

    /// A ledger that only its clones share, for tests.
    #[must_use]
    pub fn in_memory(slots_count: usize) -> Self {
        Self::of_words(std::iter::repeat_n(0, start_of(slots_count)))
    }

    /// A copy that later writes do not reach, with which tests simulate a crash.
    #[must_use]
    pub fn copy(&self) -> Self {
        Self::of_words(self.values())
    }

    /// Reads these words as a ledger, and writes its records to a new one, for the fuzzer. `None` if they are refused.
    #[must_use]
    pub fn rewrite(words: &[u64]) -> Option<Vec<u64>> {
        let identity = *words.get(IDENTITY_AT..HEADER_WORDS)?.first_chunk()?;
        let (_, records) = Self::of_words(words.iter().copied()).open(identity).ok()?;
        let mut writer = Self::in_memory(records.len()).create(identity).expect("it is empty");
        records.into_iter().for_each(|(key, record)| writer.set(key, Some(record)));
        Some(writer.ledger.values().collect())
    }

    fn of_words(words: impl Iterator<Item = u64>) -> Self {
        Self(Arc::new(Vec::from_iter(words.map(AtomicU64::new))))
    }

    fn values(&self) -> impl Iterator<Item = u64> {
        self.words().iter().map(|word| word.load(Ordering::Acquire))
    }

    fn words(&self) -> &[AtomicU64] {
        (*self.0).as_ref()
    }

    fn load<const N: usize>(&self, at: usize) -> [u64; N] {
        std::array::from_fn(|offset| self.words()[at + offset].load(Ordering::Acquire))
    }

    /// The ordering keeps the stores in program order.
    fn store(&self, at: usize, word: u64) {
        self.words()[at].store(word, Ordering::Release);
    }

    /// Starts an empty ledger.
    pub(crate) fn create(self, identity: Identity) -> Result<Writer, Error> {
        if self.load(MAGIC_AT) != [0] {
            return Err(unusable("is already in use"));
        }
        (IDENTITY_AT..).zip(identity).for_each(|(at, word)| self.store(at, word));
        self.store(MAGIC_AT, MAGIC);
        Ok(self.open(identity)?.0)
    }

    /// Reads the ledger of a process that is suspended or dead.
    pub(crate) fn open(self, identity: Identity) -> Result<(Writer, Records), Error> {
        if self.load(MAGIC_AT) != [MAGIC] {
            return Err(unusable("has a format that this version does not support"));
        }
        if self.load(IDENTITY_AT) != identity {
            return Err(unusable("is for another volume; the volume may have been restored or recreated"));
        }
        let (capacity, [used]) = ((self.words().len() - HEADER_WORDS) / SLOT_WORDS, self.load(USED_AT));
        let used =
            usize::try_from(used).ok().filter(|used| *used <= capacity).ok_or_else(|| unusable("has overflowed"))?;
        let (mut slots, mut records) = (Slots { capacity, used, ..Slots::default() }, Records::new());
        for slot in 0..used {
            match self.load::<SLOT_WORDS>(start_of(slot)) {
                [0, ..] => slots.free.push(slot),
                words => {
                    let decoded = decode(words).filter(|(key, _)| !records.contains_key(key));
                    let (key, record) = decoded.ok_or_else(|| unusable("is damaged"))?;
                    slots.taken.insert(key, slot);
                    records.insert(key, record);
                }
            }
        }
        Ok((Writer { ledger: self, slots }, records))
    }
}

fn unusable(why: &str) -> Error {
    Error::Mount(format!("the mount's table of open files {why}"))
}

const fn start_of(slot: usize) -> usize {
    HEADER_WORDS + slot * SLOT_WORDS
}

fn encode(key: Key, record: Record) -> [u64; SLOT_WORDS] {
    let (kind, id) = match key {
        Key::Mount => (1, 0),
        Key::Session(session) => (2, session.0),
        Key::Handle(handle) => (3, handle),
        Key::Inode(inode) => (4, inode.0),
    };
    [kind | u64::from(record.flags.bits()) << 8, id, record.number, record.label]
}

fn decode([head, id, number, label]: [u64; SLOT_WORDS]) -> Option<(Key, Record)> {
    let key = match head & 0xff {
        1 if id == 0 => Key::Mount,
        2 => Key::Session(SessionId(id)),
        3 => Key::Handle(id),
        4 => Key::Inode(InodeId(id)),
        _ => return None,
    };
    Some((key, Record { flags: Flags::from_bits(u32::try_from(head >> 8).ok()?)?, number, label }))
}

/// The writer's private index.
#[derive(Default)]
struct Slots {
    capacity: usize,
    used: usize,
    taken: HashMap<Key, usize>,
    free: Vec<usize>,
}

impl Slots {
    fn set(&mut self, key: Key, record: Option<Record>, mut store: impl FnMut(usize, u64)) {
        let Some(record) = record else {
            if let Some(slot) = self.taken.remove(&key) {
                store(start_of(slot), 0);
                self.free.push(slot);
            }
            return;
        };
        let Some(slot) = self.taken.get(&key).copied().or_else(|| self.allocate(key, &mut store)) else { return };
        // The head comes last.
        for (offset, word) in encode(key, record).into_iter().enumerate().rev() {
            store(start_of(slot) + offset, word);
        }
    }

    fn allocate(&mut self, key: Key, store: &mut impl FnMut(usize, u64)) -> Option<usize> {
        if self.free.is_empty() && self.used <= self.capacity {
            if self.used < self.capacity {
                self.free.push(self.used);
            } else {
                tracing::warn!("too many open or unflushed files; this mount can no longer be upgraded or recovered");
            }
            self.used += 1;
            store(USED_AT, self.used as u64);
        }
        self.free.pop().inspect(|slot| _ = self.taken.insert(key, *slot))
    }
}

pub(crate) struct Writer {
    ledger: Ledger,
    slots: Slots,
}

impl Writer {
    /// Adds, replaces or removes a record.
    pub(crate) fn set(&mut self, key: Key, record: Option<Record>) {
        self.slots.set(key, record, |at, word| self.ledger.store(at, word));
    }
}
