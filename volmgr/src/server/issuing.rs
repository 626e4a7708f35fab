//! The parts of requests that need the CA keys: the manager decides, and this signs.

use std::convert::Infallible;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use holdfast_node::Duties;
use holdfast_node::{again, number_of};
use holdfast_proto::SecurityRequest;
use holdfast_proto::duties::Duty;
use holdfast_proto::security::{Issued, RelayLoginRequest, RotateRequest};
use holdfast_security::authority::Signer;
use holdfast_security::{Action, Caller};
use tokio::task::block_in_place;
use tonic::{Request, Response, Status};

use super::core::Core;
use super::listener::{caller_of, status_of};
use super::peers::Peers;
use super::tokens::TokenVerifier;
use crate::manager::{VolmgrRequest, VolmgrResponse};

const FETCH_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Issuer {
    pub(super) core: Arc<Core>,
    pub(super) peers: Arc<Peers>,
    pub(super) tokens: TokenVerifier,
}

fn no_key() -> Status {
    again("the leading volume manager does not have the CA key; start a volume manager that has it")
}

fn internal(error: impl ToString) -> Status {
    Status::internal(error.to_string())
}

impl Issuer {
    pub(super) async fn answer(
        self: Arc<Self>,
        request: Request<VolmgrRequest>,
    ) -> Result<Response<VolmgrResponse>, Status> {
        use VolmgrRequest::{Backup, ListDuties, ListTasks, ListVolumes, Security, ShowCluster};
        let (caller, mut number) = (caller_of(&request)?, number_of(request.metadata()));
        let (mut request, mut relayed) = (request.into_inner(), RelayLoginRequest::default());
        match &mut request {
            Security(SecurityRequest::Rotate(it)) if !it.finish => {
                block_in_place(|| self.prepare_rotation(&caller, it))?
            }
            Security(SecurityRequest::LogIn(it)) => {
                it.identity = Some(Box::pin(self.tokens.identify(&self.core, &caller, it)).await?)
            }
            Security(SecurityRequest::RelayLogin(it)) => (relayed, number) = (it.clone(), None),
            // Each of these counts as a new request, so that no backup escapes the audit log.
            Backup(_) | ListDuties(_) | ListTasks | ListVolumes(_) | ShowCluster => number = None,
            _ => {}
        }
        let mut response = self.core.converse(request, caller.clone(), number).await?;
        match &mut response {
            VolmgrResponse::Issued(issued) => block_in_place(|| self.sign(issued))?,
            VolmgrResponse::Relayed(it) => *it = Box::pin(self.tokens.relay(&self.core, &relayed)).await?,
            VolmgrResponse::Backup(backup) => {
                backup.state = block_in_place(|| self.core.encoded_state()).into();
                backup.is_declared_open = self.core.is_declared_open.load(std::sync::atomic::Ordering::Relaxed);
                // While security is being enabled, the key exists before the state knows it.
                if caller.peer.claims().is_some() {
                    backup.ca_keys = block_in_place(|| self.peers.keys.all()).map_err(internal)?;
                }
            }
            _ => {}
        }
        Ok(Response::new(response))
    }

    fn sign(&self, issued: &mut Issued) -> Result<(), Status> {
        let authorities = issued.policy.as_ref().map(|policy| &policy.authorities[..]).unwrap_or_default();
        for certificate in &mut issued.certificates {
            let claims = certificate.claims.as_ref().ok_or_else(|| internal("the credential was not recorded"))?;
            let authority = authorities.iter().find(|authority| authority.number == claims.authority);
            let signer = authority
                .and_then(|authority| self.peers.keys.signer(slice::from_ref(authority)))
                .ok_or_else(no_key)?;
            certificate.der = signer.sign(claims, &certificate.public_key).map_err(internal)?;
        }
        Ok(())
    }

    /// The key is durable before any entry names its CA.
    fn prepare_rotation(&self, caller: &Caller, request: &mut RotateRequest) -> Result<(), Status> {
        let asked = VolmgrRequest::Security(SecurityRequest::Rotate(request.clone()));
        self.core.keyring.permit(caller, Action::Volmgr(&asked)).map_err(status_of)?;
        let former = self.peers.keys.signer(&self.core.authorities()).ok_or_else(no_key)?;
        let next = Signer::generate(request.current.saturating_add(1), Some(&former)).map_err(internal)?;
        self.peers.keys.update(vec![next.to_stored()], 0).map_err(internal)?;
        request.next = Some(next.authority().clone());
        Ok(())
    }

    /// Fetches the keys of current CAs that are missing here, and deletes those of former ones.
    pub(super) async fn keep_keys(&self, duties: &Duties) -> Infallible {
        const KEYS: Duty = Duty::new("ca_keys", "copying the CA keys").tolerating_ms(60_000);
        let keys = &self.peers.keys;
        loop {
            if let Ok(stored) = block_in_place(|| keys.all()) {
                self.core.set_ca_keys(stored);
            }
            tokio::time::sleep(FETCH_INTERVAL).await;
            let authorities = self.core.authorities();
            let Some(first) = authorities.first().filter(|_| self.core.keyring.claims().is_some()) else { continue };
            let is_complete = block_in_place(|| keys.has_all(&authorities));
            let mut fetched = Vec::new();
            for address in self.core.volmgr_addresses().iter().filter(|_| !is_complete) {
                let theirs = self.peers.keys_at(address).await.unwrap_or_default();
                fetched.retain(|key| !theirs.contains(key));
                fetched.extend(
                    theirs.into_iter().filter(|key| key.authority.as_ref().is_some_and(|it| authorities.contains(it))),
                );
            }
            if let Err(error) = block_in_place(|| keys.update(fetched, first.number)) {
                tracing::warn!(%error, "cannot store the CA keys");
                duties.failed(KEYS, error, "check the node's directory, or see 'holdfast volmgr replace --help'");
            } else if is_complete {
                duties.succeeded(KEYS);
            } else {
                duties.failed(
                    KEYS,
                    "a key is missing here",
                    "start a volume manager that has it; see 'holdfast volmgr list'",
                );
            }
        }
    }
}
