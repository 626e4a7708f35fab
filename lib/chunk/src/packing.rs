//! Turns a chunk's data into compressed and encrypted frames, and back.

use bytes::{Bytes, BytesMut};
use holdfast_proto::storage::{Compression, Encoding};
use ring::aead::{Aad, LessSafeKey};

use crate::cipher::{ChunkKey, Seal, frame_nonce};
use crate::compression::{Compressor, decompress};
use crate::frames::{COMPRESSED_FRAME_BYTES, Frame, PLAIN_FRAME_BYTES, TAG_BYTES};

/// A chunk that is ready for erasure coding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packed {
    /// For the chunk's record.
    pub encoding: Option<Box<Encoding>>,
    /// The bytes to store, in order.
    pub pieces: Vec<Bytes>,
    /// Their length.
    pub length_bytes: u32,
}

/// Compresses and encrypts the concatenation of `data`, which is at most a chunk. Data that stays as it is, is not copied.
#[must_use]
pub fn pack(data: &[Bytes], compression: Compression, seal: Option<&Seal>) -> Packed {
    let mut encoding = Encoding { plain_bytes: length(data), ..Encoding::default() };
    let mut frames = None;
    if matches!(compression, Compression::Lz4 | Compression::Zstd) {
        encoding.set_compression(compression);
        frames = compress(data, &mut encoding);
    }
    let pieces = match seal {
        Some(seal) => {
            (encoding.salt, encoding.nonce) = (Bytes::copy_from_slice(&seal.salt), seal.nonce);
            vec![encrypt(&frames.unwrap_or_else(|| split(data, PLAIN_FRAME_BYTES)), seal, 0)]
        }
        None => frames.unwrap_or_else(|| data.to_vec()),
    };
    let is_encoded = seal.is_some() || encoding.compression() != Compression::Inherit;
    Packed { encoding: is_encoded.then(|| Box::new(encoding)), length_bytes: length(&pieces), pieces }
}

fn length(pieces: &[Bytes]) -> u32 {
    u32::try_from(pieces.iter().map(Bytes::len).sum::<usize>()).expect("a chunk has a few megabytes")
}

/// Copies only the frames that span several pieces.
pub(crate) fn split(data: &[Bytes], frame_bytes: u32) -> Vec<Bytes> {
    let (frame_bytes, mut frames, mut partial) = (frame_bytes as usize, Vec::new(), BytesMut::new());
    for mut piece in data.iter().cloned() {
        while !piece.is_empty() {
            let part = piece.split_to(piece.len().min(frame_bytes - partial.len()));
            if part.len() == frame_bytes {
                frames.push(part);
                continue;
            }
            partial.reserve(frame_bytes - partial.len());
            partial.extend_from_slice(&part);
            frames.extend((partial.len() == frame_bytes).then(|| partial.split().freeze()));
        }
    }
    frames.extend((!partial.is_empty()).then(|| partial.freeze()));
    frames
}

/// Records the lengths of the frames. `None` if no frame shrinks.
fn compress(data: &[Bytes], encoding: &mut Encoding) -> Option<Vec<Bytes>> {
    let (mut compressor, mut frames) = (Compressor::new(encoding.compression()), split(data, COMPRESSED_FRAME_BYTES));
    let mut lengths = vec![[0; 2]; frames.len()];
    for (frame, length) in frames.iter_mut().zip(&mut lengths) {
        if let Some(compressed) = compressor.compress(frame) {
            *length = u16::try_from(compressed.len()).expect("it is shorter than a frame").to_le_bytes();
            *frame = compressed.into_boxed_slice().into();
        }
    }
    lengths.iter().any(|length| *length != [0; 2]).then(|| {
        encoding.frames = lengths.into_flattened().into();
        frames
    })
}

pub(crate) fn encrypt(frames: &[Bytes], seal: &Seal, first_number: u32) -> Bytes {
    let cipher = seal.key.cipher();
    let mut stored = Vec::with_capacity(length(frames) as usize + frames.len() * TAG_BYTES as usize);
    for (number, frame) in (first_number..).zip(frames) {
        let start = stored.len();
        stored.extend_from_slice(frame);
        let tag =
            cipher.seal_in_place_separate_tag(frame_nonce(seal.nonce, number), Aad::empty(), &mut stored[start..]);
        stored.extend_from_slice(tag.expect("a frame is far below the limit of AES-GCM").as_ref());
    }
    stored.into()
}

/// The reason why stored bytes yield no data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnpackError {
    /// The chunk is encrypted, and no key was given.
    #[error("the data is encrypted, and the key is not available")]
    NoKey,
    /// The tag does not match.
    #[error("the data cannot be decrypted: the key is wrong, or the data was altered")]
    Unauthentic,
    /// The length is wrong, or decompression failed.
    #[error("the data does not match its recorded encoding")]
    Malformed,
}

/// Decodes the frames of one chunk, in any order.
pub struct Unpacker {
    compression: Compression,
    cipher: Option<Box<LessSafeKey>>,
    nonce: u64,
}

impl Unpacker {
    /// The key is ignored for a chunk that is not encrypted.
    ///
    /// # Errors
    /// The key is needed and missing.
    pub fn new(encoding: &Encoding, key: Option<&ChunkKey>) -> Result<Self, UnpackError> {
        let key = if encoding.salt.is_empty() { None } else { Some(key.ok_or(UnpackError::NoKey)?) };
        Ok(Self {
            compression: encoding.compression(),
            cipher: key.map(|key| Box::new(key.cipher())),
            nonce: encoding.nonce,
        })
    }

    /// The data of a frame, given the bytes of `frame.stored`.
    ///
    /// # Errors
    /// The bytes are not those of the frame, or the key is wrong.
    pub fn unpack(&mut self, frame: &Frame, mut stored: Bytes) -> Result<Bytes, UnpackError> {
        if stored.len() != frame.stored.len() {
            return Err(UnpackError::Malformed);
        }
        if let Some(cipher) = &self.cipher {
            let mut buffer = BytesMut::from(stored);
            let opened = cipher.open_in_place(frame_nonce(self.nonce, frame.number), Aad::empty(), &mut buffer);
            let length = opened.map_err(|_| UnpackError::Unauthentic)?.len();
            buffer.truncate(length);
            stored = buffer.freeze();
        }
        if !frame.is_compressed {
            return Ok(stored);
        }
        let plain = decompress(self.compression, &stored, frame.plain.len());
        plain.map(Bytes::from).ok_or(UnpackError::Malformed)
    }
}

#[cfg(test)]
mod tests;
