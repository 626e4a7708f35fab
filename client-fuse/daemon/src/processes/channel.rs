//! Messages with file descriptors, between the processes of a mount. Each is one JSON packet on a `SOCK_SEQPACKET` socket.

use std::io::{self, ErrorKind, IoSlice};
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};

use nix::sys::socket::{
    self, AddressFamily, Backlog, ControlMessage, MsgFlags, SockFlag, SockType, UnixAddr, sendmsg, socketpair,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::Interest;
use tokio::net::{UnixListener, UnixStream};

use crate::mounting::Descriptors;
use holdfast_client_fuse::read_packet;

#[derive(Deserialize, Serialize)]
struct Packet<T> {
    message: T,
    /// The names of the attached descriptors.
    #[serde(default)]
    descriptors: Vec<String>,
}

fn new_socket() -> nix::Result<OwnedFd> {
    socket::socket(AddressFamily::Unix, SockType::SeqPacket, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, None)
}

pub(super) fn listen(address: UnixAddr) -> io::Result<UnixListener> {
    let socket = new_socket()?;
    socket::bind(socket.as_raw_fd(), &address)?;
    socket::listen(&socket, Backlog::MAXCONN)?;
    UnixListener::from_std(socket.into())
}

pub(super) struct Channel(pub(super) UnixStream);

impl Channel {
    pub(super) fn new(socket: OwnedFd) -> io::Result<Self> {
        let socket = std::os::unix::net::UnixStream::from(socket);
        socket.set_nonblocking(true)?;
        UnixStream::from_std(socket).map(Self)
    }

    /// Never waits.
    pub(super) fn connect(address: UnixAddr) -> io::Result<Self> {
        let socket = new_socket()?;
        socket::connect(socket.as_raw_fd(), &address)?;
        Self::new(socket)
    }

    /// The second end is for a child's standard input.
    pub(super) fn pair() -> io::Result<(Self, OwnedFd)> {
        let (ours, theirs) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)?;
        Ok((Self::new(ours)?, theirs))
    }

    pub(super) fn to_parent() -> io::Result<Self> {
        // A terminal must not be made nonblocking.
        nix::sys::socket::getsockopt(&io::stdin(), nix::sys::socket::sockopt::SockType)?;
        Self::new(io::stdin().as_fd().try_clone_to_owned()?)
    }

    pub(super) fn send(&self, message: impl Serialize) -> io::Result<()> {
        self.send_with(message, &Descriptors::default())
    }

    /// Never waits. It fails if the peer has left hundreds of messages unread.
    pub(super) fn send_with(&self, message: impl Serialize, attached: &Descriptors) -> io::Result<()> {
        let (descriptors, numbers): (_, Vec<_>) =
            attached.0.iter().map(|(name, it)| (name.clone(), it.as_raw_fd())).unzip();
        let (bytes, rights) =
            (serde_json::to_vec(&Packet { message, descriptors })?, [ControlMessage::ScmRights(&numbers)]);
        sendmsg::<()>(self.0.as_raw_fd(), &[IoSlice::new(&bytes)], &rights, MsgFlags::MSG_NOSIGNAL, None)?;
        Ok(())
    }

    /// Fails with `UnexpectedEof` when the peer has gone. May be cancelled.
    pub(super) async fn receive<T: DeserializeOwned>(&self) -> io::Result<(T, Descriptors)> {
        let read = || match read_packet(&self.0) {
            // The peer left a message unread. The kernel reports that once, ahead of the peer's own last messages.
            Err(error) if error.kind() == ErrorKind::ConnectionReset => read_packet(&self.0),
            outcome => outcome,
        };
        let (bytes, attached) = self.0.async_io(Interest::READABLE, read).await?;
        let packet: Packet<T> = serde_json::from_slice(&bytes)?;
        Ok((packet.message, Descriptors(packet.descriptors.into_iter().zip(attached).collect())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_last_message_of_a_peer_arrives_although_it_left_one_unread() {
        let (ours, theirs) = Channel::pair().unwrap();
        ours.send("unread").unwrap();
        Channel::new(theirs).unwrap().send_with("last", &Descriptors::one("log", io::stderr()).unwrap()).unwrap();
        let (message, mut attached) = ours.receive::<String>().await.unwrap();
        assert_eq!((message.as_str(), attached.take_all("log").len()), ("last", 1));
        assert_eq!(ours.receive::<String>().await.err().unwrap().kind(), ErrorKind::UnexpectedEof);
    }
}
