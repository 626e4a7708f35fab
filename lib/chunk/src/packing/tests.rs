//! Round trips, damage and the stored format. The golden bytes come from the commands zstd and lz4, and Python's `cryptography` package.

use std::ops::Range;

use holdfast_common::Random;
use holdfast_common::limits::{CHUNK_BYTES_MAX, ENCODED_BYTES_MAX};
use holdfast_proto::meta::ChunkRecord;
use holdfast_proto::storage::Secret;

use super::*;
use crate::{VolumeKey, frames, is_consistent, is_verbatim, stored_range};

const COMPRESSIONS: [Compression; 3] = [Compression::None, Compression::Lz4, Compression::Zstd];

fn volume_key(byte: u8) -> VolumeKey {
    VolumeKey::new(Secret { key: vec![byte; 32].into() }).unwrap()
}

fn seal() -> Seal {
    Seal { nonce: 0x0102, ..volume_key(1).seal([2; 16]) }
}

fn below(random: &mut Random, bound: u32) -> u32 {
    random.below(bound.into()).try_into().unwrap()
}

/// Random and repetitive pieces, of any length.
fn mixed_pieces(random: &mut Random, mut left: usize) -> Vec<Bytes> {
    let mut pieces = Vec::new();
    while left > 0 {
        let length = [0, 1, 65_536, random.index(200_000)][random.index(4)].min(left);
        let period = if random.chance(50) { length } else { 1 + random.index(300) };
        pieces.push(random.bytes(period).into_iter().cycle().take(length).collect());
        left -= length;
    }
    pieces
}

/// Touches only the bytes of `stored_range`.
fn read(encoding: &Encoding, stored: &[u8], range: Range<u32>, key: &VolumeKey) -> Result<Vec<u8>, UnpackError> {
    assert!(is_consistent(encoding, stored.len().try_into().unwrap()));
    let record = ChunkRecord { encoding: Some(encoding.clone().into()), ..ChunkRecord::default() };
    let span = stored_range(&record, range.clone());
    let mut fetched = Bytes::copy_from_slice(&stored[span.start as usize..span.end as usize]);
    if is_verbatim(&record) {
        return Ok(fetched.into());
    }
    let (mut unpacker, mut data) = (Unpacker::new(encoding, Some(&key.chunk_key(&encoding.salt)))?, Vec::new());
    for frame in frames(encoding, range.clone()) {
        let plain = unpacker.unpack(&frame, fetched.split_to(frame.stored.len()))?;
        let [start, end] =
            [range.start, range.end].map(|at| at.clamp(frame.plain.start, frame.plain.end) - frame.plain.start);
        assert!(start < end, "frame {} is not needed", frame.number);
        data.extend_from_slice(&plain[start as usize..end as usize]);
    }
    assert!(fetched.is_empty());
    Ok(data)
}

#[test]
fn any_range_reads_back_however_the_data_was_cut() {
    let edges = [1, 16_383, 16_384, 16_385, 65_535, 65_536, 65_537, CHUNK_BYTES_MAX];
    for seed in 0..240 {
        let random = &mut Random::new(seed as u64);
        let plain_bytes = edges.get(seed / 6).copied().unwrap_or_else(|| 1 + below(random, 400_000));
        let (compression, seal) = (COMPRESSIONS[seed % 3], (seed % 2 == 0).then(seal));
        let pieces = mixed_pieces(random, plain_bytes as usize);
        let (packed, data) = (pack(&pieces, compression, seal.as_ref()), pieces.concat());
        let stored = packed.pieces.concat();
        assert!(stored == pack(&[data.clone().into()], compression, seal.as_ref()).pieces.concat(), "seed {seed}");
        assert!(packed.length_bytes <= seal.map_or(plain_bytes, |_| ENCODED_BYTES_MAX), "seed {seed}");
        let encoding = packed.encoding.map_or_else(|| Encoding { plain_bytes, ..Encoding::default() }, |it| *it);
        let accepted = [-1, 0, 1].map(|by| is_consistent(&encoding, packed.length_bytes.wrapping_add_signed(by)));
        assert_eq!(accepted, [false, true, false], "seed {seed}");
        let [a, b] = [(); 2].map(|()| below(random, plain_bytes));
        for range in [0..plain_bytes, a..a, a..a + 1, a.min(b)..a.max(b), a / 65_536 * 65_536..plain_bytes] {
            let expected = data[range.start as usize..range.end as usize].to_vec();
            assert!(read(&encoding, &stored, range, &volume_key(1)) == Ok(expected), "seed {seed}");
        }
    }
}

