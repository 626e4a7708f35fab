//! Sealed inline data: one AES-GCM frame with its tag, followed by the salt of its key (decision 18).

use bytes::Bytes;
use holdfast_proto::meta::Inline;
use ring::aead::Aad;

use crate::cipher::{SALT_BYTES, VolumeKey, frame_nonce};
use crate::frames::TAG_BYTES;

const _: () = assert!(Inline::SEAL_BYTES == TAG_BYTES as usize + SALT_BYTES);

/// Encrypts inline data. The salt must be random, because the nonce is constant.
#[must_use]
pub fn seal_inline(data: &[u8], key: &VolumeKey, salt: [u8; SALT_BYTES]) -> Inline {
    let mut sealed = Vec::with_capacity(data.len() + Inline::SEAL_BYTES);
    sealed.extend_from_slice(data);
    let cipher = key.chunk_key(&salt).cipher();
    cipher
        .seal_in_place_append_tag(frame_nonce(0, 0), Aad::empty(), &mut sealed)
        .expect("it is far below the limit of AES-GCM");
    sealed.extend_from_slice(&salt);
    Inline { is_sealed: true, ..Inline::of(sealed.into()) }
}

/// The file data. `None` if it is damaged, or sealed and this is not its key.
#[must_use]
pub fn open_inline(inline: &Inline, key: Option<&VolumeKey>) -> Option<Bytes> {
    let data = inline.verified()?;
    if !inline.is_sealed {
        return Some(data.clone());
    }
    let (frame, salt) = data.split_last_chunk::<SALT_BYTES>()?;
    let mut plain = frame.to_vec();
    key?.chunk_key(salt).cipher().open_in_place(frame_nonce(0, 0), Aad::empty(), &mut plain).ok()?;
    plain.truncate(inline.plain_bytes());
    Some(plain.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::storage::Secret;

    fn key(byte: u8) -> VolumeKey {
        VolumeKey::new(Secret { key: vec![byte; 32].into() }).unwrap()
    }

    #[test]
    fn sealed_data_is_the_frame_of_an_encrypted_chunk_and_its_salt() {
        let salt = [9; SALT_BYTES];
        let chunk = crate::pack(&["secret".into()], Default::default(), Some(&key(1).seal(salt)));
        assert_eq!(seal_inline(b"secret", &key(1), salt).data, [chunk.pieces.concat(), salt.to_vec()].concat());
    }

    #[test]
    fn sealed_data_opens_only_unaltered_and_with_its_key() {
        let sealed = seal_inline(b"secret", &key(1), [9; SALT_BYTES]);
        assert_eq!(open_inline(&sealed, Some(&key(1))).unwrap(), "secret");
        assert_eq!([open_inline(&sealed, Some(&key(2))), open_inline(&sealed, None)], [None, None]);
        for at in 0..sealed.data.len() {
            let mut altered = sealed.data.to_vec();
            altered[at] ^= 1;
            for data in [altered.into(), sealed.data.slice(..at)] {
                assert_eq!(open_inline(&Inline { is_sealed: true, ..Inline::of(data) }, Some(&key(1))), None);
            }
        }
    }
}
