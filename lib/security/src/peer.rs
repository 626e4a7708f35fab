//! The identity behind a request.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_proto::DENIED;
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::{Claims, Limits};

/// Who is at the other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peer {
    /// Uses plaintext, which the cluster still accepts.
    Open,
    /// Uses TLS without a certificate, as a host does to enroll, and a person to log in.
    Anonymous,
    /// Holds a valid certificate.
    Holder(Arc<Claims>),
}

impl Peer {
    /// Whether it is a service that has exchanged its credential for a client certificate.
    #[must_use]
    pub fn is_delegated(&self) -> bool {
        self.claims().and_then(Claims::client).is_some_and(|client| client.is_delegated)
    }

    /// The claims of its certificate.
    #[must_use]
    pub fn claims(&self) -> Option<&Claims> {
        if let Self::Holder(claims) = self { Some(claims) } else { None }
    }

    /// Whether it may administer the cluster.
    #[must_use]
    pub fn is_admin(&self) -> bool {
        *self == Self::Open || self.claims().is_some_and(|claims| matches!(claims.grant, Some(Grant::Admin(_))))
    }

    /// The restrictions that a metadata table must apply to it.
    #[must_use]
    pub fn limits(&self) -> Limits {
        self.claims().and_then(|claims| claims.client()?.limits).unwrap_or_default()
    }

    /// Its name in the audit log. No credential's name has parentheses.
    #[must_use]
    pub fn name(&self) -> &str {
        self.claims().map_or("(unauthenticated)", |claims| &claims.name)
    }
}

/// A peer and its address.
#[derive(Clone, Debug)]
pub struct Caller {
    /// Its identity.
    pub peer: Peer,
    /// Only for the audit log.
    pub address: SocketAddr,
}

/// A connection or a request is not allowed. The text gives the cause.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{DENIED}{0}")]
pub struct Denied(pub String);

impl Denied {
    /// The peer has presented no certificate.
    #[must_use]
    pub fn missing() -> Self {
        Self("this cluster requires a credential, and none was given; see 'holdfast credential --help'".to_owned())
    }

    pub(crate) fn foreign() -> Self {
        Self("the certificate was not issued by a current CA of this cluster".to_owned())
    }

    /// The peer's credential is revoked.
    #[must_use]
    pub fn revoked(claims: &Claims) -> Self {
        Self(format!("credential '{}' was revoked", claims.name))
    }

    /// The peer is a service, and the volume of its certificate has left its pattern.
    #[must_use]
    pub fn withdrawn(claims: &Claims) -> Self {
        let volume = claims.client().map_or("", |it| &it.volume_name);
        Self(format!("credential '{}' does not cover volume '{volume}' since that was renamed", claims.name))
    }

    /// The denial that an I/O error carries.
    #[must_use]
    pub fn within(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl From<Denied> for io::Error {
    fn from(denied: Denied) -> Self {
        Self::new(io::ErrorKind::PermissionDenied, denied)
    }
}
