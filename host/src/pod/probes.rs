//! The kubelet's probes and its preStop hook. Anyone may call them, so they change nothing, and reasons go only to the log.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use holdfast_admin::{Admin, stopping};
use holdfast_proto::control::{Cluster, Node};
use holdfast_serving::Acceptor;
use holdfast_serving::http::{Handler, Port};
use hyper::{Response, StatusCode};
use serde_json::Value;
use tokio::net::TcpListener;

use super::args::PROBE_PORT;
use super::site::{Phase, Site, Waiting};

const CONNECTIONS_MAX: usize = 1024;
const PEER_CONNECTIONS_MAX: usize = 16;
const STALL: Duration = Duration::from_secs(30);

pub(super) async fn serve(site: &Arc<Site>) -> Result<Acceptor> {
    let (address, site) = (SocketAddr::new(site.args.address, PROBE_PORT), Arc::clone(site));
    let listener = TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
    let handler = move |_: SocketAddr| {
        let site = Arc::clone(&site);
        Handler::new(move |request| answer(Arc::clone(&site), request.uri().path().to_owned()))
    };
    let port = Port {
        tls: None,
        connections_max: CONNECTIONS_MAX,
        peer_connections_max: PEER_CONNECTIONS_MAX,
        stall: STALL,
        grace: Duration::ZERO,
        handler: Box::new(handler),
    };
    Ok(port.serve(listener))
}

async fn answer(site: Arc<Site>, path: String) -> io::Result<Response<String>> {
    let phase = *site.phase.lock();
    if path == "/stop" && phase != Phase::Preparing {
        Box::pin(hold_stop(&site)).await;
    }
    let mut response = Response::new(String::new());
    *response.status_mut() = match path.as_str() {
        "/ready" if phase != Phase::Ready => StatusCode::SERVICE_UNAVAILABLE,
        "/live" | "/ready" | "/stop" => StatusCode::OK,
        _ => StatusCode::NOT_FOUND,
    };
    Ok(response)
}

/// Readiness is not enough for a rollout or an eviction: a rollout takes its first pod whatever the state of the others, and a disk may
/// have failed since they became ready.
/// A pod whose claim was deleted waits too, because Kubernetes keeps that claim only as long as the pod runs.
async fn hold_stop(site: &Site) {
    let (args, mut waiting) = (&site.args, Waiting::new("not safe to stop"));
    let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/{}", site.api.namespace(), args.pod.set);
    loop {
        let ignored: &[&str] = match site.api.get::<Value>(&path).await {
            Ok(set) if is_replacing(&set, args.pod.ordinal, &args.revision) => &[],
            Ok(set) if is_wanted(&set, args.pod.ordinal) && is_evicted(site).await => &[],
            // The rebuild of this pod's own disk may need its successor.
            Ok(set) if is_wanted(&set, args.pod.ordinal) && loses_claim(site, &set).await => {
                &["degraded", "unwritable"]
            }
            // Uninstalling deletes the service account, its role and the StatefulSet.
            Err(error) if !matches!(error.status(), Some(401 | 403 | 404)) => &[],
            _ => return,
        };
        let Err(reason) = Box::pin(check_own_stop(site, ignored)).await else { return };
        waiting.pause(reason).await;
    }
}

/// Whether a StatefulSet wants another revision of a pod. Its controller deletes the pod before it updates the status.
fn is_replacing(set: &Value, ordinal: usize, revision: &str) -> bool {
    let (metadata, status) = (&set["metadata"], &set["status"]);
    is_wanted(set, ordinal)
        && (status["observedGeneration"] != metadata["generation"] || status["updateRevision"] != revision)
}

fn is_wanted(set: &Value, ordinal: usize) -> bool {
    set["metadata"]["deletionTimestamp"].is_null() && set["spec"]["replicas"].as_u64() > Some(ordinal as u64)
}

/// Whether `kubectl drain` or an autoscaler is taking this pod.
async fn is_evicted(site: &Site) -> bool {
    let path = format!("/api/v1/namespaces/{}/pods/{}", site.api.namespace(), site.pod_name(site.args.pod.ordinal));
    let pod = site.api.get::<Value>(&path).await.unwrap_or_default();
    let is_eviction = |it: &Value| it["reason"] == "EvictionByEvictionAPI" && it["status"] == "True";
    pod["status"]["conditions"].as_array().is_some_and(|conditions| conditions.iter().any(is_eviction))
}

/// Whether one of this pod's claims may be about to be deleted.
async fn loses_claim(site: &Site, set: &Value) -> bool {
    let (namespace, pod) = (site.api.namespace(), site.pod_name(site.args.pod.ordinal));
    for template in set["spec"]["volumeClaimTemplates"].as_array().map_or(&[][..], Vec::as_slice) {
        let name = template["metadata"]["name"].as_str().unwrap_or_default();
        let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}-{pod}");
        match site.api.get::<Value>(&path).await {
            Ok(claim) if claim["metadata"]["deletionTimestamp"].is_null() => {}
            Err(error) if matches!(error.status(), Some(401 | 403 | 404)) => {}
            _ => return true,
        }
    }
    false
}

/// Finds its nodes by their addresses, because a disk may be unreadable.
async fn check_own_stop(site: &Site, ignored: &[&str]) -> Result<()> {
    let admin = site.admin().await?;
    let cluster = admin.cluster().await?;
    let is_own = |node: &Node| site.roles.iter().any(|role| role.listen.to_string() == node.address);
    check_stop(&admin, &cluster, is_own, ignored).await
}

/// Fails while stopping a pod's nodes would cause an outage that waiting can avoid, except for the `ignored` kinds of obstacles.
pub(super) async fn check_stop(
    admin: &Admin,
    cluster: &Cluster,
    is_of_pod: impl Fn(&Node) -> bool,
    ignored: &[&str],
) -> Result<()> {
    let nodes: Vec<u64> = cluster.nodes.iter().filter(|it| it.alive && is_of_pod(it)).map(|it| it.node).collect();
    if nodes.is_empty() {
        return Ok(());
    }
    match Box::pin(stopping::check(admin, &nodes))
        .await?
        .iter()
        .find(|it| !it.is_permanent && !ignored.contains(&it.code))
    {
        Some(obstacle) => bail!("{obstacle}"),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_rollout_is_held() {
        let mut set = json!({
            "metadata": { "generation": 2 },
            "spec": { "replicas": 3 },
            "status": { "observedGeneration": 2, "updateRevision": "new" },
        });
        assert!(is_replacing(&set, 2, "old"));
        assert!(!is_replacing(&set, 2, "new"), "the pod was deleted or evicted");
        assert!(!is_replacing(&set, 3, "old"), "the set was scaled down");
        set["metadata"]["generation"] = json!(3);
        assert!(is_replacing(&set, 2, "new"), "the status is out of date");
        set["metadata"]["deletionTimestamp"] = json!("2027-01-01T00:00:00Z");
        assert!(!is_replacing(&set, 2, "old"));
    }
}
