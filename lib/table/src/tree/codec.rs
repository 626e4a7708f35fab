//! The encoding of records in packed trees. Paged checkpoints store it, so a change needs a new version of that format.
//! Reading it cannot fail: pages are verified when they are loaded.
//!
//! A number takes one byte for each 7 bits, and at most nine. It is big-endian, and the leading ones of its first byte count the
//! bytes that follow, so encoded numbers sort as the numbers do.

use super::hasher::{Digest, Hasher};
use bytes::Bytes;
use holdfast_common::{ChunkId, GroupId, InodeId};
use smallvec::SmallVec;

/// The longest encoding of a number.
pub(crate) const NUMBER_BYTES_MAX: usize = 9;
/// The limit of a field without one of its own. A field comes from one command, and no command is as long.
pub(crate) const FIELD_BYTES_MAX: usize = 4 << 20;

/// Encodes every field. The encodings of a type that serves as a key must sort as its values do.
pub(crate) trait Pack {
    fn pack(&self, to: &mut Writer);
}

/// Decodes what [`Pack`] wrote.
pub(crate) trait Unpack: Pack {
    /// The longest encoding of any value.
    const BYTES_MAX: usize;

    fn unpack(from: &mut Reader<'_>) -> Self;
}

/// An encoded key or value; on the stack, except for long names and attributes.
pub(crate) struct Writer(SmallVec<[u8; 96]>);

impl Writer {
    pub(super) fn of(value: &dyn Pack) -> Self {
        let mut writer = Self(SmallVec::new());
        value.pack(&mut writer);
        writer
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn number(&mut self, number: u64) {
        if let Ok(byte @ ..0x80) = u8::try_from(number) {
            return self.0.push(byte);
        }
        let following = (number.ilog2() / 7).min(8) as usize;
        let bytes = number.to_le_bytes();
        let [_, marker] = (0xFF00_u16 >> following).to_be_bytes();
        self.0.push(marker | bytes.get(following).unwrap_or(&0));
        for byte in bytes[..following].iter().rev() {
            self.0.push(*byte);
        }
    }

    /// A number that is short if it is near `base`, on either side. Not for keys.
    pub(crate) fn delta(&mut self, number: i64, base: i64) {
        let delta = number.wrapping_sub(base);
        self.number(((delta << 1) ^ (delta >> 63)).cast_unsigned());
    }

    /// Bytes after their length. Not for keys.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.rest(bytes);
    }

    /// Bytes without a length: nothing may follow them.
    pub(crate) fn rest(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }
}

/// The unread part of an encoded key or value.
pub(crate) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    #[inline]
    pub(crate) fn number(&mut self) -> u64 {
        let first = self.0[0];
        if first < 0x80 {
            self.0 = &self.0[1..];
            return first.into();
        }
        let following = first.leading_ones() as usize;
        let mut number = u64::from(first) & (0x7F >> following);
        for byte in &self.0[1..1 + following] {
            number = number << 8 | u64::from(*byte);
        }
        self.0 = &self.0[1 + following..];
        number
    }

    /// A number that was written from a narrower type.
    #[inline]
    pub(crate) fn narrow<T: TryFrom<u64, Error: std::fmt::Debug>>(&mut self) -> T {
        T::try_from(self.number()).expect("a field is read as the type that it was written from")
    }

    pub(crate) fn delta(&mut self, base: i64) -> i64 {
        let number = self.number();
        base.wrapping_add((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
    }

    pub(crate) fn bytes(&mut self) -> &'a [u8] {
        let length: usize = self.narrow();
        self.0.split_off(..length).expect("the bytes follow their length")
    }

    pub(crate) fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.0)
    }
}

macro_rules! pack_as_numbers {
    ($($type:ty: $value:ident => $packed:expr, $unpacked:expr;)*) => {
        $(impl Pack for $type {
            fn pack(&self, to: &mut Writer) {
                let $value = *self;
                to.number($packed);
            }
        }

        impl Unpack for $type {
            const BYTES_MAX: usize = NUMBER_BYTES_MAX;

            #[inline]
            fn unpack(from: &mut Reader<'_>) -> Self {
                let $value = from.number();
                $unpacked
            }
        })*
    };
}

pack_as_numbers! {
    u64: value => value, value;
    i64: value => (value ^ i64::MIN).cast_unsigned(), value.cast_signed() ^ i64::MIN;
    InodeId: id => id.0, Self(id);
    ChunkId: id => id.0, Self(id);
    GroupId: id => id.0, Self(id);
}

impl Pack for () {
    fn pack(&self, _: &mut Writer) {}
}

impl Unpack for () {
    const BYTES_MAX: usize = 0;

    fn unpack(_: &mut Reader<'_>) {}
}

impl<A: Pack, B: Pack> Pack for (A, B) {
    fn pack(&self, to: &mut Writer) {
        self.0.pack(to);
        self.1.pack(to);
    }
}

impl<A: Unpack, B: Unpack> Unpack for (A, B) {
    const BYTES_MAX: usize = A::BYTES_MAX + B::BYTES_MAX;

    #[inline]
    fn unpack(from: &mut Reader<'_>) -> Self {
        (A::unpack(from), B::unpack(from))
    }
}

impl Pack for Bytes {
    fn pack(&self, to: &mut Writer) {
        to.rest(self);
    }
}

impl Unpack for Bytes {
    const BYTES_MAX: usize = FIELD_BYTES_MAX;

    fn unpack(from: &mut Reader<'_>) -> Self {
        Self::copy_from_slice(from.rest())
    }
}

impl<T: Pack> Pack for Option<T> {
    fn pack(&self, to: &mut Writer) {
        to.number(self.is_some().into());
        self.iter().for_each(|value| value.pack(to));
    }
}

impl<T: Unpack> Unpack for Option<T> {
    const BYTES_MAX: usize = 1 + T::BYTES_MAX;

    fn unpack(from: &mut Reader<'_>) -> Self {
        (from.number() != 0).then(|| T::unpack(from))
    }
}

/// At most `MAX` bytes at the end of a key, for which plain [`Bytes`] could be too long.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bounded<const MAX: usize>(Bytes);

impl<const MAX: usize> Bounded<MAX> {
    /// `None` if they are too long.
    pub(crate) fn new(bytes: Bytes) -> Option<Self> {
        (bytes.len() <= MAX).then_some(Self(bytes))
    }

    pub(crate) fn into_bytes(self) -> Bytes {
        self.0
    }
}

impl<const MAX: usize> Pack for Bounded<MAX> {
    fn pack(&self, to: &mut Writer) {
        self.0.pack(to);
    }
}

impl<const MAX: usize> Unpack for Bounded<MAX> {
    const BYTES_MAX: usize = MAX;

    fn unpack(from: &mut Reader<'_>) -> Self {
        Self(Bytes::unpack(from))
    }
}

impl<const MAX: usize> Digest for Bounded<MAX> {
    fn feed(&self, to: &mut Hasher) {
        self.0.feed(to);
    }
}
