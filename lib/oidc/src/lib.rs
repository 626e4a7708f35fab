//! OpenID Connect: finds an issuer's endpoints, gets tokens from it, and verifies them
//! ([decision 40](../../../docs/internals/decisions/0040-identities.md)).
//!
//! This crate is internal: its API may change in any release.

mod discovery;
pub mod flows;
mod http;
mod jwt;
mod keys;
pub mod session;

pub use discovery::discover;
pub use jwt::{Claims, KeySet, Refusal};
pub use keys::Issuers;

/// A request to an issuer has failed. No message contains a token.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error("cannot fetch {}: {}", .0.escape_debug(), .1)]
    Fetch(String, holdfast_outbound::StdError),
    #[error("{} is not an OpenID Connect configuration", .0.escape_debug())]
    NoConfiguration(String),
    #[error("the issuer calls itself {0:?}; specify exactly that URL")]
    OtherName(String),
    #[error("{0}")]
    Keys(&'static str),
    #[error("the issuer was defined without --client-id, or does not offer {0}")]
    NotOffered(&'static str),
    #[error("the issuer refused the request: {}", .0.escape_debug())]
    Refused(String),
    #[error("the issuer's response is not valid OAuth 2.0")]
    Malformed,
}

/// The token in the text of a file, which may have a byte order mark and a line ending.
#[must_use]
pub fn trimmed(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim()
}
