//! The form and the limits of security requests.

use holdfast_common::VolumeId;
use holdfast_proto::SecurityRequest;
use holdfast_proto::definitions::{Kind, SESSION_S_MAX};
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::{Claims, Definition, RoleTrust};
use holdfast_proto::store::Store;
use holdfast_security::authority::{CERTIFICATE_LIFETIME_S, is_public_key};

use prost::Message as _;

use crate::access_key::check_access_key;
use crate::manager::Denial;
use crate::state::{ClusterState, check_volume_name};

const TOKEN_LIFETIME_S_MAX: u64 = 7 * 24 * 3600;
/// A node renews at half of this, and looks once a second.
const NODE_LIFETIME_S_MIN: u64 = 10;
const NODES_PER_HOST_MAX: usize = 256;
const REPORT_RECORDS_MAX: usize = 64;
const PATH_BYTES_MAX: usize = 1024;
const DEFINITION_BYTES_MAX: usize = 64 << 10;
/// Each request of a key or a session evaluates all its policies.
const REFERENCES_MAX: usize = 32;

fn require(holds: bool, message: &str) -> Result<(), Denial> {
    if holds { Ok(()) } else { Err(Denial::invalid(message)) }
}

pub(crate) fn check(state: &ClusterState, request: &SecurityRequest) -> Result<(), Denial> {
    use SecurityRequest as Request;
    let key = |key: &[u8]| require(is_public_key(key), "invalid public key");
    let lifetime = |valid_s, min_s| {
        let message = format!("the lifetime of a certificate must be from {min_s} s to 10 years");
        require((min_s..=CERTIFICATE_LIFETIME_S.unsigned_abs()).contains(&valid_s), &message)
    };
    match request {
        Request::Enable(it) => require(it.authority.as_ref().is_some_and(|it| it.number == 1), "invalid CA"),
        Request::CreateToken(it) => {
            require(
                it.hash.len() == 32 && (1..=3).contains(&it.roles.len()) && it.hosts_count > 0,
                "a token needs a role and a host",
            )?;
            require(
                (1..=TOKEN_LIFETIME_S_MAX).contains(&it.valid_s),
                "the lifetime of a token must be from 1 s to 7 days",
            )?;
            lifetime(it.certificate_valid_s, NODE_LIFETIME_S_MIN)
        }
        Request::Enroll(it) => {
            require((1..=NODES_PER_HOST_MAX).contains(&it.nodes.len()), "a host can enroll from 1 to 256 nodes")?;
            it.nodes.iter().try_for_each(|node| key(&node.public_key))
        }
        Request::CreateCredential(it) => {
            check_claims(state, it.claims.as_ref().unwrap_or(&Claims::default()))?;
            key(&it.public_key).and(lifetime(it.valid_s, 1))
        }
        Request::RenewCredential(it) => key(&it.public_key).and(lifetime(it.valid_s.max(1), 1)),
        Request::Delegate(it) => key(&it.public_key),
        Request::Report(it) => require(it.records.len() <= REPORT_RECORDS_MAX, "too many audit records"),
        Request::CreateKey(it) => {
            check_key_name(&it.name)?;
            check_access_key(&it.id, &it.secret).map_err(Denial::invalid)?;
            if it.buckets.is_empty() { Ok(()) } else { check_pattern(&it.buckets) }
        }
        Request::LogIn(it) => key(&it.public_key),
        Request::Define(it) => check_definition(state, it),
        Request::RevokeKey(_)
        | Request::DescribeLogin(_)
        | Request::RelayLogin(_)
        | Request::Undefine(_)
        | Request::ListKeys(_)
        | Request::GetVolumeKey(_)
        | Request::GetStore(_)
        | Request::ReloadMasterKeys(_)
        | Request::Rewrap(_)
        | Request::Require(_)
        | Request::Rotate(_)
        | Request::RevokeCredential(_)
        | Request::ListCredentials(_)
        | Request::ListAudit(_) => Ok(()),
    }
}

fn check_claims(state: &ClusterState, claims: &Claims) -> Result<(), Denial> {
    require(
        check_volume_name(&claims.name).is_ok(),
        "invalid credential name: use 1 to 63 characters from a-z, 0-9, '.', '_' and '-', starting with a letter or a digit",
    )?;
    require(
        !["volmgr-", "metanode-", "datanode-"].iter().any(|prefix| claims.name.starts_with(prefix)),
        "names that start with 'volmgr-', 'metanode-' or 'datanode-' are reserved for nodes",
    )?;
    check_grant(state, claims)
}

