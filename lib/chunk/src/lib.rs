//! The chunk pipeline of clients, repacking and rebuilding. Internal, and pure: callers send the requests.
//!
//! - Write: [`encode`] turns a chunk's data into checksummed shards.
//! - Read: [`locate`] finds the stored pages of a range, [`range`] requests them, [`verify`] checks the response,
//!   [`Recovery`] replaces pages that failed, and [`decode`] turns the pages into data.
//!
//! Only `layout.rs` knows how data maps to stored bytes, so compression and encryption belong there.

mod layout;
mod recovery;
mod shard;
#[cfg(test)]
mod tests;

pub use layout::{Piece, decode, encode, geometry, locate, locate_in_shard};
pub use recovery::{OwnShard, Recovery, TooFewShards};
pub use shard::{Fault, Verified, header, range, verify};
