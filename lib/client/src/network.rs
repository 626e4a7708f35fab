//! The seam between the client and everything outside its process: the metadata leader, datanodes, the volume manager.
//! It exists so that tests can drive a [`crate::FileSystem`] against a cluster of their own, in virtual time.

use crate::CallFailed;
use crate::connections::{Connections, Lanes, Load};
use bytes::Bytes;
use holdfast_common::ClusterId;
use holdfast_control::{EVENT_TARGET, Volmgrs};
use holdfast_metrics::timeline::{self, Server};
use holdfast_metrics::{Layer, Stopwatch, count_bytes};
use holdfast_proto::Wire;
use holdfast_proto::control::{ShowVolumeRequest, Volume, VolumeState};
use holdfast_proto::data::{
    PutShardRequest, PutShardResponse, ReadShardsRequest, ReadShardsResponse, ReserveSpaceRequest, ReserveSpaceResponse,
};
use holdfast_proto::meta::{MutateRequest, MutateResponse, ReadRequest, ReadResponse, Reason, read_request};
use holdfast_proto::method;
use holdfast_proto::stores::is_store;
pub use holdfast_transport::PathState;
use holdfast_transport::{Answer, Client, RpcError};
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) const VOLMGR_TIMEOUT: Duration = Duration::from_secs(2);
/// Payload from which a call takes the connection for bulk data.
const BULK_BYTES_MIN: u64 = 64 << 10;

/// A call under way.
pub type Call<T> = Pin<Box<dyn Future<Output = Result<T, CallFailed>> + Send>>;

/// An answer with its base latency, if that is known: the request's time in the server plus the path's round trip, without
/// transmission and network queues. The client sizes its window of bulk data by it.
pub type Timed<T> = (T, Option<Duration>);

/// Calls that end, answered or not, once their timeout has passed without progress. A call that failed may have been executed all
/// the same.
pub trait Network: Send + Sync + 'static {
    /// Asks a metanode for a change.
    fn mutate(&self, to: SocketAddr, request: MutateRequest, timeout: Duration) -> Call<MutateResponse>;
    /// Asks a metanode.
    fn read(&self, to: SocketAddr, request: ReadRequest, timeout: Duration) -> Call<ReadResponse>;
    /// Sends a shard.
    fn put(
        &self,
        to: SocketAddr,
        request: PutShardRequest,
        payload: Bytes,
        timeout: Duration,
    ) -> Call<PutShardResponse>;
    /// Fetches parts of shards; the payloads come behind each other.
    fn fetch(&self, to: SocketAddr, request: ReadShardsRequest, timeout: Duration)
    -> Call<(ReadShardsResponse, Bytes)>;
    /// Reserves space on disks.
    fn reserve(&self, to: SocketAddr, request: ReserveSpaceRequest, timeout: Duration) -> Call<ReserveSpaceResponse>;
    /// Asks the volume manager for the volume, again and again while it is mounted.
    fn volume(&self) -> Call<Volume>;

    /// [`Network::put`] with its base latency.
    fn put_timed(
        &self,
        to: SocketAddr,
        request: PutShardRequest,
        payload: Bytes,
        timeout: Duration,
    ) -> Call<Timed<PutShardResponse>> {
        let call = self.put(to, request, payload, timeout);
        Box::pin(async move { Ok((call.await?, None)) })
    }

    /// [`Network::fetch`] with its base latency.
    fn fetch_timed(
        &self,
        to: SocketAddr,
        request: ReadShardsRequest,
        timeout: Duration,
    ) -> Call<Timed<(ReadShardsResponse, Bytes)>> {
        let call = self.fetch(to, request, timeout);
        Box::pin(async move { Ok((call.await?, None)) })
    }

    /// Tests the path to a node that has left a request unanswered. Without a test, later requests try that node again.
    fn probe(&self, _to: SocketAddr, _timeout: Duration) -> Call<PathState> {
        Box::pin(async { Ok(PathState::Working) })
    }

    /// Whether bulk data of this peer is arriving at the moment. A late answer then waits for the link, and hedging would not help.
    fn is_receiving(&self, _from: SocketAddr) -> bool {
        false
    }
}

/// The real one.
pub(crate) struct RealNetwork {
    pub(crate) own: Lanes,
    pub(crate) shared: Option<Arc<Connections>>,
    pub(crate) volmgrs: Volmgrs,
    pub(crate) cluster: ClusterId,
    pub(crate) volume: ShowVolumeRequest,
}

impl RealNetwork {
    fn lanes(&self) -> &Lanes {
        self.shared.as_ref().and_then(|it| it.lanes_for(self.cluster, self.volmgrs.keyring())).unwrap_or(&self.own)
    }

