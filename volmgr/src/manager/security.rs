//! Decisions about credentials and the security policy. The server signs the certificates that are decided here.

mod issuers;
mod keys;
mod overview;
mod revocation;
mod usage;
pub(super) mod validation;
mod withdrawals;

use holdfast_common::{NodeId, VolumeId};
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::command::Change;
use holdfast_proto::security::{
    AuditList, AuditRecord, Certificate, Claims, ClientGrant, CredentialList, EnableRequest, Enrollment, Issued, Login,
    Mode, RelayLoginResponse, Renewal, ReportRequest, ReportResponse, RotateRequest,
};
use holdfast_proto::{SecurityRequest, VolmgrRequest};
use holdfast_security::authority::CLOCK_SKEW_S;
use holdfast_security::{Action, Denied, Peer, Token, authorize, credential_id};

use self::usage::Usage;
use self::withdrawals::Withdrawn;
use super::audit::sanitized;
use super::clock::Ticker;
use super::facts::Facts;
use super::keys::Keys;
use super::recovery::Recovery;
use super::{Denial, VolmgrResponse};
use crate::master_key::Entropy;
use crate::state::{ClusterState, Refusal, SecurityRefusal, VOLMGR_NODE};

/// CAs that can be trusted at once. Each one lengthens every certificate chain.
const AUTHORITIES_MAX: usize = 3;
const UNENROLLED: &str = "these nodes must be enrolled first ('holdfast security join'), or removed";

/// The planner of security requests.
#[derive(Debug, Default)]
pub(crate) struct Security {
    pub(super) certificates: Usage,
    withdrawn: Withdrawn,
    ticker: Ticker,
}

/// Authorizes a request. The listener that accepted the peer may not have the latest policy, so that is checked again.
pub(super) fn admit(state: &ClusterState, peer: &Peer, request: &VolmgrRequest) -> Result<(), Denied> {
    let mode = state.security().mode();
    match (peer, request) {
        (Peer::Holder(claims), _) if state.security().is_revoked(claims.id) => Err(Denied::revoked(claims)),
        (Peer::Holder(claims), _) if withdrawals::is_withdrawn(state, claims) => Err(Denied::withdrawn(claims)),
        (Peer::Open, _) if mode == Mode::Required => Err(Denied::missing()),
        (Peer::Open, VolmgrRequest::Security(it))
            if mode == Mode::Open
                && !matches!(it, SecurityRequest::Enable(_))
                && authorize(peer, Action::Volmgr(request)).is_err() =>
        {
            Err(Denied(SecurityRefusal::NotEnabled.to_string()))
        }
        (Peer::Open, VolmgrRequest::Register(it))
            if mode == Mode::Mixed || (mode == Mode::Enrolling && it.node == 0) =>
        {
            Err(Denied("this node is not enrolled; see 'holdfast security join --help'".to_owned()))
        }
        _ => authorize(peer, Action::Volmgr(request)),
    }
}

fn plan_enabling(state: &ClusterState, request: &EnableRequest) -> Result<Change, Denial> {
    let founder = request.founder.as_ref().and_then(Claims::node).unwrap_or_default();
    if !state.volmgrs().has(NodeId(founder.node)) {
        return Err(Denial::forbidden("security must be enabled on an active volume manager, not on a spare"));
    }
    if request.is_new && state.security().mode() == Mode::Open && state.nodes().keys().any(|it| *it != VOLMGR_NODE) {
        return Err(Denial::forbidden("this cluster is not new; see 'holdfast security enable --help'"));
    }
    Ok(Change::Enable(request.clone()))
}

fn unless_any(names: &[String], what: &str) -> Result<(), Denial> {
    if names.is_empty() { Ok(()) } else { Err(Denial::forbidden(format!("{what}: {}", names.join(", ")))) }
}

/// The credential of this name; without a name, the peer's own.
fn subject<'a>(state: &'a ClusterState, name: &str, peer: &'a Peer) -> Result<&'a Claims, SecurityRefusal> {
    let found = if name.is_empty() { peer.claims() } else { state.security().named(name) };
    found.ok_or_else(|| SecurityRefusal::NoSuchCredential(sanitized(name)))
}

