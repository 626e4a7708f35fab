//! The state that a suspended mount passes to its successor, in addition to the ledger (decision 25). Pure.
//!
//! Different releases exchange these messages. Never reuse a tag, and raise the format for a field that a reader must not ignore.

use bytes::Bytes;
use holdfast_proto::lease::{Attach, ByteRange, Kept, Lock, Recall};
use holdfast_proto::meta::Attr;
use holdfast_proto::volume::Rules;
use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Saved {
    #[prost(uint32, tag = "1")]
    pub(crate) format: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) session: u64,
    #[prost(uint64, tag = "3")]
    pub(super) next_sequence: u64,
    #[prost(message, repeated, tag = "4")]
    pub(super) files: Vec<SavedFile>,
    /// Closed inodes that the leader may still count as open.
    #[prost(uint64, repeated, tag = "5")]
    pub(super) released: Vec<u64>,
    #[prost(message, required, tag = "6")]
    pub(super) cache: SavedCache,
    #[prost(message, required, tag = "7")]
    pub(super) watch: SavedWatch,
    #[prost(message, required, tag = "8")]
    pub(super) rules: Rules,
    #[prost(message, repeated, tag = "9")]
    pub(super) locks: Vec<Lock>,
    #[prost(uint64, tag = "10")]
    pub(super) lock_requests_count: u64,
    #[prost(uint64, tag = "11")]
    pub(crate) lock_waits_count: u64,
    /// Payers for which the table may hold a reservation of quota.
    #[prost(bytes = "bytes", repeated, tag = "12")]
    pub(super) payers: Vec<Bytes>,
    /// Files whose pages were still being invalidated.
    #[prost(uint64, repeated, tag = "13")]
    pub(crate) stale_pages: Vec<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct SavedFile {
    #[prost(message, required, tag = "1")]
    pub(super) attr: Attr,
    #[prost(bool, tag = "2")]
    pub(super) is_doubtful: bool,
    #[prost(bool, tag = "3")]
    pub(super) was_truncated: bool,
}

/// Rights and loans. Cached names, attributes and maps are fetched again.
#[derive(Clone, PartialEq, Message)]
pub(super) struct SavedCache {
    #[prost(message, repeated, tag = "1")]
    pub(super) leases: Vec<SavedLease>,
    #[prost(uint64, tag = "2")]
    pub(super) floor: u64,
    #[prost(message, repeated, tag = "3")]
    pub(super) kept: Vec<Kept>,
    #[prost(message, repeated, tag = "4")]
    pub(super) loans: Vec<SavedLoan>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct SavedLease {
    #[prost(uint64, tag = "1")]
    pub(super) inode: u64,
    #[prost(uint32, tag = "2")]
    pub(super) rights: u32,
    #[prost(uint64, tag = "3")]
    pub(super) stamp: u64,
    #[prost(uint64, tag = "4")]
    pub(super) void_through: u64,
    #[prost(message, optional, tag = "5")]
    pub(super) range: Option<ByteRange>,
    #[prost(bool, tag = "6")]
    pub(super) is_shared: bool,
    #[prost(bool, tag = "7")]
    pub(super) is_only_writer: bool,
    #[prost(bool, tag = "8")]
    pub(super) has_right_pages: bool,
    #[prost(bool, tag = "9")]
    pub(super) is_yielding: bool,
    #[prost(bool, tag = "10")]
    pub(super) is_yielding_range: bool,
    #[prost(bool, tag = "11")]
    pub(super) has_lost_pages: bool,
}

/// The successor counts these times from a later moment, which errs on the safe side.
#[derive(Clone, PartialEq, Message)]
pub(super) struct SavedLoan {
    #[prost(uint64, tag = "1")]
    pub(super) inode: u64,
    #[prost(uint32, optional, tag = "2")]
    pub(super) name_checksum: Option<u32>,
    #[prost(uint64, tag = "3")]
    pub(super) ends_in_ns: u64,
    #[prost(uint64, tag = "4")]
    pub(super) digested_in_ns: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct SavedWatch {
    #[prost(uint64, tag = "1")]
    pub(super) term: u64,
    #[prost(message, repeated, tag = "2")]
    pub(super) attach: Vec<Attach>,
    #[prost(uint64, tag = "3")]
    pub(super) heard: u64,
    #[prost(uint64, repeated, tag = "4")]
    pub(super) done: Vec<u64>,
    /// The releases in the unanswered watch.
    #[prost(message, repeated, tag = "5")]
    pub(super) kept: Vec<Kept>,
    /// Heard, and not yet carried out.
    #[prost(message, repeated, tag = "6")]
    pub(super) recalls: Vec<Recall>,
    #[prost(uint64, repeated, tag = "7")]
    pub(super) settling: Vec<u64>,
    #[prost(uint64, tag = "8")]
    pub(super) next_number: u64,
}
