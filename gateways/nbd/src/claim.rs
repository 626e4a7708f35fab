//! The exclusive right to write an image: a lock on the whole file, and extended attributes that outlive the lock's session.
//!
//! The attributes' names contain the inode number, so they have no effect on a copy made with `cp -a`.

use std::time::Duration;

use bytes::Bytes;
use holdfast_client::{FileHandle, Lock, OpenMode, XattrMode};
use holdfast_common::InodeId;
use holdfast_common::limits::SESSION_LEASE_MS;

use crate::session::client_key;
use crate::{Error, Session};

/// Long enough for the session of a dead holder to expire, in case it cannot be fenced.
const TAKEOVER_WAIT: Duration = Duration::from_millis(SESSION_LEASE_MS as u64 * 3 / 2);
const XATTR_PREFIX: &str = "user.holdfast.nbd.";
/// Processes that are recorded as an image's clients, and as its stale clients.
pub(crate) const PROCESSES_MAX: usize = 64;

/// Whether a server writes an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Usage {
    /// No server does.
    Idle,
    /// The server with this description does.
    Exported(String),
    /// A server failed, or became unreachable, while a client was connected.
    Unclean,
}

/// Its value is the session's key in hexadecimal, a space, and a description.
fn server_xattr(inode: InodeId) -> String {
    format!("{XATTR_PREFIX}{inode}.server")
}

/// Its value lists processes, the oldest first. It outlasts [`Claim::clear`].
fn stale_xattr(inode: InodeId) -> String {
    format!("user.holdfast.stale_clients.{inode}")
}

/// The value of each is the client's process, if that is known.
fn attached_prefix(inode: InodeId) -> String {
    format!("{XATTR_PREFIX}{inode}.attached.")
}

/// An fcntl(2) lock, so that it also conflicts with the locks that QEMU takes on a mount.
fn whole_file(inode: InodeId, FileHandle(handle): FileHandle) -> Lock {
    let (last, pid) = (i64::MAX.unsigned_abs(), std::process::id());
    Lock { inode: inode.0, owner: handle, handle, is_exclusive: true, last, pid, ..Lock::default() }
}

async fn recorded_server(session: &Session, inode: InodeId) -> Result<Option<(u128, String)>, Error> {
    let record = session.xattr(inode, &server_xattr(inode)).await?.unwrap_or_default();
    Ok(record.split_once(' ').and_then(|(key, rest)| Some((u128::from_str_radix(key, 16).ok()?, rest.to_owned()))))
}

async fn require_record(session: &Session, inode: InodeId) -> Result<(), Error> {
    match recorded_server(session, inode).await? {
        Some((key, _)) if key == session.key => Ok(()),
        _ => Err(Error::Superseded("taken over or released")),
    }
}

async fn xattrs_with(session: &Session, inode: InodeId, prefix: &str) -> Result<Vec<Bytes>, Error> {
    let mut names = session.file_system.list_xattr(inode).await?;
    names.retain(|name| name.starts_with(prefix.as_bytes()));
    Ok(names)
}

pub(crate) async fn is_attached(session: &Session, inode: InodeId) -> Result<bool, Error> {
    Ok(!xattrs_with(session, inode, &attached_prefix(inode)).await?.is_empty())
}

/// Neither opens the image nor tests its lock: either would end the suspended session of its server.
pub(crate) async fn usage(session: &Session, inode: InodeId) -> Result<Usage, Error> {
    if let Some((key, server)) = recorded_server(session, inode).await?
        && session.file_system.is_client_alive(&client_key(key)).await?
    {
        return Ok(Usage::Exported(server));
    }
    Ok(if is_attached(session, inode).await? { Usage::Unclean } else { Usage::Idle })
}

/// Refuses an image that has a client. Trying its lock would cost an unreachable server that client's unflushed writes.
pub(crate) async fn require_no_client(session: &Session, inode: InodeId) -> Result<(), Error> {
    if !is_attached(session, inode).await? {
        return Ok(());
    }
    match usage(session, inode).await? {
        Usage::Idle => Ok(()),
        Usage::Exported(server) => Err(Error::InUse(server)),
        Usage::Unclean => Err(Error::Unclean),
    }
}

/// Lasts as long as its session.
pub(crate) struct Claim {
    session: Session,
    inode: InodeId,
    pub(crate) handle: FileHandle,
}

