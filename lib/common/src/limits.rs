//! Limits that more than one part must agree on, with where each comes from, and their relations asserted.

/// The unit of checksums, of shard lengths and of quota: the page of the kernels we run on.
pub const PAGE_BYTES: u32 = 4096;
/// Most data in one chunk. 4 MiB at 4+2 gives shards of 1 MiB: large enough that a request's fixed cost vanishes (D7's table).
pub const CHUNK_BYTES_MAX: u32 = 4 << 20;
/// Longest chunk after encoding: encryption adds a tag to each frame.
pub const ENCODED_BYTES_MAX: u32 = CHUNK_BYTES_MAX + PAGE_BYTES;
/// Data per shard below which a chunk uses fewer data shards than k (D2).
pub const SHARD_TARGET_BYTES: u32 = 64 << 10;
/// A shard below this lives in a segment of small shards, reclaimed by copying; from this on it is punched (R14).
pub const SMALL_SHARD_BYTES: u32 = 64 << 10;
/// Most shards of a chunk, data and parity together.
pub const SHARDS_MAX: usize = 64;
/// Most disks that an order to rebuild a shard names as sources: for each of the chunk's slots a member, or a former and a next disk.
pub const SOURCES_MAX: usize = 2 * SHARDS_MAX;
/// Sets of disks that each disk is in, on average, once there are as many as may be (decision 8).
pub const SETS_PER_DISK: usize = 16;
/// Longest name of a directory entry, as Linux has it (NAME_MAX).
pub const NAME_BYTES_MAX: usize = 255;
/// Longest symlink target, as Linux has it (PATH_MAX with its terminator).
pub const SYMLINK_BYTES_MAX: usize = 4095;
/// Longest value of an extended attribute, as Linux has it (XATTR_SIZE_MAX).
pub const XATTR_VALUE_BYTES_MAX: usize = 64 << 10;
/// Longest list of an inode's xattr names, as Linux has it (XATTR_LIST_MAX).
pub const XATTR_LIST_BYTES_MAX: usize = 64 << 10;
/// The extended attribute that holds a program's capabilities: the kernel looks for it before it writes to a file.
pub const CAPABILITY_XATTR: &[u8] = b"security.capability";
/// Most file data that a commit brings inline. A chunk of this length is one data shard, stored as often as metadata is (D2).
pub const INLINE_BYTES_MAX: usize = 64 << 10;
/// Separate ranges of one file in an inline write.
pub const INLINE_EXTENTS_MAX: usize = 16;
/// Names that one grant lists. With the longest names and largest maps they take half of a frame's header.
pub const LISTED_MAX: usize = 512;
/// Names that a reply brings ahead of a walk.
pub const PREFETCHED_NAMES_MAX: usize = 2 * LISTED_MAX;
/// Directories that a request proposes for that.
pub const PREFETCHED_DIRECTORIES_MAX: usize = 256;
/// Most access times in one entry of a table's log.
pub const ACCESSES_MAX: usize = 1024;
/// Most used files that one request reports. Their numbers take less than half of a frame's header.
pub const REPORTED_USES_MAX: usize = 32 << 10;
/// The longest interval at which a client reports a file that stays in use.
pub const USE_PERIOD_S_MAX: u32 = 60;
/// Most names of one inode (ext4 allows 65,000; a u32 is kept honest well above).
pub const LINKS_MAX: u32 = 1 << 20;
/// Largest file: the largest offset that fits Linux's signed 64-bit loff_t, rounded down to a page.
pub const FILE_BYTES_MAX: u64 = i64::MAX as u64 - 4095;
/// The highest feature level of tables that this build knows; `lib/table/src/level.rs` says what each brings.
pub const FEATURE_LEVEL: u32 = 25;
/// Protocol level of this build, in every role; `docs/internals/protocol.md` lists the levels. A build that reports none has level 0.
pub const PROTOCOL_LEVEL: u32 = 8;
/// The longest maintenance of a host.
pub const MAINTENANCE_MS_MAX: u64 = 7 * 24 * 3600 * 1000;
/// Lowest protocol level of a peer: that of [`OLDEST_PEER_RELEASE`].
pub const PROTOCOL_LEVEL_MIN: u32 = 7;
/// The release from which a running cluster can be upgraded.
pub const OLDEST_PEER_RELEASE: &str = "0.3.0";
/// Requests of one session in flight (R8).
pub const SESSION_IN_FLIGHT_MAX: usize = 256;
/// Time for which a renewal guarantees a session its files and locks (R20).
pub const SESSION_LEASE_MS: u32 = 10_000;
/// Default and least silence after which others may take them: the lease and a tenth, because the client counts from when it sent.
pub const SESSION_TIMEOUT_S: u64 = SESSION_LEASE_MS as u64 * 11 / 10_000;
/// Default silence after which a session ends although nobody needs what it holds.
pub const SESSION_LIMIT_S: u64 = 2 * 3600;
/// Time for which a renewal lets a session believe its cache. A change waits this long for a session that does not answer (R19).
pub const CACHE_VALIDITY_MS: u32 = 1_000;
/// Most inodes that a session caches.
pub const SESSION_LEASES_MAX: usize = 1 << 17;
/// Time after the last conflicting change of a directory for which a mount withholds its names from the kernel (decision 22).
pub const NAMES_WITHHELD_MS: u64 = 30_000;
/// Interval at which a client renews.
pub const SESSION_KEEPALIVE_MS: u32 = 1_000;
/// Longest any request waits, all retries included, before its caller is answered with an error.
pub const REQUEST_DEADLINE_MS: u32 = 60_000;
/// Longest that a caller waits for its data to become durable, while data does.
pub const FLUSH_DEADLINE_MS: u32 = 10 * REQUEST_DEADLINE_MS;
/// A freed chunk is deleted this long after (docs/internals/decisions/0014); a reader that comes later re-reads the map (R5).
pub const FREED_CHUNK_DELAY_MS: u32 = 10_000;
/// First readdir cookie of a directory; below are "." and "..".
pub const FIRST_COOKIE: u64 = 16;
/// `st_size` of every directory: what most file systems say of a small one.
pub const DIRECTORY_BYTES: u64 = 4096;
/// Most deferred changes in one batch. The grants for their inodes must fit a frame's header.
pub const BATCH_CHANGES_MAX: usize = 256;
/// Inodes that one request for the right to defer changes names.
pub const ACQUIRED_MAX: usize = 256;
/// Most inode numbers that a session reserves. It bounds the growth of a table that refuses new reservations.
pub const RESERVED_INODES_MAX: u32 = 1 << 14;
/// Data bytes a block group takes.
pub const GROUP_CAPACITY_BYTES: u64 = 32 << 30;
/// A table asks for more groups when its open ones could take less than this (a dead volume manager stops nobody).
pub const SPARE_GROUP_BYTES: u64 = 64 << 30;
/// Milliseconds in which datanodes verify every shard once, if the cluster has no setting. New clusters begin with 30 days.
pub const SCRUB_PERIOD_MS: u64 = 7 * 24 * 3600 * 1000;
/// Part of a datanode's time that healing takes while clients are busy there, in percent, unless people set another.
pub const HEALING_SHARE_PERCENT: u32 = 25;
/// A dead host is rebuilt automatically only if this percentage of the remaining disks stays free.
pub const HOST_REBUILD_FREE_PERCENT: u64 = 10;
/// Tables in one heartbeat; also the news, and the drops, in one answer. Each takes some 200 bytes: 0.1 s at 20 Mbit/s.
pub const HEARTBEAT_TABLES_MAX: usize = 1024;
/// Most broken paths that one node, client or table reports, and that are shown for one node.
pub const BROKEN_PATHS_MAX: usize = 64;
/// Entries of one commit request: extents over all its files.
pub const COMMIT_EXTENTS_MAX: usize = 4096;

/// The space of a disk that is kept from client writes: 4%, and at most 4 GiB.
#[must_use]
pub fn disk_reserve_bytes(total_bytes: u64) -> u64 {
    (total_bytes / 25).min(4 << 30)
}

const _: () = assert!(CHUNK_BYTES_MAX.is_multiple_of(PAGE_BYTES));
const _: () = assert!(SHARD_TARGET_BYTES.is_multiple_of(PAGE_BYTES));
const _: () = assert!(SMALL_SHARD_BYTES.is_multiple_of(PAGE_BYTES));
const _: () = assert!(SESSION_KEEPALIVE_MS * 5 <= SESSION_LEASE_MS);
const _: () = assert!(GROUP_CAPACITY_BYTES * 2 >= SPARE_GROUP_BYTES);

/// The fewest parity shards of a new chunk. While a zone is unreachable, that is what older chunks have left, but at least one.
#[must_use]
pub fn least_parity(width: u32, parity_shards: u32, zones_count: u32) -> u32 {
    width.checked_div(zones_count).map_or(parity_shards, |lost| parity_shards.saturating_sub(lost).max(1))
}
