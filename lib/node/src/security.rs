//! A node's credential and policy: their files, and the task that keeps them current.
//!
//! Both are stored in the node's directory, so that a node enforces them while no volume manager runs.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use holdfast_control::{Outcome, Periodic};
use holdfast_proto::duties::Duty;
use holdfast_proto::security::security_client::SecurityClient;
use holdfast_proto::security::{
    Mode, Policy, RenewCredentialRequest, ReportRequest, RevokeCredentialRequest, Withdrawals,
};
use holdfast_security::{Credential, CredentialError, Keyring, PrivateKey};
use tokio::task::{JoinSet, spawn_blocking};

use crate::superblock::{self, Kind, SuperblockError};
use crate::volmgr::VolumeManager;

/// The node's credential, in its directory.
pub const CREDENTIAL_FILE: &str = "node.pem";
/// An empty file in a volume manager's directory: its cluster is open on purpose.
const OPEN_FILE: &str = "open";
const POLICY: Kind = Kind::file("security", *b"HFPOLICY", 16 << 20, "a node directory");
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while a cluster may be in the midst of being secured: each step waits for a report of every node.
const BRISK_INTERVAL: Duration = Duration::from_millis(100);
/// How long that interval applies after a node's start, or a change of its credential or policy.
const BRISK_PERIOD: Duration = Duration::from_secs(5);
const RENEWAL: Duty =
    Duty::new("certificate_renewal", "updating the certificate and security policy").tolerating_ms(10_000);
const RENEWAL_REMEDY: &str = "check the node's directory, and see 'holdfast security status'";

/// A node's credential or policy cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    /// The credential is missing or invalid.
    #[error("{0}; to enroll this node again, see 'holdfast security join --help'")]
    Credential(#[from] CredentialError),
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] SuperblockError),
}

/// Whether the node in this directory belongs to a secure cluster.
#[must_use]
pub fn is_enrolled(directory: &Path) -> bool {
    directory.join(CREDENTIAL_FILE).exists()
}

/// Whether [`declare_open`] was called for this directory.
#[must_use]
pub fn is_declared_open(directory: &Path) -> bool {
    directory.join(OPEN_FILE).exists()
}

/// Records that the cluster of the volume manager in this directory is open on purpose. It takes effect at its next start.
pub fn declare_open(directory: &Path) -> Result<(), SuperblockError> {
    let path = directory.join(OPEN_FILE);
    if is_declared_open(directory) {
        return Ok(());
    }
    holdfast_storage::replace_file(&path, &[]).map_err(|source| SuperblockError::Io { path, source })
}

/// The stored policy, if it can be read. Blocks.
#[must_use]
pub fn policy_in(directory: &Path) -> Option<Policy> {
    superblock::read(directory, POLICY).ok()
}

/// Stores a node's credential and policy, which a running node then takes up. The credential comes last, because it marks the node as enrolled.
pub fn enroll(directory: &Path, credential: &Credential, policy: &Policy) -> Result<(), SuperblockError> {
    superblock::write(directory, POLICY, policy)?;
    give_to_owner(directory, POLICY.file)?;
    store_credential(directory, CREDENTIAL_FILE, credential)
}

/// Writes a credential into a node's directory, with mode 0600.
pub fn store_credential(directory: &Path, name: &str, credential: &Credential) -> Result<(), SuperblockError> {
    let path = directory.join(name);
    holdfast_storage::replace_file(&path, credential.secret_pem())
        .map_err(|source| SuperblockError::Io { path, source })?;
    give_to_owner(directory, name)
}

/// Gives a file that root has written to the user who runs the node.
pub fn give_to_owner(directory: &Path, name: &str) -> Result<(), SuperblockError> {
    let path = directory.join(name);
    let give = || {
        let owner = directory.join(superblock::FILE_NAME).metadata().or_else(|_| directory.metadata())?;
        match path.symlink_metadata()?.uid() {
            0 if owner.uid() != 0 => std::os::unix::fs::lchown(&path, Some(owner.uid()), Some(owner.gid())),
            _ => Ok(()),
        }
    };
    give().map_err(|source| SuperblockError::Io { path, source })
}

