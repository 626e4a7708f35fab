//! Messages that the tests send.

use holdfast_proto::control::TableAssignment;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{ChunkRecord, Commit, CreateNode, Extent, FileCommit, Kind, Unlink};
use holdfast_table::FEATURE_LEVEL;

/// A 4+2 volume on the metanodes 1 to 3, without its id.
pub(super) fn assignment() -> TableAssignment {
    TableAssignment {
        incarnation: 1,
        name: "demo".into(),
        replicas: vec![1, 2, 3],
        data_shards: 4,
        parity_shards: 2,
        available_bytes: 1 << 40,
        feature_level: FEATURE_LEVEL,
        ..TableAssignment::default()
    }
}

pub(super) fn create(name: &'static [u8], open: bool) -> Op {
    Op::Create(CreateNode { parent: 1, name: name.into(), kind: Kind::File.into(), open, ..CreateNode::default() })
}

pub(super) fn unlink(name: &'static [u8]) -> Op {
    Op::Unlink(Unlink { parent: 1, name: name.into(), directory: false, remover: None })
}

/// A commit of the first nine bytes of a file, by chunk 1 on the disks of slots 0, 3 and 5.
pub(super) fn commit_of(inode: u64) -> Commit {
    let record = ChunkRecord {
        chunk: 1,
        nonce: 1,
        group: 1,
        epoch: 1,
        length_bytes: 9,
        data_shards: 1,
        parity_shards: 2,
        slots: vec![0, 3, 5].into(),
        shard_length_bytes: 4096,
        inline: None,
        excerpt: None,
        encoding: None,
    };
    let extents = vec![Extent { length_bytes: 9, chunk: 1, ..Extent::default() }];
    let file = FileCommit { inode, extents, size_at_least: 9, ..FileCommit::default() };
    Commit { chunks: vec![record], files: vec![file], closed: Vec::new() }
}
