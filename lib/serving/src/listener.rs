//! Listening sockets, and the accept loop.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::Path;
use std::task::{Context, Poll};

use holdfast_common::Backoff;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixSocket, UnixStream};

const BACKLOG: u32 = 1024;

/// A byte stream in both directions.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A TCP or Unix connection, with or without TLS.
pub type Stream = Box<dyn Duplex>;

/// A source of connections.
pub trait Listener {
    /// A connection, and what is known about its peer.
    type Accepted;

    /// Polls for the next connection.
    fn poll_next(&self, context: &mut Context<'_>) -> Poll<io::Result<Self::Accepted>>;
}

impl Listener for TcpListener {
    type Accepted = (TcpStream, SocketAddr);

    fn poll_next(&self, context: &mut Context<'_>) -> Poll<io::Result<Self::Accepted>> {
        self.poll_accept(context)
    }
}

impl Listener for [UnixListener] {
    type Accepted = UnixStream;

    fn poll_next(&self, context: &mut Context<'_>) -> Poll<io::Result<UnixStream>> {
        let ready = self.iter().map(|listener| listener.poll_accept(context)).find(Poll::is_ready);
        ready.unwrap_or(Poll::Pending).map_ok(|(stream, _)| stream)
    }
}

/// Passes each connection to `take`, until that breaks. Errors are retried. Cancellation loses no connection.
pub async fn accept<L: Listener + ?Sized, T>(listener: &L, mut take: impl FnMut(L::Accepted) -> ControlFlow<T>) -> T {
    let mut pauses = Backoff::LOCAL;
    loop {
        match std::future::poll_fn(|context| listener.poll_next(context)).await.map(&mut take) {
            Ok(ControlFlow::Break(result)) => return result,
            Ok(ControlFlow::Continue(())) => pauses = Backoff::LOCAL,
            // accept(2) fails for lack of file descriptors, and would fail again at once.
            Err(error) => {
                if pauses == Backoff::LOCAL {
                    let remedy = (error.raw_os_error() == Some(nix::libc::EMFILE)).then_some("raise 'ulimit -Hn'");
                    tracing::warn!(%error, remedy, "cannot accept a connection");
                }
                tokio::time::sleep(pauses.next_pause()).await;
            }
        }
    }
}

/// Listens on a socket file with mode 0660. Replaces a socket on which nobody listens, but no other file.
pub async fn bind_unix(path: &Path) -> io::Result<UnixListener> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    if let Ok(existing) = path.symlink_metadata() {
        if !existing.file_type().is_socket() {
            return Err(io::Error::new(ErrorKind::AlreadyExists, "it exists and is not a socket"));
        }
        if UnixStream::connect(path).await.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused) {
            fs::remove_file(path)?;
        }
    }
    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    // Before listen(2), so that nobody connects under a wider umask.
    fs::set_permissions(path, Permissions::from_mode(0o660))?;
    socket.listen(BACKLOG)
}
