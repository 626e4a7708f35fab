//! An HTTP client for short calls, and for transfers over links of any speed. It follows no redirect.

use std::error::Error;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body as _, Bytes, Incoming};
use hyper::header::PROXY_AUTHORIZATION;
use hyper::http::Extensions;
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio::time::timeout;
use tower::util::BoxCloneSyncService;

use crate::connector::{Breaker, Connector, Counter, Stream};
use crate::{StdError, Trust, has_tls};

/// Each item of an object's user metadata is a header.
const HEADERS_MAX: usize = 1024;
/// Below the time after which firewalls forget a connection.
const IDLE_TIME_MAX: Duration = Duration::from_secs(50);
/// The client's connections fill a slow link if they move this much in one period of silence.
const BUSY_BYTES_MIN: u64 = 32 << 10;
/// On such a link, TCP can leave one connection without a byte for several periods.
const STARVED_PERIODS_MAX: u32 = 6;
/// Looks at the counters in each period.
const SAMPLES_PER_PERIOD: u32 = 10;
const DOCUMENT_BYTES_MAX: usize = 16 << 20;

/// A request has made no progress.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("it does not answer")]
pub struct Silence;

/// Decides from samples of the counters whether a request goes on. Pure.
#[derive(Default)]
struct Progress {
    /// Of its connection, once it has one.
    own_bytes: Option<u64>,
    /// Of all connections, when the present period of silence began.
    all_bytes: u64,
    silent_samples_count: u32,
}

impl Progress {
    fn continues(&mut self, own_bytes: Option<u64>, all_bytes: u64) -> bool {
        if own_bytes != self.own_bytes {
            *self = Self { own_bytes, all_bytes, silent_samples_count: 0 };
            return true;
        }
        self.silent_samples_count += 1;
        if !self.silent_samples_count.is_multiple_of(SAMPLES_PER_PERIOD) {
            return true;
        }
        let is_starved = all_bytes - std::mem::replace(&mut self.all_bytes, all_bytes) >= BUSY_BYTES_MIN;
        is_starved && self.silent_samples_count < STARVED_PERIODS_MAX * SAMPLES_PER_PERIOD
    }
}

fn extra_of<T: Send + Sync + 'static>(connection: &CaptureConnection) -> Option<T> {
    let mut extras = Extensions::new();
    connection.connection_metadata().as_ref()?.get_extras(&mut extras);
    extras.remove()
}

/// Stops the upload on a connection when it is dropped, unless the connection was taken out.
struct Upload(Option<CaptureConnection>);

impl Drop for Upload {
    fn drop(&mut self) {
        self.0.as_ref().and_then(extra_of).iter().for_each(Breaker::trip);
    }
}

/// The limit on a request's silence.
struct Watch {
    connection: CaptureConnection,
    all: Counter,
    silence_max: Duration,
}

impl Watch {
    fn own_bytes(&self) -> Option<u64> {
        extra_of(&self.connection).as_ref().map(Counter::bytes)
    }

    async fn during<T>(&self, work: impl Future<Output = T>) -> Result<T, Silence> {
        let (mut work, mut progress) = (pin!(work), Progress { all_bytes: self.all.bytes(), ..Progress::default() });
        loop {
            match timeout(self.silence_max / SAMPLES_PER_PERIOD, work.as_mut()).await {
                Ok(outcome) => return Ok(outcome),
                Err(_) if progress.continues(self.own_bytes(), self.all.bytes()) => {}
                Err(_) => return Err(Silence),
            }
        }
    }
}