impl Security {
    /// The entry for a valid request, if it needs one.
    pub(super) fn plan(
        &mut self,
        facts: Facts<'_>,
        keys: &Keys,
        recovery: &Recovery,
        request: &SecurityRequest,
        peer: &Peer,
        entropy: &Entropy,
    ) -> Result<Option<Change>, Denial> {
        use SecurityRequest as Request;
        let Facts { state, now, .. } = facts;
        let (mode, overview) = (state.security().mode(), || self.overview(facts, keys));
        Ok(Some(match request {
            Request::Enable(request) => plan_enabling(state, request)?,
            Request::CreateKey(key) => Change::CreateKey(key.clone()),
            Request::RevokeKey(it) => {
                return Ok(state.security().keys.contains_key(&it.id).then(|| Change::RevokeKey(it.id.clone())));
            }
            Request::Define(it) => {
                let definition = issuers::storable(facts, (**it).clone())?;
                Change::Define(Box::new(keys.with_sealed_key(facts, definition, entropy)?))
            }
            Request::Undefine(it) => {
                return Ok(state.security().definitions.get(&it.path).map(|_| Change::Undefine(it.path.clone())));
            }
            Request::ListKeys(_) | Request::GetVolumeKey(_) | Request::GetStore(_) | Request::ReloadMasterKeys(_) => {
                return Ok(None);
            }
            Request::Rewrap(it) => match keys.plan_rewrapping(facts, it.master, entropy)? {
                Some(rewrapping) => Change::Rewrap(rewrapping),
                None => return keys.plan_sealing(facts, Some(it.master), entropy),
            },
            _ if mode == Mode::Open => return Err(SecurityRefusal::NotEnabled.into()),
            Request::Require(request) => self.plan_requirement(facts, keys, request.force)?,
            Request::Rotate(it)
                if it.finish && !it.force && peer.claims().is_some_and(|own| own.authority < it.current) =>
            {
                return Err(Denial::forbidden(
                    "the credential of this command would stop working; renew it with 'holdfast credential renew NAME --out FILE'",
                ));
            }
            Request::Rotate(request) => return self.plan_rotation(facts, keys, request),
            Request::CreateToken(request) => Change::CreateToken(request.clone()),
            Request::Enroll(request) => {
                // Anyone can send this, so a bad token must not reach the log.
                let enrollment = Enrollment { token_hash: Token::hash(&request.secret), nodes: request.nodes.clone() };
                let token =
                    state.check_enrollment(&enrollment, now.wall_s()).map_err(|refusal| Denied(refusal.to_string()))?;
                if token.and_then(|it| it.created_s) > Some(now.wall_s() + CLOCK_SKEW_S) {
                    return Err(Denied(
                        "the join token is dated in the future; check the clocks, and create another".into(),
                    )
                    .into());
                }
                return Ok(token.map(|_| Change::Enroll(enrollment)));
            }
            Request::CreateCredential(request) => {
                // A mount with a credential cannot reach a node without one.
                let grant = request.claims.as_ref().and_then(|claims| claims.grant.as_ref());
                if mode == Mode::Enrolling && matches!(grant, Some(Grant::Client(_) | Grant::Service(_))) {
                    unless_any(&overview().unconfirmed, UNENROLLED)?;
                }
                if request.claims.as_ref().is_some_and(Claims::shares_cache) {
                    super::levels::require_level(facts, holdfast_proto::cache_groups::RIGHT_LEVEL, "cache groups")?;
                }
                Change::Create(request.clone())
            }
            Request::RenewCredential(request) => {
                let claims = subject(state, &request.name, peer)?;
                if claims.node().is_some() && !request.name.is_empty() {
                    return Err(Denial::forbidden("nodes renew their own credentials"));
                }
                if claims.role().is_some() {
                    return Err(Denial::forbidden("only its holder can renew a login; see 'holdfast login --help'"));
                }
                // A clock that is behind must not leave a node with a certificate that has expired already.
                let is_behind = claims.node().is_some() && now.wall_s() < claims.issued_s;
                let lifetime_s = if is_behind { claims.expires_s.abs_diff(now.wall_s()) } else { claims.lifetime_s() };
                let valid_s = if request.valid_s == 0 { lifetime_s } else { request.valid_s };
                Change::Renew(Renewal { claims: Some(claims.clone()), valid_s })
            }
            Request::LogIn(it) => {
                let identity = Some(it.identity.clone().ok_or_else(|| Denial::invalid("the token was not verified"))?);
                Change::LogIn(Login { role: it.role.clone(), identity, public_key: it.public_key.clone() })
            }
            Request::RevokeCredential(request) => return revocation::plan_revocation(facts, recovery, request),
            Request::Report(request) => {
                self.withdrawn.update(facts, recovery);
                let change = entry_for_report(facts, request, peer);
                let change = change.or_else(|| keys.plan_sealing(facts, None, entropy).ok()?);
                return Ok(change.or_else(|| self.ticker.take_tick(now).then(|| Change::Record(AuditList::default()))));
            }
            Request::Delegate(it) => return self.withdrawn.await_nodes(facts, recovery, &it.volume).map(|()| None),
            Request::DescribeLogin(_)
            | Request::RelayLogin(_)
            | Request::ListCredentials(_)
            | Request::ListAudit(_) => return Ok(None),
        }))
    }

