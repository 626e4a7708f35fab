//! Fetches and caches the keys of issuers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::security::{Definition, OidcIssuer};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::{Instant, sleep_until};

use crate::http::get;
use crate::jwt::{self, KeySet};
use crate::{AccessToken, Claims, Error, Refusal, userinfo};

/// A key that its issuer has withdrawn is accepted for this long.
const FRESH: Duration = Duration::from_mins(5);
/// While the issuer is down, its keys are accepted for this long.
const USABLE: Duration = Duration::from_hours(24);
/// Anyone can cause a fetch, with a token that no known key has signed.
const FETCH_PAUSE: Duration = Duration::from_secs(1);
/// After a failure, requests do not wait for the issuer for this long.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);

pub(crate) async fn keys_of(issuer: &OidcIssuer) -> Result<KeySet, Error> {
    let text = if issuer.keys.is_empty() {
        get(&issuer.keys_url, &issuer.authorities, None).await?
    } else {
        issuer.keys.clone().into()
    };
    KeySet::parse(&text).map_err(Error::Keys)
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

/// Verifies tokens. It caches the keys of each issuer, by its path.
#[derive(Default)]
pub struct Issuers(Mutex<BTreeMap<String, Arc<Cache>>>);

impl Issuers {
    fn cache_of(&self, Definition { path, revision, .. }: &Definition) -> Arc<Cache> {
        let mut all = self.0.lock();
        let cache = all.entry(path.clone()).or_default();
        if cache.revision != *revision {
            *cache = Arc::new(Cache { revision: *revision, ..Cache::default() });
        }
        Arc::clone(cache)
    }

    /// Calls [`KeySet::verify`] with the current keys of the issuer that `definition` describes.
    pub async fn verify(&self, definition: &Definition, token: &str, audiences: &[String]) -> Result<Claims, Refusal> {
        let all = self.decode(definition, token, audiences).await?;
        Claims::new(all, definition.issuer.as_ref().ok_or(Refusal::NoKeys)?)
    }

    /// As [`Self::verify`], for the ID token of a login. If that lacks the groups or the subject, the issuer is asked for them.
    pub async fn verify_login(
        &self,
        definition: &Definition,
        token: &str,
        access: AccessToken<'_>,
        audiences: &[String],
    ) -> Result<Claims, Refusal> {
        let all = self.decode(definition, token, audiences).await?;
        userinfo::complete(all, definition.issuer.as_ref().ok_or(Refusal::NoKeys)?, access).await
    }

    async fn decode(&self, definition: &Definition, token: &str, audiences: &[String]) -> Result<Value, Refusal> {
        jwt::header_of(token)?;
        let (issuer, cache) = (definition.issuer.clone().unwrap_or_default(), self.cache_of(definition));
        let verdict = |age_max| cache.keys(age_max).map(|keys| keys.decode(token, &issuer, audiences));
        if let Some(known) = verdict(FRESH).filter(|it| !matches!(it, Err(Refusal::Signature))) {
            return known;
        }
        // A caller that disconnects must neither escape the pause nor end the fetch.
        let is_refreshed = tokio::spawn(Box::pin(Arc::clone(&cache).refresh(issuer.clone()))).await.unwrap_or(false);
        match verdict(USABLE) {
            Some(known) if is_refreshed || !matches!(known, Err(Refusal::Signature)) => known,
            _ => Err(Refusal::NoKeys),
        }
    }
}
