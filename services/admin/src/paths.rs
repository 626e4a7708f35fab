//! Measures the network paths from this host to the nodes of a cluster.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::future::BoxFuture;
use holdfast_proto::control::{Role, Volume};
pub use holdfast_transport::PathMeasure;
use holdfast_transport::{Client, RpcError};

use crate::client::{Admin, transport};
use crate::error::Result;
use crate::table::Table;

/// Longest wait for one message.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Paths that are measured at once.
const CONCURRENCY: usize = 32;

/// The path to one node.
#[derive(Clone, Debug)]
pub struct Path {
    /// Unknown if the credential may not list nodes, and the node has no replica of the volume.
    pub role: Role,
    /// Where the node listens.
    pub address: String,
    /// Whether the cluster counts it as online.
    pub is_online: bool,
    /// The measurement, or the reason why there is none.
    pub outcome: Result<PathMeasure, String>,
}

impl Path {
    /// The fault and its likely cause. An offline node is not the fault of its path.
    pub fn fault(&self) -> Option<String> {
        match &self.outcome {
            _ if !self.is_online => None,
            Ok(measure) if measure.loses_large => Some("large packets are lost; check the MTU".to_owned()),
            Ok(measure) if measure.is_lossy => Some("packets are lost; check cables and switch ports".to_owned()),
            Ok(_) => None,
            Err(reason) => Some(format!("{reason}; check firewalls and routes")),
        }
    }
}

/// Measures the paths to all nodes. With a volume, a client's credential is enough.
pub fn measure<'a>(admin: &'a Admin, volume: Option<&'a Volume>) -> BoxFuture<'a, Result<Vec<Path>>> {
    Box::pin(async move {
        let (cluster, mut targets): (_, Vec<_>) = if let Some(volume) = volume {
            let is_replica = |node| volume.metanodes.iter().any(|it| it.node == node);
            let role = |node| if is_replica(node) { Role::Metanode } else { Role::Unknown };
            let nodes = Table::of(admin, volume)?.nodes().await?.into_iter();
            let volmgrs = volume.volmgrs.iter().map(|address| (Role::Volmgr, address.clone(), true));
            (volume.cluster.clone(), nodes.map(|it| (role(it.node), it.address, it.alive)).chain(volmgrs).collect())
        } else {
            let cluster = admin.cluster().await?;
            (cluster.cluster, cluster.nodes.into_iter().map(|it| (it.role(), it.address, it.alive)).collect())
        };
        targets.sort_by_key(|(_, address, _)| address.parse::<SocketAddr>().ok());
        let client = &transport(&cluster, admin.keyring.clone())?;
        let path = move |(role, address, is_online): (Role, String, bool)| async move {
            Path { outcome: measure_one(&client.sibling(), role, &address).await, role, address, is_online }
        };
        Ok(futures::stream::iter(targets).map(path).buffered(CONCURRENCY).collect().await)
    })
}

async fn measure_one(client: &Client, role: Role, address: &str) -> Result<PathMeasure, String> {
    const SILENT: &str = "no response";
    let found = holdfast_control::look_up(address.to_owned()).await.map_err(|error| error.to_string())?;
    let to = *found.first().ok_or("the name has no address")?;
    if role == Role::Volmgr {
        // It speaks gRPC, and has no echo. The TCP handshake takes one round trip.
        let began = Instant::now();
        let connected = tokio::time::timeout(TIMEOUT, tokio::net::TcpStream::connect(to)).await;
        connected.map_err(|_| SILENT)?.map_err(|error| error.to_string())?;
        return Ok(PathMeasure { delay: began.elapsed(), mtu: None, loses_large: false, is_lossy: false });
    }
    client.measure_path(to, TIMEOUT).await.map_err(|error| match error {
        RpcError::Deadline | RpcError::Connect { kind: std::io::ErrorKind::TimedOut, .. } => SILENT.to_owned(),
        RpcError::Connect { detail, .. } => detail,
        other => other.to_string(),
    })
}
