//! A minimal S3 client. An SDK would take more processor time than the servers that share the machine with it.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use holdfast_sigv4::Stamp;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::host::MOUNT_TIMEOUT;

const BUCKET: &str = "bench";
const PAYLOAD: &str = "UNSIGNED-PAYLOAD";
const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date";

#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) address: String,
    pub(super) key: String,
    pub(super) secret: String,
}

pub(super) struct Connection {
    endpoint: Endpoint,
    bucket: String,
    sender: http1::SendRequest<Full<Bytes>>,
}

impl Connection {
    pub(super) async fn open(endpoint: &Endpoint) -> Result<Self> {
        let socket = TcpStream::connect(&endpoint.address).await?;
        socket.set_nodelay(true)?;
        let (sender, connection) = http1::handshake(TokioIo::new(socket)).await?;
        tokio::spawn(connection);
        Ok(Self { endpoint: endpoint.clone(), bucket: BUCKET.to_owned(), sender })
    }

    pub(super) fn with_bucket(self, name: &str) -> Self {
        Self { bucket: name.to_owned(), ..self }
    }

    pub(super) async fn create_bucket(&mut self) -> Result<()> {
        self.send(Method::PUT, "", "", Bytes::new()).await.map(drop)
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
        let Endpoint { address, key, secret } = &self.endpoint;
        let path = format!("/{}{path}", self.bucket);
        let stamp = Stamp::new("us-east-1", SystemTime::now());
        let Stamp { time, scope } = &stamp;
        let headers = format!("host:{address}\nx-amz-content-sha256:{PAYLOAD}\nx-amz-date:{time}\n");
        let canonical = format!("{method}\n{path}\n{query}\n{headers}\n{SIGNED}\n{PAYLOAD}");
        let signature = stamp.sign(secret, &canonical);
        let request = Request::builder()
            .method(method)
            .uri(format!("{path}?{query}").trim_end_matches('?'))
            .header("host", address)
            .header("content-length", body.len())
            .header("x-amz-content-sha256", PAYLOAD)
            .header("x-amz-date", time)
            .header(
                "authorization",
                format!("AWS4-HMAC-SHA256 Credential={key}/{scope}, SignedHeaders={SIGNED}, Signature={signature}"),
            );
        self.sender.ready().await?;
        let (head, body) = self.sender.send_request(request.body(Full::new(body))?).await?.into_parts();
        if !head.status.is_success() {
            bail!("{path}: {} {:?}", head.status, body.collect().await?.to_bytes());
        }
        Ok(body)
    }
}
