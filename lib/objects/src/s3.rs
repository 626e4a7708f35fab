//! A prefix in the bucket of an S3 server.

use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_metrics::{Layer, Stopwatch, count_bytes};
use holdfast_proto::store::Store;
use holdfast_security::sigv4::{Signer, content_hash};
use hyper::{HeaderMap, Uri};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::bucket::{Bucket, Fetched, Listing};
use crate::client::{Client, Request};
use crate::element::Element;
use crate::error::{Error, Result};

/// For a request with its wait for a turn and its repetitions.
const DEADLINE: Duration = Duration::from_secs(25);
/// A read that gets no headers in this time is given up, so that its caller can turn to another datanode.
const READ_SILENCE_MAX: Duration = Duration::from_secs(10);
/// Callers repeat requests too, after longer pauses.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(500)];
const REQUESTS_AT_ONCE: usize = 64;

/// `http[s]://HOST[:PORT]/BUCKET[/PREFIX]`.
#[derive(Clone, Debug)]
pub struct StoreUrl {
    server: Uri,
    bucket: String,
    /// Empty, or it ends with a slash.
    prefix: String,
}

impl FromStr for StoreUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> std::result::Result<Self, Self::Err> {
        const EXPECTED: &str =
            "expected http[s]://HOST[:PORT]/BUCKET[/PREFIX], with ASCII letters, digits, '.', '_' and '-' in each name";
        let server = holdfast_outbound::parse_url(text).map_err(|_| EXPECTED)?;
        let names = Vec::from_iter(server.path().trim_matches('/').split('/'));
        let is_plain = |name: &&str| {
            name.starts_with(|it: char| it.is_ascii_alphanumeric())
                && name.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it))
        };
        if server.query().is_some() || text.contains('#') || text.len() > 512 || !names.iter().all(is_plain) {
            return Err(EXPECTED);
        }
        let (bucket, prefix) = (names[0].to_owned(), names[1..].iter().flat_map(|name| [*name, "/"]).collect());
        Ok(Self { server, bucket, prefix })
    }
}

impl std::fmt::Display for StoreUrl {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (scheme, host) = (self.server.scheme_str().unwrap_or_default(), holdfast_outbound::authority(&self.server));
        to.write_str(format!("{scheme}://{host}/{}/{}", self.bucket, self.prefix).trim_end_matches('/'))
    }
}

/// The bucket of a store.
pub struct S3Bucket {
    url: StoreUrl,
    client: Client,
    turns: Semaphore,
}

impl S3Bucket {
    /// Makes no request.
    pub fn new(Store { url, region, key, .. }: &Store) -> Result<Self> {
        let url: StoreUrl = url.parse().map_err(|why: &str| Error::Unusable(why.to_owned()))?;
        let signer =
            key.clone().map(|key| Signer { id: key.id, secret: key.secret, token: None, region: region.clone() });
        Ok(Self { client: Client::new(url.server.clone(), signer), url, turns: Semaphore::new(REQUESTS_AT_ONCE) })
    }

    pub(crate) fn request(&self, key: &str) -> Request {
        Request::get(&format!("{}/{}{key}", self.url.bucket, self.url.prefix))
    }

    /// Metrics count each attempt, because the provider does.
    pub(crate) async fn send(&self, operation: &'static str, request: Request) -> Result<(HeaderMap, Vec<u8>)> {
        let silent = |_| Error::transport("it does not answer");
        let silence_max = if operation == "get" { READ_SILENCE_MAX } else { DEADLINE };
        let attempts = async {
            let (_turn, mut pauses) = (self.turns.acquire().await, RETRY_PAUSES.into_iter());
            loop {
                let _measuring = Stopwatch::start(Layer::Store, operation);
                let response = timeout(silence_max, self.client.exchange(&request)).await.map_err(silent)?;
                let outcome = async { response?.whole().await }.await;
                match pauses.next().filter(|_| outcome.as_ref().is_err_and(Error::is_transient)) {
                    Some(pause) => sleep(pause).await,
                    None => return outcome,
                }
            }
        };
        let (headers, body) = timeout(DEADLINE, Box::pin(attempts)).await.map_err(silent)??;
        count_bytes(Layer::Store, operation, body.len());
        Ok((headers, body))
    }

