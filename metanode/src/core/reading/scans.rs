//! Reads that visit the whole table, and so are answered from a copy.

use crate::core::repack::FULL_PERCENT;
use holdfast_common::{ChunkId, InodeId};
use holdfast_proto::meta::read_request::Op;
use holdfast_proto::meta::{Code, ReadRequest, ReadResponse};
use holdfast_table::Table;

/// Whether the answer takes a look at the whole table: seconds, if that is large.
pub(crate) fn reads_all(request: &ReadRequest) -> bool {
    matches!(
        request.op,
        Some(Op::CheckTable(_) | Op::FindFiles(_) | Op::ListHolds(_) | Op::ListChunks(_) | Op::TryDeletion(_))
    )
}

/// Answers a request for which [`reads_all`] holds.
pub(crate) fn scan(table: &Table, op: &Op, progress: &holdfast_table::CheckProgress, response: &mut ReadResponse) {
    match op {
        Op::CheckTable(_) => {
            response.detail = table.check_with(progress).err().map_or_else(String::new, |it| it.to_string());
            response.inline_files_count = u32::try_from(table.chunks().inline_files_count()).ok();
        }
        Op::FindFiles(op) if !op.parts.is_empty() => response.files = table.names_in(op),
        Op::FindFiles(op) => {
            let chunks = op.chunks.iter().copied().map(ChunkId).collect();
            response.files = table.files_of(&chunks, (ChunkId(op.after_chunk), InodeId(op.after_inode)));
        }
        Op::ListHolds(_) => response.holds = Some(table.chunks().hold_list(FULL_PERCENT)),
        Op::TryDeletion(op) => match table.freed_by_deleting(&op.snapshots) {
            Ok(bytes) => response.freed_bytes = bytes,
            Err(code) => response.set_code(code),
        },
        // One page may skip any number of freed chunks.
        Op::ListChunks(op) => {
            let max_count = usize::try_from(op.max_count).unwrap_or(usize::MAX);
            (response.chunks, response.more_chunks) = table.chunks().live_chunks(ChunkId(op.after_chunk), max_count);
            response.chunks_count = table.live_count();
        }
        _ => response.set_code(Code::Invalid),
    }
}
