//! Periodic administration of a running pod. The pod is ready after the first round that leaves nothing to wait for.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_admin::{Admin, hosts};
use holdfast_control::EVENT_TARGET;
use holdfast_proto::control::Cluster;

use super::record::{Record, Step};
use super::secrets::Secrets;
use super::site::{Phase, Site, Waiting};
use super::{members, probes};
use crate::enrollment;

const READY_PAUSE: Duration = Duration::from_secs(30);

pub(super) async fn run(site: &Site) -> Infallible {
    let mut waiting = Waiting::new("not ready");
    while let Err(reason) = Box::pin(become_ready(site)).await {
        waiting.pause(reason).await;
    }
    *site.phase.lock() = Phase::Ready;
    tracing::info!(target: EVENT_TARGET, "this pod is ready");
    loop {
        tokio::time::sleep(READY_PAUSE).await;
        if let Err(error) = Box::pin(round(site)).await {
            tracing::warn!("the upkeep of this pod failed, and will be repeated: {error:#}");
        }
    }
}

/// Readiness lets a rollout or an eviction take any other pod.
async fn become_ready(site: &Site) -> Result<()> {
    let (admin, cluster, record) = Box::pin(round(site)).await?;
    for (ordinal, nodes) in record.pods.iter().filter(|(ordinal, _)| **ordinal != site.args.pod.ordinal) {
        let checked = probes::check_stop(&admin, &cluster, |node| nodes.contains(&node.node), &[]).await;
        checked.with_context(|| format!("{} is not safe to stop", site.pod_name(*ordinal)))?;
    }
    Ok(())
}

async fn round(site: &Site) -> Result<(Admin, Cluster, Record)> {
    let (disks, ordinal) = (site.disks().await?, site.args.pod.ordinal);
    let (record, credential) = site.update_record(|record| record.report(ordinal, &disks)).await?;
    let is_own = record.step(ordinal, site.quorum_count, &disks) != Step::Refuse;
    ensure!(is_own, "the Secret {} records another cluster", site.args.record);
    if let Some(credential) = credential {
        site.copy_credential(credential).await?;
    }
    let admin = site.admin().await?;
    let cluster = admin.cluster().await?;
    // None of these waits for another to succeed.
    let labeled = Box::pin(members::label(site, &admin, &cluster, &disks.nodes)).await;
    if labeled.is_err() {
        // The pod may have been removed, and then started again on its claims.
        let dirs = Vec::from_iter(site.roles.iter().map(|role| role.dir.clone()));
        if let Err(error) = Box::pin(enrollment::readmit(&dirs, &site.volmgrs, &admin)).await {
            tracing::warn!("cannot replace revoked credentials: {error:#}");
        }
    }
    let retired = Box::pin(retire_lost(site, &admin, &cluster, &record.lost)).await;
    let provided = if site.is_in_quorum { Box::pin(provide(site, &admin, &cluster)).await } else { Ok(()) };
    labeled.and(retired).and(provided)?;
    ensure!(site.credential_file().exists(), "the Secret {} has no credential yet", site.args.record);
    Ok((admin, cluster, record))
}

async fn retire_lost(site: &Site, admin: &Admin, cluster: &Cluster, lost: &BTreeSet<u64>) -> Result<()> {
    let mut result = Ok(());
    for node in lost {
        match Box::pin(members::retire(admin, cluster, *node)).await {
            Ok(true) => {
                site.update_record(|record| record.lost.retain(|it| it != node)).await?;
                tracing::info!(target: EVENT_TARGET, "node {node}, whose disk was lost, has left the cluster");
            }
            Ok(false) => {}
            Err(error) => result = Err(error.context(format!("cannot yet remove node {node}, whose disk was lost"))),
        }
    }
    result
}

/// Completes the quorum. Clients get their credentials only then, so that no volume depends on the founder alone.
async fn provide(site: &Site, admin: &Admin, cluster: &Cluster) -> Result<()> {
    let secrets = Secrets::new(site, admin, cluster.security.clone().unwrap_or_default()).await?;
    secrets.fill_record().await?;
    if members::is_complete(cluster, site.quorum_count) {
        return secrets.fill_others().await;
    }
    // A rollout that enlarges the quorum reaches the first pod last. Any other would wait for pods that wait for it.
    if site.args.pod.ordinal == 0 {
        Box::pin(hosts::grow_quorum(admin, site.quorum_count)).await?;
        bail!("fewer than {} volume managers and metanodes have joined", site.quorum_count);
    }
    Ok(())
}
