//! The way to the volume managers. Any of them takes any request, so that one which answers is enough: a [`Channel`] that loses its connection
//! makes another one to the next of them.
//!
//! This crate is internal: its API may change in any release, except for what `holdfast-client` exposes.

mod addresses;
mod dial;
mod duties;
mod patient;
mod periodic;
mod stop;
mod volume_address;

use std::io;
use std::str::FromStr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use holdfast_proto::control::admin_client::AdminClient;
use holdfast_proto::control::{Role, ShowVolumeRequest, Volume};
use holdfast_proto::meta::Reason;
use holdfast_proto::security::Mode;
use holdfast_security::{Denied, Keyring, Stream};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tonic::codegen::http::Uri;
use tonic::codegen::{BoxFuture, Service};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use addresses::Addresses;
pub use addresses::{BadAddress, VOLMGR_PORT};
use dial::Resolver;
pub use dial::{connect_tcp, look_up};
pub use duties::{Duties, host_name};
pub use patient::{Patient, again, number_of};
pub use periodic::{Outcome, Periodic, poll_until};
pub use stop::Stop;
pub use volume_address::{Address, AddressError, ShortForm, VolumeAddress, volmgrs_of};

/// Log target of cluster events. The default filter shows it from the level `info`, and all other targets from `warn`.
pub const EVENT_TARGET: &str = "holdfast::event";

/// Longest time in which a request is sent again: elections take two seconds, many of them while hosts come up.
const PATIENCE: Duration = Duration::from_secs(15);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a volume manager that owes an answer is asked whether it lives.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Longest wait for it to say so.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The volume managers of a cluster, as far as they are known; shared by all clones.
#[derive(Clone, Debug)]
pub struct Volmgrs {
    known: Arc<Mutex<Addresses>>,
    resolver: Resolver,
    keyring: Keyring,
    /// The mode from which TLS is used.
    tls_from: Mode,
}

/// No volume manager answers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreachable {
    /// The addresses, and why the last one failed.
    #[error("cannot reach a volume manager at {0} ({1})")]
    Failed(String, String),
    /// One answers, but this process does not trust it.
    #[error("{0}")]
    Denied(String),
}

impl From<Unreachable> for Status {
    fn from(error: Unreachable) -> Self {
        let code = if matches!(error, Unreachable::Denied(_)) { Code::Unauthenticated } else { Code::Unavailable };
        Self::new(code, error.to_string())
    }
}

impl FromStr for Volmgrs {
    type Err = BadAddress;

    /// Reads `HOST[:PORT][,HOST...]`.
    fn from_str(text: &str) -> Result<Self, BadAddress> {
        Ok(Self {
            known: Arc::new(Mutex::new(text.parse()?)),
            resolver: Resolver::default(),
            keyring: Keyring::default(),
            tls_from: Mode::Enrolling,
        })
    }
}

impl std::fmt::Display for Volmgrs {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str(&self.known.lock().all().join(","))
    }
}

impl Volmgrs {
    /// Uses TLS whenever the keyring has a credential or a token.
    #[must_use]
    pub fn with_keyring(self, keyring: &Keyring) -> Self {
        Self { keyring: keyring.clone(), ..self }
    }

    /// Uses TLS only once all nodes are enrolled. Raft must reach those that are not.
    #[must_use]
    pub fn for_raft(self) -> Self {
        Self { tls_from: Mode::Mixed, ..self }
    }

    /// The keyring of its connections.
    #[must_use]
    pub fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Takes in what a volume manager said of all of them. Says whether it was news.
    pub fn learn(&self, told: &[String]) -> bool {
        self.known.lock().learn(told)
    }

    /// Adds addresses that are worth a try, behind those that are known.
    pub fn suggest(&self, addresses: &[String]) {
        self.known.lock().suggest(addresses);
    }

    /// Addresses, those that were told last first.
    #[must_use]
    pub fn all(&self) -> Vec<String> {
        self.known.lock().all().to_vec()
    }

    /// Address of the one to ask first.
    #[must_use]
    pub fn preferred(&self) -> String {
        self.known.lock().preferred().to_owned()
    }

    /// Prefers another one from now on: the present one does not answer, or knows no leader.
    pub fn pass_over(&self) {
        self.known.lock().pass_over();
    }

