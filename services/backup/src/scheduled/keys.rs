//! The encryption of parts, in the format of age. The cluster has only the public key.

#![expect(deprecated, reason = "age(1) reads post-quantum keys only from 1.3 on, and a restore may have an older one")]

use crate::error::{Error, Result};
use age::secrecy::ExposeSecret as _;
use age::x25519::{Identity, Recipient};
use bytes::Bytes;

/// The secret keys of a file.
#[derive(Clone, Default)]
pub struct Keys(Vec<Identity>);

/// Names a public key in manifests; 0 stands for none.
pub(super) fn fingerprint(recipient: &str) -> u64 {
    let hash = *blake3::hash(recipient.as_bytes()).as_bytes().first_chunk().expect("a hash has 32 bytes");
    if recipient.is_empty() { 0 } else { u64::from_le_bytes(hash).max(1) }
}

/// Without a recipient, the part stays as it is.
pub(super) fn encrypt(recipient: &str, part: Vec<u8>) -> Result<Bytes> {
    if recipient.is_empty() {
        return Ok(part.into());
    }
    let recipient: Recipient = recipient.parse().map_err(|why| Error::Key(format!("invalid public key: {why}")))?;
    Ok(age::encrypt(&recipient, &part).map_err(|error| Error::Key(error.to_string()))?.into())
}

impl Keys {
    /// The text of a file with a new key, as age-keygen(1) writes it.
    #[must_use]
    pub fn generate() -> String {
        let key = Identity::generate();
        format!("# public key: {}\n{}\n", key.to_public(), key.to_string().expose_secret())
    }

    /// Reads one key on each line. `#` starts a comment. An error never quotes the text.
    pub fn parse(text: &str) -> Result<Self> {
        let lines = text.split(['\n', '\r']).map(|line| line.split('#').next().unwrap_or_default().trim());
        let keys = lines.filter(|line| !line.is_empty()).map(|line| line.to_uppercase().parse().ok());
        let keys = keys.collect::<Option<Vec<_>>>().filter(|it| !it.is_empty());
        keys.map(Self).ok_or_else(|| {
            Error::Key("expected only comments, and intact keys that begin with AGE-SECRET-KEY-1".into())
        })
    }

    /// The public key of the last one.
    #[must_use]
    pub fn recipient(&self) -> String {
        self.0.last().map(|it| it.to_public().to_string()).unwrap_or_default()
    }

    /// The key for a backup, if it is encrypted.
    pub(super) fn of(&self, manifest: &holdfast_proto::backup::Manifest) -> Result<Option<Identity>> {
        match self.0.iter().find(|it| fingerprint(&it.to_public().to_string()) == manifest.key) {
            None if manifest.key != 0 && self.0.is_empty() => Err(Error::KeyNeeded),
            None if manifest.key != 0 => Err(Error::OtherKey(manifest.number)),
            found => Ok(found.cloned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_file_may_come_from_any_editor_and_a_public_key_is_refused() {
        let text = Keys::generate();
        let recipient = Keys::parse(&text).unwrap().recipient();
        for form in [text.replace('\n', "\r\n"), text.replace('\n', "\r"), text.to_lowercase(), format!("\n {text} ")] {
            assert_eq!(Keys::parse(&form).unwrap().recipient(), recipient);
        }
        assert!(["", "# none", &recipient].iter().all(|it| Keys::parse(it).is_err()));
    }
}
