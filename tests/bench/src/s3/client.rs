//! A minimal S3 client. An SDK would take more processor time than the servers that share the machine with it.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use holdfast_security::sigv4::Signer;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::host::MOUNT_TIMEOUT;

const BUCKET: &str = "bench";

#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) address: String,
    pub(crate) key: String,
    pub(crate) secret: String,
    pub(crate) token: Option<String>,
}

impl Endpoint {
    /// `created` is the answer of `holdfast s3 key create`.
    pub(crate) fn of_key(address: String, created: &serde_json::Value) -> Result<Self> {
        let field = |name: &str| created[name].as_str().map(str::to_owned).context("no access key");
        Ok(Self { address, key: field("access_key_id")?, secret: field("secret_access_key")?, token: None })
    }
}

pub(crate) struct Connection {
    address: String,
    signer: Signer,
    bucket: String,
    sender: http1::SendRequest<Full<Bytes>>,
}

impl Connection {
    pub(crate) async fn open(endpoint: &Endpoint) -> Result<Self> {
        let socket = TcpStream::connect(&endpoint.address).await?;
        socket.set_nodelay(true)?;
        let (sender, connection) = http1::handshake(TokioIo::new(socket)).await?;
        tokio::spawn(connection);
        let Endpoint { address, key, secret, token } = endpoint.clone();
        let signer = Signer { id: key, secret, token, region: "us-east-1".to_owned() };
        Ok(Self { address, signer, bucket: BUCKET.to_owned(), sender })
    }

    pub(crate) fn with_bucket(self, name: &str) -> Self {
        Self { bucket: name.to_owned(), ..self }
    }

    pub(super) async fn create_bucket(&mut self) -> Result<()> {
        self.send(Method::PUT, "", "", Bytes::new()).await.map(drop)
    }

    pub(crate) async fn put_lifecycle(&mut self, rules: &'static str) -> Result<()> {
        self.send(Method::PUT, "", "lifecycle=", rules.into()).await.map(drop)
    }

    /// Returns once the server has the bucket, and has accepted an object.
    pub(super) async fn prepare(endpoint: &Endpoint, object: (String, Bytes)) -> Result<()> {
        let attempt = async || {
            // It may exist already.
            drop(Self::open(endpoint).await?.create_bucket().await);
            Self::open(endpoint).await?.put(object.clone()).await
        };
        let begun = Instant::now();
        while let Err(error) = attempt().await {
            ensure!(begun.elapsed() < MOUNT_TIMEOUT, "the server is not ready: {error}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        Ok(())
    }

    pub(super) async fn put(&mut self, (key, data): (String, Bytes)) -> Result<()> {
        self.send(Method::PUT, &format!("/{key}"), "", data).await?.collect().await?;
        Ok(())
    }

    /// Reads an object and compares it.
    pub(super) async fn verify(&mut self, (key, data): (String, Bytes)) -> Result<()> {
        let (mut body, mut rest) = (self.send(Method::GET, &format!("/{key}"), "", Bytes::new()).await?, &data[..]);
        while let Some(frame) = body.frame().await {
            rest = rest
                .strip_prefix(&frame?.into_data().unwrap_or_default()[..])
                .with_context(|| format!("{key} differs"))?;
        }
        ensure!(rest.is_empty(), "{key} is too short");
        Ok(())
    }

    pub(super) async fn list(&mut self, query: &str) -> Result<String> {
        Ok(String::from_utf8(
            self.send(Method::GET, "", query, Bytes::new()).await?.collect().await?.to_bytes().into(),
        )?)
    }

    /// Signs with Signature Version 4. The path within the bucket and the query must be in canonical form.
    async fn send(&mut self, method: Method, path: &str, query: &str, body: Bytes) -> Result<Incoming> {
        let path = format!("/{}{path}", self.bucket);
        let mut headers = vec![("host", self.address.clone())];
        self.signer.sign([method.as_str(), &path, query], &mut headers, SystemTime::now());
        let request = Request::builder()
            .method(method)
            .uri(format!("{path}?{query}").trim_end_matches('?'))
            .header("content-length", body.len());
        let request = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        self.sender.ready().await?;
        let (head, body) = self.sender.send_request(request.body(Full::new(body))?).await?.into_parts();
        if !head.status.is_success() {
            bail!("{path}: {} {:?}", head.status, body.collect().await?.to_bytes());
        }
        Ok(body)
    }
}
