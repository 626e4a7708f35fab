//! Makes and accepts connections, and verifies the peer: at the start, and again whenever the keyring changes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::control::Role;
use holdfast_proto::security::{Claims, Mode};
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::authority::NODE_NAME;
use crate::keyring::{Keyring, Trust};
use crate::peer::{Caller, Denied, Peer};
use crate::stream::Stream;
use crate::time::now_s;
use crate::{certificate, tls};

/// The first byte of a TLS connection: the content type of a handshake record (RFC 8446, section 5.1).
const HANDSHAKE: u8 = 22;
/// A fatal `handshake_failure` alert (RFC 8446, section 6), with which a server without a certificate answers TLS.
const NO_TLS_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 40];
/// Longest time between two checks of a connection, in case the clock is set.
const RECHECK_S: i64 = 60;

/// A verified certificate chain.
#[derive(Debug)]
struct Verified {
    chain: Vec<CertificateDer<'static>>,
    claims: Arc<Claims>,
    by: Arc<Trust>,
}

impl Verified {
    fn new(chain: Vec<CertificateDer<'static>>, by: Arc<Trust>) -> Result<Self, Denied> {
        let pinned = chain.iter().filter(|der| by.pinned.is_some_and(|pinned| blake3::hash(der) == pinned));
        let authorities: Vec<_> = by.authorities.iter().chain(pinned).cloned().collect();
        let claims = Arc::new(certificate::verify(&chain, &authorities, now_s())?);
        by.check(&claims)?;
        Ok(Self { chain, claims, by })
    }

    /// Signatures are verified only if something may have changed the result.
    fn recheck(&mut self, trust: Arc<Trust>) -> Result<(), Denied> {
        if trust.authorities == self.by.authorities
            && now_s() <= self.claims.expires_s
            && trust.check(&self.claims).is_ok()
        {
            self.by = trust;
        } else {
            *self = Self::new(self.chain.clone(), trust)?;
        }
        Ok(())
    }
}

fn chain_of(stream: &TlsStream<TcpStream>) -> Vec<CertificateDer<'static>> {
    stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec()
}

/// The identity of an incoming connection.
#[derive(Debug)]
pub struct Accepted {
    /// Who has connected.
    pub caller: Caller,
    keyring: Keyring,
    verified: Option<Verified>,
}

impl Accepted {
    /// Refuses and records a peer that uses TLS without a certificate. Only volume managers serve those.
    pub fn unless_anonymous(self) -> Result<Self, Denied> {
        if self.caller.peer != Peer::Anonymous {
            return Ok(self);
        }
        self.keyring.record_denial(&self.caller, &Denied::missing().0);
        Err(Denied::missing())
    }

    /// Returns when the connection must be closed: its certificate is no longer valid, or plaintext is no longer accepted.
    pub async fn lapsed(&mut self) -> Denied {
        let mut changes = self.keyring.subscribe();
        loop {
            let trust = Arc::clone(&changes.borrow_and_update());
            if self.caller.peer == Peer::Open && trust.mode == Mode::Required {
                return Denied::missing();
            }
            if let Some(Err(denied)) = self.verified.as_mut().map(|verified| verified.recheck(trust)) {
                return denied;
            }
            let left_s = self.caller.peer.claims().map_or(RECHECK_S, |claims| claims.expires_s.saturating_sub(now_s()));
            let _ =
                tokio::time::timeout(Duration::from_secs(left_s.clamp(1, RECHECK_S).unsigned_abs()), changes.changed())
                    .await;
        }
    }
}

/// The identity of a server.
#[derive(Debug)]
pub struct Dialed {
    epoch: u64,
    verified: Option<Verified>,
}

impl Dialed {
    /// The ID of its credential; `None` for a plaintext connection.
    #[must_use]
    pub fn credential(&self) -> Option<u64> {
        self.verified.as_ref().map(|verified| verified.claims.id)
    }

    /// The role in its certificate; `None` for a plaintext connection.
    #[must_use]
    pub fn role(&self) -> Option<Role> {
        self.verified.as_ref().map(|verified| verified.claims.node().map_or(Role::Unknown, |node| node.role()))
    }