    /// A channel that connects when it is first used, and again whenever the connection broke. `timeout` is the longest wait for an answer.
    #[must_use]
    pub fn channel(&self, timeout: Duration) -> Channel {
        self.channel_with(timeout, |endpoint| endpoint)
    }

    /// As [`Self::channel`], with other HTTP/2 settings.
    #[must_use]
    pub fn channel_with(&self, timeout: Duration, adjust: impl FnOnce(Endpoint) -> Endpoint) -> Channel {
        Channel::new(Connector(self.clone()), adjust(endpoint(timeout)))
    }

    /// A channel that is connected.
    ///
    /// # Errors
    /// [`Unreachable`].
    // Boxed, so that only this crate compiles the HTTP/2 client.
    pub fn connect(&self, timeout: Duration) -> futures::future::BoxFuture<'_, Result<Channel, Unreachable>> {
        Box::pin(async move {
            let connected = Channel::connect(Connector(self.clone()), endpoint(timeout)).await;
            connected.map_err(|error| {
                denial_in(&error).unwrap_or_else(|| Unreachable::Failed(self.to_string(), root_cause(&error)))
            })
        })
    }

    /// A connected channel for people's requests, which are sent again when their volume manager goes.
    ///
    /// # Errors
    /// [`Unreachable`].
    pub async fn patient(&self, timeout: Duration) -> Result<Patient, Unreachable> {
        Ok(Patient::new(self.clone(), self.connect(timeout).await?, timeout))
    }

    /// Looks up a volume for a mount. A client credential gets its own volume, whatever is asked.
    ///
    /// # Errors
    /// The volume manager's refusal, or [`Unreachable`] as a status.
    pub fn look_up<'a>(
        &'a self,
        wanted: &'a ShowVolumeRequest,
    ) -> futures::future::BoxFuture<'a, Result<Volume, Status>> {
        Box::pin(async move {
            let own = self.keyring.claims().and_then(|claims| Some(claims.client()?.volume));
            let request =
                own.map_or_else(|| wanted.clone(), |volume| ShowVolumeRequest { name: String::new(), volume });
            let volume = AdminClient::new(self.patient(LOOKUP_TIMEOUT).await?).show_volume(request).await?.into_inner();
            self.keyring.distrust(&volume.revoked);
            Ok(volume)
        })
    }

    /// The current name of the volume with this id. `None` if it was deleted, or is hidden from a service.
    ///
    /// # Errors
    /// As [`Self::look_up`].
    pub async fn current_name(&self, id: u64) -> Result<Option<String>, Status> {
        match self.look_up(&ShowVolumeRequest { name: String::new(), volume: id }).await {
            Ok(found) if found.volume == id => Ok(Some(found.name)),
            Ok(other) => Err(Status::unauthenticated(format!(
                "access denied: the credential is for another volume, '{}'",
                other.name
            ))),
            Err(status) if status.code() == Code::NotFound => Ok(None),
            Err(status) => Err(status),
        }
    }

    /// Connects to the first that answers, beginning with the one that did last.
    async fn dial(self) -> io::Result<TokioIo<Stream>> {
        let (addresses, rounds) = {
            let known = self.known.lock();
            (known.in_turn(), known.rounds())
        };
        let attempt = |address: String| {
            let this = self.clone();
            async move { this.dial_one(&address, rounds).await.map(|stream| (address, stream)) }
        };
        let (address, stream) = dial::first_success(addresses.into_iter().map(attempt).collect()).await?;
        self.known.lock().prefer(&address);
        Ok(TokioIo::new(stream))
    }

    async fn dial_one(&self, address: &str, rounds: usize) -> io::Result<Stream> {
        let connecting = self.keyring.connect(self.resolver.connect(address, rounds).await?, self.tls_from);
        let (stream, dialed) = tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting)
            .await
            .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        if dialed.role().is_some_and(|role| role != Role::Volmgr) {
            return Err(Denied(not_a_volmgr(address)).into());
        }
        Ok(stream)
    }

    /// An address at which another kind of server listens, provided that every other address is like it or refuses connections.
    async fn other_service(&self) -> Option<String> {
        // The handshake has checked the server's role. A plaintext probe would appear in its audit log as a denied access.
        if self.keyring.mode() >= self.tls_from {
            return None;
        }
        let mut found = None;
        for address in self.all() {
            match self.resolver.connect(&address, 0).await {
                Ok(stream) => found = Some(dial::rejects_http2(stream).await.then_some(address)?),
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
                Err(_) => return None,
            }
        }
        found
    }

    /// Adds the addresses to a status that reports a failed connection. A volume manager's own answer is returned as it is.
    #[must_use]
    pub fn explain(&self, status: Status) -> Status {
        if std::error::Error::source(&status).is_none() {
            return status;
        }
        if let Some(denied) = denial_in(&status) {
            return denied.into();
        }
        let reason = match status.code() {
            // The cause varies from try to try (reset, broken pipe, end of file), and a node logs each new reason.
            Code::Unknown => format!("the connection was closed; check the port (the default is {VOLMGR_PORT})"),
            _ => root_cause(&status),
        };
        Status::new(status.code(), Unreachable::Failed(self.to_string(), reason).to_string())
    }
}

