//! Finds the availability zone of a new mount.

use crate::core::cluster::members::Home;
use crate::shell::Shell;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

const VARIABLE: &str = "HOLDFAST_ZONE";
/// Turns the preference off.
const NONE: &str = "none";

/// Sets the zone from the builder, the environment or the nodes on this host, in that order.
pub(crate) fn discover(shell: &Shell, given: Option<String>) {
    match given.or_else(|| std::env::var(VARIABLE).ok()).filter(|zone| !zone.is_empty()) {
        Some(zone) => set(shell, &zone),
        None => {
            let nodes = shell.with(|core, _| core.cluster.members.addresses());
            let home = Home::Host(nodes.into_iter().filter_map(source_address).collect());
            shell.with(|core, _| core.cluster.members.set_home(home));
        }
    }
}

pub(crate) fn set(shell: &Shell, zone: &str) {
    if zone == NONE {
        return;
    }
    shell.with(|core, _| core.cluster.members.set_home(Home::Zone(zone.to_owned())));
    if !shell.with(|core, _| core.cluster.members.has_zone()) {
        tracing::warn!(zone, "no node is in this client's zone, so reads prefer none; see 'holdfast node list'");
    }
}

/// This host's address on the route to a node. Connecting a UDP socket sends nothing.
pub(crate) fn source_address(node: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = if node.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(node).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
