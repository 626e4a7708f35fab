//! The keys of an encrypted volume. Each chunk has its own, so a datanode that rewrites chunks never learns the volume's.

use bytes::Bytes;
use holdfast_proto::storage::Secret;
use ring::aead::{AES_256_GCM, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Prk};

/// Length of the salt from which a chunk's key is derived.
pub const SALT_BYTES: usize = 16;
const KEY_BYTES: usize = 32;

/// The key from which those of a volume's chunks are derived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeKey(Secret);

/// The AES-256-GCM key of one chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkKey(Secret);

/// The parameters for encrypting one chunk. A pair of salt and nonce must never encrypt different bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seal {
    /// The key that is derived from the salt.
    pub key: ChunkKey,
    /// Recorded with the chunk.
    pub salt: [u8; SALT_BYTES],
    /// Recorded with the chunk.
    pub nonce: u64,
}

impl VolumeKey {
    /// `None` if the length is wrong.
    #[must_use]
    pub fn new(secret: Secret) -> Option<Self> {
        (secret.key.len() == KEY_BYTES).then_some(Self(secret))
    }

    /// HKDF-Expand with SHA-256 (RFC 5869). The volume key is uniformly random, so it needs no extraction.
    #[must_use]
    pub fn chunk_key(&self, salt: &[u8]) -> ChunkKey {
        ChunkKey(Secret { key: Bytes::copy_from_slice(&self.expand(b"holdfast chunk key 1", salt)) })
    }

    /// The key for hashes of plaintext that are stored outside the volume.
    #[must_use]
    pub fn hash_key(&self, salt: &[u8]) -> [u8; KEY_BYTES] {
        self.expand(b"holdfast hash key 1", salt)
    }

    pub(crate) fn expand(&self, label: &[u8], salt: &[u8]) -> [u8; KEY_BYTES] {
        let mut key = [0; KEY_BYTES];
        Prk::new_less_safe(HKDF_SHA256, &self.0.key)
            .expand(&[label, salt], HKDF_SHA256)
            .and_then(|material| material.fill(&mut key))
            .expect("a key is as long as a hash");
        key
    }

    /// The parameters for a new chunk. The salt must be random.
    #[must_use]
    pub fn seal(&self, salt: [u8; SALT_BYTES]) -> Seal {
        Seal { key: self.chunk_key(&salt), salt, nonce: 0 }
    }
}

impl ChunkKey {
    /// `None` if the length is wrong.
    #[must_use]
    pub fn new(secret: Secret) -> Option<Self> {
        (secret.key.len() == KEY_BYTES).then_some(Self(secret))
    }

    /// The form in which an order carries it.
    #[must_use]
    pub fn into_secret(self) -> Secret {
        self.0
    }

    pub(crate) fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &self.0.key).expect("the length was checked"))
    }
}

pub(crate) fn frame_nonce(nonce: u64, frame: u32) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..8].copy_from_slice(&nonce.to_le_bytes());
    bytes[8..].copy_from_slice(&frame.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}
