//! OpenID Connect: finds an issuer's endpoints, gets tokens from it, and verifies them
//! ([decision 40](../../../docs/internals/decisions/0040-identities.md)).
//!
//! This crate is internal: its API may change in any release.

mod claims;
mod discovery;
pub mod flows;
mod http;
mod jwt;
mod keys;
mod relay;
pub mod session;
mod userinfo;

pub use claims::Claims;
pub use discovery::discover;
pub use jwt::KeySet;
pub use keys::Issuers;
pub use relay::relay;
pub use userinfo::AccessToken;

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
    #[error("only the device flow of a client with a secret is relayed")]
    NotRelayed,
    #[error("cannot reach the issuer through the volume managers: {0}")]
    Relay(holdfast_outbound::StdError),
}

/// The reason for refusing a token. No message quotes the token.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Refusal {
    #[error("The token is not a signed JSON Web Token of at most 20,000 bytes.")]
    Malformed,
    #[error("The token is not signed by a key of the role's issuer.")]
    Signature,
    #[error("The token has expired.")]
    Expired,
    #[error("The token is not valid yet; check the clocks.")]
    Early,
    #[error("The token names another issuer than the role's.")]
    Issuer,
    #[error("The token is for none of the role's audiences.")]
    Audience,
    #[error("The token lacks a valid exp, iss, aud or subject.")]
    Incomplete,
    #[error("The issuer has not verified the token's email address.")]
    UnverifiedEmail,
    #[error("The keys of the issuer cannot be fetched; see the server's log.")]
    NoKeys,
}

/// The token in the text of a file, which may have a byte order mark and a line ending.
#[must_use]
pub fn trimmed(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim()
}
