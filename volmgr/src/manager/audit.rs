//! Administrative requests as the audit log describes them. A record is stored by the same entry as its change.

use std::fmt::Display;

use holdfast_common::VolumeId;
use holdfast_proto::control::{ChangeStorageRequest, FailureDomain};
use holdfast_proto::security::{AuditRecord, Claims, Mode, NodeGrant};
use holdfast_proto::{SecurityRequest, VolmgrRequest};
use holdfast_security::{Caller, credential_id};

use crate::state::ClusterState;

pub(super) const TEXT_CHARS_MAX: usize = 512;

/// A text of bounded length that cannot forge a line of the log.
pub(super) fn sanitized(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).map(|c| if c.is_control() { '?' } else { c }).collect()
}

/// The record without its id and time; `None` for queries, for the routine requests of nodes, and in an open cluster.
pub(super) fn record_of(state: &ClusterState, caller: &Caller, request: &VolmgrRequest) -> Option<AuditRecord> {
    if state.security().mode() == Mode::Open && !matches!(request, VolmgrRequest::Security(_)) {
        return None;
    }
    let action = sanitized(&action_of(state, request)?);
    Some(AuditRecord {
        actor: caller.peer.name().to_owned(),
        address: caller.address.ip().to_string(),
        action,
        ..AuditRecord::default()
    })
}

fn setting(name: &str, value: Option<impl Display>) -> String {
    value.map(|value| format!(" {name}={value}")).unwrap_or_default()
}

fn action_of(state: &ClusterState, request: &VolmgrRequest) -> Option<String> {
    use VolmgrRequest as Request;
    Some(match request {
        Request::CreateVolume(it) => format!("create volume '{}'", it.name),
        Request::DeleteVolume(it) => format!("delete volume '{}'", it.name),
        Request::SetVolume(it) => [
            format!("change volume '{}':", it.name),
            setting("name", it.new_name.as_ref()),
            setting("quota_bytes", it.quota_bytes),
            setting("failure_domain", it.failure_domain.map(|_| it.failure_domain().name())),
            setting("asyncdirs", it.async_dirs),
        ]
        .concat(),
        Request::ChangeStorage(it) => format!("change the storage of volume '{}'{}", it.name, storage_changes(it)),
        Request::SetReplicas(it) => format!("change volume '{}': replicas={}", it.name, it.replicas_count),
        Request::LabelDisks(it) => {
            format!("set label '{}' on disks {:?} and datanodes {:?}", it.label, it.disks, it.nodes)
        }
        Request::RestoreVolume(it) => {
            format!("replace the metadata of volume '{}'", state.volumes().get(&VolumeId(it.volume))?.name)
        }
        Request::AdoptVolume(it) => {
            format!("{} unknown volume {}", if it.discard { "discard" } else { "adopt" }, it.volume)
        }
        Request::Backup(_) => "back up the cluster state".to_owned(),
        Request::SetHealing(it) => [
            "change cluster settings:".to_owned(),
            setting("grace_ms", it.grace_ms),
            setting("host_grace_ms", it.host_grace_ms),
            setting("healing_paused", it.paused),
            setting("rate_percent", it.share_percent),
            setting("balance_off", it.balance_off),
            setting("scrub_period_ms", it.scrub_period_ms),
            setting("scrub_now", it.scrub_now.then_some(true)),
        ]
        .concat(),
        // The command repeats its request to see the progress.
        Request::Shutdown(it) if it.node != 0 || it.cancel != state.is_shutting_down() => return None,
        Request::Shutdown(it) => format!("{} a cluster shutdown", if it.cancel { "cancel" } else { "prepare" }),
        Request::LabelNode(it) => [
            format!("label node {}:", it.node),
            setting("zone", it.zone.as_ref()),
            setting("rack", it.rack.as_ref()),
            setting("host", it.host.as_ref()),
            setting("leaving", it.leaving),
            setting("maintenance_ms", it.maintenance_ms),
        ]
        .concat(),
        Request::RemoveNode(it) if it.node == 0 => format!("remove disk {}", it.disk),
        Request::RemoveNode(it) => format!("remove node {}", it.node),
        Request::ReplaceMetanode(it) if it.volume.is_empty() => format!("replace metanode {}", it.node),
        Request::ReplaceMetanode(it) => format!("move volume '{}' off metanode {}", it.volume, it.node),
        Request::ChangeVolmgrs(it) => format!("change volume managers: add {:?}, remove {:?}", it.add, it.remove),
        Request::Drain(it) if it.disk != 0 => format!("drain disk {}", it.disk),
        Request::Drain(it) if it.node != 0 => format!("drain node {}", it.node),
        Request::Drain(it) => format!("drain nodes {:?}", it.nodes),
        Request::CancelTask(it) => format!("cancel task {}", it.task),
        Request::RequireLevel(it) => format!("require protocol level {}", it.level),
        Request::Renew(it) => format!("discard the replicas of metanode {}", it.node),
        Request::Security(request) => security_action_of(state, request)?,
        Request::Register(_) | Request::Heartbeat(_) | Request::AllocateGroups(_) | Request::ReplaceMember(_) => {
            return None;
        }
        Request::ListDuties(_) | Request::ReportDuties(_) => return None,
        Request::ShowVolume(_) | Request::ListVolumes(_) | Request::ShowCluster | Request::ListTasks => return None,
    })
}