fn check_grant(state: &ClusterState, claims: &Claims) -> Result<(), Denial> {
    match &claims.grant {
        Some(Grant::Admin(_) | Grant::Viewer(_)) => Ok(()),
        Some(Grant::Service(it)) => check_pattern(&it.volumes),
        Some(Grant::Client(it)) => {
            require(it.path.len() <= PATH_BYTES_MAX, "the path of the directory is longer than 1,024 bytes")?;
            let volume = state.volumes().get(&VolumeId(it.volume));
            require(volume.is_some_and(|volume| volume.name == it.volume_name), "the volume was renamed or deleted")
        }
        Some(Grant::Node(_)) | None => Err(Denial::invalid("unsupported kind of credential")),
    }
}

/// Only gateways and commands parse policies and keys. A gateway gives no rights by a definition that it cannot parse.
fn check_definition(state: &ClusterState, it: &Definition) -> Result<(), Denial> {
    let (kind, name) = Kind::split(&it.path).ok_or_else(|| {
        Denial::invalid("invalid name: use 1 to 64 letters, digits, '+', '=', ',', '.', '@', '_' and '-'")
    })?;
    require(it.encoded_len() <= DEFINITION_BYTES_MAX, "a definition can have at most 64 KiB")?;
    require(it.references().len() <= REFERENCES_MAX, "a definition can name at most 32 policies and groups")?;
    require(it.revision != 0 && !it.is_lost, "invalid revision")?;
    require(kind == Kind::Key || it.groups.is_empty(), "only keys can be members of groups")?;
    require(it.secret.len() >= 32 || !matches!(kind, Kind::Role | Kind::Issuer), "invalid secret")?;
    require((kind == Kind::Store) == it.store.is_some(), "only a store can have the settings of one")?;
    match (kind, &it.trust) {
        (Kind::Store, _) => it.store.iter().try_for_each(|store| check_store(name, store)),
        (Kind::Policy, _) => it.buckets.iter().try_for_each(|pattern| check_pattern(pattern)),
        (Kind::Group, _) => Ok(()),
        (Kind::Key, _) => check_key_name(name),
        (Kind::Role, trust) => {
            require((1..=SESSION_S_MAX).contains(&it.session_s_max), "a session can last from 1 s to 12 hours")?;
            if let Some(credential) = &it.credential {
                require(
                    trust.as_ref().is_some_and(|it| !it.issuer.is_empty()),
                    "a role that gives credentials needs an issuer",
                )?;
                check_grant(state, credential)?;
            }
            check_trust(trust.as_ref().unwrap_or(&RoleTrust::default()))
        }
        (Kind::Issuer, _) => require(it.issuer.is_some(), "an issuer needs a URL"),
    }
}

fn check_store(name: &str, store: &Store) -> Result<(), Denial> {
    require(check_volume_name(name).is_ok() && name != "none", "invalid store name: the rules for volume names apply")?;
    require(holdfast_proto::stores::is_store(store.id), "invalid id of a store")?;
    let waste_percent = store.policy.map_or(0, |it| it.repack_waste_percent);
    require((20..=100).contains(&waste_percent), "the waste that is worth repacking must be from 20 to 100 percent")
}

fn check_trust(
    RoleTrust { keys, groups, issuer, audiences, subjects, token_groups }: &RoleTrust,
) -> Result<(), Denial> {
    let selects_tokens = !(subjects.is_empty() && token_groups.is_empty());
    if issuer.is_empty() {
        require(audiences.is_empty() && !selects_tokens, "audiences, subjects and token groups need an issuer")?;
        return require(!(keys.is_empty() && groups.is_empty()), "a role must trust a key, a group or an issuer");
    }
    require(
        !audiences.is_empty() && selects_tokens,
        "a role for an issuer needs an audience, and a subject or a token group; the subject '*' admits everyone",
    )
}

fn check_key_name(name: &str) -> Result<(), Denial> {
    require(check_volume_name(name).is_ok(), "invalid key name: the rules for volume names apply")
}

fn check_pattern(pattern: &str) -> Result<(), Denial> {
    require(
        pattern == "*" || check_volume_name(pattern.strip_suffix('*').unwrap_or(pattern)).is_ok(),
        "invalid volume pattern: use a volume name, or the beginning of one followed by '*'",
    )
}