#[test]
fn a_flipped_bit_or_another_key_salt_or_nonce_yields_no_data() {
    for seed in 0..90 {
        let random = &mut Random::new(seed as u64);
        let packed = pack(&mixed_pieces(random, 150_000), COMPRESSIONS[seed % 3], Some(&seal()));
        let (encoding, mut stored) = (*packed.encoding.unwrap(), packed.pieces.concat());
        assert_eq!(Unpacker::new(&encoding, None).err(), Some(UnpackError::NoKey));
        let refused = |encoding: &Encoding, stored: &[u8], key| {
            let error = read(encoding, stored, 0..150_000, &volume_key(key)).err();
            assert_eq!(error, Some(UnpackError::Unauthentic), "seed {seed}");
        };
        refused(&encoding, &stored, 2);
        refused(&Encoding { nonce: random.bits(), ..encoding.clone() }, &stored, 1);
        refused(&Encoding { salt: random.bytes(16).into(), ..encoding.clone() }, &stored, 1);
        stored[below(random, packed.length_bytes) as usize] ^= 1 << random.below(8);
        refused(&encoding, &stored, 1);
    }
}

#[test]
fn encrypted_frames_cannot_change_places() {
    let packed = pack(&[vec![0; 32_768].into()], Compression::None, Some(&seal()));
    let mut stored = packed.pieces.concat();
    stored.rotate_left(16_400);
    assert_eq!(read(&packed.encoding.unwrap(), &stored, 0..1, &volume_key(1)), Err(UnpackError::Unauthentic));
}

#[test]
fn random_data_is_not_copied_and_text_behind_it_still_shrinks() {
    let pieces = [Random::new(1).bytes(4 << 16), b"a line of text\n".repeat(10_000)].map(Bytes::from);
    for compression in [Compression::Lz4, Compression::Zstd] {
        assert_eq!(pack(&pieces[..1], compression, None).pieces[0].as_ptr(), pieces[0].as_ptr());
        assert!(pack(&pieces, compression, None).length_bytes < (4 << 16) + 2000);
    }
}

#[test]
fn encryption_gives_the_golden_bytes() {
    let stored = pack(&[vec![b'a'; 16_388].into()], Compression::None, Some(&seal())).pieces.concat();
    assert_eq!(
        hex::encode(&stored[16_384..]),
        "26b7754167c65b181134cd1a8124f993d6e1c7fa18af7b76b83fcc8eb25781780123b208"
    );
}

/// A compressor's output may change between its versions, so only reading is fixed.
#[test]
fn golden_compressed_chunks_are_read_and_must_have_their_recorded_length() {
    let zstd = concat!(
        "c00d437a6655e611e15a9f0b7f856ef65ea6f74b1ee71ea9a6d675cc0d347f2653ccd547b176",
        "d6e2c5ff540dbe90add84fc8405705508bbe7a82"
    );
    let cases = [
        (Compression::Lz4, 400, &[15, 0][..], &[][..], "4f616263640400ff75506461626364"),
        (Compression::Zstd, 65_540, &[22, 0, 0, 0], &[2; 16], zstd),
    ];
    for (compression, plain_bytes, frames, salt, stored) in cases {
        let (frames, salt, stored) =
            (Bytes::from_static(frames), Bytes::from_static(salt), hex::decode(stored).unwrap());
        let encoding = Encoding { plain_bytes, compression: compression.into(), frames, salt, nonce: 0x0102 };
        assert!(
            read(&encoding, &stored, 0..plain_bytes, &volume_key(1)) == Ok(b"abcd".repeat(plain_bytes as usize / 4))
        );
        let first = &stored[..crate::frames(&encoding, 0..1).next().unwrap().stored.len()];
        for plain_bytes in [399, 401] {
            let wrong = Encoding { plain_bytes, frames: encoding.frames.slice(..2), ..encoding.clone() };
            assert_eq!(read(&wrong, first, 0..1, &volume_key(1)), Err(UnpackError::Malformed));
        }
    }
}