/// The settings of a request behind a colon; empty if it has none.
pub(crate) fn storage_changes(request: &ChangeStorageRequest) -> String {
    let class = request.set_class.clone().unwrap_or_default();
    let domain = Some(class.failure_domain()).filter(|domain| *domain != FailureDomain::Widest);
    let settings = [
        setting("compression", request.compression.map(|_| request.compression().as_str_name().to_lowercase())),
        setting("class", request.set_class.as_ref().map(|class| &class.name)),
        setting("data_shards", class.data_shards),
        setting("parity_shards", class.parity_shards),
        setting("label", class.label),
        setting("store", class.store),
        setting("recall_on_read", class.recalls_on_read),
        setting("zones", class.zones_count),
        setting("failure_domain", domain.map(|domain| domain.name())),
        setting("move_to", class.move_to),
        setting("after_s", class.after_s),
        setting("remove_class", request.remove_class.as_ref()),
    ]
    .concat();
    if settings.is_empty() { settings } else { format!(":{}", sanitized(&settings)) }
}

fn security_action_of(state: &ClusterState, request: &SecurityRequest) -> Option<String> {
    use SecurityRequest as Request;
    let title = |role| NodeGrant { role, node: 0 }.role().title();
    Some(match request {
        Request::Enable(_) => "enable security".to_owned(),
        Request::Require(_) => "require credentials".to_owned(),
        Request::Rotate(it) => format!("{} a CA rotation", if it.finish { "finish" } else { "begin" }),
        Request::CreateToken(it) => {
            let roles: Vec<_> = it.roles.iter().copied().map(title).collect();
            format!("create a join token for {} host(s): {}", it.hosts_count, roles.join(", "))
        }
        Request::Enroll(it) => {
            let nodes =
                it.nodes.iter().map(|it| title(it.role).to_owned() + &setting("id", (it.node != 0).then_some(it.node)));
            format!("enroll with a join token: {}", nodes.collect::<Vec<_>>().join(", "))
        }
        Request::CreateCredential(it) => {
            let claims = it.claims.as_ref()?;
            format!("create {} credential '{}' ({})", claims.kind(), claims.name, claims.scope())
        }
        Request::RenewCredential(it) if it.name.is_empty() => return None,
        Request::RenewCredential(it) => format!("renew credential '{}'", it.name),
        Request::RevokeCredential(it) if it.all_tokens => "revoke all join tokens".to_owned(),
        Request::RevokeCredential(it) => {
            format!("revoke credential '{}'{}", it.name, setting("erased", it.is_erased.then_some(true)))
        }
        Request::CreateKey(it) => format!("create S3 key '{}' ({}) for buckets {}", it.name, it.id, it.buckets),
        Request::RevokeKey(it) => format!("revoke S3 key {}", it.id),
        Request::Define(it) => {
            let references = setting("with", Some(it.references().join(",")).filter(|it| !it.is_empty()));
            let grant = it.credential.as_ref().map(|it| format!("{} ({})", it.kind(), it.scope()));
            format!("set {}{references}{}", it.path, setting("credential", grant))
        }
        // Renewals would displace all other records.
        Request::LogIn(it) if state.security().claims(credential_id(&it.public_key)).is_some() => return None,
        Request::LogIn(it) => {
            let name = Claims::login_name(&it.role, &it.identity.as_ref()?.subject, credential_id(&it.public_key));
            format!("log in as '{name}'")
        }
        Request::Undefine(it) => format!("delete {}", it.path),
        Request::Rewrap(it) => format!("rotate to master key {:016x}", it.master),
        Request::ListKeys(_)
        | Request::DescribeLogin(_)
        | Request::RelayLogin(_)
        | Request::GetVolumeKey(_)
        | Request::GetStore(_)
        | Request::ReloadMasterKeys(_)
        | Request::Delegate(_)
        | Request::ListCredentials(_)
        | Request::ListAudit(_)
        | Request::Report(_) => return None,
    })
}
