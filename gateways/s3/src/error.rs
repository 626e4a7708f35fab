//! Failures of the cluster as S3 errors.

use holdfast_proto::meta::Reason;
use hyper::StatusCode;
use s3s::{S3Error, S3ErrorCode, s3_error};

/// An S3 error that other errors convert to.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.message().unwrap_or(.0.code().as_str()))]
pub(crate) struct Failure(pub(crate) S3Error);

pub(crate) type Result<T> = std::result::Result<T, Failure>;

/// Returns an S3 error unless the condition holds.
macro_rules! require {
    ($condition:expr, $($error:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(s3s::s3_error!($($error)+).into());
        }
    };
}
pub(crate) use require;

/// An error that s3s does not define.
pub(crate) fn custom(status: StatusCode, code: &'static str, message: impl Into<String>) -> Failure {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), message.into());
    error.set_status_code(status);
    Failure(error)
}

impl Failure {
    pub(crate) fn is(&self, code: &S3ErrorCode) -> bool {
        self.0.code() == code
    }
}

impl From<S3Error> for Failure {
    fn from(error: S3Error) -> Self {
        Self(error)
    }
}

impl From<Failure> for S3Error {
    /// Clients print "Unknown" for an error without a message.
    fn from(mut failure: Failure) -> Self {
        let message = failure.to_string();
        failure.0.set_message(message);
        failure.0
    }
}

/// The cause may name hosts, so it goes only to the log. Clients retry.
pub(crate) fn unavailable(cause: impl std::fmt::Display) -> Failure {
    tracing::warn!(%cause, "an S3 request failed");
    s3_error!(ServiceUnavailable, "The cluster cannot serve the request; see the gateway's log.").into()
}

impl From<holdfast_client::Error> for Failure {
    fn from(error: holdfast_client::Error) -> Self {
        match error.errno() {
            libc::EDQUOT => custom(StatusCode::FORBIDDEN, "QuotaExceeded", "A quota of the bucket is exhausted."),
            libc::ENOSPC => {
                custom(StatusCode::INSUFFICIENT_STORAGE, "InsufficientStorage", "The cluster has no free space.")
            }
            libc::EROFS => s3_error!(AccessDenied, "The bucket is read-only or a replica.").into(),
            libc::EPERM if error.reason() == Reason::Retained => {
                s3_error!(AccessDenied, "The data is {}.", holdfast_volume::describe(&error)).into()
            }
            libc::EPERM => {
                s3_error!(AccessDenied, "The bucket is append-only, or the file or its directory is immutable.").into()
            }
            libc::E2BIG => {
                s3_error!(MetadataTooLarge, "The metadata of an object, or the settings of a bucket, exceed 64 KiB.")
                    .into()
            }
            _ => unavailable(error),
        }
    }
}

impl From<holdfast_admin::Error> for Failure {
    fn from(error: holdfast_admin::Error) -> Self {
        use holdfast_admin::Error::Volmgr;
        use tonic::Code;
        match error {
            Volmgr(Code::NotFound, _) => s3_error!(NoSuchBucket).into(),
            Volmgr(Code::AlreadyExists, _) => s3_error!(BucketAlreadyOwnedByYou).into(),
            Volmgr(Code::InvalidArgument | Code::FailedPrecondition, message) => {
                s3_error!(InvalidRequest, "{}", message).into()
            }
            error => unavailable(error),
        }
    }
}
