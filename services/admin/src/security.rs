//! Credentials, join tokens and the security policy. Private keys and token secrets are generated here, not on a server.

use std::time::Duration;

use holdfast_proto::control::{Role, Volume};
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::{
    self as rpc, AuditRecord, Claims, ClientGrant, CredentialRecord, Limits, NodeGrant, Overview, Policy,
};
use holdfast_security::{Credential, CredentialError, Keyring, PrivateKey, Token};

use crate::client::{Admin, body};
use crate::error::{Error, Result};
use crate::table::Table;

/// Nodes report every second. Taking up a change and confirming it needs a few reports.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(8);

/// Exchanges a join token for a credential for each node of a host. A node with id 0 is given a new one.
pub async fn enroll(addresses: &str, token: &Token, nodes: &[NodeGrant]) -> Result<(Vec<Credential>, Policy)> {
    let keys = nodes.iter().map(|_| PrivateKey::generate()).collect::<Result<Vec<_>, _>>()?;
    let applicant = |(node, key): (&NodeGrant, &PrivateKey)| rpc::Applicant {
        role: node.role,
        node: node.node,
        public_key: key.public(),
    };
    let request =
        rpc::EnrollRequest { secret: token.secret(), nodes: nodes.iter().zip(&keys).map(applicant).collect() };
    let issued =
        Admin::connect(addresses, &Keyring::joining(token)).await?.security.enroll(request).await?.into_inner();
    let credentials = keys.iter().map(|key| key.credential_in(&issued)).collect::<Result<_, _>>()?;
    Ok((credentials, issued.policy.ok_or(Error::BadResponse("policy"))?))
}

impl Admin {
    /// The issuer at which people log in for a role. It needs no credential.
    pub async fn describe_login(&self, role: &str) -> Result<rpc::OidcIssuer> {
        body(self.security.clone().describe_login(rpc::DescribeLoginRequest { role: role.to_owned() }).await)
    }

    /// Has a form of the device flow sent to a role's issuer, with the secret of its client. It needs no credential.
    pub async fn relay_login(&self, role: String, form: Vec<u8>) -> Result<rpc::RelayLoginResponse> {
        body(self.security.clone().relay_login(rpc::RelayLoginRequest { role, form: form.into() }).await)
    }

    /// Exchanges an issuer's token for a credential of a role. The key of an earlier login renews that.
    /// `access_token` is the one that came with an ID token, or empty.
    pub async fn log_in(&self, role: &str, token: &str, access_token: &str, key: &PrivateKey) -> Result<Credential> {
        let [role, token, access_token] = [role, token, access_token].map(str::to_owned);
        let request = rpc::LogInRequest { role, token, access_token, public_key: key.public(), identity: None };
        Ok(key.credential_in(self.security.clone().log_in(request).await?.get_ref())?)
    }

    /// Whether the credential is an administrator's, or none is used.
    pub fn may_administer(&self) -> bool {
        self.keyring.claims().is_none_or(|it| matches!(it.grant, Some(Grant::Admin(_))))
    }

    /// The credential of its connections.
    pub fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// The keyring for a volume's table. Metanodes know volumes only by id, so a service obtains a client certificate.
    pub(crate) async fn keyring_for(&self, volume: &Volume) -> Result<Keyring> {
        if self.may_administer() {
            return Ok(self.keyring.clone());
        }
        let key = PrivateKey::generate()?;
        let request = rpc::DelegateRequest { volume: volume.name.clone(), public_key: key.public() };
        let issued = body(self.security.clone().delegate(request).await)?;
        Ok(key.credential_in(&issued)?.into())
    }

    /// Creates an S3 key with this name and these rights, and a random id and secret.
    pub async fn create_key(&self, rights: rpc::AccessKey) -> Result<rpc::AccessKey> {
        let random: [u8; 29] = holdfast_common::random_bytes().map_err(holdfast_security::CredentialError::from)?;
        let (id, secret) = (format!("HF{}", hex::encode_upper(&random[..9])), hex::encode(&random[9..]));
        let key = rpc::AccessKey { id, secret, ..rights };
        self.security.clone().create_key(key.clone()).await?;
        Ok(key)
    }

