//! Finds out why a volume that the volume managers know does not answer a new mount.

use std::net::SocketAddr;
use std::time::Duration;

use holdfast_client::Error;
use holdfast_control::Volmgrs;
use holdfast_process::identity::MountIdentity;
use holdfast_process::listen::is_local;
use holdfast_proto::control::{Endpoint, ShowVolumeRequest};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// A mount that takes longer is examined; an election is over by then.
const FIRST_LOOK: Duration = Duration::from_secs(3);
/// Longest wait for the volume manager, and for each metanode.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs beside a mount, and returns the error with which to give it up: at `limit`, or earlier if waiting cannot help.
pub(crate) async fn give_up(volmgrs: &str, identity: &MountIdentity, volume: &str, limit: Duration) -> Error {
    let deadline = Instant::now() + limit;
    sleep(FIRST_LOOK).await;
    let mut probes = probe(volmgrs, identity, volume).await;
    if !is_local_to_another_host(&probes, volmgrs) {
        sleep_until(deadline).await;
        probes = probe(volmgrs, identity, volume).await;
    }
    let describe = |(node, failure): &(Endpoint, Option<String>)| {
        format!("metanode {} at {}: {}", node.node, node.address, failure.as_deref().unwrap_or("reachable"))
    };
    let found: Vec<String> = probes.iter().map(describe).collect();
    let advice = if probes.is_empty() {
        format!("cannot get its metanodes from the volume managers at {volmgrs}")
    } else if is_local_to_another_host(&probes, volmgrs) {
        format!(
            "{}. These are loopback addresses, which other hosts cannot reach; start the cluster with 'holdfast up --listen ADDRESS:PORT --remote-clients', or set 'listen' to a routable address",
            found.join("; ")
        )
    } else {
        format!("{}. Check the network and the firewall, and see 'holdfast status'", found.join("; "))
    };
    Error::Mount(format!("volume '{volume}' is not responding: {advice}"))
}

/// The volume's metanodes, each with the reason why it cannot be connected to.
async fn probe(volmgrs: &str, identity: &MountIdentity, volume: &str) -> Vec<(Endpoint, Option<String>)> {
    let wanted = ShowVolumeRequest { name: volume.to_owned(), volume: 0 };
    let look_up =
        async { anyhow::Ok(volmgrs.parse::<Volmgrs>()?.with_keyring(&identity.keyring()?).look_up(&wanted).await?) };
    let asked = timeout(PROBE_TIMEOUT, look_up).await;
    let Ok(Ok(volume)) = asked else { return Vec::new() };
    let probe = |node: Endpoint| async move {
        let connect = holdfast_control::connect_tcp(node.address.clone());
        let failure = match timeout(PROBE_TIMEOUT, connect).await {
            Ok(connected) => connected.err().map(|error| error.kind().to_string()),
            Err(_) => Some("timed out".to_owned()),
        };
        (node, failure)
    };
    let probing: tokio::task::JoinSet<_> = volume.metanodes.into_iter().map(probe).collect();
    let mut probes = probing.join_all().await;
    probes.sort_by_key(|(node, _)| node.node);
    probes
}

/// Whether all metanodes run, on loopback addresses that are not this host's.
fn is_local_to_another_host(probes: &[(Endpoint, Option<String>)], volmgrs: &str) -> bool {
    let is_loopback = |address: &str| address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback());
    // A cluster on this host that is starting has such metanodes too, for a moment.
    let is_here = |address: &String| {
        address.starts_with("localhost:") || address.parse::<SocketAddr>().is_ok_and(|address| is_local(address.ip()))
    };
    let is_elsewhere = volmgrs.parse::<Volmgrs>().is_ok_and(|volmgrs| !volmgrs.all().iter().any(is_here));
    let is_hidden =
        |(node, failure): &(Endpoint, Option<String>)| node.alive && is_loopback(&node.address) && failure.is_some();
    is_elsewhere && !probes.is_empty() && probes.iter().all(is_hidden)
}