fn not_a_volmgr(address: &str) -> String {
    format!("the server at {address} is not a volume manager: check the port (the default is {VOLMGR_PORT})")
}

/// HTTP/2 passes on only the text of the stream's error.
fn denial_in(error: &dyn std::error::Error) -> Option<Unreachable> {
    Some(root_cause(error)).filter(|cause| Reason::of_text(cause) == Reason::Denied).map(Unreachable::Denied)
}

/// The innermost reason of an error, which is what a person can act on.
#[must_use]
pub fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    cause.to_string()
}

/// Its address is a name for the whole: connections are made by [`Connector`].
fn endpoint(timeout: Duration) -> Endpoint {
    Endpoint::from_static("http://volmgr")
        .timeout(timeout)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
}

/// Makes the connections of a channel.
struct Connector(Volmgrs);

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        Box::pin(self.0.clone().dial())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::security::AdminGrant;
    use holdfast_proto::security::claims::Grant;
    use holdfast_security::authority::Signer;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn whoever_answers_is_taken_and_kept() {
        let [first, second] = [TcpListener::bind("127.0.0.1:0").await, TcpListener::bind("127.0.0.1:0").await];
        let (first, second) = (first.unwrap(), second.unwrap());
        let addresses = [first.local_addr().unwrap().to_string(), second.local_addr().unwrap().to_string()];
        let volmgrs: Volmgrs = addresses.join(",").parse().unwrap();
        let dial = || async {
            let stream = volmgrs.clone().dial().await.unwrap().into_inner();
            holdfast_security::into_parts(stream).0.peer_addr().unwrap().to_string()
        };
        assert_eq!(dial().await, addresses[0]);
        drop(first);
        assert_eq!([dial().await, dial().await], [addresses[1].clone(), addresses[1].clone()]);
        drop(second);
        let refused = volmgrs.connect(PATIENCE).await.unwrap_err().to_string();
        assert!(refused.contains(&addresses.join(",")) && refused.to_lowercase().contains("refused"), "{refused}");
    }

    /// A server that sends these bytes on each connection, and closes it.
    async fn server(greeting: &'static [u8]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.read(&mut [0; 64]).await;
                let _ = stream.write_all(greeting).await;
            }
        });
        address
    }

    #[tokio::test]
    async fn another_service_is_recognized_unless_a_volume_manager_may_be_listed_too() {
        let (closes, speaks_http1) = (server(b"").await, server(b"HTTP/1.1 400 Bad Request\r\n").await);
        let speaks_http2 = server(b"\0\0\0\x04\0\0\0\0\0").await;
        let starting = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let silent = starting.local_addr().unwrap();
        let found = async |list: &str| list.parse::<Volmgrs>().unwrap().other_service().await;
        assert_eq!(found(&closes).await.as_ref(), Some(&closes));
        assert_eq!(found(&speaks_http1).await.as_ref(), Some(&speaks_http1));
        assert_eq!(found(&format!("{closes},{speaks_http2}")).await, None);
        assert_eq!(found(&format!("{closes},{silent}")).await, None);
    }

    #[tokio::test]
    async fn a_client_with_a_credential_sends_no_plaintext_probe() {
        let signer = Signer::generate(1, None).unwrap();
        let credential = signer.issue("admin", Grant::Admin(AdminGrant {}), 60, &[signer.authority().clone()]).unwrap();
        let volmgrs = server(b"").await.parse::<Volmgrs>().unwrap().with_keyring(&credential.into());
        assert_eq!(volmgrs.other_service().await, None);
    }
}