    fn plan_requirement(&self, facts: Facts<'_>, keys: &Keys, force: bool) -> Result<Change, Denial> {
        let overview = self.overview(facts, keys);
        match facts.state.security().mode() {
            Mode::Open | Mode::Enrolling => {
                unless_any(&overview.unconfirmed, UNENROLLED)?;
                return Err(Denial::busy("the nodes are switching to TLS"));
            }
            // One that still sends Raft messages in plaintext could not help to elect a leader, and only a leader can tell it to stop.
            Mode::Mixed if force => {
                let behind =
                    facts.state.volmgrs().wanted().iter().filter(|node| !overview::has_confirmed(facts, **node));
                unless_any(
                    &Vec::from_iter(behind.map(NodeId::to_string)),
                    "start or remove these volume managers first",
                )?;
            }
            Mode::Mixed => {
                unless_any(&overview.unconfirmed, "these nodes have not confirmed that they use TLS")?;
                unless_any(
                    &overview.plaintext,
                    "these clients would lose access; give them credentials, or unmount them",
                )?;
            }
            Mode::Required => {}
        }
        Ok(Change::Advance(Mode::Required.into()))
    }

    fn plan_rotation(&self, facts: Facts<'_>, keys: &Keys, request: &RotateRequest) -> Result<Option<Change>, Denial> {
        let security = facts.state.security();
        if request.finish {
            if !request.force {
                let what =
                    "these credentials would stop working; renew and install them, revoke them, or wait for the nodes";
                unless_any(&self.overview(facts, keys).outdated, what)?;
            }
            // Without its volume managers, nothing could be repaired.
            let members = facts.state.volmgrs().wanted().iter().filter(|node| !overview::has_renewed(facts, **node));
            unless_any(
                &members.map(NodeId::to_string).collect::<Vec<_>>(),
                "these volume managers have not renewed their certificates",
            )?;
            return Ok(Some(Change::DropAuthoritiesBelow(request.current)));
        }
        if request.current != security.authority() {
            return Ok(None);
        }
        if security.policy.authorities.len() >= AUTHORITIES_MAX {
            return Err(Denial::forbidden(
                "finish the earlier rotations first: 'holdfast security rotate-ca --finish'",
            ));
        }
        Ok(request.next.clone().map(Change::AddAuthority))
    }

