//! A sorted run of records in one shared allocation: a leaf, or the separators of a branch.
//!
//! The allocation holds a slot for each record, then each record's key and value without gaps, then spare room. A slot is two
//! little-endian `u16`: the record's offset behind the slots, and the length of its key. Only the last record may end beyond 64 KiB.

use std::cmp::Ordering;
use std::sync::Arc;

/// A key and its value.
pub(super) type Record<'a> = (&'a [u8], &'a [u8]);

const SLOT_BYTES: usize = 4;
/// Allocations grow and shrink in these steps, so a half-empty page wastes little, and freed sizes are soon needed again.
const STEP_BYTES: usize = 128;

/// Bytes that a record takes in a page.
pub(super) fn record_bytes((key, value): Record<'_>) -> usize {
    SLOT_BYTES + key.len() + value.len()
}

/// Identifies a page's contents for as long as a clone of it is held: a page with a shared version takes a new one when it changes.
#[derive(Clone, Default)]
pub(super) struct Version(Arc<()>);

impl Version {
    /// Unique among the versions that exist. It differs between runs, so no result may depend on its order.
    pub(super) fn id(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }
}

#[derive(Clone)]
pub(super) struct Page {
    version: Version,
    bytes: Arc<[u8]>,
    used_bytes: u32,
    count: u16,
}

impl Page {
    /// The records must be in ascending order.
    pub(super) fn of(records: &[Record<'_>]) -> Self {
        let used_bytes: usize = records.iter().copied().map(record_bytes).sum();
        let mut bytes = Vec::with_capacity(used_bytes);
        let mut offset = 0;
        for (key, value) in records {
            bytes.extend_from_slice(&encode_slot(offset, key.len()));
            offset += key.len() + value.len();
        }
        for (key, value) in records {
            bytes.extend_from_slice(key);
            bytes.extend_from_slice(value);
        }
        Self::new(allocate(&bytes, used_bytes), used_bytes, narrow(records.len()))
    }

    fn new(bytes: Arc<[u8]>, used_bytes: usize, count: u16) -> Self {
        Self { version: Version::default(), bytes, used_bytes: narrow(used_bytes), count }
    }

    pub(super) fn encode(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(&self.count.to_le_bytes());
        to.extend_from_slice(&self.bytes[..self.used_bytes()]);
    }

    /// `None` unless the slots divide the bytes into records. The page has no spare room: most are never changed.
    pub(super) fn decode(encoded: &[u8]) -> Option<Self> {
        let (count, bytes) = encoded.split_first_chunk()?;
        let count = u16::from_le_bytes(*count);
        let (slots, records) = bytes.split_at_checked(usize::from(count) * SLOT_BYTES)?;
        let mut end = records.len();
        for &[a, b, c, d] in slots.as_chunks::<SLOT_BYTES>().0.iter().rev() {
            let start = usize::from(u16::from_le_bytes([a, b]));
            if start + usize::from(u16::from_le_bytes([c, d])) > end {
                return None;
            }
            end = start;
        }
        (end == 0).then(|| Self::new(bytes.into(), bytes.len(), count))
    }

    pub(super) fn version(&self) -> &Version {
        &self.version
    }

    /// Must precede every change.
    pub(super) fn renew_version(&mut self) {
        if Arc::strong_count(&self.version.0) > 1 {
            self.version = Version::default();
        }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.count.into()
    }

    #[inline]
    pub(super) fn used_bytes(&self) -> usize {
        self.used_bytes as usize
    }

    #[cfg(test)]
    pub(super) fn allocation(&self) -> &[u8] {
        &self.bytes
    }

    /// Where a record starts in the allocation, and the length of its key.
    #[inline]
    fn slot(&self, index: usize) -> (usize, usize) {
        let [a, b, c, d] = self.bytes.as_chunks::<SLOT_BYTES>().0[index];
        (self.len() * SLOT_BYTES + usize::from(u16::from_le_bytes([a, b])), u16::from_le_bytes([c, d]).into())
    }

    /// Also of the place behind the last record.
    #[inline]
    fn start(&self, index: usize) -> usize {
        if index < self.len() { self.slot(index).0 } else { self.used_bytes() }
    }

    #[inline]
    pub(super) fn key(&self, index: usize) -> &[u8] {
        let (start, key_bytes) = self.slot(index);
        &self.bytes[start..start + key_bytes]
    }

    #[inline]
    pub(super) fn record(&self, index: usize) -> Record<'_> {
        let (start, key_bytes) = self.slot(index);
        self.bytes[start..self.start(index + 1)].split_at(key_bytes)
    }

