//! Requests to one S3 server. Redirects are not followed.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use holdfast_common::Order;
use holdfast_outbound::{Connection, authority};
use holdfast_security::sigv4::{CONTENT_HASH, Signer};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::{HeaderMap, StatusCode, Uri};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::element::Element;
use crate::error::{Error, Result};

/// Longest wait for the next piece of a body.
const STALL: Duration = Duration::from_secs(60);
const DOCUMENT_BYTES_MAX: usize = 16 << 20;
/// The shortest secret key that S3 servers accept.
const SECRET_BYTES_MIN: usize = 8;

/// A request in path style.
#[derive(Clone)]
pub struct Request {
    method: &'static str,
    path: String,
    query: Vec<(&'static str, String)>,
    headers: Vec<(&'static str, String)>,
    body: Bytes,
}

impl Request {
    /// `path` is `BUCKET/KEY`, not encoded.
    #[must_use]
    pub fn get(path: &str) -> Self {
        let path = format!("/{}", urlencoding::encode(path).replace("%2F", "/"));
        Self { method: "GET", path, query: Vec::new(), headers: Vec::new(), body: Bytes::new() }
    }

    /// The same without the response's body.
    #[must_use]
    pub fn head(self) -> Self {
        Self { method: "HEAD", ..self }
    }

    pub(crate) fn delete(self) -> Self {
        Self { method: "DELETE", ..self }
    }

    /// The server is to refuse a body with another hash.
    pub(crate) fn put(self, body: Bytes, hash: String) -> Self {
        let length = body.len().to_string();
        Self { method: "PUT", body, ..self }.header(CONTENT_HASH, hash).header("content-length", length)
    }

    /// Adds a parameter.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: &str) -> Self {
        self.query.push((name, urlencoding::encode(value).into_owned()));
        self.query.order();
        self
    }

    /// Adds a header, whose name is in lowercase.
    #[must_use]
    pub fn header(mut self, name: &'static str, value: String) -> Self {
        self.headers.push((name, value));
        self
    }
}

/// A successful response, whose body is still to be read.
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Response<'a> {
    pub status: StatusCode,
    pub headers: HeaderMap,
    body: Incoming,
    connection: Option<Connection>,
    client: &'a Client,
}

impl Response<'_> {
    /// At the end of the body, the connection becomes available again.
    pub async fn piece(&mut self) -> Result<Option<Bytes>> {
        let Some(frame) = timeout(STALL, self.body.frame()).await.map_err(Error::transport)? else {
            self.client.idle.lock().extend(self.connection.take());
            return Ok(None);
        };
        Ok(Some(frame.map_err(Error::transport)?.into_data().unwrap_or_default()))
    }

    /// The headers and the body.
    pub async fn whole(mut self) -> Result<(HeaderMap, Vec<u8>)> {
        let mut body = Vec::new();
        while let Some(piece) = self.piece().await? {
            body.extend_from_slice(&piece);
            if body.len() > DOCUMENT_BYTES_MAX {
                return Err(Error::Malformed("a document exceeds 16 MiB"));
            }
        }
        Ok((self.headers, body))
    }
}

/// The connections to a server.
pub struct Client {
    url: Uri,
    signer: Option<Signer>,
    /// No more than there were concurrent requests.
    idle: Mutex<Vec<Connection>>,
    has_answered: AtomicBool,
}

impl Client {
    /// The path of the URL is ignored. Without a signer, requests are anonymous.
    #[must_use]
    pub fn new(url: Uri, signer: Option<Signer>) -> Self {
        Self { url, signer, idle: Mutex::default(), has_answered: AtomicBool::new(false) }
    }

    /// Its host and port.
    pub fn authority(&self) -> &str {
        authority(&self.url)
    }

    /// Whether the server has ever answered.
    pub fn has_answered(&self) -> bool {
        self.has_answered.load(Relaxed)
    }

    async fn connection(&self) -> Result<Connection> {
        loop {
            let Some(mut idle) = self.idle.lock().pop() else { break };
            if idle.sender.ready().await.is_ok() {
                return Ok(idle);
            }
        }
        Box::pin(Connection::open(&self.url)).await.map_err(Error::Transport)
    }

    /// Sends a request once. It has no deadline.
    pub async fn exchange(&self, request: &Request) -> Result<Response<'_>> {
        let query = request.query.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&");
        let mut headers = request.headers.clone();
        headers.push(("host", authority(&self.url).to_owned()));
        if let Some(signer) = &self.signer {
            signer.sign([request.method, &request.path, &query], &mut headers, SystemTime::now());
        }
        let target = format!("{}?{query}", request.path);
        let builder = hyper::Request::builder().method(request.method).uri(target.trim_end_matches('?'));
        let builder = headers.into_iter().fold(builder, |builder, (name, value)| builder.header(name, value));
        let message = builder.body(request.body.clone().into()).map_err(Error::transport)?;
        let mut connection = self.connection().await?;
        let (head, body) = connection.sender.send_request(message).await.map_err(Error::transport)?.into_parts();
        self.has_answered.store(true, Relaxed);
        let (status, connection) = (head.status, Some(connection));
        let response = Response { status, headers: head.headers, body, connection, client: self };
        if status.is_success() {
            return Ok(response);
        }
        let error = Element::parse(&response.whole().await?.1).unwrap_or_default();
        // Servers repeat an unknown key ID, which may be a secret that was given in its place.
        let message = match self.signer.as_ref().filter(|it| it.id.len() >= SECRET_BYTES_MIN) {
            Some(signer) => error.get("Message").replace(&signer.id, "(hidden)"),
            None => error.get("Message").to_owned(),
        };
        Err(Error::Refused(status, format!("{:.100}", error.get("Code")), format!("{message:.300}")))
    }
}