    /// Creates an S3 key with a chosen id and secret, unless exactly this key exists. Returns whether it is new.
    pub async fn ensure_key(&self, wanted: &rpc::AccessKey) -> Result<bool> {
        if self.has_key(wanted).await? {
            return Ok(false);
        }
        self.security.clone().create_key(wanted.clone()).await?;
        // Of two concurrent requests with one name and id, both succeed, but only the first takes effect.
        self.has_key(wanted).await
    }

    async fn has_key(&self, wanted: &rpc::AccessKey) -> Result<bool> {
        let keys = self.keys(false).await?.keys;
        let Some(known) = keys.iter().find(|it| it.id == wanted.id || it.name == wanted.name) else { return Ok(false) };
        let conflicts = [
            (known.name != wanted.name, "this ID"),
            (known.id != wanted.id, "another ID"),
            (known.secret != wanted.secret, "another secret"),
            (known.buckets != wanted.buckets || known.read_only != wanted.read_only, "other rights"),
            (known.bypasses_governance != wanted.bypasses_governance, "other rights"),
        ];
        match conflicts.into_iter().find(|(applies, _)| *applies) {
            Some((_, what)) => Err(Error::KeyConflict(known.name.clone(), what)),
            None => Ok(true),
        }
    }

    /// Deletes the S3 key with this id, if there is one.
    pub async fn revoke_key(&self, id: &str) -> Result<()> {
        Ok(self.security.clone().revoke_key(rpc::RevokeKeyRequest { id: id.to_owned() }).await.map(drop)?)
    }

    /// The S3 keys with their secrets, and optionally the volumes that they give access to.
    pub async fn keys(&self, with_buckets: bool) -> Result<rpc::KeyList> {
        let request = rpc::ListKeysRequest { with_buckets, knows_policies: true, definitions_digest: None };
        body(self.security.clone().list_keys(request).await)
    }

    /// The S3 keys, and the policies and roles unless they have this digest. That of none is 0.
    pub async fn keys_and_definitions(&self, known_digest: u64) -> Result<rpc::KeyList> {
        let request =
            rpc::ListKeysRequest { with_buckets: false, knows_policies: true, definitions_digest: Some(known_digest) };
        body(self.security.clone().list_keys(request).await)
    }

    /// An object store with its key. Only for administrators and volume managers.
    pub async fn opened_store(&self, name: &str) -> Result<holdfast_proto::store::Store> {
        body(self.security.clone().get_store(rpc::StoreRequest { name: name.to_owned() }).await)
    }

    /// Creates or replaces a policy, group, role or issuer, or the policies of a key.
    pub async fn define(&self, definition: rpc::Definition) -> Result<()> {
        let random = || holdfast_common::random_bytes::<32>().map_err(CredentialError::from);
        let revision = u64::from_le_bytes(*random()?.first_chunk().expect("it is longer")).max(1);
        let has_secret = definition.trust.is_some() || definition.issuer.is_some();
        let secret = if has_secret { random()?.to_vec() } else { Vec::new() }.into();
        Ok(self.security.clone().define(rpc::Definition { revision, secret, ..definition }).await.map(drop)?)
    }

    /// Deletes the definition with this path, if there is one.
    pub async fn undefine(&self, path: &str) -> Result<()> {
        Ok(self.security.clone().undefine(rpc::UndefineRequest { path: path.to_owned() }).await.map(drop)?)
    }

    /// The security status.
    pub async fn security(&self) -> Result<Overview> {
        Ok(self.cluster().await?.security.unwrap_or_default())
    }

    /// The security status once it satisfies `is_done`, or after a few seconds.
    pub async fn await_security(&self, is_done: impl Fn(&Overview) -> bool) -> Result<Overview> {
        let cluster = self.await_cluster(CONFIRMATION_WAIT, |it| is_done(&it.security.clone().unwrap_or_default()));
        Ok(cluster.await?.security.unwrap_or_default())
    }

    /// Registers the cluster's first CA.
    pub async fn enable_security(&self, request: rpc::EnableRequest) -> Result<Overview> {
        body(self.security.clone().enable(request).await)
    }