    /// False if a new connection would differ: the keyring has another credential now, or no longer trusts the server.
    pub fn is_current(&mut self, keyring: &Keyring) -> bool {
        let epoch = keyring.epoch();
        if epoch != self.epoch {
            let trust = keyring.trust();
            let is_same = match &mut self.verified {
                Some(verified) => verified.by.credential == trust.credential && verified.recheck(trust).is_ok(),
                None => trust.mode < Mode::Mixed,
            };
            self.epoch = if is_same { epoch } else { self.epoch };
        }
        epoch == self.epoch
    }
}

impl Keyring {
    /// Completes the TLS handshake, if the peer begins one, and identifies the peer. A refusal is recorded, and comes with the stream so that
    /// the peer can be told the cause.
    pub async fn accept(&self, mut socket: TcpStream) -> io::Result<(Stream, Result<Accepted, Denied>)> {
        socket.set_nodelay(true)?;
        let (address, mut first) = (socket.peer_addr()?, [0]);
        if socket.peek(&mut first).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let (stream, identity) = match (first, self.trust().credential.as_ref()) {
            ([HANDSHAKE], Some(credential)) => {
                let stream =
                    TlsStream::from(Box::pin(TlsAcceptor::from(tls::server(credential)).accept(socket)).await?);
                let identity = match chain_of(&stream) {
                    chain if chain.is_empty() => Ok((Peer::Anonymous, None)),
                    chain => {
                        Verified::new(chain, self.trust()).map(|it| (Peer::Holder(Arc::clone(&it.claims)), Some(it)))
                    }
                };
                (Stream::Right(Box::new(stream)), identity)
            }
            ([HANDSHAKE], None) => {
                // Closing with unread data would reset the connection, and might discard the alert.
                let _ = socket.try_read(&mut vec![0; 16 << 10]);
                socket.write_all(&NO_TLS_ALERT).await?;
                return Err(io::Error::other("the peer uses TLS, but this process has no certificate"));
            }
            _ if self.mode() == Mode::Required => (Stream::Left(socket), Err(Denied::missing())),
            _ => (Stream::Left(socket), Ok((Peer::Open, None))),
        };
        let accepted = identity.map(|(peer, verified)| Accepted {
            caller: Caller { peer, address },
            keyring: self.clone(),
            verified,
        });
        Ok((
            stream,
            accepted.inspect_err(|denied| self.record_denial(&Caller { peer: Peer::Anonymous, address }, &denied.0)),
        ))
    }

    /// Uses TLS if the keyring's mode is at least `from`, and never falls back to plaintext. The caller must check [`Dialed::role`].
    ///
    /// # Errors
    /// An I/O error, which carries [`Denied`] if the server is not trusted.
    pub async fn connect(&self, socket: TcpStream, from: Mode) -> io::Result<(Stream, Dialed)> {
        socket.set_nodelay(true)?;
        self.seek(&socket).await;
        let (epoch, trust, address) = (self.epoch(), self.trust(), socket.peer_addr()?);
        if trust.mode < from {
            return Ok((Stream::Left(socket), Dialed { epoch, verified: None }));
        }
        let name = ServerName::try_from(NODE_NAME).expect("it is a DNS name");
        let connected =
            Box::pin(TlsConnector::from(tls::client(trust.credential.as_ref())).connect(name, socket)).await;
        let stream = TlsStream::from(connected.map_err(|error| match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::AlertReceived(rustls::AlertDescription::HandshakeFailure) | rustls::Error::InvalidMessage(_)) => {
                Denied(format!("the server at {address} does not use TLS: it is not enrolled, or its cluster is open and needs no credential")).into()
            }
            _ => error,
        })?);
        let verified = Verified::new(chain_of(&stream), trust).map_err(|denied| match denied {
            _ if denied == Denied::foreign() => Denied(format!(
                "the server at {address} has an unknown CA: the credential, token or fingerprint belongs to another cluster, or predates a CA rotation"
            )),
            Denied(reason) => Denied(format!("the server at {address} is not trusted: its {reason}")),
        })?;
        Ok((Stream::Right(Box::new(stream)), Dialed { epoch, verified: Some(verified) }))
    }
}
