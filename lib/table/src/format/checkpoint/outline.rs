//! Verifies a snapshot block by block, without building its table.

use super::blocks::BlockReader;
use crate::{RestoreError, Table};
use bytes::Buf;
use holdfast_common::ChunkId;
use holdfast_proto::Wire;
use holdfast_proto::snapshot::SnapshotRecord;
use holdfast_proto::snapshot::snapshot_record::Record;
use std::io::Read;

/// Facts about a snapshot whose blocks are intact and whose records are complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outline {
    /// Above all of its chunks.
    pub next_chunk: ChunkId,
    /// Its inodes.
    pub inodes_count: u64,
}

impl Outline {
    /// Reads what [`Table::save`] wrote.
    ///
    /// # Errors
    /// As [`Table::restore`], except that records are not compared with each other.
    pub fn read(from: &mut dyn Read) -> Result<Self, RestoreError> {
        let (mut blocks, _) = BlockReader::open(from)?;
        let (mut empty, mut records_count, mut inodes_count) = (Table::new(), 0_u64, 0);
        loop {
            let mut block = blocks.read_block()?;
            while block.has_remaining() {
                match (SnapshotRecord::decode_length_delimited(&mut block)?.record, records_count) {
                    (Some(Record::Header(header)), 0) => empty.restore_header(&header)?,
                    (Some(Record::End(end)), 1..) if end.records_count == records_count => {
                        return Ok(Self { next_chunk: empty.next_chunk(), inodes_count });
                    }
                    (None | Some(Record::Header(_) | Record::End(_)), _) | (_, 0) => {
                        return Err(RestoreError::Malformed("records are unknown, missing or out of place"));
                    }
                    (Some(record), _) => inodes_count += u64::from(matches!(record, Record::Inode(_))),
                }
                records_count += 1;
            }
        }
    }
}