    /// False also if the key may not ask.
    pub(crate) async fn is_versioned(&self) -> bool {
        let answer = self.send("list", Request::get(&self.url.bucket).with("versioning", "")).await;
        answer.and_then(|(_, body)| Element::parse(&body)).is_ok_and(|it| it.get("Status") == "Enabled")
    }

    fn listed(&self, page: &Element) -> Result<Listing> {
        let object = |it: &Element| {
            Some((it.get("Key").strip_prefix(&self.url.prefix)?.to_owned(), it.get("Size").parse().ok()?))
        };
        let objects: Option<Vec<(String, u64)>> = page.all("Contents").into_iter().map(object).collect();
        let listing = objects.zip(page.get("IsTruncated").parse().ok()).filter(|(objects, _)| objects.is_sorted());
        listing
            .map(|(objects, is_truncated)| Listing { objects, is_truncated })
            .ok_or(Error::Malformed("expected a listing in the order of its keys"))
    }
}

/// The start of the range and the size of the object in `bytes FIRST-LAST/SIZE`.
fn content_range(headers: &HeaderMap) -> Option<(u64, u64)> {
    let (range, size) = headers.get("content-range")?.to_str().ok()?.strip_prefix("bytes ")?.split_once('/')?;
    range.split_once('-')?.0.parse().ok().zip(size.parse().ok())
}

impl Bucket for S3Bucket {
    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BoxFuture<'a, Result<Fetched>> {
        Box::pin(async move {
            let header = range.iter().map(|range| format!("bytes={}-{}", range.start, range.end - 1));
            let (headers, body) =
                self.send("get", header.fold(self.request(key), |it, range| it.header("range", range))).await?;
            let size_bytes = match (range, content_range(&headers)) {
                (Some(range), Some((start, size_bytes))) if start == range.start => size_bytes,
                // Some servers answer so if the range covers the object.
                (Some(Range { start: 0, .. }) | None, None) => body.len() as u64,
                _ => return Err(Error::Malformed("expected the requested range")),
            };
            Ok(Fetched { bytes: body.into(), size_bytes })
        })
    }

    fn put<'a>(&'a self, key: &'a str, body: Bytes) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            count_bytes(Layer::Store, "put", body.len());
            let hashed = body.clone();
            let hash = tokio::task::spawn_blocking(move || content_hash(&hashed)).await.map_err(Error::transport)?;
            self.send("put", self.request(key).put(body, hash)).await.map(drop)
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            match self.send("delete", self.request(key).delete()).await {
                Err(Error::Refused(_, code, _)) if code == "NoSuchKey" => Ok(()),
                outcome => outcome.map(drop),
            }
        })
    }

    fn list<'a>(&'a self, prefix: &'a str, after: &'a str, count_max: usize) -> BoxFuture<'a, Result<Listing>> {
        Box::pin(async move {
            let [prefix, first] = [prefix, after].map(|key| format!("{}{key}", self.url.prefix));
            let all = Request::get(&self.url.bucket)
                .with("list-type", "2")
                .with("prefix", &prefix)
                .with("max-keys", &count_max.to_string());
            let mut request = if after.is_empty() { all.clone() } else { all.clone().with("start-after", &first) };
            // A page may be empty although more follow.
            for _ in 0..100 {
                let page = Element::parse(&self.send("list", request).await?.1)?;
                let mut listing = self.listed(&page)?;
                listing.objects.retain(|(key, _)| key.as_str() > after);
                if !listing.objects.is_empty() || !listing.is_truncated {
                    return Ok(listing);
                }
                request = all.clone().with("continuation-token", page.get("NextContinuationToken"));
            }
            Err(Error::Malformed("the listing does not advance"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_a_bucket_and_plain_names() {
        let read = |text: &str| text.parse::<StoreUrl>().ok().map(|it| (it.to_string(), it.prefix));
        assert_eq!(read("https://h:9/b/p/q/"), Some(("https://h:9/b/p/q".into(), "p/q/".into())));
        assert_eq!(read("http://h/b"), Some(("http://h/b".into(), String::new())));
        for text in [
            "http://h",
            "http://h/b//p",
            "http://h/b/../c",
            "http://h/b?x",
            "http://k:s@h/b",
            "s3://b/p",
            "http://h/b/%41",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
