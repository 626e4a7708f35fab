//! The choice of the replica that gets a request.

use super::Requests;
use crate::core::Members;
use crate::core::effects::AttemptId;
use holdfast_common::NodeId;
use std::net::SocketAddr;

impl<A> Requests<A> {
    /// The replicas to avoid. Another one relays requests if one of them leads. None is avoided if no other is left.
    pub(super) fn unreached(&self, members: &Members) -> Vec<u64> {
        let unreached = self.replicas.iter().filter(|node| members.is_unreached(**node));
        let unreached: Vec<u64> = unreached.map(|node| node.0).collect();
        if unreached.len() < self.replicas.len() { unreached } else { Vec::new() }
    }

    pub(super) fn is_avoided(&self, address: SocketAddr, members: &Members) -> bool {
        self.unreached(members).into_iter().any(|node| members.address(NodeId(node)) == Some(address))
    }

    /// The position of the replica whose turn it is.
    pub(super) fn turn(&self, members: &Members) -> Option<usize> {
        let (unreached, count) = (self.unreached(members), self.replicas.len());
        let mut turns = (0..count).map(|step| (self.replica_index + step) % count);
        turns.find(|index| !unreached.contains(&self.replicas[*index].0))
    }

    pub(super) fn address(&self, members: &Members) -> Option<SocketAddr> {
        let leader = self.leader.filter(|leader| !self.is_avoided(*leader, members));
        leader.or_else(|| members.address(self.replicas[self.turn(members)?]))
    }

    /// The replica whose answer to this attempt is awaited.
    pub(crate) fn replica_asked(&self, attempt: AttemptId, members: &Members) -> Option<NodeId> {
        let asked = self.requests.get(&attempt.request).filter(|it| it.attempts == attempt.attempt)?.sent_to?;
        self.replicas.iter().copied().find(|node| members.address(*node) == Some(asked))
    }

    /// Turns to the next replica, unless somebody else already turned away from `failed`.
    pub(super) fn turn_from(&mut self, failed: SocketAddr, members: &Members) {
        if self.address(members) == Some(failed) {
            (self.replica_index, self.leader) = (self.turn(members).map_or(0, |index| index + 1), None);
        }
    }
}
