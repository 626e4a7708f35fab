//! Formats and enrolls a pod's empty directories. Each step follows from the disks and the record alone, so it may be interrupted anywhere.

use anyhow::{Context as _, Result, anyhow, bail};
use holdfast_control::EVENT_TARGET;
use holdfast_datanode::Process;
use holdfast_process::logging::hide_routine_events;
use holdfast_security::{Credential, Token};

use super::record::Step;
use super::site::{Site, Waiting};
use crate::roles::{Role, RoleConfig, RoleKind};
use crate::{enrollment, format};

/// Returns when the roles can start. A failure to format ends the process, so that the kubelet paces the attempts.
pub(super) async fn prepare(site: &Site) -> Result<()> {
    let (mut waiting, mut voter, mut has_read_record) = (Waiting::new("waiting to start"), None, false);
    loop {
        let next = Box::pin(next_step(site)).await;
        has_read_record |= next.is_ok();
        let reason = match next {
            Ok((Step::Serve, _)) => break,
            Ok((Step::Found, _)) => {
                format_roles(site, None).await?;
                continue;
            }
            Ok((Step::Join, credential)) => {
                if voter.is_none() {
                    voter = start_voter(site).await?;
                }
                match Box::pin(invitation(site, credential)).await {
                    Ok(token) => {
                        format_roles(site, Some(token)).await?;
                        continue;
                    }
                    Err(error) => error.context(format!("cannot join the cluster of the Secret {}", site.args.record)),
                }
            }
            Ok((Step::WaitFor(0), _)) => anyhow!("{} has yet to found the cluster", site.pod_name(0)),
            Ok((Step::WaitFor(pod), _)) => anyhow!("{} has not reported that its disks are empty", site.pod_name(pod)),
            Ok((Step::Refuse, _)) => bail!(
                "a disk of this pod belongs to another cluster than the Secret {} records; nothing was changed. Give the pod its own claims, or empty ones",
                site.args.record
            ),
            Err(error) if !has_read_record && has_served(site).await => {
                tracing::warn!("starting without the record of the cluster: {error:#}");
                break;
            }
            Err(error) => error,
        };
        waiting.pause(reason).await;
    }
    if let Some(voter) = voter {
        Box::pin(voter.shutdown()).await;
    }
    Ok(())
}

async fn next_step(site: &Site) -> Result<(Step, Option<Credential>)> {
    let (disks, ordinal) = (site.disks().await?, site.args.pod.ordinal);
    let (record, credential) = site.update_record(|record| record.report(ordinal, &disks)).await?;
    Ok((record.step(ordinal, site.quorum_count, &disks), credential))
}

/// Neither an outage of the Kubernetes API nor one broken disk keeps such a pod down.
async fn has_served(site: &Site) -> bool {
    site.credential_file().exists() && !site.disks().await.is_ok_and(|disks| !disks.is_complete)
}

/// Starts the volume manager of a pod that has lost only another disk: the cluster may need its vote to enroll the new node.
async fn start_voter(site: &Site) -> Result<Option<Role>> {
    match site.roles.iter().find(|role| role.kind == RoleKind::Volmgr && matches!(role.cluster(), Ok(Some(_)))) {
        Some(role) => Ok(Some(Box::pin(role.clone().start(&Process::default())).await?)),
        None => Ok(None),
    }
}

async fn invitation(site: &Site, credential: Option<Credential>) -> Result<Token> {
    if let Some(credential) = credential {
        site.copy_credential(credential).await?;
    } else if !site.credential_file().exists() {
        bail!("it has no credential yet");
    }
    enrollment::invite(&site.admin().await?, 1).await
}

/// Without a token, this founds the cluster.
async fn format_roles(site: &Site, token: Option<Token>) -> Result<()> {
    let (verb, done) = (if token.is_some() { "join" } else { "found" }, |_: &RoleConfig, _: bool| {});
    let formatting = format::host(site.config()?, site.origin(), None, false, format::Access::Secure, token, done);
    Box::pin(formatting).await.with_context(|| format!("cannot {verb} the cluster"))?;
    hide_routine_events(false);
    tracing::info!(target: EVENT_TARGET, "this pod has {verb}ed the cluster");
    Ok(())
}
