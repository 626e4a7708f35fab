//! JSON over HTTPS, with one connection for each request. The token and the CA are read each time, because the kubelet replaces them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;

const ACCOUNT_DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// An object has at most 1.5 MiB in etcd.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// A request has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The named variable or file of a pod is missing.
    #[error("this is not a Kubernetes pod with a service account: cannot read {0}")]
    NoAccount(String),
    /// No response came. A change may have taken effect.
    #[error("cannot reach the Kubernetes API: {0}")]
    Unreachable(Cause),
    /// The HTTP status, and the server's explanation.
    #[error("the Kubernetes API answered {0}: {1}")]
    Refused(u16, String),
    /// An object does not have the expected form.
    #[error("invalid Kubernetes object: {0}")]
    Json(#[from] serde_json::Error),
}

impl Error {
    /// The HTTP status of a refusal.
    #[must_use]
    pub fn status(&self) -> Option<u16> {
        if let Self::Refused(status, _) = self { Some(*status) } else { None }
    }
}

/// The API server of the cluster in which this process runs.
#[derive(Clone, Debug)]
pub struct Client {
    host: String,
    port: u16,
    namespace: String,
}

impl Client {
    /// Reads the pod's environment. Sends nothing.
    pub fn in_cluster() -> Result<Self, Error> {
        let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
        Ok(Self { host, port, namespace: account_file("namespace")? })
    }

    /// The pod's namespace.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Reads the object at a path such as `/api/v1/nodes/NAME`.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        let body = self.request(Method::GET, path, String::new()).await?;
        Ok(serde_json::from_slice(&body)?)
    }

    /// Creates an object in the collection at a path.
    pub async fn post(&self, path: &str, object: &impl Serialize) -> Result<(), Error> {
        self.request(Method::POST, path, serde_json::to_string(object)?).await.map(drop)
    }

    /// Replaces an object. Fails with status 409 if it has changed since it was read.
    pub async fn put(&self, path: &str, object: &impl Serialize) -> Result<(), Error> {
        self.request(Method::PUT, path, serde_json::to_string(object)?).await.map(drop)
    }

    async fn request(&self, method: Method, path: &str, body: String) -> Result<Bytes, Error> {
        let exchanged = tokio::time::timeout(REQUEST_TIMEOUT, Box::pin(self.exchange(method, path, body))).await;
        let (status, body) = exchanged.unwrap_or_else(|_| Err("timed out".into())).map_err(Error::Unreachable)?;
        if status.is_success() {
            return Ok(body);
        }
        let refusal: Value = serde_json::from_slice(&body).unwrap_or_default();
        Err(Error::Refused(status.as_u16(), refusal["message"].as_str().unwrap_or("no reason given").to_owned()))
    }

    async fn exchange(&self, method: Method, path: &str, body: String) -> Result<(StatusCode, Bytes), Cause> {
        let Self { host, port, .. } = self;
        let (token, tls, name) = (account_file("token")?, connector()?, ServerName::try_from(host.clone())?);
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
            .header(AUTHORIZATION, format!("Bearer {token}"))
            .header(CONTENT_TYPE, "application/json")
            // The server records it as the manager of the fields that are written.
            .header(USER_AGENT, "holdfast")
            .body(body)?;
        let socket = TcpStream::connect((host.as_str(), *port)).await?;
        let stream = Box::new(tls.connect(name, socket).await?);
        let (mut sender, driver) = http1::handshake::<_, String>(TokioIo::new(stream)).await?;
        let _driver = JoinSet::from_iter([driver]);
        let (head, body) = sender.send_request(request).await?.into_parts();
        Ok((head.status, Limited::new(body, RESPONSE_BYTES_MAX).collect().await?.to_bytes()))
    }
}

/// Trusts only the CA of the Kubernetes cluster.
fn connector() -> Result<TlsConnector, Error> {
    let (pem, mut roots) = (account_file("ca.crt")?, rustls::RootCertStore::empty());
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok));
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let builder = rustls::ClientConfig::builder();
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()).into())
}

fn variable<T: std::str::FromStr>(name: &str) -> Result<T, Error> {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).ok_or_else(|| Error::NoAccount(format!("${name}")))
}

/// The directory is in memory, so this does not block.
fn account_file(name: &str) -> Result<String, Error> {
    let path = Path::new(ACCOUNT_DIRECTORY).join(name);
    match std::fs::read_to_string(&path) {
        Ok(text) => Ok(text.trim().to_owned()),
        Err(error) => Err(Error::NoAccount(format!("{} ({error})", path.display()))),
    }
}
