//! The failures of a request.

use holdfast_outbound::StdError;
use hyper::StatusCode;

/// The result of a request.
pub type Result<T> = std::result::Result<T, Error>;

/// A failure of a request.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The connection failed.
    #[error("{0}")]
    Transport(String),
    /// The server answered with an error: its status, code and message.
    #[error("it answered {}", format!("{} {} {}", .0.as_u16(), .1, .2).trim_end().escape_debug())]
    Refused(StatusCode, String, String),
    /// The answer violates the protocol.
    #[error("its answer is invalid: {0}")]
    Malformed(&'static str),
    /// The provider's client has failed otherwise, as for lack of credentials.
    #[error("{0}")]
    Provider(String),
    /// The bucket is not the expected one, or cannot be a store.
    #[error("{0}")]
    Unusable(String),
}

impl Error {
    /// A failure of the connection.
    pub fn transport(cause: impl Into<StdError>) -> Self {
        Self::Transport(cause.into().to_string())
    }

    /// Whether an object is missing, and not its bucket.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        let is_of_bucket = |code: &str| ["NoSuchBucket", "ContainerNotFound"].contains(&code);
        matches!(self, Self::Refused(StatusCode::NOT_FOUND, code, _) if !is_of_bucket(code))
    }

    /// An answer without a message.
    #[must_use]
    pub fn of_status(status: u16) -> Self {
        Self::Refused(StatusCode::from_u16(status).unwrap_or_default(), String::new(), String::new())
    }

    /// Whether the server answered with one of these.
    #[must_use]
    pub fn has_status(&self, statuses: &[u16]) -> bool {
        matches!(self, Self::Refused(status, ..) if statuses.contains(&status.as_u16()))
    }

    /// Whether an object cannot be read, because it is in an archive.
    #[must_use]
    pub fn is_archived(&self) -> bool {
        matches!(self, Self::Refused(_, code, _) if ["InvalidObjectState", "BlobArchived"].contains(&code.as_str()))
    }

    /// Whether a repetition may succeed.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Transport(_)) || self.has_status(&Self::TRANSIENT)
    }

    /// The statuses after which a repetition may succeed.
    pub const TRANSIENT: [u16; 6] = [408, 429, 500, 502, 503, 504];
}

impl From<object_store::Error> for Error {
    /// The transport's own errors pass through the library.
    fn from(error: object_store::Error) -> Self {
        let mut causes = std::iter::successors(Some(&error as &dyn std::error::Error), |it| (*it).source());
        causes.find_map(|it| it.downcast_ref().cloned()).unwrap_or_else(|| match error {
            object_store::Error::NotFound { .. } => Self::of_status(404),
            _ => Self::Provider(format!("{:.400}", error.to_string().replace(char::is_control, " "))),
        })
    }
}
