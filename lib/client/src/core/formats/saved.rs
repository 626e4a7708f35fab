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
    pub(crate) next_sequence: u64,
    #[prost(message, repeated, tag = "4")]
    pub(crate) files: Vec<SavedFile>,
    /// Closed inodes that the leader may still count as open.
    #[prost(uint64, repeated, tag = "5")]
    pub(crate) released: Vec<u64>,
    #[prost(message, required, tag = "6")]
    pub(crate) cache: SavedCache,
    #[prost(message, required, tag = "7")]
    pub(crate) watch: SavedWatch,
    #[prost(message, required, tag = "8")]
    pub(crate) rules: Rules,
    #[prost(message, repeated, tag = "9")]
    pub(crate) locks: Vec<Lock>,
    #[prost(uint64, tag = "10")]
    pub(crate) lock_requests_count: u64,
    #[prost(uint64, tag = "11")]
    pub(crate) lock_waits_count: u64,
    /// Payers for which the table may hold a reservation of quota.
    #[prost(bytes = "bytes", repeated, tag = "12")]
    pub(crate) payers: Vec<Bytes>,
    /// Files whose pages were still being invalidated.
    #[prost(uint64, repeated, tag = "13")]
    pub(crate) stale_pages: Vec<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SavedFile {
    #[prost(message, required, tag = "1")]
    pub(crate) attr: Attr,
    #[prost(bool, tag = "2")]
    pub(crate) is_doubtful: bool,
    #[prost(bool, tag = "3")]
    pub(crate) was_truncated: bool,
    /// Absent from release 0.3.0, whose mounts may map every file, and for a right that stems from there.
    #[prost(bool, optional, tag = "10")]
    pub(crate) is_mappable: Option<bool>,
}

/// Rights and loans. Cached names, attributes and maps are fetched again.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SavedCache {
    #[prost(message, repeated, tag = "1")]
    pub(crate) leases: Vec<SavedLease>,
    #[prost(uint64, tag = "2")]
    pub(crate) floor: u64,
    #[prost(message, repeated, tag = "3")]
    pub(crate) kept: Vec<Kept>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) loans: Vec<SavedLoan>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SavedLease {
    #[prost(uint64, tag = "1")]
    pub(crate) inode: u64,
    #[prost(uint32, tag = "2")]
    pub(crate) rights: u32,
    #[prost(uint64, tag = "3")]
    pub(crate) stamp: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) void_through: u64,
    #[prost(message, optional, tag = "5")]
    pub(crate) range: Option<ByteRange>,
    #[prost(bool, tag = "6")]
    pub(crate) is_shared: bool,
    #[prost(bool, tag = "7")]
    pub(crate) is_only_writer: bool,
    #[prost(bool, tag = "8")]
    pub(crate) has_right_pages: bool,
    #[prost(bool, tag = "9")]
    pub(crate) is_yielding: bool,
    #[prost(bool, tag = "10")]
    pub(crate) is_yielding_range: bool,
    #[prost(bool, tag = "11")]
    pub(crate) has_lost_pages: bool,
}

/// The successor counts these times from a later moment, which errs on the safe side.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SavedLoan {
    #[prost(uint64, tag = "1")]
    pub(crate) inode: u64,
    #[prost(uint32, optional, tag = "2")]
    pub(crate) name_checksum: Option<u32>,
    #[prost(uint64, tag = "3")]
    pub(crate) ends_in_ns: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) digested_in_ns: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SavedWatch {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(message, repeated, tag = "2")]
    pub(crate) attach: Vec<Attach>,
    #[prost(uint64, tag = "3")]
    pub(crate) heard: u64,
    #[prost(uint64, repeated, tag = "4")]
    pub(crate) done: Vec<u64>,
    /// The releases in the unanswered watch.
    #[prost(message, repeated, tag = "5")]
    pub(crate) kept: Vec<Kept>,
    /// Heard, and not yet carried out.
    #[prost(message, repeated, tag = "6")]
    pub(crate) recalls: Vec<Recall>,
    #[prost(uint64, repeated, tag = "7")]
    pub(crate) settling: Vec<u64>,
    #[prost(uint64, tag = "8")]
    pub(crate) next_number: u64,
}
