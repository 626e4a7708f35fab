//! Tokens, login links and session IDs are 160 random bits. Only their hashes are kept and compared, so neither a stored file nor the
//! duration of a comparison reveals one. They cannot be guessed, and need no salt or slow hash.

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Digest(String);

impl Digest {
    pub(crate) fn of(secret: &str) -> Self {
        Self(blake3::hash(secret.as_bytes()).to_string())
    }
}

pub(crate) fn generate() -> Result<String> {
    holdfast_common::random_bytes::<20>().map(hex::encode).map_err(Error::Random)
}
