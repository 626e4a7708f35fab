//! The chunk pipeline of clients, repacking and rebuilding. Internal, and pure: callers send the requests.
//!
//! - Write: [`encode`] turns a chunk's data into checksummed shards.
//! - Read: [`locate`] finds the stored pages of a range, [`range`] requests them, [`verify`] checks the response,
//!   [`Recovery`] replaces pages that failed, and [`decode`] turns the pages into data.
//!
//! These work on stored bytes. With compression or encryption, [`pack`] comes before them when writing; when reading,
//! [`frames`] finds the stored bytes of a range, and an [`Unpacker`] turns them into data.
//!
//! A [`TicketKey`] makes a part of a chunk readable by itself.

mod cipher;
mod compression;
mod excerpt;
mod frames;
mod inline;
mod layout;
mod packing;
mod recovery;
mod shard;
#[cfg(test)]
mod tests;

pub use cipher::{ChunkKey, SALT_BYTES, Seal, VolumeKey};
pub use excerpt::{EXCERPT_TIME_FACTOR, EXCERPTS_MAX, ExcerptPages, TicketKey};
pub use frames::{Frame, frames, is_consistent, is_verbatim, stored_range};
pub use inline::{open_inline, seal_inline};
pub use layout::{Piece, decode, encode, geometry, locate, locate_in_shard, mode};
pub use packing::{Packed, UnpackError, Unpacker, pack};
pub use recovery::{OwnShard, Recovery, TooFewShards};
pub use shard::{Fault, Verified, header, place, range, record, verify};
