//! Reads from the source. It sends only GET and HEAD, and only to the given address: redirects are not followed.

use holdfast_common::Order;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use holdfast_outbound::{Connection, authority, parse_url};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::{HeaderMap, StatusCode, Uri};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::Signer;
use super::element::Element;
use super::error::{Error, Result};
use crate::transfer::STALL;

/// The pauses double, and take 25 s in all.
const RETRIES_MAX: u32 = 9;
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const DOCUMENT_BYTES_MAX: usize = 16 << 20;

/// The URL of an S3 server, or of one of its buckets in path style.
#[derive(Clone, Debug)]
pub struct SourceUrl(Uri);

impl FromStr for SourceUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> std::result::Result<Self, Self::Err> {
        Some(Self(parse_url(text)?))
            .filter(|it| it.0.query().is_none() && it.bucket().is_none_or(|name| !name.contains('/')))
            .ok_or("expected http[s]://HOST[:PORT][/BUCKET], without a prefix")
    }
}

impl SourceUrl {
    /// `None` if it names the whole server.
    #[must_use]
    pub fn bucket(&self) -> Option<&str> {
        Some(self.0.path().trim_matches('/')).filter(|name| !name.is_empty())
    }
}

#[derive(Clone)]
pub(super) struct Request {
    method: &'static str,
    path: String,
    query: Vec<(&'static str, String)>,
    headers: Vec<(&'static str, String)>,
}

impl Request {
    pub(super) fn get(path: &str) -> Self {
        let path = format!("/{}", urlencoding::encode(path).replace("%2F", "/"));
        Self { method: "GET", path, query: Vec::new(), headers: Vec::new() }
    }

    pub(super) fn head(self) -> Self {
        Self { method: "HEAD", ..self }
    }

    pub(super) fn with(mut self, name: &'static str, value: &str) -> Self {
        self.query.push((name, urlencoding::encode(value).into_owned()));
        self.query.order();
        self
    }

    pub(super) fn header(mut self, name: &'static str, value: String) -> Self {
        self.headers.push((name, value));
        self
    }
}

pub(super) struct Response<'a> {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    body: Incoming,
    connection: Option<Connection>,
    client: &'a Client,
}

impl Response<'_> {
    /// At the end of the body, the connection becomes available again.
    pub(super) async fn piece(&mut self) -> Result<Option<Bytes>> {
        let Some(frame) = timeout(STALL, self.body.frame()).await.map_err(Error::transport)? else {
            self.client.idle.lock().extend(self.connection.take());
            return Ok(None);
        };
        Ok(Some(frame.map_err(Error::transport)?.into_data().unwrap_or_default()))
    }

    async fn whole(mut self) -> Result<(HeaderMap, Vec<u8>)> {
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

pub(super) struct Client {
    url: Uri,
    signer: Option<Signer>,
    /// No more than there were concurrent requests.
    idle: Mutex<Vec<Connection>>,
    /// Until then nothing is retried, so that a wrong address fails at once.
    has_answered: AtomicBool,
}

impl Client {
    pub(super) fn new(url: SourceUrl, signer: Option<Signer>) -> Self {
        Self { url: url.0, signer, idle: Mutex::default(), has_answered: AtomicBool::new(false) }
    }

    pub(super) fn address_of(&self, bucket: &str) -> String {
        format!("{}/{bucket}", authority(&self.url))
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

    async fn exchange(&self, request: &Request) -> Result<Response<'_>> {
        let query = request.query.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&");
        let mut headers = request.headers.clone();
        headers.push(("host", authority(&self.url).to_owned()));
        if let Some(signer) = &self.signer {
            signer.sign([request.method, &request.path, &query], &mut headers, SystemTime::now());
        }
        let target = format!("{}?{query}", request.path);
        let builder = hyper::Request::builder().method(request.method).uri(target.trim_end_matches('?'));
        let builder = headers.into_iter().fold(builder, |builder, (name, value)| builder.header(name, value));
        let message = builder.body(String::new()).map_err(Error::transport)?;
        let mut connection = self.connection().await?;
        let (head, body) = connection.sender.send_request(message).await.map_err(Error::transport)?.into_parts();
        self.has_answered.store(true, Relaxed);
        let (status, connection) = (head.status, Some(connection));
        let response = Response { status, headers: head.headers, body, connection, client: self };
        if status.is_success() {
            return Ok(response);
        }
        let error = Element::parse(&response.whole().await?.1).unwrap_or_default();
        Err(Error::Refused(status, format!("{:.100}", error.get("Code")), format!("{:.300}", error.get("Message"))))
    }

    /// Waits before a retry, or returns the error if there is to be none.
    pub(super) async fn back_off(&self, error: Error, retries: &mut u32) -> Result<()> {
        if !error.is_transient() || *retries >= RETRIES_MAX || !self.has_answered.load(Relaxed) {
            return Err(error);
        }
        tracing::debug!(%error, "repeating a request");
        tokio::time::sleep(FIRST_PAUSE * (1 << *retries)).await;
        *retries += 1;
        Ok(())
    }

    /// A successful response, whose body is still to be read.
    pub(super) async fn send(&self, request: &Request) -> Result<Response<'_>> {
        let mut retries = 0;
        loop {
            match timeout(STALL, Box::pin(self.exchange(request))).await.map_err(Error::transport).flatten() {
                Ok(response) => return Ok(response),
                Err(error) => self.back_off(error, &mut retries).await?,
            }
        }
    }

    pub(super) async fn fetch(&self, request: &Request) -> Result<(HeaderMap, Vec<u8>)> {
        let mut retries = 0;
        loop {
            match self.send(request).await?.whole().await {
                Ok(whole) => return Ok(whole),
                Err(error) => self.back_off(error, &mut retries).await?,
            }
        }
    }

    pub(super) async fn document(&self, request: &Request) -> Result<Element> {
        Element::parse(&self.fetch(request).await?.1)
    }

    /// A subresource such as `cors`. `None` if it is not set, or if the server does not have the feature.
    pub(super) async fn subresource(&self, of: Request, name: &'static str) -> Result<Option<Vec<u8>>> {
        match self.fetch(&of.with(name, "")).await {
            Err(error) if error.has_status(&[404, 405, 501]) => Ok(None),
            // Some servers ignore a parameter that they do not know.
            fetched => Ok(Some(fetched?.1).filter(|body| {
                !body.is_empty() && !Element::parse(body).is_ok_and(|it| it.name == "ListBucketResult")
            })),
        }
    }
}
