//! Reads from the source. It sends only GET and HEAD, and only to the given address: redirects are not followed.

use std::iter::Take;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use backon::Retryable as _;
use holdfast_common::Backoff;
use holdfast_objects::{Element, Error as Failure};
use holdfast_outbound::{Body, authority, parse_url};
use hyper::{HeaderMap, Uri};

use super::Signer;
use super::error::Result;
pub(super) use super::request::Request;
use crate::transfer::STALL;

/// They take 25 s in all (decision 30), and are few, because an attempt can stall for a minute.
pub(super) fn pauses() -> Take<Backoff> {
    Backoff::from_ms(50, 12_800).take(9)
}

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

pub(super) type Response = hyper::Response<Body>;

pub(super) struct Client {
    http: holdfast_outbound::Client,
    url: Uri,
    signer: Option<Signer>,
    has_answered: AtomicBool,
}

impl Client {
    pub(super) fn new(url: SourceUrl, signer: Option<Signer>) -> Self {
        Self { http: holdfast_outbound::Client::new(""), url: url.0, signer, has_answered: AtomicBool::new(false) }
    }

    pub(super) fn address_of(&self, bucket: &str) -> String {
        format!("{}/{bucket}", authority(&self.url))
    }

    /// Nothing is retried before the first answer, so that a wrong address fails at once.
    async fn retry<T, F: Future<Output = holdfast_objects::Result<T>>>(&self, attempt: impl FnMut() -> F) -> Result<T> {
        let attempts = attempt.retry(pauses()).when(|error| error.is_transient() && self.has_answered.load(Relaxed));
        Ok(Box::pin(attempts.notify(|error, _| tracing::debug!(%error, "repeating a request"))).await?)
    }

    async fn send_once(&self, request: &Request) -> holdfast_objects::Result<Response> {
        let request = request.to(&self.url, self.signer.as_ref()).map_err(Failure::transport)?;
        let response = self.http.send(request, STALL).await.map_err(Failure::transport)?;
        self.has_answered.store(true, Relaxed);
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let body = response.into_body().whole().await.map_err(Failure::transport)?;
        Err(Failure::of_answer(status, &body, self.signer.as_ref().map_or("", |it| &it.id)))
    }

    /// A successful response, whose body is still to be read.
    pub(super) async fn send(&self, request: &Request) -> Result<Response> {
        self.retry(|| self.send_once(request)).await
    }

    pub(super) async fn fetch(&self, request: &Request) -> Result<(HeaderMap, Vec<u8>)> {
        let attempt = || async {
            let (head, body) = self.send_once(request).await?.into_parts();
            Ok((head.headers, body.whole().await.map_err(Failure::transport)?))
        };
        self.retry(attempt).await
    }

    pub(super) async fn document(&self, request: &Request) -> Result<Element> {
        Ok(Element::parse(&self.fetch(request).await?.1)?)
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
