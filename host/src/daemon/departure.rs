//! Announces the stop of this host's nodes, and keeps them serving while clients depend on them (decision 11).

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use futures::future::join_all;
use holdfast_control::{EVENT_TARGET, connect_tcp};
use holdfast_node::security::NodeSecurity;
use holdfast_node::{VolumeManager, is_final};
use holdfast_process::systemd::Jobs;
use holdfast_proto::control::{ShutdownProgress, ShutdownRequest};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use crate::enrollment;
use crate::roles::{RoleConfig, RoleKind};

/// The pause between two queries of the clients' progress. It is fixed, because a host stays until the others have asked once more.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time in which the volume manager hears of a client that has just mounted: two heartbeats.
pub const REPORT_DELAY: Duration = Duration::from_secs(1);
/// A host that powers off gives the hosts of clients this long to begin their own shutdown.
const STAGGER_MAX: Duration = Duration::from_secs(10);
/// Covers two elections, and the expiry of a dead client's session.
const FLUSH_MAX: Duration = Duration::from_secs(25);
/// Longer than the 90 s that systemd gives a service to stop. `TimeoutStopSec` in deploy/holdfast.service must cover it.
const LEAVING_MAX: Duration = Duration::from_secs(120);
/// Volume managers that accept connections get this long to elect a leader.
const ELECTION_MAX: Duration = Duration::from_secs(12);
/// Limit for reading a node's directory, whose disk may hang, and for a connection attempt.
const PROBE_MAX: Duration = Duration::from_secs(2);

struct Node {
    volmgr: VolumeManager,
    request: ShutdownRequest,
}

impl Node {
    /// `own` is this host's volume manager, the only one that is known to run.
    fn read(role: &RoleConfig, own: Option<SocketAddr>) -> Result<Self> {
        let dir = &role.dir;
        let node = enrollment::node_in(dir)?.node;
        let cluster = role.cluster()?.filter(|_| node != 0).context("the node is not registered")?.to_string();
        let addresses = [own.map(|it| it.to_string()), role.volmgrs.clone()];
        let addresses = Vec::from_iter(addresses.into_iter().flatten()).join(",");
        let volmgr = VolumeManager::remembered_in(dir, &addresses, NodeSecurity::load(dir)?.keyring())?;
        Ok(Self { volmgr, request: ShutdownRequest { cluster, node, cancel: false } })
    }
}

/// Returns when the roles may stop: at once, unless that makes a volume unavailable.
pub(crate) async fn wait_for_clients(roles: Vec<RoleConfig>) {
    let own = roles.iter().find(|role| role.kind == RoleKind::Volmgr).map(|role| role.listen);
    let read = |role| async move {
        timeout(PROBE_MAX, tokio::task::spawn_blocking(move || Node::read(&role, own))).await.ok()?.ok()?.ok()
    };
    let mut nodes: Vec<Node> = join_all(roles.into_iter().map(read)).await.into_iter().flatten().collect();
    let (is_powering_off, begun) = (Jobs::list().await.is_shutdown(), Instant::now());
    let (mut answered, mut failures_count, mut logged) = (begun, 0, None);
    while let Some(first) = nodes.first().map(|node| node.volmgr.clone()) {
        if let Some(progress) = announce(&mut nodes).await {
            (answered, failures_count) = (Instant::now(), 0);
            let Some(reason) = reason_to_wait(&progress, begun.elapsed(), is_powering_off) else {
                return finish(&progress).await;
            };
            if logged.replace(reason) != Some(reason) {
                tracing::info!(target: EVENT_TARGET, "volumes need this host; before it stops, it waits for {reason}");
            }
        } else {
            failures_count += 1;
            if answered.elapsed() >= ELECTION_MAX || (failures_count > 1 && !is_another_listening(&first, own).await) {
                return tracing::info!(target: EVENT_TARGET, "the volume managers have no leader; stopping without waiting for clients");
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns an answer that takes all the nodes into account. Drops those whose announcement will never be accepted.
async fn announce(nodes: &mut Vec<Node>) -> Option<ShutdownProgress> {
    let answers = join_all(nodes.iter().map(|node| node.volmgr.announce_stop(node.request.clone()))).await;
    // The credential of a fenced volume manager is revoked.
    let is_revoked = |status: &Status| status.code() == Code::Unauthenticated && answers.iter().any(Result::is_ok);
    let is_refusal = |status: &Status| is_final(status) || is_revoked(status);
    let mut refused = answers.iter().map(|answer| answer.as_ref().is_err_and(is_refusal));
    nodes.retain(|_| refused.next() == Some(false));
    answers.into_iter().flatten().find(|it| nodes.iter().all(|node| it.stopping.contains(&node.request.node)))
}

fn reason_to_wait(progress: &ShutdownProgress, waited: Duration, is_powering_off: bool) -> Option<&'static str> {
    let reasons = [
        (progress.leaving_count > 0, LEAVING_MAX, "clients whose hosts are shutting down"),
        (progress.incomplete || !progress.unflushed.is_empty(), FLUSH_MAX, "clients to flush"),
        (is_powering_off && progress.clients_count > 0, STAGGER_MAX, "clients to unmount"),
        (true, REPORT_DELAY, "reports of new clients"),
    ];
    let reason = reasons.into_iter().find(|(applies, limit, _)| progress.causes_outage && *applies && waited < *limit);
    reason.map(|(.., text)| text)
}

async fn finish(progress: &ShutdownProgress) {
    if !progress.unflushed.is_empty() {
        tracing::warn!(volumes = ?progress.unflushed, "stopping although clients have not flushed");
    }
    if progress.causes_outage {
        // Other hosts wait for the same answer, and may need this one for a quorum.
        sleep(2 * POLL_INTERVAL).await;
    }
}

/// If not, no election can succeed.
async fn is_another_listening(volmgr: &VolumeManager, own: Option<SocketAddr>) -> bool {
    let attempts = volmgr.known().all().into_iter().map(|address| timeout(PROBE_MAX, connect_tcp(address)));
    join_all(attempts).await.into_iter().flatten().flatten().any(|stream| stream.peer_addr().ok() != own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_waits_only_if_it_is_needed_and_each_reason_has_a_limit() {
        let needed = ShutdownProgress { causes_outage: true, ..ShutdownProgress::default() };
        let mounted = ShutdownProgress { clients_count: 1, ..needed.clone() };
        for (progress, seconds) in [
            (ShutdownProgress { incomplete: true, ..ShutdownProgress::default() }, [0, 0]),
            (ShutdownProgress { incomplete: true, ..needed.clone() }, [25, 25]),
            (ShutdownProgress { unflushed: vec!["demo".into()], ..mounted.clone() }, [25, 25]),
            (ShutdownProgress { leaving_count: 1, ..mounted.clone() }, [120, 120]),
            (needed, [1, 1]),
            (mounted, [1, 10]),
        ] {
            let wait = |off| (0..999).find(|s| reason_to_wait(&progress, Duration::from_secs(*s), off).is_none());
            assert_eq!([false, true].map(wait), seconds.map(Some), "{progress:?}");
        }
    }
}
