//! The way to the volume managers. Any of them takes any request, so that one which answers is enough: a [`Channel`] that loses its connection
//! makes another one to the next of them.

mod addresses;
mod patient;

use std::io;
use std::str::FromStr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tonic::codegen::http::Uri;
use tonic::codegen::{BoxFuture, Service};
use tonic::transport::{Channel, Endpoint};

use addresses::Addresses;
pub use addresses::{BadAddress, VOLMGR_PORT};
pub use patient::{Patient, again, number_of};

/// Longest time in which a request is sent again: elections take two seconds, many of them while hosts come up.
const PATIENCE: Duration = Duration::from_secs(15);
/// Longest wait for a connection to one of them, while there are others.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval at which a volume manager that owes an answer is asked whether it lives.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Longest wait for it to say so.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The volume managers of a cluster, as far as they are known; shared by all clones.
#[derive(Clone, Debug)]
pub struct Volmgrs {
    known: Arc<Mutex<Addresses>>,
}

/// No volume manager answers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no volume manager answers at {addresses} ({reason})")]
pub struct Unreachable {
    addresses: String,
    /// Of the last one that was tried.
    reason: String,
}

impl FromStr for Volmgrs {
    type Err = BadAddress;

    /// Reads `HOST[:PORT][,HOST...]`.
    fn from_str(text: &str) -> Result<Self, BadAddress> {
        Ok(Self { known: Arc::new(Mutex::new(text.parse()?)) })
    }
}

impl std::fmt::Display for Volmgrs {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str(&self.known.lock().all().join(","))
    }
}

impl Volmgrs {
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
        Channel::new(Connector(self.clone()), endpoint(timeout))
    }

    /// A channel that is connected.
    ///
    /// # Errors
    /// [`Unreachable`].
    pub async fn connect(&self, timeout: Duration) -> Result<Channel, Unreachable> {
        let connected = Channel::connect(Connector(self.clone()), endpoint(timeout)).await;
        connected.map_err(|error| Unreachable { addresses: self.to_string(), reason: root_cause(&error) })
    }

    /// A connected channel for people's requests, which are sent again when their volume manager goes.
    ///
    /// # Errors
    /// [`Unreachable`].
    pub async fn patient(&self, timeout: Duration) -> Result<Patient, Unreachable> {
        Ok(Patient::new(self.clone(), self.connect(timeout).await?, timeout, PATIENCE))
    }

    /// Connects to the first that answers, beginning with the one that did last.
    async fn dial(self) -> io::Result<TokioIo<TcpStream>> {
        let mut last = io::Error::from(io::ErrorKind::NotFound);
        let addresses = self.known.lock().in_turn();
        for address in addresses {
            match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(&address)).await {
                Ok(Ok(stream)) => {
                    self.known.lock().prefer(&address);
                    stream.set_nodelay(true)?;
                    return Ok(TokioIo::new(stream));
                }
                Ok(Err(error)) => last = error,
                Err(_) => last = io::Error::new(io::ErrorKind::TimedOut, "no answer"),
            }
        }
        Err(last)
    }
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
    type Response = TokioIo<TcpStream>;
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
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn whoever_answers_is_taken_and_kept() {
        let [first, second] = [TcpListener::bind("127.0.0.1:0").await, TcpListener::bind("127.0.0.1:0").await];
        let (first, second) = (first.unwrap(), second.unwrap());
        let addresses = [first.local_addr().unwrap().to_string(), second.local_addr().unwrap().to_string()];
        let volmgrs: Volmgrs = addresses.join(",").parse().unwrap();
        let dial = || async { volmgrs.clone().dial().await.unwrap().inner().peer_addr().unwrap().to_string() };
        assert_eq!(dial().await, addresses[0]);
        drop(first);
        assert_eq!([dial().await, dial().await], [addresses[1].clone(), addresses[1].clone()]);
        drop(second);
        let refused = volmgrs.connect(CONNECT_TIMEOUT).await.unwrap_err().to_string();
        assert!(refused.contains(&addresses.join(",")) && refused.to_lowercase().contains("refused"), "{refused}");
    }
}
