//! The credential of a mount, and the lookup of its volume.

use crate::Error;
use crate::network::VOLMGR_TIMEOUT;
use holdfast_common::{Backoff, VolumeId};
use holdfast_control::{EVENT_TARGET, Volmgrs};
use holdfast_proto::control::{ShowVolumeRequest, Volume};
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::security_client::SecurityClient;
use holdfast_proto::security::{ClientGrant, DelegateRequest};
use holdfast_security::{Credential, CredentialError, Keyring, PrivateKey};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tonic::Status;

const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);

/// Where a mount gets its credential. Without one, it takes that of its user's cluster on this machine.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    File { path: PathBuf, may_be_absent: bool },
    Plaintext,
}

pub(crate) struct Credentials {
    file: Keyring,
    /// Its keyring has what the mount presents to all servers.
    pub(crate) volmgrs: Volmgrs,
}

/// The restrictions of a mount; none for an administrator, and in an open cluster.
pub(crate) fn grant_of(keyring: &Keyring) -> ClientGrant {
    keyring.claims().and_then(|claims| claims.client().cloned()).unwrap_or_default()
}

impl Credentials {
    pub(crate) fn load(source: Option<&Source>, volmgrs: Volmgrs) -> Result<Self, Error> {
        let file = match source {
            Some(Source::File { path, may_be_absent }) => {
                Keyring::following(path, *may_be_absent).map_err(|error| Error::Mount(error.to_string()))?
            }
            Some(Source::Plaintext) => Keyring::default(),
            None => Keyring::seeking(),
        };
        Ok(Self { file, volmgrs })
    }

    /// Looks the volume up with the file's credential. Datanodes know volumes only by id, so a service first exchanges its credential for
    /// a client certificate.
    async fn look_up(&self, wanted: &ShowVolumeRequest) -> Result<(Option<Credential>, Volume), Status> {
        let mut credential = self.file.credential();
        if let Some(service) = credential.as_mut().filter(|it| matches!(it.claims().grant, Some(Grant::Service(_)))) {
            let internal = |error: CredentialError| Status::internal(error.to_string());
            let key = PrivateKey::generate().map_err(internal)?;
            let mut client =
                SecurityClient::new(self.volmgrs.clone().with_keyring(&self.file).patient(VOLMGR_TIMEOUT).await?);
            let issued =
                client.delegate(DelegateRequest { volume: wanted.name.clone(), public_key: key.public() }).await?;
            *service = key.credential_in(issued.get_ref()).map_err(internal)?;
        }
        let keyring = credential.clone().map(Keyring::from).unwrap_or_default();
        Ok((credential, self.volmgrs.clone().with_keyring(&keyring).look_up(wanted).await?))
    }

    async fn current_name(&self, id: u64) -> Result<String, Status> {
        let found = Box::pin(self.volmgrs.clone().with_keyring(&self.file).current_name(id)).await?;
        found.ok_or_else(|| Status::not_found("the volume was deleted, or the credential does not cover its name"))
    }

    /// Finds the volume, by its id if that is known. The task that is returned follows the file until it is dropped.
    pub(crate) async fn start(self, name: &str, id: Option<VolumeId>) -> Result<(Volume, JoinSet<()>), Status> {
        if self.file.credential().is_none() {
            // A connection finds the credential of a cluster on this machine.
            self.volmgrs.clone().with_keyring(&self.file).patient(VOLMGR_TIMEOUT).await?;
        }
        let epoch = self.file.epoch();
        let name = match id {
            Some(id) => self.current_name(id.0).await?,
            None => name.to_owned(),
        };
        let (credential, volume) = self.look_up(&ShowVolumeRequest { name: name.clone(), volume: 0 }).await?;
        if id.is_some_and(|id| id.0 != volume.volume) {
            return Err(Status::unavailable(format!("volume '{name}' is being renamed")));
        }
        if let Some(credential) = credential {
            if volume.name != name {
                let (holder, other) = (&credential.claims().name, &volume.name);
                return Err(Status::unauthenticated(format!(
                    "access denied: credential '{holder}' is for volume '{other}', not '{name}'"
                )));
            }
            self.volmgrs.keyring().set(credential, None);
            self.volmgrs.keyring().distrust(&volume.revoked);
        }
        Ok((volume.clone(), JoinSet::from_iter([self.follow(volume, epoch)])))
    }

    /// Switches to the file's credential whenever that changes. After a failure, it tries again until the next change.
    async fn follow(self, mounted: Volume, mut epoch: u64) {
        let (mut last_error, mut pauses, mut retry_at) = (String::new(), Backoff::BACKGROUND, None);
        loop {
            tokio::time::sleep(FOLLOW_INTERVAL).await;
            let current = self.file.epoch();
            if current != epoch {
                (epoch, pauses, retry_at) = (current, Backoff::BACKGROUND, Some(Instant::now()));
            }
            if retry_at.take_if(|at| *at <= Instant::now()).is_some()
                && let Err(error) = self.switch(&mounted).await
            {
                if error != last_error {
                    tracing::warn!(error, "the new credential is not used");
                }
                (last_error, retry_at) = (error, Some(Instant::now() + pauses.next_pause()));
            }
        }
    }

    /// A wrong file must not break a running mount, so the new credential is tried first.
    async fn switch(&self, mounted: &Volume) -> Result<(), String> {
        // The lookup below gives the reason of a failure.
        let name = self.current_name(mounted.volume).await.unwrap_or_else(|_| mounted.name.clone());
        let wanted = ShowVolumeRequest { name, volume: mounted.volume };
        let (credential, found) = self.look_up(&wanted).await.map_err(|status| status.message().to_owned())?;
        let is_same = (&found.cluster, found.volume) == (&mounted.cluster, mounted.volume);
        let credential = credential.filter(|_| is_same).ok_or("it is for another volume")?;
        let current = self.volmgrs.keyring().claims();
        // The session belongs to the current credential, and buffered writes would be lost with it.
        if current.as_ref().is_some_and(|current| current.id != credential.claims().id) {
            let refusal = self.volmgrs.look_up(&wanted).await.err();
            if refusal.is_none_or(|status| status.code() != tonic::Code::Unauthenticated) {
                return Err("it is not a renewal of this mount's credential; unmount, and mount again".to_owned());
            }
        }
        let restrictions = |grant: ClientGrant| (grant.read_only, grant.limits.unwrap_or_default());
        match &credential.claims().grant {
            Some(Grant::Client(grant))
                if restrictions(grant.clone()) == restrictions(grant_of(self.volmgrs.keyring())) => {}
            Some(Grant::Admin(_)) if current.is_some() => {}
            // Unlike the others, it exists before every node can use TLS.
            Some(Grant::Admin(_)) => return Err("a mount that uses plaintext needs a client credential".to_owned()),
            _ => return Err("it has other restrictions than this mount; unmount, and mount again".to_owned()),
        }
        tracing::info!(target: EVENT_TARGET, "using credential '{}'", credential.claims().name);
        self.volmgrs.keyring().set(credential, None);
        Ok(())
    }
}