    /// The response, once the entry is applied.
    pub(super) fn answer(
        &self,
        facts: Facts<'_>,
        keys: &Keys,
        request: SecurityRequest,
        peer: &Peer,
    ) -> Result<VolmgrResponse, Denial> {
        use SecurityRequest as Request;
        let state = facts.state;
        let security = state.security();
        let issued =
            |certificates| VolmgrResponse::Issued(Issued { certificates, policy: Some(security.policy.clone()) });
        let certificate =
            |id, public_key| Certificate { claims: security.claims(id).cloned(), public_key, ..Certificate::default() };
        Ok(match request {
            Request::Enable(_)
            | Request::Require(_)
            | Request::Rotate(_)
            | Request::ReloadMasterKeys(_)
            | Request::Rewrap(_)
            | Request::CreateToken(_)
            | Request::RevokeCredential(_) => VolmgrResponse::Security(self.overview(facts, keys)),
            Request::Enroll(it) => issued(
                it.nodes.into_iter().map(|it| certificate(credential_id(&it.public_key), it.public_key)).collect(),
            ),
            Request::CreateCredential(it) => issued(vec![certificate(credential_id(&it.public_key), it.public_key)]),
            Request::LogIn(it) => issued(vec![certificate(credential_id(&it.public_key), it.public_key)]),
            Request::DescribeLogin(it) => {
                let issuer = security.login_definitions(&it.role)?.1.issuer.clone().unwrap_or_default();
                VolmgrResponse::Login(issuers::for_login(issuer))
            }
            Request::RelayLogin(_) => VolmgrResponse::Relayed(RelayLoginResponse::default()),
            Request::RenewCredential(it) => {
                issued(vec![certificate(subject(state, &it.name, peer)?.id, it.public_key)])
            }
            Request::Delegate(it) => {
                let (volume, info) = state.volume_named(&it.volume).ok_or(Refusal::NoSuchVolume(it.volume))?;
                let service = subject(state, "", peer)?;
                let grant = Grant::Client(ClientGrant {
                    is_delegated: true,
                    shares_cache: service.shares_cache(),
                    volume: volume.0,
                    volume_name: info.name.clone(),
                    ..ClientGrant::default()
                });
                // The same CA signs it, so that it ends with the service's own certificate.
                let claims = Claims { grant: Some(grant), ..service.clone() };
                issued(vec![Certificate { claims: Some(claims), public_key: it.public_key, ..Certificate::default() }])
            }
            Request::ListCredentials(_) => {
                VolmgrResponse::Credentials(CredentialList { credentials: security.records().cloned().collect() })
            }
            Request::CreateKey(_) | Request::RevokeKey(_) | Request::Define(_) | Request::Undefine(_) => {
                VolmgrResponse::Keys(Default::default())
            }
            Request::ListKeys(it) => VolmgrResponse::Keys(keys::list(state, &facts.reports.leaders, peer, it)),
            Request::GetVolumeKey(it) => {
                VolmgrResponse::VolumeKey(keys.volume_key(facts.me, state, VolumeId(it.volume))?)
            }
            Request::GetStore(it) => VolmgrResponse::Store(keys.opened_store(facts, &it.name)?),
            Request::ListAudit(_) => VolmgrResponse::Audit(AuditList { records: security.audit.records() }),
            Request::Report(it) => {
                let claims = subject(state, "", peer)?;
                // A certificate that was issued locally is recorded by its renewal.
                let is_current = claims.authority == security.authority() && security.claims(claims.id).is_some();
                let renew = !is_current || facts.now.wall_s() >= claims.issued_s.midpoint(claims.expires_s);
                // After a restore, the node may know of revocations that its first heartbeat has yet to bring.
                let was_heard = claims.node().is_some_and(|grant| facts.was_heard(NodeId(grant.node)));
                let is_merged = state.history().record.restored_ns == 0 || was_heard;
                let policy =
                    (is_merged && it.policy_version < security.policy.version).then(|| security.policy.clone());
                // They have no version that would reveal a state that was copied back.
                let withdrawals = it.withdrawals_digest.filter(|_| was_heard).and_then(|it| self.withdrawn.unless(it));
                VolmgrResponse::Report(ReportResponse { policy, renew, withdrawals })
            }
        })
    }
}

fn entry_for_report(facts: Facts<'_>, request: &ReportRequest, peer: &Peer) -> Option<Change> {
    let node = peer.claims()?.node()?.node;
    let stamped = |record: &AuditRecord| {
        let [actor, address, action] = [&record.actor, &record.address, &record.action].map(|text| sanitized(text));
        AuditRecord { actor, address, action, node, ..*record }
    };
    if !request.records.is_empty() {
        return Some(Change::Record(AuditList { records: request.records.iter().map(stamped).collect() }));
    }
    let are_all_enrolled = facts.state.security().mode() == Mode::Enrolling && overview::unconfirmed(facts).is_empty();
    are_all_enrolled.then_some(Change::Advance(Mode::Mixed.into()))
}
