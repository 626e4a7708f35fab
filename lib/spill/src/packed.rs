//! The encoding of keys and values. Only the process that wrote it reads it.

use bytes::{Buf as _, Bytes};
use holdfast_common::InodeId;

/// Encoded keys sort as their values do.
pub trait Packed: Sized + Send + 'static {
    /// Appends the encoding.
    fn pack(&self, to: &mut Vec<u8>);
    /// Takes a value from the front. `None` if it is malformed.
    fn unpack(from: &mut Bytes) -> Option<Self>;

    /// The encoding alone.
    fn packed(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.pack(&mut bytes);
        bytes
    }
}

impl Packed for () {
    fn pack(&self, _: &mut Vec<u8>) {}

    fn unpack(_: &mut Bytes) -> Option<Self> {
        Some(())
    }
}

impl Packed for bool {
    fn pack(&self, to: &mut Vec<u8>) {
        to.push(u8::from(*self));
    }

    fn unpack(from: &mut Bytes) -> Option<Self> {
        Some(from.try_get_u8().ok()? != 0)
    }
}

impl Packed for u64 {
    fn pack(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(&self.to_be_bytes());
    }

    fn unpack(from: &mut Bytes) -> Option<Self> {
        from.try_get_u64().ok()
    }
}

impl Packed for InodeId {
    fn pack(&self, to: &mut Vec<u8>) {
        self.0.pack(to);
    }

    fn unpack(from: &mut Bytes) -> Option<Self> {
        u64::unpack(from).map(Self)
    }
}

/// A name or a path, which has no zero byte.
impl Packed for Bytes {
    fn pack(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(self);
        to.push(0);
    }

    fn unpack(from: &mut Bytes) -> Option<Self> {
        let length = from.iter().position(|byte| *byte == 0)?;
        Some(from.split_to(length + 1).slice(..length))
    }
}

impl<A: Packed, B: Packed> Packed for (A, B) {
    fn pack(&self, to: &mut Vec<u8>) {
        self.0.pack(to);
        self.1.pack(to);
    }

    fn unpack(from: &mut Bytes) -> Option<Self> {
        Some((A::unpack(from)?, B::unpack(from)?))
    }
}

impl<T: Packed> Packed for Option<T> {
    fn pack(&self, to: &mut Vec<u8>) {
        self.is_some().pack(to);
        if let Some(value) = self {
            value.pack(to);
        }
    }

    fn unpack(from: &mut Bytes) -> Option<Self> {
        if bool::unpack(from)? { T::unpack(from).map(Some) } else { Some(None) }
    }
}

impl<T: Packed> Packed for Vec<T> {
    fn pack(&self, to: &mut Vec<u8>) {
        for item in self {
            true.pack(to);
            item.pack(to);
        }
        false.pack(to);
    }

    fn unpack(from: &mut Bytes) -> Option<Self> {
        let mut items = Self::new();
        while bool::unpack(from)? {
            items.push(T::unpack(from)?);
        }
        Some(items)
    }
}
