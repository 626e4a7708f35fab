//! Requests of clients that cannot reach a table's leader: a follower passes them on, in the client's name (decision 38).

use crate::hosted::Context;
use crate::platform::Platform;
use crate::platform::real::RealPlatform;
use crate::requests::{RELAY_CHECK_INTERVAL, relay_target};
use bytes::Bytes;
use holdfast_common::VolumeId;
use holdfast_proto::MetaRequest;
use holdfast_proto::method::META_RELAY;
use holdfast_proto::network::RelayRequest;
use holdfast_proto::security::{Forwarded, Mode};
use holdfast_security::{Action, Caller, Denied, Keyring, Peer};
use holdfast_transport::{Call, Client, ClientLimits, Refusal, Reply, ServerLimits};
use tokio::time::{Instant, sleep};

/// Connections to one leader. Every relayed mount keeps a watch in flight.
const CONNECTIONS_COUNT: usize = 8;

/// The follower's side. Its connections are not those of Raft, whose heartbeats must not queue behind requests.
pub(super) struct Relay([Client; CONNECTIONS_COUNT]);

impl Relay {
    pub(super) fn new(like: &Client) -> Self {
        let in_flight_max = ServerLimits::default().in_flight_per_connection_max;
        Self(std::array::from_fn(|_| like.sibling_with(ClientLimits { in_flight_max, ..ClientLimits::default() })))
    }

    /// The leader's response. `None` if this node must answer: there is no need to relay, or the leader fails or changes meanwhile.
    pub(super) async fn forward(
        &self,
        context: &Context<RealPlatform>,
        request: &MetaRequest,
        encoded: Bytes,
        call: &Call,
    ) -> Option<Reply> {
        let (volume, unreached) = request.route()?;
        let target = || relay_target(context, VolumeId(volume), unreached);
        let leader = target()?;
        let Caller { peer, address } = &call.caller;
        let caller = Some(Forwarded { claims: peer.claims().cloned(), address: address.to_string() });
        let header = RelayRequest { method: call.method.into(), caller, protocol_level: call.peer_level };
        let (to, timeout) =
            (context.platform.address(leader)?, call.deadline.saturating_duration_since(Instant::now()));
        let client = &self.0[usize::from(address.port()) / 2 % CONNECTIONS_COUNT];
        let deposed = async {
            while target() == Some(leader) {
                sleep(RELAY_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            answer = client.call(to, META_RELAY, &header, vec![encoded], timeout) => answer.ok().map(Reply::relayed),
            () = deposed => None,
        }
    }
}

/// The leader's side: turns a relayed call into the one that the client has made.
pub(super) fn unwrap(call: &mut Call) -> Result<(), Refusal> {
    let RelayRequest { method, caller, protocol_level } = call.message()?;
    let malformed = Refusal::Malformed("the relayed request is incomplete");
    let Forwarded { claims, address } = caller.ok_or(malformed)?;
    let peer = claims.map_or(Peer::Open, |claims| Peer::Holder(claims.into()));
    call.caller = Caller { peer, address: address.parse().map_err(|_| malformed)? };
    (call.method, call.peer_level) = (method.try_into().map_err(|_| malformed)?, protocol_level);
    call.header = std::mem::take(&mut call.body);
    Ok(())
}

/// Only another replica of the volume may speak for its clients: as their leader, it could do anything in their name.
pub(super) fn permit(
    context: &Context<RealPlatform>,
    keyring: &Keyring,
    sender: &Caller,
    client: &Peer,
    request: &MetaRequest,
) -> Result<(), Denied> {
    let assignment =
        request.route().and_then(|(volume, _)| context.platform.known(|it| it.assignment(VolumeId(volume))));
    let node = sender.peer.claims().and_then(|claims| claims.node());
    let is_replica = assignment.zip(node).is_some_and(|(table, sender)| table.replicas.contains(&sender.node));
    keyring.permit(sender, Action::Relay { is_replica, has_claims: client.claims().is_some() })?;
    match client.claims() {
        None if keyring.mode() == Mode::Required => Err(Denied::missing()),
        None => Ok(()),
        Some(claims) => keyring.check(claims),
    }
}