    fn client_for(&self, to: SocketAddr, payload_bytes: u64) -> (Client, Option<Load>) {
        if payload_bytes < BULK_BYTES_MIN {
            return (self.lanes().calls.clone(), None);
        }
        let (client, load) = self.lanes().bulk.client_for(to, payload_bytes);
        (client, Some(load))
    }

    fn unary<Req, Res>(&self, to: SocketAddr, server: Server, method: u16, request: Req, timeout: Duration) -> Call<Res>
    where
        Req: Wire + 'static,
        Res: Wire + 'static,
    {
        let transport = self.lanes().calls.clone();
        Box::pin(async move {
            Ok(measured(server, method, || transport.call(to, method, &request, Vec::new(), timeout))
                .await?
                .message()?)
        })
    }
}

/// Makes a call that a request of the kernel may be waiting for. Watches are not such calls: one is always in flight.
async fn measured<F>(server: Server, method: u16, call: impl FnOnce() -> F) -> Result<Answer, RpcError>
where
    F: Future<Output = Result<Answer, RpcError>>,
{
    let layer = match server {
        Server::Metanode => Layer::Metadata,
        Server::Datanode => Layer::Shards,
    };
    let (_measuring, in_flight) = (Stopwatch::start(layer, method::name(method)), timeline::Call::begin(server));
    call().await.inspect(|answer| in_flight.answered(answer.server_time))
}

impl Network for RealNetwork {
    fn mutate(&self, to: SocketAddr, request: MutateRequest, timeout: Duration) -> Call<MutateResponse> {
        self.unary(to, Server::Metanode, method::META_MUTATE, request, timeout)
    }

    fn read(&self, to: SocketAddr, request: ReadRequest, timeout: Duration) -> Call<ReadResponse> {
        if !matches!(request.op, Some(read_request::Op::Watch(_))) {
            return self.unary(to, Server::Metanode, method::META_READ, request, timeout);
        }
        let (watches, transport) = (self.lanes().watches.clone(), self.lanes().calls.clone());
        Box::pin(async move {
            let began = Instant::now();
            let answer = match watches.unary(to, method::META_READ, &request, timeout).await {
                // A session that is renewed must be able to attach too: the others wait for that.
                Err(error) if error.certainly_not_executed() => {
                    transport.unary(to, method::META_READ, &request, timeout.saturating_sub(began.elapsed())).await
                }
                answer => answer,
            };
            Ok(answer?)
        })
    }

    fn put(
        &self,
        to: SocketAddr,
        request: PutShardRequest,
        payload: Bytes,
        timeout: Duration,
    ) -> Call<PutShardResponse> {
        untimed(self.put_timed(to, request, payload, timeout))
    }

    fn put_timed(
        &self,
        to: SocketAddr,
        request: PutShardRequest,
        payload: Bytes,
        timeout: Duration,
    ) -> Call<Timed<PutShardResponse>> {
        let (transport, load) = self.client_for(to, payload.len() as u64);
        Box::pin(async move {
            let _load = load;
            count_bytes(Layer::Shards, method::name(method::DATA_PUT), payload.len());
            let call = || transport.call(to, method::DATA_PUT, &request, vec![payload], timeout);
            let mut answer = measured(Server::Datanode, method::DATA_PUT, call).await?;
            Ok((answer.message()?, answer.base_latency))
        })
    }

    fn fetch(
        &self,
        to: SocketAddr,
        request: ReadShardsRequest,
        timeout: Duration,
    ) -> Call<(ReadShardsResponse, Bytes)> {
        untimed(self.fetch_timed(to, request, timeout))
    }

    fn probe(&self, to: SocketAddr, timeout: Duration) -> Call<PathState> {
        let (transport, _) = self.client_for(to, BULK_BYTES_MIN);
        Box::pin(async move { Ok(transport.test_path(to, timeout).await) })
    }

    fn is_receiving(&self, from: SocketAddr) -> bool {
        self.lanes().is_receiving(from)
    }

    fn fetch_timed(
        &self,
        to: SocketAddr,
        request: ReadShardsRequest,
        timeout: Duration,
    ) -> Call<Timed<(ReadShardsResponse, Bytes)>> {
        let (transport, load) = match request.ranges.first().filter(|range| is_store(range.disk)) {
            Some(range) => (self.lanes().for_store(range.disk), None),
            None if request.checksums_only => self.client_for(to, 0),
            None => self.client_for(to, request.ranges.iter().map(|range| u64::from(range.length_bytes)).sum()),
        };
        Box::pin(async move {
            let _load = load;
            let call = || transport.call(to, method::DATA_READ, &request, Vec::new(), timeout);
            let mut answer = measured(Server::Datanode, method::DATA_READ, call).await?;
            count_bytes(Layer::Shards, method::name(method::DATA_READ), answer.body.len());
            Ok(((answer.message()?, answer.body), answer.base_latency))
        })
    }

