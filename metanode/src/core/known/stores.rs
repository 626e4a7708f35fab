//! The volume manager's last word on object stores (decision 41).

use holdfast_common::NodeId;
use holdfast_proto::meta::NodeAddress;
use holdfast_proto::store::{Policy, Route};
use holdfast_proto::stores::server;

use super::Known;

impl Known {
    /// Returns whether they have changed in what is worth writing down.
    pub(super) fn note_routes(&mut self, routes: &[Route]) -> bool {
        let differs = |by: fn(&Route) -> (u64, bool, u64)| !self.routes.iter().map(by).eq(routes.iter().map(by));
        let is_lasting = differs(|it| (it.store, true, 0));
        if differs(|it| (it.store, it.is_reachable, it.scrub_round)) {
            self.news.0 += 1;
            self.unheard.of_nodes = true;
        }
        self.routes = routes.to_vec();
        is_lasting
    }

    pub(super) fn route(&self, store: u64) -> Option<&Route> {
        self.routes.iter().find(|route| route.store == store)
    }

    /// The node that is asked about a chunk or a volume: for a store one of its servers, and else the node itself.
    pub(crate) fn server_of(&self, node: NodeId, subject: u64) -> NodeId {
        self.route(node.0).and_then(|route| server(&route.servers, subject)).unwrap_or(node)
    }

    pub(crate) fn servers_count(&self, store: u64) -> usize {
        self.route(store).map_or(0, |route| route.servers.len())
    }

    pub(crate) fn store_policy(&self, store: u64) -> Policy {
        self.route(store).and_then(|route| route.policy).unwrap_or_default()
    }

    /// Ascending, as the ids of stores follow those of nodes.
    pub(super) fn store_addresses(&self) -> Vec<NodeAddress> {
        let address = |it: &Route| NodeAddress {
            node: it.store,
            alive: it.is_reachable,
            servers: it.servers.clone(),
            ..NodeAddress::default()
        };
        let mut all = Vec::from_iter(self.routes.iter().map(address));
        holdfast_common::Order::order_by_key(&mut all[..], |it| it.node);
        all
    }
}
