//! Gives the nodes of this host their certificates: by a join token, or by the CA key in a volume manager's directory.
//!
//! Whoever can read that key can sign anything. So a command on such a host signs itself a short-lived admin certificate, and then uses the
//! same requests as everyone else. Each step may be repeated after a failure.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use backon::Retryable;
use holdfast_admin::security::enroll;
use holdfast_admin::{Admin, Error, former_admins};
use holdfast_common::Backoff;
use holdfast_control::Volmgrs;
use holdfast_node::security::{self, CREDENTIAL_FILE};
use holdfast_node::superblock::SuperblockError;
use holdfast_process::identity::{self, ADMIN_FILE};
use holdfast_proto::control::Role;
use holdfast_proto::control::volmgrs_client::VolmgrsClient;
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::{
    AdminGrant, CredentialRecord, EnableRequest, FetchKeysRequest, Mode, NodeGrant, Policy,
};
use holdfast_security::authority::{CERTIFICATE_LIFETIME_S, Signer};
use holdfast_security::{Announcement, Credential, Keyring, Token, admin_name_of};
use holdfast_volmgr::KeyStore;

/// A token is never an argument, because every user can read those.
pub const TOKEN_VARIABLE: &str = "HOLDFAST_JOIN_TOKEN";
const TOKEN_LIFETIME: Duration = Duration::from_secs(3600);
pub(crate) const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(CERTIFICATE_LIFETIME_S.unsigned_abs());
/// The name of the certificate that a holder of the CA key signs for itself.
pub const LOCAL_ADMIN: &str = "(CA key)";
const LOCAL_ADMIN_LIFETIME_S: i64 = 600;
pub(crate) const ADMIN: &str = "admin";
/// Exists in the first volume manager's directory until a new secure cluster is set up.
pub(crate) const UNFINISHED_FILE: &str = "security-unfinished";
/// The volume manager that creates a cluster.
const FOUNDER: NodeGrant = NodeGrant { role: Role::Volmgr as i32, node: 1 };
/// Longest wait for a running volume manager to take up its certificate.
const PICKUP_WAIT: Duration = Duration::from_secs(10);
/// Longest wait for one volume manager to send the CA keys.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The role and id of the node in a directory.
pub fn node_in(dir: &Path) -> Result<NodeGrant> {
    let found = [
        (Role::Volmgr, holdfast_volmgr::node_in(dir)),
        (Role::Metanode, holdfast_metanode::node_in(dir)),
        (Role::Datanode, holdfast_datanode::node_in(dir)),
    ];
    for (role, node) in found {
        match node {
            Err(SuperblockError::OtherKind { .. } | SuperblockError::NotFormatted { .. }) => {}
            node => return Ok(NodeGrant { role: role.into(), node: node?.0 }),
        }
    }
    bail!("{} is not the formatted directory of a node", dir.display())
}

/// A token for this many hosts with any roles.
pub async fn invite(admin: &Admin, hosts_count: usize) -> Result<Token> {
    let roles = [Role::Volmgr, Role::Metanode, Role::Datanode];
    Ok(admin.create_token(&roles, hosts_count.try_into()?, TOKEN_LIFETIME, CERTIFICATE_LIFETIME).await?)
}

/// Enrolls the nodes in those of `dirs` that have no certificate, and returns the names of their credentials.
pub async fn join(dirs: &[PathBuf], volmgrs: &str, token: Option<Token>) -> Result<Vec<String>> {
    let (local, mut names) = (LocalAuthority::among(dirs), Vec::new());
    if let Some(local) = local.as_ref().filter(|local| !security::is_enrolled(&local.dir)) {
        let credential = local.issue_own(node_in(&local.dir)?)?;
        security::store_credential(&local.dir, CREDENTIAL_FILE, &credential)?;
        names.push(credential.claims().name.clone());
    }
    let pending: Vec<_> = dirs.iter().filter(|dir| !security::is_enrolled(dir)).collect();
    let token = match (token, local) {
        _ if pending.is_empty() => return Ok(names),
        (Some(token), _) => token,
        (None, Some(local)) => invite(&local.admin(volmgrs).await?, 1).await?,
        (None, None) => bail!(missing_token()),
    };
    names.extend(enroll_all(&pending, volmgrs, &token).await?);
    Ok(names)
}

/// Replaces the revoked certificates in `dirs`: for `up` and pods, which have an admin credential and were told to run these nodes.
pub(crate) async fn readmit(dirs: &[PathBuf], volmgrs: &str, admin: &Admin) -> Result<()> {
    let records = admin.credentials().await?;
    let is_revoked = |id| records.iter().any(|it| it.revoked && it.claims.as_ref().is_some_and(|it| it.id == id));
    let credential = |dir: &Path| Credential::read(&dir.join(CREDENTIAL_FILE));
    let revoked = Vec::from_iter(dirs.iter().filter(|dir| credential(dir).is_ok_and(|it| is_revoked(it.claims().id))));
    if !revoked.is_empty() {
        let names = enroll_all(&revoked, volmgrs, &invite(admin, 1).await?).await?;
        tracing::warn!("replaced the revoked credentials {}", names.join(", "));
    }
    Ok(())
}

