//! Verifies a snapshot block by block, without building its table.

use super::blocks::BlockReader;
use crate::{RestoreError, Table};
use holdfast_common::ChunkId;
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
        let (blocks, _) = BlockReader::open(from)?;
        let (mut empty, mut inodes_count) = (Table::new(), 0);
        blocks.read_records(|record| {
            inodes_count += u64::from(matches!(record, Record::Inode(_)));
            if let Record::Header(header) = record { empty.restore_header(&header) } else { Ok(()) }
        })?;
        Ok(Self { next_chunk: empty.next_chunk(), inodes_count })
    }
}
