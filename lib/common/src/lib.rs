//! Ids, offsets, units, limits, checksums, proofs, backoff and random numbers: what every part of Holdfast shares.
//!
//! This crate is internal: its API may change in any release, except for what `holdfast-client` exposes.

mod backoff;
mod buffer;
pub mod build;
pub mod checksum;
pub mod clock;
mod cores;
mod flags;
mod ids;
pub mod injected;
pub mod limits;
pub mod meter;
pub mod mode;
pub mod name_service;
mod number;
mod offset;
mod pager;
pub mod proof;
mod raft;
mod random;
pub mod switches;
pub mod test_size;
mod uncompared;

pub use backoff::Backoff;
pub use buffer::Buffer;
pub use cores::cores_count;
pub use flags::{AclKind, InodeFlags, Rights};
pub use ids::{
    ChunkId, ClusterId, DiskId, Epoch, FormatNonce, GroupId, Incarnation, InodeId, NodeId, Nonce, Owner, ReplicaId,
    SessionId, VolumeId,
};
pub use offset::FileOffset;
pub use pager::Pager;
pub use raft::{LogIndex, RaftGroupId, Term};
pub use random::{Random, Streams, random_bytes};
pub use uncompared::Uncompared;