pub(crate) fn is_issued(records: &[CredentialRecord], name: &str) -> bool {
    records.iter().any(|it| !it.revoked && it.claims.as_ref().is_some_and(|it| it.name == name))
}

pub(crate) async fn revoke_if_issued(admin: &Admin, name: &str) -> Result<()> {
    match admin.revoke_credential(name).await {
        Ok(_) | Err(Error::Volmgr(tonic::Code::NotFound, _)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Creates an admin credential in a volume manager's directory, and revokes an earlier one of that name.
async fn replace_admin(admin: &Admin, name: &str, dir: &Path) -> Result<()> {
    revoke_if_issued(admin, name).await?;
    let credential = admin.create_credential(name, Grant::Admin(AdminGrant {}), CERTIFICATE_LIFETIME).await?;
    Ok(security::store_credential(dir, ADMIN_FILE, &credential)?)
}

/// Gives the volume manager in `dir` a new admin credential, if it has none or a removal has revoked that. Returns whether it did.
pub(crate) async fn ensure_admin(admin: &Admin, name: &str, dir: &Path) -> Result<bool> {
    let file = dir.join(ADMIN_FILE);
    let is_lost = match Credential::read(&file) {
        Ok(own) => former_admins::has_lost(&admin.credentials().await?, node_in(dir)?.node, own.claims().id),
        Err(_) => !file.exists(),
    };
    if is_lost {
        replace_admin(admin, name, dir).await?;
    }
    Ok(is_lost)
}

async fn enroll_all(dirs: &[&PathBuf], volmgrs: &str, token: &Token) -> Result<Vec<String>> {
    let nodes = dirs.iter().map(|dir| node_in(dir)).collect::<Result<Vec<_>>>()?;
    let ((credentials, policy), mut names) = (enroll(volmgrs, token, &nodes).await?, Vec::new());
    for (dir, credential) in dirs.iter().zip(credentials) {
        security::enroll(dir, &credential, &policy)?;
        names.push(credential.claims().name.clone());
    }
    Ok(names)
}

/// Lets root and this user find the admin credential in `dir` when they connect to the volume manager at `address`.
pub(crate) fn announce(address: SocketAddr, dir: &Path) -> Option<Announcement> {
    let warn = |error: &std::io::Error| {
        tracing::warn!(%error, "cannot announce the admin credential; name it with ${}", identity::VARIABLE);
    };
    (address.port() != 0).then(|| Announcement::start(address, &dir.join(ADMIN_FILE)))?.inspect_err(warn).ok()
}

pub(crate) fn missing_token() -> String {
    format!(
        "joining a secure cluster needs a token: set ${TOKEN_VARIABLE}, or use --token-file; 'holdfast security token' creates one"
    )
}

/// The CA key of a volume manager on this host.
pub struct LocalAuthority {
    dir: PathBuf,
    signer: Signer,
    policy: Policy,
}

impl LocalAuthority {
    /// From the first directory that has the key of a current CA.
    pub fn among(dirs: &[PathBuf]) -> Option<Self> {
        dirs.iter().find_map(|dir| {
            let policy = security::policy_in(dir)?;
            Some(Self { dir: dir.clone(), signer: KeyStore::new(dir).signer(&policy.authorities)?, policy })
        })
    }

    /// For the volume manager in `dir`. A spare one has no key yet, but its certificate entitles it to that of a member.
    pub async fn obtain(dir: &Path, volmgrs: &str) -> Result<Self> {
        if let Some(own) = Self::among(&[dir.to_owned()]) {
            return Ok(own);
        }
        let policy = security::policy_in(dir).with_context(|| format!("{} has no security policy", dir.display()))?;
        let keyring = Keyring::from(Credential::read(&dir.join(CREDENTIAL_FILE))?);
        for address in volmgrs.parse::<Volmgrs>()?.all() {
            let peer = address.parse::<Volmgrs>()?.with_keyring(&keyring);
            let Ok(channel) = peer.connect(FETCH_TIMEOUT).await else { continue };
            let Ok(response) = VolmgrsClient::new(channel).fetch_keys(FetchKeysRequest {}).await else { continue };
            let mut keys = response.into_inner().keys.into_iter();
            if let Some(key) =
                keys.rfind(|key| key.authority.as_ref().is_some_and(|it| policy.authorities.contains(it)))
            {
                return Ok(Self { dir: dir.to_owned(), signer: Signer::load(&key)?, policy });
            }
        }
        bail!("no volume manager with the CA key answers at {volmgrs}")
    }

    /// Gives this volume manager's host an admin credential of its own, `admin-NODE`, unless it has one.
    pub async fn ensure_admin(&self, admin: &Admin) -> Result<()> {
        ensure_admin(admin, &admin_name_of(node_in(&self.dir)?.node), &self.dir).await.map(drop)
    }

    /// The same, but it leaves a valid credential of that name alone, whose file may have been moved.
    pub(crate) async fn provide_admin(&self, volmgrs: &str) -> Result<()> {
        let (admin, name) = (self.admin(volmgrs).await?, admin_name_of(node_in(&self.dir)?.node));
        if !is_issued(&admin.credentials().await?, &name) && ensure_admin(&admin, &name, &self.dir).await? {
            tracing::warn!("created the credential '{name}' in {}, for background jobs", self.dir.display());
        }
        Ok(())
    }

    /// Creates the first CA, unless an earlier attempt has. The policy has version 0 until the cluster knows it.
    fn create(dir: &Path, mode: Mode) -> Result<Self> {
        let keys = KeyStore::new(dir);
        let signer = keys.all()?.first().map_or_else(|| Signer::generate(1, None), Signer::load)?;
        keys.update(vec![signer.to_stored()], 0)?;
        let policy = Policy { mode: mode.into(), authorities: vec![signer.authority().clone()], ..Policy::default() };
        Ok(Self { dir: dir.to_owned(), signer, policy })
    }

    fn issue_own(&self, node: NodeGrant) -> Result<Credential> {
        Ok(self.signer.issue(&node.name(), Grant::Node(node), CERTIFICATE_LIFETIME_S, &self.policy.authorities)?)
    }

    fn enabling(&self, founder: &Credential, is_new: bool) -> EnableRequest {
        let authority = self.signer.authority().clone();
        EnableRequest { authority: Some(authority), founder: Some((**founder.claims()).clone()), is_new }
    }

    /// Prepares the directory of a new cluster's first volume manager before it is formatted, so that it never serves without TLS.
    pub(crate) fn prepare_new(dir: &Path) -> Result<()> {
        holdfast_storage::create_directories(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        holdfast_storage::replace_file(&dir.join(UNFINISHED_FILE), &[])?;
        security::give_to_owner(dir, UNFINISHED_FILE)?;
        let created = Self::create(dir, Mode::Required)?;
        Ok(security::enroll(dir, &created.issue_own(FOUNDER)?, &created.policy)?)
    }

    /// Whether [`Self::establish`] and [`Self::finish`] are still to be called.
    pub(crate) fn is_new(&self) -> bool {
        self.dir.join(UNFINISHED_FILE).exists()
    }

    pub(crate) fn finish(&self) -> Result<()> {
        let marker = self.dir.join(UNFINISHED_FILE);
        std::fs::remove_file(&marker)?;
        Ok(holdfast_storage::sync_parent(&marker)?)
    }

    /// Registers the CA of a new cluster, whose volume manager now runs. Returns the path of the admin credential.
    pub(crate) async fn establish(&self, admin: &Admin) -> Result<PathBuf> {
        admin.enable_security(self.enabling(&Credential::read(&self.dir.join(CREDENTIAL_FILE))?, true)).await?;
        self.reset_admin(admin).await
    }

    /// Enables security in a running cluster. The volume manager gets its certificate last, so that a refusal changes nothing for it.
    pub async fn enable(dir: &Path, open: &Admin) -> Result<Self> {
        let created = Self::create(dir, Mode::Enrolling)?;
        let founder = created.issue_own(node_in(dir)?)?;
        open.enable_security(created.enabling(&founder, false)).await?;
        security::enroll(dir, &founder, &created.policy)?;
        Ok(created)
    }

    pub(crate) fn keyring(&self) -> Result<Keyring> {
        Ok(self
            .signer
            .issue(LOCAL_ADMIN, Grant::Admin(AdminGrant {}), LOCAL_ADMIN_LIFETIME_S, &self.policy.authorities)?
            .into())
    }

    /// Connects with a certificate that it signs for itself.
    pub async fn admin(&self, volmgrs: &str) -> Result<Admin> {
        let keyring = self.keyring()?;
        let connect = || Admin::connect(volmgrs, &keyring);
        Ok(connect.retry(Backoff::PROMPT.within(PICKUP_WAIT)).when(|it| matches!(it, Error::Denied(_))).await?)
    }

    /// The path of the first admin credential.
    pub fn admin_file(&self) -> PathBuf {
        self.dir.join(ADMIN_FILE)
    }

    /// Creates the credential `admin`, and revokes an earlier one.
    pub async fn reset_admin(&self, admin: &Admin) -> Result<PathBuf> {
        replace_admin(admin, ADMIN, &self.dir).await?;
        Ok(self.admin_file())
    }
}
