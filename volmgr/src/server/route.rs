//! Hands a request to the service its path names: tonic's own router would bring axum along for three services. What is for the volume manager
//! that leads, and came to another one, is passed on to it as it is.

use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use holdfast_common::NodeId;
use holdfast_node::{Volmgrs, again, root_cause};
use holdfast_proto::control::admin_server::{AdminServer, SERVICE_NAME as ADMIN};
use holdfast_proto::control::nodes_server::NodesServer;
use holdfast_proto::control::volmgrs_server::{SERVICE_NAME as VOLMGRS, VolmgrsServer};
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::codegen::{BoxFuture, Service};
use tonic::transport::{Channel, Endpoint};

use super::core::Core;
use super::peers::{DELIVERY_BYTES_MAX, Peers};

/// Largest heartbeat. Metanodes of protocol level 0 report all their tables at once.
const HEARTBEAT_BYTES_MAX: usize = 64 << 20;
/// Header of a request that was passed on: how often.
const HOPS: &str = "holdfast-hops";
/// Most volume managers that a request is passed on by.
const HOPS_MAX: u16 = 3;
/// Longest time that a request which was passed on may take: creating a volume is answered when it is ready.
const PASSED_ON_TIMEOUT: Duration = Duration::from_secs(30);

/// The services of a volume manager.
#[derive(Clone)]
pub(super) struct Route {
    core: Arc<Core>,
    peers: Arc<Peers>,
    members: Volmgrs,
    admin: AdminServer<Core>,
    nodes: NodesServer<Core>,
    volmgrs: VolmgrsServer<Peers>,
    /// Channel to the leader, and its address.
    leader: Arc<Mutex<Option<(String, Channel)>>>,
}

impl Route {
    pub(super) fn new(core: Arc<Core>, peers: Arc<Peers>, members: Volmgrs) -> Self {
        let volmgrs = VolmgrsServer::from_arc(Arc::clone(&peers)).max_decoding_message_size(DELIVERY_BYTES_MAX);
        let admin = AdminServer::from_arc(Arc::clone(&core));
        let nodes = NodesServer::from_arc(Arc::clone(&core)).max_decoding_message_size(HEARTBEAT_BYTES_MAX);
        Self { core, peers, members, admin, nodes, volmgrs, leader: Arc::default() }
    }

    async fn answer(mut self, request: Request<Body>, is_admin: bool) -> Result<Response<Body>, Infallible> {
        // One that only waits to be a member hears of no leader, but of members. One that leads may have been told that it is none: while it
        // gives its part away, or before the last of those who were asked said otherwise.
        let answered = if self.core.leads() || self.core.is_member() {
            match self.core.leader().await {
                Ok(None) if is_admin => return self.admin.call(request).await,
                Ok(None) => return self.nodes.call(request).await,
                Ok(Some(other)) => self.pass_to_leader(other, request).await,
                Err(status) => Err(status),
            }
        } else {
            pass_on(self.members.channel(PASSED_ON_TIMEOUT), request).await
        };
        Ok(answered.unwrap_or_else(Status::into_http))
    }

    async fn pass_to_leader(&self, to: NodeId, request: Request<Body>) -> Result<Response<Body>, Status> {
        let channel = self.channel(to).ok_or_else(|| again("the leader's address is not known"))?;
        tokio::select! {
            answered = pass_on(channel, request) => answered.inspect_err(|_| *self.leader.lock() = None),
            // It may have gone with its host: nobody would say so.
            () = self.core.deposed(to) => Err(again(
                "the volume manager leader changed; check whether the operation took effect, and try again",
            )),
        }
    }

    fn channel(&self, to: NodeId) -> Option<Channel> {
        let address = self.peers.address(to)?;
        let mut leader = self.leader.lock();
        if let Some((_, channel)) = leader.as_ref().filter(|(known, _)| *known == address) {
            return Some(channel.clone());
        }
        let channel = Endpoint::from_shared(format!("http://{address}")).ok()?.tcp_nodelay(true).connect_lazy();
        *leader = Some((address, channel.clone()));
        Some(channel)
    }
}

/// Has another volume manager answer. A few times at most: two that take each other for the leader would go on for ever.
async fn pass_on(mut channel: Channel, mut request: Request<Body>) -> Result<Response<Body>, Status> {
    let hops = request.headers().get(HOPS).and_then(|hops| hops.to_str().ok()?.parse::<u16>().ok()).unwrap_or(0);
    if hops >= HOPS_MAX {
        return Err(again("the volume managers are electing a new leader; try again"));
    }
    request.headers_mut().insert(HOPS, HeaderValue::from(hops + 1));
    let answered = async {
        poll_fn(|context| channel.poll_ready(context)).await?;
        channel.call(request).await
    };
    answered.await.map_err(|error| {
        let reason = root_cause(&error);
        again(format!("the volume manager that the request was forwarded to is not responding: {reason}"))
    })
}

impl Service<Request<Body>> for Route {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // A path of none of them is answered UNIMPLEMENTED by any.
        let service = request.uri().path().trim_start_matches('/').split('/').next().unwrap_or_default();
        if service == VOLMGRS {
            return self.volmgrs.call(request);
        }
        let is_admin = service == ADMIN;
        Box::pin(self.clone().answer(request, is_admin))
    }
}
