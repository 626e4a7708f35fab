//! A configured gateway whose credential or TLS files are unusable. That must not stop the host, so each start reads them again.

use anyhow::Result;
use futures::future::BoxFuture;
use holdfast_process::identity::MountIdentity;
use holdfast_security::{CredentialError, Keyring, TlsFileError};
use holdfast_serving::Address;

use crate::service::{Context, Service};

pub(super) struct Deferred<F> {
    /// The start of the gateway's title.
    pub(super) kind: &'static str,
    pub(super) address: Address,
    pub(super) identity: MountIdentity,
    pub(super) build: F,
}

impl<S: Service + 'static, F: Fn() -> Result<S> + Send + Sync + 'static> Deferred<F> {
    /// The gateway itself if it can be built now. Wrong settings are an error, and with `is_strict` so are unusable files.
    pub(super) fn resolve(self, is_strict: bool) -> Result<Box<dyn Service>> {
        match (self.build)() {
            Ok(gateway) => Ok(Box::new(gateway)),
            Err(error) if !is_strict && (error.is::<CredentialError>() || error.is::<TlsFileError>()) => {
                Ok(Box::new(self))
            }
            Err(error) => Err(error),
        }
    }
}

impl<S: Service + 'static, F: Fn() -> Result<S> + Send + Sync> Service for Deferred<F> {
    fn title(&self) -> String {
        format!("{} at {}", self.kind, self.address)
    }

    fn address(&self) -> Option<Address> {
        Some(self.address.clone())
    }

    fn keyring(&self) -> Result<Keyring> {
        self.identity.keyring()
    }

    fn serve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let gateway = (self.build)()?;
            gateway.serve(context).await
        })
    }
}