    /// Makes all nodes refuse plaintext. Without `force`, this fails while someone still uses it.
    pub async fn require_security(&self, force: bool) -> Result<Overview> {
        body(self.security.clone().require(rpc::RequireRequest { force }).await)
    }

    /// Adds a CA or, with `finish`, removes all but the newest.
    pub async fn rotate_authority(&self, finish: bool, force: bool) -> Result<Overview> {
        let current = self.security().await?.authorities.last().map_or(0, |authority| authority.number);
        body(self.security.clone().rotate(rpc::RotateRequest { current, finish, force, next: None }).await)
    }

    /// Creates a join token with which `hosts_count` hosts may enroll these roles, once each.
    /// It names the oldest CA, which verifies the certificates of the newer ones too.
    pub async fn create_token(
        &self,
        roles: &[Role],
        hosts_count: u32,
        valid: Duration,
        certificate_valid: Duration,
    ) -> Result<Token> {
        let authority = self.security().await?.authorities.into_iter().next().unwrap_or_default();
        let token = Token::generate(&authority).map_err(CredentialError::from)?;
        let request = rpc::CreateTokenRequest {
            hash: Token::hash(&token.secret()),
            roles: roles.iter().map(|role| i32::from(*role)).collect(),
            hosts_count,
            valid_s: valid.as_secs(),
            certificate_valid_s: certificate_valid.as_secs(),
        };
        self.security.clone().create_token(request).await?;
        Ok(token)
    }

    /// The grant for reading and writing a directory of a volume; an empty path or `/` is the whole volume.
    pub async fn client_grant(&self, volume: &str, path: &str) -> Result<ClientGrant> {
        let volume = self.volume(volume).await?;
        let names: Vec<&str> = path.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
        let mut grant =
            ClientGrant { volume: volume.volume, volume_name: volume.name.clone(), ..ClientGrant::default() };
        if !names.is_empty() {
            let found = Table::of(self, &volume)?.directory(&names).await?;
            grant.limits =
                Some(Limits { directory: found.inode, directory_btime_ns: found.btime_ns, root_squash: false });
            grant.path = format!("/{}", names.join("/"));
        }
        Ok(grant)
    }

    /// Creates a credential.
    pub async fn create_credential(&self, name: &str, grant: Grant, valid: Duration) -> Result<Credential> {
        let (key, claims) =
            (PrivateKey::generate()?, Claims { name: name.to_owned(), grant: Some(grant), ..Claims::default() });
        let request =
            rpc::CreateCredentialRequest { claims: Some(claims), valid_s: valid.as_secs(), public_key: key.public() };
        Ok(key.credential_in(self.security.clone().create_credential(request).await?.get_ref())?)
    }

    /// Issues another certificate for a credential, by default with the same lifetime. Earlier ones stay valid.
    pub async fn renew_credential(&self, name: &str, valid: Option<Duration>) -> Result<Credential> {
        let (key, valid_s) = (PrivateKey::generate()?, valid.unwrap_or_default().as_secs());
        let request = rpc::RenewCredentialRequest { name: name.to_owned(), valid_s, public_key: key.public() };
        Ok(key.credential_in(self.security.clone().renew_credential(request).await?.get_ref())?)
    }

    /// Revokes all certificates of a credential.
    pub async fn revoke_credential(&self, name: &str) -> Result<Overview> {
        self.revoke(rpc::RevokeCredentialRequest { name: name.to_owned(), ..Default::default() }).await
    }

    /// Revokes a credential or the join tokens.
    pub async fn revoke(&self, request: rpc::RevokeCredentialRequest) -> Result<Overview> {
        body(self.security.clone().revoke_credential(request).await)
    }

    /// All credentials, including those of nodes and revoked ones.
    pub async fn credentials(&self) -> Result<Vec<CredentialRecord>> {
        Ok(self.security.clone().list_credentials(rpc::ListCredentialsRequest {}).await?.into_inner().credentials)
    }

    /// The audit log, oldest first.
    pub async fn audit(&self) -> Result<Vec<AuditRecord>> {
        let mut records = self.security.clone().list_audit(rpc::ListAuditRequest {}).await?.into_inner().records;
        records.sort_by_key(|record| record.time_ns);
        Ok(records)
    }
}
