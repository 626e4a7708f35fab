//! TLS 1.3 with the operator's certificates, which are independent of the cluster's CA.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};

use crate::certificate::PROVIDER;

/// An unusable certificate or key file.
#[derive(Debug, thiserror::Error)]
#[error("cannot use {} for TLS: {reason}", path.display())]
pub struct TlsFileError {
    path: PathBuf,
    reason: String,
}

/// Reads a gateway's PEM files. Without `client_ca`, clients are not authenticated.
pub fn load_gateway_tls(
    certificate: &Path,
    key: &Path,
    client_ca: Option<&Path>,
) -> Result<Arc<ServerConfig>, TlsFileError> {
    let verifier = match client_ca {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(path) => {
            let mut roots = RootCertStore::empty();
            certificates(path)?.into_iter().try_for_each(|ca| roots.add(ca)).map_err(invalid(path))?;
            let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&PROVIDER));
            builder.build().map_err(invalid(path))?
        }
    };
    let mut config = ServerConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("the provider supports TLS 1.3")
        .with_client_cert_verifier(verifier)
        .with_single_cert(certificates(certificate)?, PrivateKeyDer::from_pem_file(key).map_err(invalid(key))?)
        .map_err(invalid(key))?;
    // A resumed session would skip the check of the client's certificate.
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    let all: Vec<_> = CertificateDer::pem_file_iter(path).and_then(Iterator::collect).map_err(invalid(path))?;
    if all.is_empty() { Err(invalid(path)("it contains no PEM certificate")) } else { Ok(all) }
}

fn invalid<E: Display>(path: &Path) -> impl Fn(E) -> TlsFileError {
    |reason| TlsFileError { path: path.to_owned(), reason: reason.to_string() }
}
