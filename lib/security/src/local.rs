//! Lets the owner of a cluster on this machine, and root, find its admin credential without being told.
//!
//! The cluster's process listens on an abstract Unix socket that is named after its volume manager's address, and sends everyone the
//! path of the file. Like the port, that name belongs to a network namespace and ends with the process, so it is never stale. The path
//! is no secret: the file's mode decides who gets in.

use std::ffi::OsString;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use backon::Retryable as _;
use holdfast_common::Backoff;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

use crate::credential::Credential;

/// `PATH_MAX`, which fits into the buffer of a new socket.
const PATH_BYTES_MAX: u64 = 4096;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

fn socket_name(address: SocketAddr) -> String {
    format!("\0holdfast/credential/{}:{}", address.ip().to_canonical(), address.port())
}

/// Names a credential file to the clients on this machine until it is dropped.
#[derive(Debug)]
pub struct Announcement(#[expect(dead_code, reason = "dropping it ends the task")] JoinSet<()>);

impl Announcement {
    /// `file` is for the volume manager at `address`, and need not exist yet. Must be called inside a tokio runtime.
    pub fn start(address: SocketAddr, file: &Path) -> io::Result<Self> {
        let path = std::path::absolute(file)?.into_os_string().into_vec();
        let listener = UnixListener::bind(socket_name(address))?;
        Ok(Self(JoinSet::from_iter([async move {
            // An accept fails while the process is out of descriptors.
            while let Ok((mut stream, _)) = (|| listener.accept()).retry(Backoff::PROMPT).await {
                let _ = stream.write_all(&path).await;
            }
        }])))
    }

    /// The file that a process of the user `uid` announces for the volume manager at this local address. It need not exist.
    pub async fn of_user(address: SocketAddr, uid: u32) -> Option<PathBuf> {
        announced(address).await.filter(|(announcer, _)| *announcer == uid).map(|(_, path)| path)
    }
}

/// The credential that is announced for the server at the other end, if that is on this machine and this user can read the file.
pub(crate) async fn find(socket: &TcpStream) -> Option<(PathBuf, Credential)> {
    let (own, server) = (socket.local_addr().ok()?, socket.peer_addr().ok()?);
    if own.ip() != server.ip() && !server.ip().is_loopback() {
        return None;
    }
    let (announcer, path) = announced(server).await?;
    let read = move || {
        // Any user can take the name, and must not make root present somebody else's credential.
        let is_own =
            announcer == 0 || path.symlink_metadata().ok().is_some_and(|it| it.is_file() && it.uid() == announcer);
        let credential = is_own.then(|| Credential::read(&path).ok()).flatten()?;
        Some((path, credential))
    };
    spawn_blocking(read).await.ok()?
}

/// The user who announces a file for this address, and its path.
async fn announced(server: SocketAddr) -> Option<(u32, PathBuf)> {
    for ip in [server.ip(), IpAddr::from(Ipv4Addr::UNSPECIFIED), Ipv6Addr::UNSPECIFIED.into()] {
        if let Ok(stream) = UnixStream::connect(socket_name((ip, server.port()).into())).await {
            let (announcer, mut bytes) = (stream.peer_cred().ok()?.uid(), Vec::new());
            timeout(ANSWER_TIMEOUT, stream.take(PATH_BYTES_MAX).read_to_end(&mut bytes)).await.ok()?.ok()?;
            return Some((announcer, OsString::from_vec(bytes).into()));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use holdfast_proto::security::AdminGrant;
    use holdfast_proto::security::claims::Grant;
    use tokio::net::TcpListener;

    use super::*;
    use crate::authority::Signer;

    #[tokio::test]
    async fn a_credential_is_found_only_for_its_address_and_while_it_exists() {
        let signer = Signer::generate(1, None).unwrap();
        let admin = signer.issue("admin", Grant::Admin(AdminGrant {}), 60, &[signer.authority().clone()]).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("admin.pem");
        let (own, other) =
            (TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let found =
            async |server: &TcpListener| find(&TcpStream::connect(server.local_addr().unwrap()).await.unwrap()).await;
        let _announcement = Announcement::start(own.local_addr().unwrap(), &file).unwrap();
        assert_eq!(found(&own).await, None);
        std::fs::write(&file, admin.secret_pem()).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
        assert_eq!((found(&own).await, found(&other).await), (Some((file, admin)), None));
    }
}
