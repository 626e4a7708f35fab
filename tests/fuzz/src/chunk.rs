//! Compressed and encrypted chunks. Any writer of a volume chooses the encoding and the bytes that other mounts and datanodes decode.

use bytes::Bytes;
use holdfast_chunk::{Seal, Unpacker, VolumeKey, frames, is_consistent, pack};
use holdfast_proto::storage::{Encoding, Secret};

use crate::input::Input;

/// Enough for several frames of either size.
const ROUND_TRIP_BYTES_MAX: usize = 140_000;

/// Decodes the input as a stored chunk, and then packs it as data.
pub(crate) fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let encoding = Encoding {
        compression: i32::from(input.byte() % 5),
        salt: vec![2; input.pick(&[0, 16, 1])].into(),
        plain_bytes: u32::try_from(input.place()).expect("it has 24 bits"),
        frames: input.list(130, Input::byte).into(),
        nonce: 0,
    };
    let seal = VolumeKey::new(Secret { key: vec![1; 32].into() }).expect("the length is right").seal([2; 16]);
    let stored = Bytes::copy_from_slice(input.rest());
    unpack(&encoding, &stored, &seal);

    let length = encoding.plain_bytes as usize % ROUND_TRIP_BYTES_MAX;
    let data = Bytes::from(stored.repeat(length.div_ceil(stored.len().max(1))));
    let packed =
        pack(std::slice::from_ref(&data), encoding.compression(), (!encoding.salt.is_empty()).then_some(&seal));
    if let Some(encoding) = packed.encoding.filter(|_| !data.is_empty()) {
        assert!(is_consistent(&encoding, packed.length_bytes));
        assert!(unpack(&encoding, &packed.pieces.concat().into(), &seal).is_some_and(|read| read == data));
    }
}

/// Checks that the frames leave no gap, and yield their own length or an error.
fn unpack(encoding: &Encoding, stored: &Bytes, seal: &Seal) -> Option<Vec<u8>> {
    let is_consistent = is_consistent(encoding, u32::try_from(stored.len()).ok()?);
    let (mut unpacker, mut rest, mut data) =
        (Unpacker::new(encoding, Some(&seal.key)).ok()?, stored.clone(), Vec::new());
    for frame in frames(encoding, 0..u32::MAX) {
        assert_eq!(frame.stored.start as usize, stored.len() - rest.len());
        assert!(!is_consistent || frame.stored.len() <= rest.len());
        data.extend_from_slice(&unpacker.unpack(&frame, rest.split_to(frame.stored.len().min(rest.len()))).ok()?);
        assert_eq!(data.len(), frame.plain.end as usize);
    }
    assert!(!is_consistent || (rest.is_empty() && data.len() == encoding.plain_bytes as usize));
    Some(data)
}
