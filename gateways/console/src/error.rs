//! The console's errors, and their HTTP statuses.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use hyper::StatusCode;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Why the console cannot start, or refuses a request.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error("the console cannot listen on {0}: {1}")]
    Listen(SocketAddr, io::Error),
    #[error("cannot generate a token: {0}")]
    Random(io::Error),
    #[error("cannot access {0}: {1}")]
    Users(PathBuf, io::Error),
    #[error(
        "invalid user name '{0}': use 1 to 64 letters, digits, '.', '_', '-' and '@', starting with a letter or a digit"
    )]
    UserName(String),
    #[error("user '{0}' already exists; to replace the token, remove the user first")]
    UserExists(String),
    #[error("no user '{0}'; see 'holdfast console user list'")]
    NoSuchUser(String),
    #[error("the console does not answer to this host name; use its IP address, or start it with --domain")]
    ForeignHost,
    #[error("requests from other origins are refused")]
    ForeignOrigin,
    #[error("wrong user name or token")]
    WrongToken,
    #[error("wrong access key ID or secret")]
    WrongKey,
    #[error("this login gives access only to objects")]
    OnlyObjects,
    #[error("this requires a login with an S3 key")]
    NoKey,
    #[error("the object browser needs --s3-endpoint, with another host name or port than the console's")]
    NoEndpoint,
    #[error("this link has expired or was already used")]
    SpentLink,
    #[error("your session has ended; log in again")]
    NoSession,
    #[error("no role gives access to this console to {0}; ask an administrator")]
    NoRole(String),
    #[error("single sign-on needs the volume managers, and they do not respond; log in as a local user")]
    RolesUnknown,
    #[error(transparent)]
    Issuer(#[from] holdfast_oidc::Error),
    #[error(transparent)]
    Token(#[from] holdfast_oidc::Refusal),
    #[error("this requires the admin role")]
    NotAdmin,
    #[error("the console runs with a viewer credential, which cannot read this")]
    ViewerCredential,
    #[error("not found")]
    NotFound,
    #[error("no volume '{0}'")]
    NoSuchVolume(String),
    #[error("{0}")]
    Invalid(String),
    #[error("too many requests are in progress; try again")]
    Busy,
    #[error("the cluster did not respond within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("the cluster did not confirm the change in time; it may still take effect")]
    Unconfirmed,
    #[error(transparent)]
    Credential(#[from] holdfast_security::CredentialError),
    #[error(transparent)]
    Cluster(#[from] holdfast_admin::Error),
    #[error(transparent)]
    Client(#[from] holdfast_client::Error),
}

impl Error {
    pub(crate) fn invalid(reason: impl ToString) -> Self {
        Self::Invalid(reason.to_string())
    }

    /// Whether a change that ended with this error may have taken effect.
    pub(crate) fn is_inconclusive(&self) -> bool {
        use tonic::Code::{Cancelled, DeadlineExceeded, Unavailable, Unknown};
        matches!(
            self,
            Self::Unconfirmed
                | Self::Cluster(holdfast_admin::Error::Volmgr(Cancelled | DeadlineExceeded | Unavailable | Unknown, _))
                | Self::Client(holdfast_client::Error::TimedOut(_))
        )
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Invalid(_) | Self::UserName(_) | Self::UserExists(_) => StatusCode::BAD_REQUEST,
            Self::WrongToken
            | Self::Token(_)
            | Self::RolesUnknown
            | Self::WrongKey
            | Self::SpentLink
            | Self::NoSession => StatusCode::UNAUTHORIZED,
            Self::ForeignHost
            | Self::ForeignOrigin
            | Self::NotAdmin
            | Self::NoRole(_)
            | Self::OnlyObjects
            | Self::NoKey
            | Self::ViewerCredential => StatusCode::FORBIDDEN,
            Self::NotFound | Self::NoEndpoint | Self::NoSuchVolume(_) | Self::NoSuchUser(_) => StatusCode::NOT_FOUND,
            Self::Cluster(_) | Self::Client(_) | Self::Issuer(_) => StatusCode::FAILED_DEPENDENCY,
            Self::Busy => StatusCode::TOO_MANY_REQUESTS,
            Self::Timeout(_) | Self::Unconfirmed => StatusCode::GATEWAY_TIMEOUT,
            Self::Listen(..) | Self::Random(_) | Self::Users(..) | Self::Credential(_) => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
        }
    }
}

/// Gives a query a deadline.
pub(crate) fn within<T, E: Into<Error>>(
    limit: Duration,
    query: impl Future<Output = Result<T, E>>,
) -> impl Future<Output = Result<T>> {
    let query = tokio::time::timeout(limit, Box::pin(query));
    async move { query.await.map_err(|_| Error::Timeout(limit))?.map_err(Into::into) }
}
