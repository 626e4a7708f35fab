//! Asks a mount process to flush, over a Unix socket. This works after the mount has left the file system tree.
//!
//! The client sends one byte. The server sends a newline every second while it flushes, and then `ok` or an error message.
//! Each side talks only to root and to its own user.

use std::io::{self, Read as _, Write as _};
use std::ops::ControlFlow;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::time::Duration;

use holdfast_client::FileSystem;
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;

use holdfast_client_fuse::LossReport;

/// A mount process that sends nothing for this long is taken to hang.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The usual request.
pub(crate) const FIRST: u8 = b'\n';
/// The request, if a previous worker left one unanswered. That may have consumed the report of a loss.
pub(super) const REPEATED: u8 = b'r';
/// The mount is ending. Lost directory operations are reported only once, and that is left to its own last flush.
pub(super) const FINAL: u8 = b'f';
const OK: &str = "ok";

pub(crate) fn is_trusted(uid: u32) -> bool {
    uid == 0 || uid == nix::unistd::geteuid().as_raw()
}

/// Answers flush requests until it is dropped.
#[derive(Default)]
pub(crate) struct Server(JoinSet<()>);

impl Server {
    /// Serves one more socket. If that fails, the mount works without it.
    pub(crate) fn listen(&mut self, listener: UnixListener, file_system: &FileSystem) {
        match listener.set_nonblocking(true).and_then(|()| tokio::net::UnixListener::from_std(listener)) {
            Ok(listener) => drop(self.0.spawn(accept(listener, file_system.clone()))),
            Err(error) => tracing::warn!(%error, "cannot listen for flush requests"),
        }
    }
}

async fn accept(listener: tokio::net::UnixListener, file_system: FileSystem) {
    let take = |stream: tokio::net::UnixStream| {
        if stream.peer_cred().is_ok_and(|peer| is_trusted(peer.uid())) {
            tokio::spawn(answer(stream, file_system.clone()));
        }
        ControlFlow::Continue(())
    };
    holdfast_serving::accept([listener].as_slice(), take).await
}

/// An error means that the client has gone.
async fn answer(mut stream: tokio::net::UnixStream, file_system: FileSystem) -> io::Result<()> {
    let kind = stream.read_u8().await?;
    let mut flush = Box::pin(async {
        if kind != FINAL {
            return LossReport::after_sync(&file_system, file_system.root().0, 0, kind == REPEATED).await;
        }
        file_system.write_back().await?;
        Ok(LossReport {
            data: file_system.untold_losses().iter().map(|inode| inode.0).collect(),
            ..LossReport::default()
        })
    });
    let flushed = loop {
        match tokio::time::timeout(HEARTBEAT_INTERVAL, &mut flush).await {
            Ok(flushed) => break flushed,
            Err(_) => stream.write_u8(b'\n').await?,
        }
    };
    let reply = match flushed {
        Ok(lost) if lost.is_empty() => OK.to_owned(),
        Ok(lost) => lost.to_string(),
        Err(error) => error.to_string(),
    };
    stream.write_all(reply.as_bytes()).await
}

/// Result of a flush request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// Everything written before the request is durable.
    Flushed,
    Failed(String),
    /// The process ended without an answer.
    Ended,
    /// The process sent nothing for [`SILENCE_MAX`].
    Silent,
}

/// A connection to a mount process.
pub(crate) struct Client(UnixStream);

impl Client {
    /// `None` if nothing listens, as with a dead mount or one of an older release.
    pub(crate) fn connect(address: &SocketAddr) -> Option<Self> {
        let stream = UnixStream::connect_addr(address).ok()?;
        stream.set_read_timeout(Some(SILENCE_MAX)).ok()?;
        is_trusted(getsockopt(&stream, PeerCredentials).ok()?.uid()).then_some(Self(stream))
    }

    /// Blocks while the flush makes progress: the limits are those of sync(2).
    pub(crate) fn flush(mut self, byte: u8) -> Reply {
        let mut reply = String::new();
        match self.0.write_all(&[byte]).and_then(|()| self.0.read_to_string(&mut reply)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Reply::Silent,
            _ => match reply.trim() {
                OK => Reply::Flushed,
                "" => Reply::Ended,
                message => Reply::Failed(message.to_owned()),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Shutdown;

    fn reply_to(sent: &str, closes: bool) -> Reply {
        let (client, mut server) = UnixStream::pair().unwrap();
        client.set_read_timeout(Some(Duration::from_millis(10))).unwrap();
        server.write_all(sent.as_bytes()).unwrap();
        if closes {
            server.shutdown(Shutdown::Write).unwrap();
        }
        Client(client).flush(FIRST)
    }

    #[test]
    fn only_an_explicit_ok_counts_as_flushed() {
        assert_eq!(reply_to("\n\nok", true), Reply::Flushed);
        assert_eq!(reply_to("\nno space", true), Reply::Failed("no space".to_owned()));
        assert_eq!(reply_to("\n\n", true), Reply::Ended);
        assert_eq!(reply_to("\n\n", false), Reply::Silent);
    }
}