/// The outer errors of hyper name only a stage.
fn cause_of(error: &(dyn Error + 'static)) -> StdError {
    std::iter::successors(Some(error), |it| (*it).source()).last().unwrap_or(error).to_string().into()
}

/// Its type is erased, because hyper's types would take the futures of callers beyond the compiler's recursion limit.
type Work<'a, T> = Pin<Box<dyn Future<Output = Result<T, StdError>> + Send + 'a>>;

/// Fails when `work` takes longer than `limit`.
pub(crate) async fn within<T>(limit: Duration, work: Work<'_, T>) -> Result<T, StdError> {
    timeout(limit, work).await.map_err(|_| format!("no answer within {} s", limit.as_secs()))?
}

/// The body of a response. Dropping it before its end closes the connection.
pub struct Body {
    incoming: Incoming,
    watch: Watch,
}

impl Body {
    /// `None` at the end.
    pub async fn piece(&mut self) -> Result<Option<Bytes>, StdError> {
        let frame = self.watch.during(self.incoming.frame()).await?.transpose().map_err(|it| cause_of(&it))?;
        Ok(frame.map(|it| it.into_data().unwrap_or_default()))
    }

    /// All of it, up to 16 MiB.
    pub async fn whole(mut self) -> Result<Vec<u8>, StdError> {
        let stated_bytes = usize::try_from(self.incoming.size_hint().lower()).unwrap_or(usize::MAX);
        let mut body = Vec::with_capacity(stated_bytes.min(DOCUMENT_BYTES_MAX));
        while let Some(piece) = self.piece().await? {
            if body.len() + piece.len() > DOCUMENT_BYTES_MAX {
                return Err("its answer exceeds 16 MiB".into());
            }
            body.extend_from_slice(&piece);
        }
        Ok(body)
    }
}

/// A pool of connections.
pub struct Client {
    pool: hyper_util::client::legacy::Client<BoxCloneSyncService<Uri, Stream, StdError>, Full<Bytes>>,
    connector: Arc<Connector>,
}

impl Client {
    /// Uses the proxies of the environment, and reuses connections. Trusts the certificates of a PEM text, beside the system's.
    #[must_use]
    pub fn new(authorities: &str) -> Self {
        Self::with_proxies(authorities, Matcher::from_env())
    }

    /// Uses no proxy, and a new connection for each request.
    #[must_use]
    pub fn direct(trust: Trust) -> Self {
        Self::build(Connector::new(trust), 0)
    }

    /// Like [`Self::direct`], but HTTPS needs TLS 1.3.
    pub(crate) fn direct_with_tls_1_3(trust: Trust) -> Self {
        let mut connector = Connector::new(trust);
        connector.requires_tls_1_3 = true;
        Self::build(connector, 0)
    }

    fn with_proxies(authorities: &str, proxies: Matcher) -> Self {
        let mut connector = Connector::new(Trust::SystemAnd(authorities.to_owned()));
        connector.proxies = proxies;
        Self::build(connector, usize::MAX)
    }

    fn build(connector: Connector, idle_connections_max: usize) -> Self {
        let connector = Arc::new(connector);
        let shared = Arc::clone(&connector);
        let open = tower::service_fn(move |url| Arc::clone(&shared).open(url));
        let pool = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIME_MAX)
            .pool_max_idle_per_host(idle_connections_max)
            .http1_max_headers(HEADERS_MAX)
            .build(BoxCloneSyncService::new(open));
        Self { pool, connector }
    }

    /// Sends a request once. It fails with [`Silence`] when no byte has moved for `silence_max`, and has no other deadline.
    pub async fn send(&self, mut request: Request<Bytes>, silence_max: Duration) -> Result<Response<Body>, StdError> {
        let watch =
            Watch { connection: capture_connection(&mut request), all: self.connector.moved.clone(), silence_max };
        let response = watch.during(self.exchange(request, &watch.connection)).await??;
        Ok(response.map(|incoming| Body { incoming, watch }))
    }

    /// Sends a request once, and reads the whole response within `limit`.
    pub async fn fetch(
        &self,
        mut request: Request<Bytes>,
        limit: Duration,
        body_bytes_max: usize,
    ) -> Result<Response<Bytes>, StdError> {
        let connection = capture_connection(&mut request);
        let fetching = async {
            let (head, body) = self.exchange(request, &connection).await?.into_parts();
            Ok(Response::from_parts(head, Limited::new(body, body_bytes_max).collect().await?.to_bytes()))
        };
        within(limit, Box::pin(fetching)).await
    }

    /// Has no deadline. `connection` must have been captured from the request.
    pub(crate) async fn exchange(
        &self,
        mut request: Request<Bytes>,
        connection: &CaptureConnection,
    ) -> Result<Response<Incoming>, StdError> {
        let proxy = self.connector.proxy_for(request.uri()).filter(|_| !has_tls(request.uri()));
        request.headers_mut().extend(proxy.and_then(|it| Some((PROXY_AUTHORIZATION, it.basic_auth()?.clone()))));
        let mut upload = Upload((!request.body().is_empty()).then(|| connection.clone()));
        let response = self.pool.request(request.map(Full::new)).await.map_err(|it| cause_of(&it))?;
        upload.0 = None;
        Ok(response)
    }
}

#[cfg(test)]
mod tests;
