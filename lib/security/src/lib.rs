//! Certificates, mutual TLS and authorization ([decision 12](../../../docs/internals/decisions/0012-security.md)).
//!
//! A [`Keyring`] holds a process's [`Credential`] and the cluster's policy. It makes and accepts connections, and says which [`Peer`] is at the
//! other end. [`authorize`] decides whether that peer may make a request.
//!
//! This crate is internal: its API may change in any release.

mod access;
pub mod authority;
mod certificate;
mod connection;
mod credential;
mod gateway_tls;
mod journal;
mod keyring;
mod local;
mod peer;
pub mod sigv4;
mod stream;
mod time;
mod tls;
mod token;

pub use access::{Action, authorize};
pub use connection::{Accepted, Dialed};
pub use credential::{ADMIN_FILE, Credential, CredentialError, PrivateKey, admin_name_of, credential_id};
pub use gateway_tls::{TlsFileError, load_gateway_tls};
pub use keyring::Keyring;
pub use local::Announcement;
pub use peer::{Caller, Denied, Peer};
pub use stream::{Stream, into_parts};
pub use time::{now_ms, now_ns, now_s, show_time};
pub use token::{BadToken, Token, fingerprint};
