//! A follower's relay of requests to the leader. The product decides when; this replaces its transport.

use std::time::Duration;

use holdfast_common::{NodeId, VolumeId};

use super::MetanodeRole;
use super::questions::{Asked, Relayed};
use crate::clock::Times;
use crate::machines::METANODES;
use crate::packet::{Request, Response};

/// No client waits longer.
const TIMEOUT: Duration = Duration::from_secs(3);

impl MetanodeRole {
    /// Relays a request, or serves it here.
    pub(super) fn route(&mut self, times: Times, from: NodeId, call: u64, mut request: Request) {
        let (volume, unreached) = match &mut request {
            Request::Mutate(it) => (VolumeId(it.volume), std::mem::take(&mut it.unreached_replicas)),
            Request::Read(it) => (VolumeId(it.volume), std::mem::take(&mut it.unreached_replicas)),
            _ => Default::default(),
        };
        if METANODES.contains(&from) {
            self.node.check_own_paths(volume);
        }
        let Some(leader) = self.node.relay_target(volume, &unreached) else {
            return self.called(times, from, call, request);
        };
        self.relayed_count += 1;
        let relayed = Relayed { from, call, request: request.clone(), volume, leader };
        self.ask(Asked::Relay(Box::new(relayed)), leader, request, TIMEOUT);
    }

    pub(super) fn relay_answered(&mut self, times: Times, relayed: Relayed, response: Option<Response>) {
        match response {
            Some(response) => self.reply(relayed.call, response),
            None => self.called(times, relayed.from, relayed.call, relayed.request),
        }
    }

    /// Stops waiting for nodes that no longer lead.
    pub(super) fn check_relays(&mut self, times: Times) {
        let is_stale = |_: &u64, asked: &mut Asked| matches!(asked, Asked::Relay(it) if self.node.relay_target(it.volume, &[it.leader.0]).is_none());
        for (_, asked) in Vec::from_iter(self.asked.extract_if(.., is_stale)) {
            if let Asked::Relay(relayed) = asked {
                self.called(times, relayed.from, relayed.call, relayed.request);
            }
        }
    }
}
