//! The calls that 08d2674 added: rate limits, stream settings, inline writes, and peeking into a blob.

use bytes::Bytes;
use holdfast_client::blob::{BlobError, BlobReader};
use holdfast_client::{FileSystem, MountBuilder, RateLimits, StreamSettings};
use holdfast_common::InodeId;

fn building(builder: MountBuilder) -> MountBuilder {
    let limits = RateLimits { read_bytes_per_s: 0_u64, write_bytes_per_s: 0_u64, operations_per_s: 0_u64 };
    let streams = StreamSettings { prefetch_bytes: Some(0_u64), flush_jobs: Some(1_usize), connections: Some(1_usize) };
    builder.inline_writes(true).rate_limits(limits).streams(streams).streams(StreamSettings::default())
}

fn by_inode(fs: &FileSystem, inode: InodeId) {
    let _: fn(&FileSystem, RateLimits) = FileSystem::set_rate_limits;
    let _: [bool; 2] = [fs.rate_limits() == RateLimits::default(), fs.lends_entries(inode)];
}

async fn blobs(reader: &BlobReader) -> Result<Bytes, BlobError> {
    reader.peek(0_u64).await
}
