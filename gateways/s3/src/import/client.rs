//! Reads from the source. It sends only GET and HEAD, and only to the given address: redirects are not followed.

use std::str::FromStr;
use std::time::Duration;

use holdfast_objects::{Element, Error as Failure};
pub(super) use holdfast_objects::{Request, Response};
use holdfast_outbound::parse_url;
use hyper::{HeaderMap, Uri};
use tokio::time::timeout;

use super::Signer;
use super::error::Result;
use crate::transfer::STALL;

/// The pauses double, and take 25 s in all.
const RETRIES_MAX: u32 = 9;
const FIRST_PAUSE: Duration = Duration::from_millis(50);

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

pub(super) struct Client(holdfast_objects::Client);

impl Client {
    pub(super) fn new(url: SourceUrl, signer: Option<Signer>) -> Self {
        Self(holdfast_objects::Client::new(url.0, signer))
    }

    pub(super) fn address_of(&self, bucket: &str) -> String {
        format!("{}/{bucket}", self.0.authority())
    }

    /// Waits before a retry, or returns the error if there is to be none. Nothing is retried before the first answer, so that a wrong address fails at once.
    pub(super) async fn back_off(&self, error: Failure, retries: &mut u32) -> Result<()> {
        if !error.is_transient() || *retries >= RETRIES_MAX || !self.0.has_answered() {
            return Err(error.into());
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
            match timeout(STALL, Box::pin(self.0.exchange(request))).await.map_err(Failure::transport).flatten() {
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
