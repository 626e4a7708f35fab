//! Errors of administrative operations. Each message is complete without a chain of causes.

use holdfast_control::{BadAddress, Unreachable};
use holdfast_proto::meta::{Code, Reason};
use holdfast_proto::object::Lock;

/// Result of an administrative operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why an administrative operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The list of volume managers is malformed.
    #[error(transparent)]
    Address(#[from] BadAddress),
    /// No volume manager accepts a connection.
    #[error(
        "{0}; start the cluster ('systemctl start holdfast' on its hosts, or 'holdfast up' for a local one), check this host's network, or give its address with --volmgr"
    )]
    Unreachable(Unreachable),
    /// The credential is missing or refused, or the server is not trusted.
    #[error("{0}")]
    Denied(String),
    /// A credential cannot be made.
    #[error(transparent)]
    Credential(#[from] holdfast_security::CredentialError),
    /// A path does not lead to a directory of the volume.
    #[error("the volume has no directory '{0}'; create it first, and name it without '..' or symbolic links")]
    NoSuchDirectory(String),
    /// The name or the ID of a chosen S3 key is in use.
    #[error("S3 key '{0}' already exists with {1}; to replace it, run 'holdfast s3 key revoke {0}' first")]
    KeyConflict(String, &'static str),
    /// A request to the volume managers failed.
    #[error("{1}")]
    Volmgr(tonic::Code, String),
    /// No metanode of the volume answered as its leader in time.
    #[error("the volume's metadata table has no leader; see 'holdfast status'")]
    NoLeader,
    /// The metadata table refused a request.
    #[error("the volume's metadata table refused the request: {0:?} {1}")]
    Table(Code, String),
    /// A new quota did not take effect in time.
    #[error("the quota is set, and takes effect once all mounts have flushed; see 'holdfast client list'")]
    QuotaPending,
    /// The inode was deleted.
    #[error("the file no longer exists")]
    NoSuchFile,
    /// A response lacks this field.
    #[error("invalid response from the server: no {0}")]
    BadResponse(&'static str),
    /// The download of a snapshot broke off.
    #[error("the metanode at {0} stopped sending the export; run the command again")]
    ExportInterrupted(std::net::SocketAddr),
    /// No task has this ID.
    #[error("no task {0}; see 'holdfast task list'")]
    NoSuchTask(u64),
    /// The awaited task was cancelled.
    #[error("task {0} was cancelled")]
    TaskCancelled(String),
    /// No disk has this ID.
    #[error("no disk {0} in this cluster; see 'holdfast disk list'")]
    NoSuchDisk(u64),
    /// A disk was not returned to service.
    #[error("cannot recover disk {0}: {1}")]
    DiskNotRecovered(u64, String),
    /// No node has this host label.
    #[error("no host '{0}' in this cluster; see 'holdfast host list'")]
    NoSuchHost(String),
    /// The host to be removed is running.
    #[error("host {0} is online; run 'holdfast host drain {0}' and stop its service first")]
    HostOnline(String),
    /// The host has a volume manager that cannot be replaced.
    #[error(
        "no spare volume manager can replace the one on host {0}; start one on another host ('holdfast volmgr format --join'), or go back to a single one ('holdfast volmgr remove')"
    )]
    NoSpareVolmgr(String),
}

impl Error {
    /// The volume managers' refusal of a volume with retained versions.
    pub(crate) fn retained(volume: &str) -> Self {
        Self::Volmgr(tonic::Code::FailedPrecondition, Lock::volume_refusal(volume))
    }

    /// Whether the volume managers gave no answer, as opposed to a refusal.
    pub fn is_outage(&self) -> bool {
        use tonic::Code::{Cancelled, DeadlineExceeded, Unavailable, Unknown};
        matches!(self, Self::Unreachable(_) | Self::Volmgr(Cancelled | DeadlineExceeded | Unavailable | Unknown, _))
    }

    pub(crate) fn is_retained(&self) -> bool {
        matches!(self, Self::Volmgr(_, text) if Reason::of_text(text) == Reason::Retained)
    }
}

impl From<tonic::Status> for Error {
    fn from(status: tonic::Status) -> Self {
        let message = match status.message() {
            "" if status.code() == tonic::Code::Unimplemented => {
                "the volume managers run an older release that lacks this request; upgrade them first".to_owned()
            }
            "" => format!("the volume manager refused the request: {}", status.code().description()),
            message => message.to_owned(),
        };
        match status.code() {
            tonic::Code::Unauthenticated => Self::Denied(message),
            code => Self::Volmgr(code, message),
        }
    }
}

impl From<Unreachable> for Error {
    fn from(error: Unreachable) -> Self {
        if let Unreachable::Denied(reason) = error { Self::Denied(reason) } else { Self::Unreachable(error) }
    }
}
