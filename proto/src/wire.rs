//! Encoding and decoding that are compiled once, here.
//!
//! The methods of [`prost::Message`] are generic over the buffer, so each crate that calls them compiles them again for the message and all
//! that it contains. Optimized crates use [`Wire`] instead (decision 36).

use bytes::{Buf, Bytes};
pub use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType};

use crate::{
    activity, cache, control, data, meta, network, object, peer, raft, record, search, snapshot, storage, volume,
};

/// A message with non-generic forms of the methods of [`prost::Message`]. Implement it with [`wire!`](crate::wire!).
pub trait Wire: Sized + Send + Sync {
    /// Decodes a message that shares no memory with `bytes`.
    ///
    /// # Errors
    /// The encoding is invalid.
    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::decode_from(Source { rest: bytes, shared: None })
    }

    /// Decodes a message whose byte fields refer to `bytes`, and keep all of it allocated.
    ///
    /// # Errors
    /// The encoding is invalid.
    fn decode_shared(bytes: &Bytes) -> Result<Self, DecodeError> {
        Self::decode_from(Source { rest: bytes, shared: Some(bytes) })
    }

    /// Takes a message and the length before it from the front of `bytes`, as [`Self::decode_shared`] does.
    ///
    /// # Errors
    /// The encoding is invalid or incomplete.
    fn decode_length_delimited(bytes: &mut Bytes) -> Result<Self, DecodeError> {
        Self::decode_shared(&take_delimited(bytes)?)
    }

    #[doc(hidden)]
    fn decode_from(source: Source<'_>) -> Result<Self, DecodeError>;

    /// The length of the encoding.
    fn encoded_len(&self) -> usize;

    /// Appends the encoding.
    fn encode(&self, to: &mut Vec<u8>);

    /// The encoding.
    fn encode_to_vec(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.encoded_len());
        self.encode(&mut bytes);
        bytes
    }

    /// Appends the length of the encoding, and the encoding.
    fn encode_length_delimited(&self, to: &mut Vec<u8>) {
        prost::encoding::encode_varint(self.encoded_len() as u64, to);
        self.encode(to);
    }
}

fn take_delimited(bytes: &mut Bytes) -> Result<Bytes, DecodeError> {
    let mut field = Bytes::new();
    prost::encoding::bytes::merge(WireType::LengthDelimited, &mut field, bytes, DecodeContext::default())?;
    Ok(field)
}

/// The one buffer type from which [`Wire`] decodes.
#[derive(Debug)]
pub struct Source<'a> {
    rest: &'a [u8],
    /// Contains `rest`, if byte fields are not to be copied.
    shared: Option<&'a Bytes>,
}

impl Buf for Source<'_> {
    #[inline]
    fn remaining(&self) -> usize {
        self.rest.len()
    }

    #[inline]
    fn chunk(&self) -> &[u8] {
        self.rest
    }

    #[inline]
    fn advance(&mut self, count: usize) {
        self.rest.advance(count);
    }

    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        let (field, rest) = self.rest.split_at(length);
        self.rest = rest;
        self.shared.map_or_else(|| Bytes::copy_from_slice(field), |shared| shared.slice_ref(field))
    }
}

/// Implements [`Wire`] for messages of the calling crate.
#[macro_export]
macro_rules! wire {
    ($($message:ty),* $(,)?) => {$(
        impl $crate::Wire for $message {
            fn decode_from(source: $crate::Source<'_>) -> Result<Self, $crate::DecodeError> {
                prost::Message::decode(source)
            }

            fn encoded_len(&self) -> usize {
                prost::Message::encoded_len(self)
            }

            fn encode(&self, to: &mut Vec<u8>) {
                prost::Message::encode_raw(self, to);
            }
        }
    )*};
}

macro_rules! wire_of {
    ($($package:ident: $($message:ident)+,)*) => {
        wire!($($($package::$message),+),*);
    };
}

wire!((), Bytes);

// Only what optimized crates use: the other messages cost less in the unoptimized crates that use them.
wire_of! {
    activity: Source,
    cache: Roster,
    control: Endpoint TableAssignment,
    data: PutShardRequest PutShardResponse ReadShardsRequest ReadShardsResponse DeleteShardsRequest DeleteShardsResponse
        SetFloorRequest SetFloorResponse ListShardsRequest ListShardsResponse DropVolumeRequest DropVolumeResponse
        ReserveSpaceRequest ReserveSpaceResponse ProbeRequest ProbeResponse RebuildShardsRequest RebuildShardsResponse
        RepackRequest RepackResponse RecoverDiskRequest RecoverDiskResponse SourceNode,
    meta: MutateRequest MutateResponse ReadRequest ReadResponse ExportRequest ExportResponse BlockGroup ChunkRecord Deferred
        DirectoryEntry Event FileMap Grant KeyEntry KeyPage NodeAddress ObjectEvent SessionOwner Ticket,
    network: RelayRequest,
    object: Record,
    peer: PeerRequest PeerResponse,
    raft: RaftBatch SnapshotPiece SnapshotPieceAnswer,
    record: TableCommand,
    snapshot: Governance InodeRecord LockRecord SnapshotRecord,
    storage: Encoding Storage,
    search: Search,
    volume: Actor Policy Question Quota Report Schedule SettingsPart Snapshot Trashed TrashEntry TreeEntry,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message() -> meta::ReadResponse {
        meta::ReadResponse { detail: "é".into(), value: "value".into(), ..Default::default() }
    }

    #[test]
    fn the_encoding_is_that_of_prost_and_a_truncated_one_is_refused() {
        let encoded = message().encode_to_vec();
        assert_eq!((&encoded, encoded.len()), (&prost::Message::encode_to_vec(&message()), message().encoded_len()));
        assert_eq!(meta::ReadResponse::decode(&encoded), Ok(message()));
        assert!(meta::ReadResponse::decode(&encoded[..encoded.len() - 1]).is_err());
    }

    #[test]
    fn delimited_messages_follow_each_other() {
        let mut encoded = Vec::new();
        (0..2).for_each(|_| message().encode_length_delimited(&mut encoded));
        assert_eq!(encoded, prost::Message::encode_length_delimited_to_vec(&message()).repeat(2));
        let mut rest = Bytes::from(encoded).slice(..2 * message().encoded_len() + 1);
        assert_eq!(meta::ReadResponse::decode_length_delimited(&mut rest), Ok(message()));
        assert!(meta::ReadResponse::decode_length_delimited(&mut rest).is_err());
    }

    #[test]
    fn byte_fields_refer_to_the_input_only_on_request() {
        let encoded = Bytes::from(message().encode_to_vec());
        let is_shared = |decoded: meta::ReadResponse| {
            assert_eq!(decoded, message());
            encoded.as_ptr_range().contains(&decoded.value.as_ptr())
        };
        assert!(is_shared(meta::ReadResponse::decode_shared(&encoded).unwrap()));
        assert!(!is_shared(meta::ReadResponse::decode(&encoded).unwrap()));
    }
}
