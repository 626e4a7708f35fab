//! Join tokens. A token holds a random secret, and the fingerprint of the CA, by which a host verifies the cluster before it sends the secret.

use std::str::FromStr;
use std::{fmt, io};

use bytes::Bytes;
use hex::FromHex;
use holdfast_common::random_bytes;
use holdfast_proto::security::Authority;

const PREFIX: &str = "hf1.";

/// Identifies a CA to a client that has no certificate yet.
#[must_use]
pub fn fingerprint(authority: &Authority) -> [u8; 32] {
    blake3::hash(&authority.certificate).into()
}

/// A join token.
#[derive(Clone)]
pub struct Token {
    secret: [u8; 16],
    pub(crate) fingerprint: [u8; 32],
}

/// A text is not a join token. The text is not repeated: it may be one with a typing error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid join token: expected 101 characters that start with 'hf1.', as 'holdfast security token' prints them")]
pub struct BadToken;

impl Token {
    /// A new token for the cluster of this CA.
    pub fn generate(authority: &Authority) -> io::Result<Self> {
        Ok(Self { secret: random_bytes()?, fingerprint: fingerprint(authority) })
    }

    /// What a host sends to enroll.
    #[must_use]
    pub fn secret(&self) -> Bytes {
        Bytes::copy_from_slice(&self.secret)
    }

    /// What the cluster stores of a secret.
    #[must_use]
    pub fn hash(secret: &[u8]) -> Bytes {
        Bytes::copy_from_slice(&blake3::derive_key("holdfast join token 1", secret))
    }

    /// The token as it is given to a host. There is no `Display`, so that it is not logged by accident.
    #[must_use]
    pub fn reveal(&self) -> String {
        format!("{PREFIX}{}.{}", hex::encode(self.secret), hex::encode(self.fingerprint))
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("Token(..)")
    }
}

impl FromStr for Token {
    type Err = BadToken;

    fn from_str(text: &str) -> Result<Self, BadToken> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let (secret, fingerprint) = text.strip_prefix(PREFIX).and_then(|rest| rest.split_once('.')).ok_or(BadToken)?;
        let parts = FromHex::from_hex(secret).ok().zip(FromHex::from_hex(fingerprint).ok());
        parts.map(|(secret, fingerprint)| Self { secret, fingerprint }).ok_or(BadToken)
    }
}
