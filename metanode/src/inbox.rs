//! Raft's way in: batches split again, snapshots taken in, old starts of nodes refused (R28).

use crate::core::starts::Starts;
use crate::machine::TableMachine;
use bytes::Bytes;
use holdfast_common::{NodeId, RaftGroupId};
use holdfast_consensus::{GroupMessage, Node};
use holdfast_node::pieces::{self, Arrivals};
use holdfast_proto::raft::{RaftBatch, SnapshotPiece};
use parking_lot::Mutex;

/// Messages and snapshots from other metanodes that are not whole yet.
#[derive(Default)]
pub(crate) struct Inbox {
    starts: Mutex<Starts>,
    arrivals: Arrivals,
}

/// Reason why a piece of a snapshot was not taken.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PieceRefused {
    #[error("the sender's generation is outdated")]
    OldStart,
    #[error("this node has no replica of the metadata table")]
    NoReplica,
    #[error(transparent)]
    Piece(#[from] pieces::PieceRefused),
}

impl Inbox {
    /// Hands a batch to the node. Does not wait for the disk, but may apply entries.
    pub(crate) fn batch(&self, node: &Node<TableMachine>, batch: &RaftBatch, mut body: Bytes) {
        let from = NodeId(batch.from);
        if !self.is_current(from, batch.generation) {
            return tracing::warn!(%from, generation = batch.generation, "dropped a Raft batch from an outdated generation");
        }
        let mut messages = Vec::with_capacity(batch.messages.len());
        for head in &batch.messages {
            let length = usize::try_from(head.length_bytes).unwrap_or(usize::MAX);
            if length > body.len() {
                return tracing::warn!(%from, "a Raft batch is truncated");
            }
            messages.push(GroupMessage { group: RaftGroupId(head.group), bytes: body.split_to(length) });
        }
        node.deliver(from, messages);
    }

    /// Whether no later start of the node was heard of; from now on no earlier one is heard.
    pub(crate) fn is_current(&self, from: NodeId, generation: u64) -> bool {
        self.starts.lock().is_current(from, generation)
    }

    /// Frees the space of snapshots that will not be completed.
    pub(crate) fn expire(&self) {
        self.arrivals.expire(std::time::Instant::now());
    }

    /// Takes a piece of a snapshot; with the last one the snapshot goes to the node. Blocks on the disk.
    ///
    /// # Errors
    /// [`PieceRefused`]: the sender must start over.
    pub(crate) fn piece(
        &self,
        node: &Node<TableMachine>,
        piece: &SnapshotPiece,
        body: &[u8],
    ) -> Result<(), PieceRefused> {
        let from = NodeId(piece.from);
        if !self.is_current(from, piece.generation) {
            return Err(PieceRefused::OldStart);
        }
        if node.group(RaftGroupId(piece.group)).is_none() {
            return Err(PieceRefused::NoReplica);
        }
        Ok(self.arrivals.deliver(node, piece, body)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_start_of_a_node_is_refused_once_a_later_one_was_heard() {
        let inbox = Inbox::default();
        assert!(inbox.is_current(NodeId(2), 4));
        assert!(inbox.is_current(NodeId(2), 5));
        assert!(!inbox.is_current(NodeId(2), 4));
        assert!(inbox.is_current(NodeId(3), 1));
    }
}
