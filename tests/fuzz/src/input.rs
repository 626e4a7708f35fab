//! A fuzzer's bytes, read as the small decisions that a target asks for.

use crate::extremes::{NAMED_INODES, SPARE_INODES, first_inode};

/// The bytes that are left. Behind their end are zeros, so that every input is a whole one.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    bytes: &'a [u8],
    /// Inodes, names, values and offsets are those of [`crate::edges`].
    pub(crate) is_at_edges: bool,
}

/// Numbers at which arithmetic and limits go wrong.
const EDGES: [u64; 12] = [
    4095,
    4096,
    4097,
    1 << 16,
    4 << 20,
    u32::MAX as u64,
    1 << 32,
    1 << 40,
    (1 << 63) - 1,
    1 << 63,
    u64::MAX - 4095,
    u64::MAX,
];
/// Bytes from here on stand for one of [`EDGES`], lower ones for themselves.
const FIRST_EDGE: u8 = u8::MAX - 11;

impl<'a> Input<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, is_at_edges: false }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// All that is left.
    pub(crate) fn rest(self) -> &'a [u8] {
        self.bytes
    }

    /// As many bytes as are there, of these.
    pub(crate) fn take(&mut self, count: usize) -> &'a [u8] {
        let (taken, rest) = self.bytes.split_at(count.min(self.bytes.len()));
        self.bytes = rest;
        taken
    }

    pub(crate) fn byte(&mut self) -> u8 {
        self.take(1).first().copied().unwrap_or(0)
    }

    /// Any of 2^24 numbers.
    pub(crate) fn place(&mut self) -> usize {
        let mut bytes = [0; 4];
        let taken = self.take(3);
        bytes[..taken.len()].copy_from_slice(taken);
        usize::try_from(u32::from_le_bytes(bytes)).unwrap_or(0)
    }

    pub(crate) fn is_set(&mut self) -> bool {
        self.byte() & 1 == 1
    }

    /// Mostly a small number, so that one that was named is named again.
    pub(crate) fn number(&mut self) -> u64 {
        let byte = self.byte();
        byte.checked_sub(FIRST_EDGE).map_or(byte.into(), |edge| EDGES[usize::from(edge)])
    }

    pub(crate) fn number32(&mut self) -> u32 {
        u32::try_from(self.number()).unwrap_or(u32::MAX)
    }

    /// Mostly an inode that exists.
    pub(crate) fn inode(&mut self) -> u64 {
        if !self.is_at_edges {
            return self.number();
        }
        match self.byte() {
            0..32 => 1,
            byte @ 32..208 => first_inode() + u64::from(byte % NAMED_INODES),
            byte => first_inode() + u64::from(NAMED_INODES + byte % (SPARE_INODES + 1)),
        }
    }

    /// One of the first ids of anything, which are given from 1 on.
    pub(crate) fn id(&mut self) -> u64 {
        u64::from(self.byte() % 32) + 1
    }

    pub(crate) fn id32(&mut self) -> u32 {
        u32::from(self.byte() % 32) + 1
    }

    /// A number, or none.
    pub(crate) fn maybe(&mut self) -> Option<u64> {
        self.is_set().then(|| self.number())
    }

    /// One of these.
    pub(crate) fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[usize::from(self.byte()) % from.len()]
    }

    /// Up to `count_max` of what `make` makes.
    pub(crate) fn list<T>(&mut self, count_max: u8, mut make: impl FnMut(&mut Self) -> T) -> Vec<T> {
        let count = self.byte() % (count_max + 1);
        (0..count).map(|_| make(self)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_numbers_stand_for_themselves_and_the_last_bytes_for_edges() {
        let bytes: Vec<u8> = (0..=u8::MAX).collect();
        let mut input = Input::new(&bytes);
        let numbers: Vec<u64> = bytes.iter().map(|_| input.number()).collect();
        assert_eq!(numbers[243], 243);
        assert_eq!(numbers[244..], EDGES);
        assert!(input.is_empty());
        assert_eq!((input.number(), input.place(), input.maybe()), (0, 0, None), "zeros behind the end");
    }
}