impl Claim {
    /// With `force`, fences the server that has the image.
    pub(crate) async fn take(session: &Session, inode: InodeId, force: bool) -> Result<Self, Error> {
        let file_system = &session.file_system;
        // Otherwise a trim that waits behind lost writes would be sent in a new session, without the lock.
        file_system.stop_on_loss();
        let server = recorded_server(session, inode).await?;
        if let Some((key, _)) = server.as_ref().filter(|_| force) {
            session.sibling(*key).await?.file_system.shutdown().await?;
        }
        let handle = file_system.open(inode, OpenMode { read: true, write: true, ..OpenMode::default() }).await?;
        let lock = whole_file(inode, handle);
        let locked = match force {
            true => file_system.lock(lock, tokio::time::sleep(TAKEOVER_WAIT)).await,
            false => file_system.try_lock(lock).await,
        };
        match locked {
            Ok(()) => Ok(Self { session: session.clone(), inode, handle }),
            Err(holdfast_client::Error::Lock(_)) if force => Err(Error::NotFenced),
            Err(holdfast_client::Error::Lock(_)) => Err(server.map_or(Error::Locked, |(_, name)| Error::InUse(name))),
            Err(error) => Err(error.into()),
        }
    }

    /// Takes the image again for the session's key. Every other server, and a release, replaces or removes the record of that key.
    pub(crate) async fn retake(session: &Session, inode: InodeId) -> Result<Self, Error> {
        // Only the check under the lock decides. The first one keeps this server out of its successor's way.
        require_record(session, inode).await?;
        let claim = Self::take(session, inode, false).await?;
        require_record(session, inode).await.map(|()| claim)
    }

    /// Records this session as the image's server. An unclean image needs `force`.
    pub(crate) async fn record(&self, force: bool) -> Result<(), Error> {
        if !force && is_attached(&self.session, self.inode).await? {
            return Err(Error::Unclean);
        }
        self.release().await?;
        let Session { key, opener, .. } = &self.session;
        self.set(server_xattr(self.inode), format!("{key:032x} {}", opener.description)).await
    }

    /// `serial` must be new each time: a removal that timed out may still be executed, and must not hit a later mark.
    pub(crate) async fn mark_attached(&self, serial: u64, process: Option<&str>) -> Result<(), Error> {
        self.set(format!("{}{serial}", attached_prefix(self.inode)), process.unwrap_or_default().to_owned()).await
    }

    /// The processes that were connected when an earlier server lost the image.
    pub(crate) async fn stale_clients(&self) -> Result<Vec<String>, Error> {
        let listed = self.session.xattr(self.inode, &stale_xattr(self.inode)).await?.unwrap_or_default();
        Ok(listed.split_whitespace().map(str::to_owned).collect())
    }

    /// Removes the records of an earlier server. Its clients are recorded as stale first, in case this process dies in between.
    pub(crate) async fn release(&self) -> Result<(), Error> {
        let mut stale = self.stale_clients().await?;
        let former_count = stale.len();
        for name in xattrs_with(&self.session, self.inode, &attached_prefix(self.inode)).await? {
            let process = self.session.xattr(self.inode, &String::from_utf8_lossy(&name)).await?;
            stale.extend(process.filter(|it| !it.is_empty()));
        }
        if stale.len() > former_count {
            self.set(stale_xattr(self.inode), stale[stale.len().saturating_sub(PROCESSES_MAX)..].join(" ")).await?;
        }
        self.clear().await
    }

    /// Flushes first.
    pub(crate) async fn mark_detached(&self) -> Result<(), Error> {
        self.flush_and_remove(&attached_prefix(self.inode)).await
    }

    /// Flushes, and removes all records of servers and clients.
    pub(crate) async fn clear(&self) -> Result<(), Error> {
        self.flush_and_remove(XATTR_PREFIX).await
    }

    async fn set(&self, name: String, value: String) -> Result<(), Error> {
        Ok(self.session.file_system.set_xattr(self.inode, name.as_bytes(), value.into(), XattrMode::Any).await?)
    }

    async fn flush_and_remove(&self, prefix: &str) -> Result<(), Error> {
        self.session.file_system.fsync(self.handle).await?;
        for name in xattrs_with(&self.session, self.inode, prefix).await? {
            match self.session.file_system.remove_xattr(self.inode, &name).await {
                Err(error) if error.errno() != libc::ENODATA => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }
}