    fn reserve(&self, to: SocketAddr, request: ReserveSpaceRequest, timeout: Duration) -> Call<ReserveSpaceResponse> {
        self.unary(to, Server::Datanode, method::DATA_RESERVE, request, timeout)
    }

    fn volume(&self) -> Call<Volume> {
        let (volmgrs, cluster, volume) = (self.volmgrs.clone(), self.cluster, self.volume.clone());
        let shared = self.shared.clone();
        Box::pin(async move {
            let answer = match tokio::time::timeout(VOLMGR_TIMEOUT, volmgrs.look_up(&volume)).await {
                Ok(Ok(volume)) => accept(&volmgrs, cluster, volume)
                    .inspect(|volume| shared.iter().for_each(|it| it.distrust(cluster, &volume.revoked))),
                Ok(Err(status)) if status.code() == tonic::Code::NotFound => {
                    volmgrs.pass_over();
                    Ok(Volume { state: VolumeState::Deleting.into(), ..Volume::default() })
                }
                Ok(Err(status)) => Err(failure_of(&status)),
                Err(_) => Err(CallFailed::VolmgrSilent),
            };
            // The next question is for another one.
            answer.inspect_err(|_| volmgrs.pass_over())
        })
    }
}

fn failure_of(status: &tonic::Status) -> CallFailed {
    let (text, is_denied) = (status.message(), status.code() == tonic::Code::Unauthenticated);
    CallFailed::Volmgr(if is_denied { Reason::Denied.labeled(text) } else { text.to_owned() })
}

fn untimed<T: 'static>(call: Call<Timed<T>>) -> Call<T> {
    Box::pin(async move { Ok(call.await?.0) })
}

/// Learns the current volume managers from an answer, unless it comes from another cluster that has taken over a known address.
fn accept(volmgrs: &Volmgrs, cluster: ClusterId, volume: Volume) -> Result<Volume, CallFailed> {
    if volume.cluster != cluster.to_string() {
        return Err(CallFailed::Volmgr(format!("the volume manager belongs to another cluster, {}", volume.cluster)));
    }
    if volmgrs.learn(&volume.volmgrs) {
        tracing::info!(target: EVENT_TARGET, "known volume managers: {volmgrs}");
    }
    Ok(volume)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_transport::{ClientLimits, Identity, Refusal, Reply, Server, ServerLimits, Service};

    struct Answers;

    impl Service for Answers {
        async fn call(&self, _: holdfast_transport::Call) -> Result<Reply, Refusal> {
            Ok(Reply::message(&ReadResponse::default()))
        }
    }

    #[test]
    fn nothing_is_learned_from_another_cluster() {
        let (volmgrs, own): (Volmgrs, _) = ("a".parse().unwrap(), ClusterId([1; 16]));
        let answer = |cluster: ClusterId| Volume {
            cluster: cluster.to_string(),
            volmgrs: vec!["b:7400".to_owned()],
            ..Volume::default()
        };
        accept(&volmgrs, own, answer(ClusterId([2; 16]))).unwrap_err();
        assert_eq!(volmgrs.all(), ["a:7400"]);
        accept(&volmgrs, own, answer(own)).unwrap();
        assert_eq!(volmgrs.all(), ["b:7400", "a:7400"]);
    }

    #[test]
    fn only_a_refused_credential_is_a_denial() {
        let statuses = [tonic::Status::unauthenticated("revoked"), tonic::Status::unavailable("no leader")];
        let denials = statuses.map(|status| failure_of(&status).denial().map(str::to_owned));
        assert_eq!(denials, [Some("access denied: revoked".to_owned()), None]);
    }

    #[tokio::test]
    async fn a_watch_whose_connection_is_refused_takes_that_of_the_other_calls() {
        let identity = Identity { cluster: ClusterId([1; 16]) };
        let limits = ServerLimits::with_connections(1);
        let server = Server::bind("127.0.0.1:0".parse().unwrap(), identity, Arc::new(Answers), limits).unwrap();
        let client = || Client::new(identity, ClientLimits::default());
        let (volmgrs, volume) = ("127.0.0.1:1".parse().unwrap(), ShowVolumeRequest::default());
        let network =
            RealNetwork { own: Lanes::of(None, client), shared: None, volmgrs, cluster: identity.cluster, volume };
        for op in [None, Some(read_request::Op::Watch(Box::default()))] {
            let request = ReadRequest { op, ..ReadRequest::default() };
            network.read(server.local_addr(), request, Duration::from_secs(60)).await.unwrap();
        }
    }
}
