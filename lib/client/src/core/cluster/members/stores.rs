//! The datanode that is asked for an object of a store (decision 41).

use holdfast_common::{DiskId, NodeId};
use holdfast_proto::meta::ChunkRecord;
use holdfast_proto::stores::{is_store, server};

use super::{Member, Members};

impl Member {
    pub(crate) fn is_store(&self) -> bool {
        is_store(self.disk.0)
    }
}

impl Members {
    /// After a failure, which may be that of one datanode.
    pub(crate) fn change_store_servers(&mut self) {
        self.store_turn += 1;
    }

    /// Returns to the choice that all clients of a zone make.
    pub(crate) fn reset_store_servers(&mut self) {
        self.store_turn = 0;
    }

    /// Chunks are spread over the servers that this client reaches, preferably in its zone.
    pub(super) fn locate_object(&self, chunk: &ChunkRecord, store: u64) -> Option<Member> {
        let member = |node: &u64| self.member(0, DiskId(store), NodeId(*node));
        let rank = |it: Member| (!it.alive || self.suspects.contains_key(&it.node), it.is_remote);
        let servers = self.stores.get(&store)?;
        let best = servers.iter().filter_map(member).map(rank).min()?;
        let chosen = Vec::from_iter(servers.iter().copied().filter(|node| member(node).map(rank) == Some(best)));
        member(&server(&chosen, chunk.chunk.wrapping_add(self.store_turn))?.0)
    }
}
