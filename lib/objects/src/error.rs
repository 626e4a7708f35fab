//! The failures of a request.

use holdfast_outbound::StdError;
use hyper::StatusCode;

/// The result of a request.
pub type Result<T> = std::result::Result<T, Error>;

/// A failure of a request.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection failed.
    #[error("{0}")]
    Transport(StdError),
    /// The server answered with an error: its status, code and message.
    #[error("it answered {}", format!("{} {} {}", .0.as_u16(), .1, .2).trim_end().escape_debug())]
    Refused(StatusCode, String, String),
    /// The answer violates the protocol.
    #[error("its answer is invalid: {0}")]
    Malformed(&'static str),
    /// The bucket is not the expected one, or cannot be a store.
    #[error("{0}")]
    Unusable(String),
}

impl Error {
    /// A failure of the connection.
    pub fn transport(cause: impl Into<StdError>) -> Self {
        Self::Transport(cause.into())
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

    /// Whether a repetition may succeed.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Transport(_)) || self.has_status(&Self::TRANSIENT)
    }

    /// The statuses after which a repetition may succeed.
    pub const TRANSIENT: [u16; 6] = [408, 429, 500, 502, 503, 504];
}