    pub(super) fn records(&self) -> Vec<Record<'_>> {
        (0..self.len()).map(|index| self.record(index)).collect()
    }

    /// As [`slice::binary_search`].
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let (mut low, mut high) = (0, self.len());
        let wanted = head(key, key.len());
        while low < high {
            let middle = low.midpoint(high);
            let (start, key_bytes) = self.slot(middle);
            match head(&self.bytes[start..], key_bytes).cmp(&wanted).then_with(|| self.key(middle).cmp(key)) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// The number of keys that are not above `key`.
    pub(super) fn rank(&self, key: &[u8]) -> usize {
        self.search(key).map_or_else(|index| index, |index| index + 1)
    }

    pub(super) fn insert(&mut self, index: usize, (key, value): Record<'_>) {
        let (start, used) = (self.start(index), self.used_bytes());
        let slot = encode_slot(start - self.len() * SLOT_BYTES, key.len());
        let (slot_at, added) = (index * SLOT_BYTES, record_bytes((key, value)));
        let bytes = self.writable(used + added);
        bytes.copy_within(start..used, start + added);
        bytes.copy_within(slot_at..start, slot_at + SLOT_BYTES);
        bytes[slot_at..][..SLOT_BYTES].copy_from_slice(&slot);
        bytes[start + SLOT_BYTES..][..key.len()].copy_from_slice(key);
        bytes[start + SLOT_BYTES + key.len()..][..value.len()].copy_from_slice(value);
        self.count += 1;
        self.shift_offsets(index + 1, key.len() + value.len(), 0);
        self.set_used(used + added);
    }

    pub(super) fn set_value(&mut self, index: usize, value: &[u8]) {
        let ((start, key_bytes), end, used) = (self.slot(index), self.start(index + 1), self.used_bytes());
        let (value_at, former_bytes) = (start + key_bytes, end - start - key_bytes);
        if value.len() == former_bytes {
            return self.writable(used)[value_at..end].copy_from_slice(value);
        }
        let needed = used + value.len() - former_bytes;
        let bytes = self.writable(needed);
        bytes.copy_within(end..used, value_at + value.len());
        bytes[value_at..][..value.len()].copy_from_slice(value);
        self.shift_offsets(index + 1, value.len(), former_bytes);
        self.set_used(needed);
    }

    pub(super) fn remove(&mut self, index: usize) {
        let (start, end, used) = (self.start(index), self.start(index + 1), self.used_bytes());
        let bytes = self.writable(used);
        bytes.copy_within((index + 1) * SLOT_BYTES..start, index * SLOT_BYTES);
        bytes.copy_within(end..used, start - SLOT_BYTES);
        self.count -= 1;
        self.shift_offsets(index, 0, end - start);
        self.set_used(used - SLOT_BYTES - (end - start));
    }

    /// The allocation, unshared and at least this long.
    fn writable(&mut self, needed_bytes: usize) -> &mut [u8] {
        self.renew_version();
        if needed_bytes > self.bytes.len() {
            self.bytes = allocate(&self.bytes[..self.used_bytes()], needed_bytes);
        }
        Arc::make_mut(&mut self.bytes)
    }

    fn shift_offsets(&mut self, first: usize, added_bytes: usize, removed_bytes: usize) {
        let count = self.len();
        for [a, b, ..] in &mut Arc::make_mut(&mut self.bytes).as_chunks_mut::<SLOT_BYTES>().0[first..count] {
            let offset = usize::from(u16::from_le_bytes([*a, *b])) + added_bytes - removed_bytes;
            [*a, *b] = narrow::<u16>(offset).to_le_bytes();
        }
    }

    /// Shrinks one step late, so that a record that comes and goes does not reallocate each time.
    fn set_used(&mut self, used_bytes: usize) {
        self.used_bytes = narrow(used_bytes);
        if used_bytes + 2 * STEP_BYTES <= self.bytes.len() {
            self.bytes = allocate(&self.bytes[..used_bytes], used_bytes);
        }
    }
}

/// The first eight bytes of the key that `bytes` begins with, padded with zeros. Comparing these saves most calls of memcmp.
#[inline]
fn head(bytes: &[u8], key_bytes: usize) -> u64 {
    let word = match bytes.first_chunk() {
        Some(first) => u64::from_be_bytes(*first),
        None => bytes.iter().rfold(0, |word, byte| word >> 8 | u64::from(*byte) << 56),
    };
    if key_bytes < 8 { word & !(u64::MAX >> (8 * key_bytes)) } else { word }
}

fn allocate(content: &[u8], needed_bytes: usize) -> Arc<[u8]> {
    let mut bytes: Arc<[u8]> = std::iter::repeat_n(0, needed_bytes.next_multiple_of(STEP_BYTES)).collect();
    Arc::make_mut(&mut bytes)[..content.len()].copy_from_slice(content);
    bytes
}

fn encode_slot(offset: usize, key_bytes: usize) -> [u8; SLOT_BYTES] {
    let ([a, b], [c, d]) = (narrow::<u16>(offset).to_le_bytes(), narrow::<u16>(key_bytes).to_le_bytes());
    [a, b, c, d]
}

#[inline]
fn narrow<T: TryFrom<usize, Error: std::fmt::Debug>>(number: usize) -> T {
    T::try_from(number).expect("the tree splits a page before its offsets overflow")
}