/// Revokes the credential of a removed volume manager, which says thereby that it has erased the CA keys.
pub async fn confirm_erasure(volmgr: &VolumeManager, name: &str) -> Result<(), tonic::Status> {
    let request = RevokeCredentialRequest { name: name.to_owned(), is_erased: true, all_tokens: false };
    volmgr.ask(async |channel| SecurityClient::new(channel).revoke_credential(request).await).await.map(drop)
}

/// The security state of a node.
#[derive(Debug)]
pub struct NodeSecurity {
    directory: PathBuf,
    keyring: Keyring,
    credential: Option<Credential>,
    policy: Option<Policy>,
    /// The version of the policy that is durable.
    stored_version: u64,
}

/// Keeps a node's keyring current until it is dropped.
#[derive(Debug)]
pub struct Upkeep(#[expect(dead_code, reason = "dropping it ends the task")] JoinSet<()>);

type Failure = Box<dyn std::error::Error + Send + Sync>;

impl NodeSecurity {
    /// Reads the files. A node that has lost its policy requires TLS; one that has lost its credential does not start. Blocks.
    pub fn load(directory: &Path) -> Result<Self, SecurityError> {
        let mut loaded = Self {
            directory: directory.to_owned(),
            keyring: Keyring::default(),
            credential: None,
            policy: None,
            stored_version: 0,
        };
        if is_enrolled(directory) || directory.join(POLICY.file).exists() {
            loaded.take_up(Credential::read(&directory.join(CREDENTIAL_FILE))?);
        }
        Ok(loaded)
    }

    /// For the node's listeners and connections.
    #[must_use]
    pub fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Follows the node's files, reports to the volume managers, and renews the certificate.
    #[must_use]
    pub fn maintain(mut self, volmgr: &VolumeManager) -> Upkeep {
        let volmgr = volmgr.clone();
        let task = async move {
            let mut periodic = Periodic::new(volmgr.duties(), REPORT_INTERVAL);
            let mut changed_at = Instant::now();
            while periodic.next_round().await {
                let epoch = self.keyring.epoch();
                periodic.run(RENEWAL, RENEWAL_REMEDY, Box::pin(self.round(&volmgr))).await;
                let has_changed = self.keyring.epoch() != epoch;
                changed_at = if has_changed { Instant::now() } else { changed_at };
                let is_securing = self.keyring.mode() != Mode::Required && changed_at.elapsed() < BRISK_PERIOD;
                // The next report confirms a change.
                periodic.set_pause((has_changed || is_securing).then_some(BRISK_INTERVAL));
            }
        };
        Upkeep(JoinSet::from_iter([task]))
    }

    /// Only follows the files that the node itself maintains, for another listener beside it.
    #[must_use]
    pub fn mirror(mut self) -> Upkeep {
        let task = async move {
            loop {
                tokio::time::sleep(REPORT_INTERVAL).await;
                let directory = self.directory.clone();
                if let Ok(Ok(Self { credential: Some(credential), policy, .. })) =
                    spawn_blocking(move || Self::load(&directory)).await
                {
                    self.apply(credential, policy);
                }
            }
        };
        Upkeep(JoinSet::from_iter([task]))
    }

    /// Uses this credential, and the stored policy if that is newer.
    fn take_up(&mut self, credential: Credential) {
        let stored = policy_in(&self.directory);
        self.stored_version = stored.as_ref().map_or(0, |policy| policy.version);
        self.apply(credential, stored);
    }

    fn apply(&mut self, credential: Credential, policy: Option<Policy>) {
        let newer = policy.filter(|policy| self.policy.as_ref().is_none_or(|known| policy.version > known.version));
        if newer.is_some() || self.credential.as_ref() != Some(&credential) {
            // They change apart from the version.
            let withdrawals = self.policy.as_ref().and_then(|known| known.withdrawals.clone());
            let newer = newer.map(|it| Policy { withdrawals: withdrawals.or(it.withdrawals), ..it });
            self.policy = newer.or(self.policy.take());
            self.keyring.set(credential.clone(), self.policy.as_ref());
            self.credential = Some(credential);
        }
    }

    async fn round(&mut self, volmgr: &VolumeManager) -> Result<Outcome, Failure> {
        let path = self.directory.join(CREDENTIAL_FILE);
        let read = spawn_blocking(move || path.exists().then(|| Credential::read(&path))).await?.transpose();
        if let Ok(Some(credential)) = &read
            && self.credential.as_ref() != Some(credential)
        {
            self.take_up(credential.clone());
        }
        let Some(credential) = self.credential.clone() else { return Ok(read.map(|_| Outcome::Idle)?) };
        let records = self.keyring.unreported();
        let withdrawals = self.policy.as_ref().and_then(|policy| policy.withdrawals.as_ref());
        let (count, withdrawals_digest) = (records.len(), Some(withdrawals.map_or(0, |it| it.digest)));
        let request = ReportRequest { policy_version: self.stored_version, records, withdrawals_digest };
        // Heartbeats report an unreachable volume manager.
        let Ok(response) = volmgr.ask(async |channel| SecurityClient::new(channel).report(request).await).await else {
            return Ok(Outcome::Idle);
        };
        self.keyring.confirm_reported(count);
        if response.policy.is_some() || response.withdrawals.is_some() {
            self.enforce(credential, response.policy, response.withdrawals).await?;
        }
        // A renewal also replaces a file that is damaged or gone.
        if response.renew || !matches!(read, Ok(Some(_))) { self.renew(volmgr).await } else { Ok(Outcome::Idle) }
    }

    /// Applies changes before it stores them: a full disk must not delay a revocation.
    async fn enforce(
        &mut self,
        credential: Credential,
        policy: Option<Policy>,
        withdrawals: Option<Withdrawals>,
    ) -> Result<(), Failure> {
        self.apply(credential.clone(), policy);
        let Some(policy) = &mut self.policy else { return Ok(()) };
        if let Some(news) = withdrawals {
            policy.withdrawals.get_or_insert_default().update(news);
            self.keyring.set(credential, Some(policy));
            // If the write fails, the next report asks for the policy again.
            self.stored_version = 0;
        }
        let (directory, version, policy) = (self.directory.clone(), policy.version, policy.clone());
        spawn_blocking(move || superblock::write(&directory, POLICY, &policy)).await??;
        self.stored_version = version;
        Ok(())
    }

    async fn renew(&mut self, volmgr: &VolumeManager) -> Result<Outcome, Failure> {
        let key = PrivateKey::generate()?;
        let request = RenewCredentialRequest { public_key: key.public(), ..RenewCredentialRequest::default() };
        let issued = volmgr.ask(async |channel| SecurityClient::new(channel).renew_credential(request).await).await;
        let credential = key.credential_in(&issued.map_err(|status| status.message().to_owned())?)?;
        let (directory, stored) = (self.directory.clone(), credential.clone());
        spawn_blocking(move || store_credential(&directory, CREDENTIAL_FILE, &stored)).await??;
        self.apply(credential, None);
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::security::claims::Grant;
    use holdfast_proto::security::{AdminGrant, Withdrawal};
    use holdfast_security::authority::Signer;

    fn withdrawn(volume: u64, is_partial: bool) -> Option<Withdrawals> {
        let all = vec![Withdrawal { credentials: vec![7], volumes: vec![volume] }];
        Some(Withdrawals { digest: volume, all, is_partial })
    }

    #[tokio::test]
    async fn withdrawals_outlast_restarts_new_policies_and_partial_lists() {
        let (directory, signer) = (tempfile::tempdir().unwrap(), Signer::generate(1, None).unwrap());
        let authorities = vec![signer.authority().clone()];
        let credential = signer.issue("node", Grant::Admin(AdminGrant {}), 3600, &authorities).unwrap();
        let policy = |version| Policy { version, authorities: authorities.clone(), ..Policy::default() };
        enroll(directory.path(), &credential, &policy(1)).unwrap();
        let load = || NodeSecurity::load(directory.path()).unwrap();
        for (policy, withdrawals, expected) in [
            (None, withdrawn(2, false), [true, false]),
            (Some(policy(2)), None, [true, false]),
            (None, withdrawn(3, true), [true, true]),
            (Some(policy(3)), withdrawn(3, false), [false, true]),
        ] {
            let mut running = load();
            running.enforce(credential.clone(), policy, withdrawals).await.unwrap();
            for node in [running, load()] {
                assert_eq!([2, 3].map(|volume| node.keyring.is_revoked(7, volume)), expected);
                assert!(!node.keyring.is_revoked(8, 2));
            }
        }
    }
}
