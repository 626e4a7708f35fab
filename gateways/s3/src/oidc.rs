//! Fetches and caches the keys of issuers. A gateway contacts only the URL that is stored with an issuer, and follows no redirect.

pub(crate) mod jwt;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::OrderedMap;
use holdfast_proto::security::{Definition, OidcIssuer};
use http_body_util::{BodyExt as _, Limited};
use hyper::{Request, StatusCode};
use parking_lot::Mutex;
use s3s::StdError;
use serde_json::Value;
use tokio::time::{Instant, sleep_until, timeout};

use self::jwt::{Claims, KeySet, Refusal};
use crate::error::{Failure, Result, custom};
use crate::outbound::{Connection, authority, parse_url};

const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const DOCUMENT_BYTES_MAX: usize = 256 << 10;
/// A key that its issuer has withdrawn is accepted for this long.
const FRESH: Duration = Duration::from_mins(5);
/// While the issuer is down, its keys are accepted for this long.
const USABLE: Duration = Duration::from_hours(24);
/// Anyone can cause a fetch, with a token that no known key has signed.
const FETCH_PAUSE: Duration = Duration::from_secs(1);
/// After a failure, requests do not wait for the issuer for this long.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);

async fn fetch(url: &str, authorities: &str) -> std::result::Result<Bytes, String> {
    let get = async {
        let url = parse_url(url)?;
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        if url.scheme_str() != Some("https")
            && host != "localhost"
            && !host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
        {
            return Err("only an issuer on loopback may use plain HTTP".into());
        }
        let mut connection = Connection::open_trusting(&url, authorities).await?;
        let target = url.path_and_query().map_or("/", |it| it.as_str());
        let request = Request::get(target).header("host", authority(&url)).header("user-agent", crate::SERVER_NAME);
        let response = connection.sender.send_request(request.body(String::new())?).await?;
        if response.status() != StatusCode::OK {
            return Err(format!("it answered {}", response.status()).into());
        }
        Ok::<_, StdError>(Limited::new(response.into_body(), DOCUMENT_BYTES_MAX).collect().await?.to_bytes())
    };
    let fetched = timeout(FETCH_TIMEOUT, Box::pin(get)).await.unwrap_or_else(|_| Err("it did not answer".into()));
    fetched.map_err(|error| format!("cannot fetch {}: {error}", url.escape_debug()))
}

async fn keys_of(issuer: &OidcIssuer) -> std::result::Result<KeySet, String> {
    let text = if issuer.keys.is_empty() {
        fetch(&issuer.keys_url, &issuer.authorities).await?
    } else {
        issuer.keys.clone().into()
    };
    Ok(KeySet::parse(&text)?)
}

/// Finds the URL of an issuer's keys, unless it has that or the keys themselves, and checks them.
///
/// # Errors
/// A message for the administrator.
pub fn discover(mut issuer: OidcIssuer) -> BoxFuture<'static, std::result::Result<OidcIssuer, String>> {
    Box::pin(async move {
        if issuer.keys.is_empty() && issuer.keys_url.is_empty() {
            let url = format!("{}/.well-known/openid-configuration", issuer.url.trim_end_matches('/'));
            let found: Value = serde_json::from_slice(&fetch(&url, &issuer.authorities).await?).unwrap_or_default();
            let Some((name, keys_url)) = found["issuer"].as_str().zip(found["jwks_uri"].as_str()) else {
                return Err(format!("{url} is not an OpenID Connect configuration"));
            };
            if name != issuer.url {
                return Err(format!("the issuer calls itself {name:?}; specify exactly that URL"));
            }
            issuer.keys_url = keys_url.to_owned();
        }
        keys_of(&issuer).await.map(|_| issuer)
    })
}

/// The keys of one revision of an issuer.
#[derive(Default)]
struct Cache {
    revision: u64,
    fetched: Mutex<Option<(Instant, Arc<KeySet>)>>,
    /// When the last fetch began, and when it failed, if it has.
    attempt: tokio::sync::Mutex<Option<(Instant, Option<Instant>)>>,
}

impl Cache {
    fn keys(&self, age_max: Duration) -> Option<Arc<KeySet>> {
        self.fetched.lock().clone().filter(|(at, _)| at.elapsed() < age_max).map(|(_, keys)| keys)
    }

    /// Concurrent calls share a fetch. Returns whether that has succeeded.
    async fn refresh(self: Arc<Self>, issuer: OidcIssuer) -> bool {
        let (called, mut attempt) = (Instant::now(), self.attempt.lock().await);
        match *attempt {
            Some((_, Some(failed))) if failed.elapsed() < FAILURE_PAUSE => return false,
            Some((began, None)) if began > called => return true,
            Some((began, _)) => sleep_until(began + FETCH_PAUSE).await,
            None => {}
        }
        let began = Instant::now();
        let keys =
            keys_of(&issuer).await.inspect_err(|error| tracing::warn!(%error, "cannot update the keys of an issuer"));
        *attempt = Some((began, keys.is_err().then(Instant::now)));
        keys.map(|keys| *self.fetched.lock() = Some((began, Arc::new(keys)))).is_ok()
    }
}

/// By the path of the issuer.
#[derive(Default)]
pub(crate) struct Issuers(Mutex<OrderedMap<String, Arc<Cache>>>);

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        let code = if refusal == Refusal::Expired { "ExpiredTokenException" } else { "InvalidIdentityToken" };
        custom(StatusCode::BAD_REQUEST, code, refusal.to_string())
    }
}

impl Issuers {
    fn cache_of(&self, Definition { path, revision, .. }: &Definition) -> Arc<Cache> {
        let mut all = self.0.lock();
        let cache = all.entry(path.clone()).or_default();
        if cache.revision != *revision {
            *cache = Arc::new(Cache { revision: *revision, ..Cache::default() });
        }
        Arc::clone(cache)
    }

    pub(crate) async fn verify(&self, definition: &Definition, token: &str, audiences: &[String]) -> Result<Claims> {
        jwt::header_of(token)?;
        let (issuer, cache) = (definition.issuer.clone().unwrap_or_default(), self.cache_of(definition));
        let verdict = |age_max| cache.keys(age_max).map(|keys| keys.verify(token, &issuer.url, audiences));
        if let Some(known) = verdict(FRESH).filter(|it| !matches!(it, Err(Refusal::Signature))) {
            return Ok(known?);
        }
        // A caller that disconnects must neither escape the pause nor end the fetch.
        let is_refreshed = tokio::spawn(Box::pin(Arc::clone(&cache).refresh(issuer.clone()))).await.unwrap_or(false);
        match verdict(USABLE) {
            Some(known) if is_refreshed || !matches!(known, Err(Refusal::Signature)) => Ok(known?),
            _ => {
                let message = "The keys of the issuer cannot be fetched; see the gateway's log.";
                Err(custom(StatusCode::BAD_REQUEST, "IDPCommunicationError", message))
            }
        }
    }
}
