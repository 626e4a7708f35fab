//! The checks of a server's setup. They change nothing.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_admin::Admin;
use holdfast_admin::survey::survey;
use holdfast_control::Volmgrs;
use holdfast_host::config::{CONFIG_DEFAULT, Config};
use holdfast_host::enrollment::TOKEN_VARIABLE;
use holdfast_node::security::is_enrolled;
use holdfast_node::superblock;
use holdfast_process::listen::{is_local, parse_listen};
use holdfast_proto::control::Cluster;
use holdfast_security::{Keyring, Token};

use super::layout::{DATANODE_DIR, Layout, METANODE_DIR, STATE_DIR, VOLMGR_DIR};
use super::steps::is_empty;
use crate::common::disks::warn_if_unmounted;

/// deploy/holdfast.service hides these from the service.
const HIDDEN: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];
/// Longest wait for a listed host that neither answers nor refuses.
const SURVEY_LIMIT: Duration = Duration::from_secs(5);

/// Resolves the arguments on this host.
pub(super) fn layout(volmgrs: &str, address: Option<IpAddr>, disks: &[PathBuf]) -> Result<Layout> {
    let resolve = |entry: &String| parse_listen(entry).map_err(anyhow::Error::msg);
    let quorum = volmgrs.parse::<Volmgrs>()?.all().iter().map(resolve).collect::<Result<Vec<_>>>()?;
    let hosts: BTreeSet<IpAddr> = quorum.iter().map(SocketAddr::ip).collect();
    ensure!(
        hosts.len() == quorum.len() && [1, 3, 5].contains(&hosts.len()),
        "--volmgr must list 1, 3 or 5 different hosts"
    );
    let address = match address.or_else(|| hosts.iter().copied().find(|ip| is_local(*ip))) {
        Some(address) => address,
        None => source_address(quorum[0]).with_context(|| format!("no route to {}", quorum[0].ip()))?,
    };
    ensure!(is_local(address) && !address.is_unspecified(), "{address} is not an address of this host");
    ensure!(
        !address.is_loopback() || hosts.len() == 1,
        "the other hosts cannot reach {address}; correct /etc/hosts, or use IP addresses"
    );
    let disks = disks.iter().map(|disk| disk_path(disk)).collect::<Result<Vec<_>>>()?;
    ensure!(BTreeSet::from_iter(&disks).len() == disks.len(), "a disk is given twice");
    Ok(Layout { volmgrs: volmgrs.split_whitespace().collect(), quorum, address, disks })
}

/// Asks the routing table; nothing is sent.
fn source_address(peer: SocketAddr) -> std::io::Result<IpAddr> {
    let any: IpAddr = if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(peer)?;
    Ok(socket.local_addr()?.ip())
}

fn disk_path(given: &Path) -> Result<PathBuf> {
    let shown = given.display();
    ensure!(given.is_dir(), "{shown} is not a directory; give the mount point of the disk's file system");
    let path = given.canonicalize()?;
    ensure!(path.to_str().is_some_and(|it| !it.contains(char::is_control)), "the path {shown} must be printable UTF-8");
    if let Some(hidden) = HIDDEN.iter().find(|hidden| path.starts_with(hidden)) {
        bail!("the service cannot see {hidden}; mount {shown} elsewhere, such as below /srv");
    }
    let is_reserved = [VOLMGR_DIR, METANODE_DIR, DATANODE_DIR].iter().any(|dir| path.starts_with(dir));
    ensure!(!is_reserved && !Path::new(STATE_DIR).starts_with(&path), "{shown} is needed for the nodes' own files");
    Ok(path)
}

/// Whether an earlier run has written the configuration. Fails if the host is in use otherwise.
pub(super) fn is_resumed(layout: &Layout) -> Result<bool> {
    let path = Path::new(CONFIG_DEFAULT);
    if path.exists() {
        ensure!(
            layout.matches(&Config::read(path)?.roles(None, None, false)?),
            "{CONFIG_DEFAULT} exists, with other nodes, disks or volume managers; repeat the first command, or edit that file (see 'holdfast disk add --help')"
        );
        return Ok(true);
    }
    for directory in layout.directories().filter(|directory| directory.exists()) {
        ensure!(is_empty(directory)?, "{} is not empty, and setup erases nothing", directory.display());
    }
    let bind = |address| TcpListener::bind(address).with_context(|| format!("cannot listen on {address}"));
    layout.listeners().map(bind).collect::<Result<Vec<_>>>()?;
    for (index, disk) in layout.disks.iter().enumerate() {
        warn_if_unmounted(disk, &layout.disks[..index])?;
    }
    Ok(false)
}

/// Fails if there is any sign that the cluster exists, unless this host's volume manager belongs to it.
pub(super) async fn check_founding(layout: &Layout) -> Result<()> {
    let first = layout.quorum[0].ip();
    ensure!(
        layout.address == first,
        "--new is only for the first host of --volmgr, {first}; it prints the command for this one"
    );
    if superblock::exists(Path::new(VOLMGR_DIR)) {
        return Ok(());
    }
    let rejoin =
        "to join it, omit --new, and use a token from 'holdfast security token --roles volmgr,metanode,datanode'";
    // The volume manager is formatted first, so this is no interrupted run.
    if let Some(used) = layout.directories().find(|directory| superblock::exists(directory)) {
        bail!("{} already belongs to a cluster; {rejoin}", used.display());
    }
    let found = survey(&layout.volmgrs, &Keyring::default(), &Cluster::default(), SURVEY_LIMIT).await;
    if let Some(address) = found.others.into_iter().map(|(address, _)| address).chain(found.denying).next() {
        bail!("a cluster already runs at {address}; {rejoin}");
    }
    Ok(())
}

/// Fails unless the token's cluster answers, or the host has joined already.
pub(super) async fn check_joining(layout: &Layout, token: Option<&Token>) -> Result<()> {
    if layout.nodes().iter().all(|(directory, _)| is_enrolled(directory)) {
        return Ok(());
    }
    let token = token.with_context(|| {
        format!("to create a cluster, add --new; to join one, set ${TOKEN_VARIABLE} or use --token-file")
    })?;
    Admin::connect(&layout.volmgrs, &Keyring::joining(token)).await?;
    Ok(())
}
