//! The tokens of S3 sessions. A token carries its session, so that every gateway can verify it and none stores it. Pure.

use base64_simd::URL_SAFE_NO_PAD;
use holdfast_proto::security::S3Session;
use prost::Message as _;
use ring::hmac;

/// It travels in a header or a URL of each request, and proxies commonly allow 8 KiB.
pub const TOKEN_BYTES_MAX: usize = 7 << 10;
const TAG_BYTES: usize = 32;
const SECRET_BYTES: usize = 20;

/// A random access key ID for a session.
pub fn new_id() -> std::io::Result<String> {
    Ok(format!("HFS{}", hex::encode_upper(holdfast_common::random_bytes::<9>()?)))
}

/// Signs the sessions of one role and one source. They end when either secret is gone.
pub struct Seal(hmac::Key);

impl Seal {
    /// `source` is the secret of the key or the issuer. The session of a key itself has that for `role` too.
    #[must_use]
    pub fn new(role: &[u8], source: &[u8]) -> Self {
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, role), &[b"holdfast session\0", source].concat());
        Self(hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref()))
    }

    /// Signs a session.
    #[must_use]
    pub fn token(&self, session: &S3Session) -> String {
        let encoded = session.encode_to_vec();
        let tag = hmac::sign(&self.0, &[b"token\0", &encoded[..]].concat());
        URL_SAFE_NO_PAD.encode_to_string([&encoded, tag.as_ref()].concat())
    }

    /// The secret access key that belongs to a token.
    #[must_use]
    pub fn secret(&self, token: &str) -> String {
        hex::encode(&hmac::sign(&self.0, &[b"secret\0", token.as_bytes()].concat()).as_ref()[..SECRET_BYTES])
    }

    /// Verifies a token.
    #[must_use]
    pub fn has_signed(&self, token: &Token) -> bool {
        let (encoded, tag) = token.bytes.split_at(token.bytes.len() - TAG_BYTES);
        hmac::verify(&self.0, &[b"token\0", encoded].concat(), tag).is_ok()
    }
}

/// A session token that has yet to be verified.
pub struct Token {
    /// Its content.
    pub session: S3Session,
    bytes: Vec<u8>,
}

impl Token {
    /// `None` if it is malformed or too long.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode_to_vec(Some(text).filter(|it| it.len() <= TOKEN_BYTES_MAX)?).ok()?;
        let session = S3Session::decode(&bytes[..bytes.len().checked_sub(TAG_BYTES)?]).ok()?;
        Some(Self { session, bytes })
    }
}
