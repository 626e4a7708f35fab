//! A pod's access to its directories, its cluster and the record.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use backon::Retryable;
use holdfast_admin::Admin;
use holdfast_common::Backoff;
use holdfast_control::{EVENT_TARGET, Volmgrs};
use holdfast_kube::{Client, Secret};
use holdfast_node::security::store_credential;
use holdfast_security::{Credential, Keyring};
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use super::args::PodArgs;
use super::disks::Disks;
use super::record::Record;
use crate::config::{Config, volmgrs_of_environment};
use crate::enrollment::LocalAuthority;
use crate::roles::RoleConfig;

/// The key of a credential in a Secret.
pub(super) const CREDENTIAL_KEY: &str = "credential";
const RECORD_KEY: &str = "record";
/// A copy of the record's credential, for commands in the pod and for outages of the Kubernetes API.
const CREDENTIAL_FILE: &str = "pod.pem";
/// Each conflict means that another pod has written.
const CONFLICTS_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Preparing,
    Serving,
    Ready,
}

pub(super) struct Site {
    pub(super) args: PodArgs,
    pub(super) api: Client,
    pub(super) roles: Vec<RoleConfig>,
    /// The number of pods with a volume manager and a metanode.
    pub(super) quorum_count: usize,
    pub(super) is_in_quorum: bool,
    pub(super) phase: Mutex<Phase>,
    pub(super) volmgrs: String,
}

impl Site {
    pub(super) fn new(args: PodArgs) -> Result<Self> {
        let volmgrs = args.volmgr.clone().or_else(volmgrs_of_environment).context("--volmgr is required")?;
        let quorum_count = volmgrs.parse::<Volmgrs>()?.all().len();
        ensure!([1, 3, 5].contains(&quorum_count), "--volmgr must name 1, 3 or 5 pods, not {quorum_count}");
        // A shorter list must not take voters away.
        let is_in_quorum = args.pod.ordinal < quorum_count || args.volmgr_dir().exists();
        let roles = args.config(&volmgrs, is_in_quorum)?.roles(None, None, false)?;
        let (api, phase) = (Client::in_cluster()?, Mutex::new(Phase::Preparing));
        Ok(Self { args, api, roles, quorum_count, is_in_quorum, phase, volmgrs })
    }

    pub(super) fn config(&self) -> Result<Config> {
        self.args.config(&self.volmgrs, self.is_in_quorum)
    }

    /// Stands for the configuration file in messages.
    pub(super) fn origin(&self) -> &Path {
        Path::new(&self.args.pod.set)
    }

    pub(super) fn pod_name(&self, ordinal: usize) -> String {
        format!("{}-{ordinal}", self.args.pod.set)
    }

    /// It exists once this pod has seen its cluster in the record.
    pub(super) fn credential_file(&self) -> PathBuf {
        self.args.dir.join(CREDENTIAL_FILE)
    }

    pub(super) async fn disks(&self) -> Result<Disks> {
        let roles = self.roles.clone();
        spawn_blocking(move || Disks::read(&roles)).await?
    }

    /// Prefers the CA key of its own volume manager, which works even if the record is lost.
    pub(super) async fn admin(&self) -> Result<Admin> {
        let (dir, file) = (self.args.volmgr_dir(), self.credential_file());
        let read = move || match LocalAuthority::among(&[dir]) {
            Some(local) => local.keyring(),
            None => Ok(Keyring::from(Credential::read(&file)?)),
        };
        let keyring = spawn_blocking(read).await??;
        Ok(Box::pin(Admin::connect(&self.volmgrs, &keyring)).await?)
    }

    /// Changes the record atomically, and returns it with its credential.
    pub(super) async fn update_record(&self, change: impl Fn(&mut Record)) -> Result<(Record, Option<Credential>)> {
        let name = &self.args.record;
        let attempt = || async {
            let mut secret = self.api.secret(name).await?;
            let stored = secret.get(RECORD_KEY).map(|json| serde_json::from_slice::<Record>(&json)).transpose();
            let stored = stored.with_context(|| format!("the Secret {name} is damaged"))?.unwrap_or_default();
            let mut record = stored.clone();
            change(&mut record);
            if record != stored {
                secret.set(RECORD_KEY, &serde_json::to_vec(&record)?);
                self.api.update_secret(name, &secret).await?;
            }
            Ok((record, credential_in(&secret)))
        };
        let is_conflict =
            |error: &anyhow::Error| error.downcast_ref().and_then(holdfast_kube::Error::status) == Some(409);
        attempt.retry(Backoff::LOCAL.take(CONFLICTS_MAX)).when(is_conflict).await
    }

    pub(super) async fn copy_credential(&self, credential: Credential) -> Result<()> {
        let (dir, file) = (self.args.dir.clone(), self.credential_file());
        let store = move || match Credential::read(&file) {
            Ok(known) if known == credential => Ok(()),
            _ => store_credential(&dir, CREDENTIAL_FILE, &credential),
        };
        Ok(spawn_blocking(store).await??)
    }
}

pub(super) fn credential_in(secret: &Secret) -> Option<Credential> {
    Credential::parse(&secret.get(CREDENTIAL_KEY)?).ok()
}

/// Paces a loop, and logs why it goes on whenever the reason changes.
pub(super) struct Waiting {
    state: &'static str,
    reason: String,
    pauses: Backoff,
}

impl Waiting {
    pub(super) fn new(state: &'static str) -> Self {
        Self { state, reason: String::new(), pauses: Backoff::STEADY }
    }

    pub(super) async fn pause(&mut self, reason: anyhow::Error) {
        let reason = format!("{reason:#}");
        if reason != self.reason {
            tracing::info!(target: EVENT_TARGET, "{}: {reason}", self.state);
            self.reason = reason;
        }
        tokio::time::sleep(self.pauses.next_pause()).await;
    }
}
