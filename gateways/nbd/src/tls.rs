//! TLS 1.3 with the operator's certificates, which are independent of the cluster's CA.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio_rustls::TlsAcceptor;

use crate::Error;

/// A server's certificate, and the CAs of its clients.
#[derive(Clone)]
pub struct Tls(pub(crate) TlsAcceptor);

impl Tls {
    /// For another listener.
    #[must_use]
    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(self.0.config())
    }

    /// Reads PEM files. Without `client_ca`, clients are not authenticated.
    pub fn load(certificate: &Path, key: &Path, client_ca: Option<&Path>) -> Result<Self, Error> {
        #[expect(deprecated, reason = "ring has no post-quantum key exchange; docs/nbd.md says so")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = match client_ca {
            None => WebPkiClientVerifier::no_client_auth(),
            Some(path) => {
                let mut roots = RootCertStore::empty();
                certificates(path)?.into_iter().try_for_each(|ca| roots.add(ca)).map_err(invalid(path))?;
                let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
                builder.build().map_err(invalid(path))?
            }
        };
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("the provider supports TLS 1.3")
            .with_client_cert_verifier(verifier)
            .with_single_cert(certificates(certificate)?, PrivateKeyDer::from_pem_file(key).map_err(invalid(key))?)
            .map_err(invalid(key))?;
        // A resumed session would skip the check of the client's certificate.
        config.send_tls13_tickets = 0;
        Ok(Self(Arc::new(config).into()))
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let all: Vec<_> = CertificateDer::pem_file_iter(path).and_then(Iterator::collect).map_err(invalid(path))?;
    if all.is_empty() { Err(invalid(path)("it contains no PEM certificate")) } else { Ok(all) }
}

fn invalid<E: Display>(path: &Path) -> impl Fn(E) -> Error {
    |reason| Error::Tls { path: path.to_owned(), reason: reason.to_string() }
}
