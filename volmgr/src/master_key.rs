//! Master keys: their text form, and the wrapping of volume keys. Pure.

use holdfast_common::ClusterId;
use holdfast_proto::security::{MasterKeyReport, WrappedKey};
use holdfast_proto::storage::Secret;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};

const KEY_BYTES: usize = 32;
/// Most keys of a source. As many earlier ones stay in memory.
const KEYS_MAX: usize = 16;

/// A key that wraps the keys of volumes.
#[derive(Clone, PartialEq, Eq)]
pub struct MasterKey([u8; KEY_BYTES]);

/// The reason why a text is no list of master keys. It never quotes the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)]
pub enum KeyListError {
    #[error("line {0} is not a key of 64 hexadecimal digits in ASCII; see 'holdfast key generate --help'")]
    BadLine(usize),
    #[error("it contains no key")]
    Empty,
    #[error("it contains more than {KEYS_MAX} keys")]
    TooMany,
}

/// The random bytes of one request: a volume key, then a nonce.
pub(crate) struct Entropy(pub(crate) [u8; KEY_BYTES + NONCE_LEN]);

impl Entropy {
    pub(crate) fn volume_key(&self) -> Secret {
        Secret { key: self.0[..KEY_BYTES].to_vec().into() }
    }

    /// Differs between the volumes of a request.
    fn nonce(&self, volume: u64) -> [u8; NONCE_LEN] {
        std::array::from_fn(|at| self.0[KEY_BYTES + at] ^ volume.to_le_bytes().get(at).unwrap_or(&0))
    }
}

impl MasterKey {
    /// The bytes must be random.
    #[must_use]
    pub fn new(bytes: [u8; KEY_BYTES]) -> Self {
        Self(bytes)
    }

    /// Reads one key per line, in hexadecimal. `#` starts a comment.
    ///
    /// # Errors
    /// [`KeyListError`].
    pub fn parse_list(text: &[u8]) -> Result<Vec<Self>, KeyListError> {
        let text = String::from_utf8_lossy(text).replace("\r\n", "\n");
        let lines = text.split(['\n', '\r']).map(|line| line.split('#').next().unwrap_or_default());
        let lines = lines.map(|line| line.trim_start_matches('\u{feff}').trim()).zip(1..);
        let parse = |(line, number)| hex::FromHex::from_hex(line).map(Self).map_err(|_| KeyListError::BadLine(number));
        let keys: Vec<_> = lines.filter(|(line, _)| !line.is_empty()).map(parse).collect::<Result<_, _>>()?;
        match keys.len() {
            0 => Err(KeyListError::Empty),
            1..=KEYS_MAX => Ok(keys),
            _ => Err(KeyListError::TooMany),
        }
    }

    /// Its line in a key file, which contains the secret.
    #[must_use]
    pub fn reveal(&self) -> String {
        format!("{} # id {:016x}\n", hex::encode(self.0), self.id())
    }

    /// Its public name, a truncated hash; never 0.
    #[must_use]
    pub fn id(&self) -> u64 {
        let hash = digest(&SHA256, &[&b"holdfast master key id 1"[..], &self.0].concat());
        u64::from_be_bytes(*hash.as_ref().first_chunk().expect("a hash has 32 bytes")).max(1)
    }

    fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &self.0).expect("the length is fixed"))
    }

    pub(crate) fn seal(&self, cluster: ClusterId, volume: u64, key: &Secret, entropy: &Entropy) -> WrappedKey {
        let (nonce, mut sealed) = (entropy.nonce(volume), key.key.to_vec());
        self.cipher()
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(cluster.0), &mut sealed)
            .expect("a key is far below the limit of AES-GCM");
        WrappedKey { volume, master: self.id(), nonce: nonce.to_vec().into(), sealed: sealed.into() }
    }

    pub(crate) fn open(&self, cluster: ClusterId, wrapped: &WrappedKey) -> Option<Secret> {
        let (nonce, mut sealed) = (Nonce::try_assume_unique_for_key(&wrapped.nonce).ok()?, wrapped.sealed.to_vec());
        Some(Secret {
            key: self.cipher().open_in_place(nonce, Aad::from(cluster.0), &mut sealed).ok()?.to_vec().into(),
        })
    }
}

impl std::fmt::Debug for MasterKey {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "MasterKey({:016x})", self.id())
    }
}

/// The master keys of this process.
#[derive(Debug, Default)]
pub(crate) struct MasterKeys {
    /// In the order of `report.held`.
    held: Vec<MasterKey>,
    pub(crate) report: MasterKeyReport,
    /// Keys may travel without TLS, because the network is simulated.
    pub(crate) is_simulated: bool,
}

impl MasterKeys {
    /// Takes the result of reading the source. Earlier keys stay, so that a rotation can repair an overwritten key file.
    pub(crate) fn update(&mut self, read: Result<Vec<MasterKey>, String>, reload: u64) {
        let (keys, error) = read.map_or_else(|error| (Vec::new(), error), |keys| (keys, String::new()));
        let provided = keys.iter().map(MasterKey::id).collect();
        self.held.retain(|key| !keys.contains(key));
        self.held.drain(..self.held.len().saturating_sub(KEYS_MAX));
        self.held.extend(keys);
        self.report = MasterKeyReport { provided, held: self.held.iter().map(MasterKey::id).collect(), error, reload };
    }

    pub(crate) fn get(&self, id: u64) -> Option<&MasterKey> {
        self.held.get(self.report.held.iter().position(|held| *held == id)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_file_may_come_from_any_editor() {
        let keys = [0xab, 2].map(|byte| MasterKey([byte; 32]));
        let text = keys[0].reveal() + &keys[1].reveal();
        let padded = format!("\u{feff}\n# keys\n\t{}", text.trim_end());
        for form in [text.replace('\n', "\r\n"), text.replace('\n', "\r"), text.to_uppercase(), padded] {
            assert_eq!(MasterKey::parse_list(form.as_bytes()).unwrap(), keys, "{form:?}");
        }
        let error = |text: &str| MasterKey::parse_list(text.as_bytes()).unwrap_err();
        assert_eq!(error(&format!("{text}{}", &text[2..])), KeyListError::BadLine(3));
        assert_eq!([error("# none\n"), error(&text.repeat(9))], [KeyListError::Empty, KeyListError::TooMany]);
        assert_eq!(format!("{:?}", keys[1]), "MasterKey(9bc52a71060b6498)");
    }

    /// The expected bytes come from Python's `cryptography` package.
    #[test]
    fn a_wrapped_key_has_its_golden_bytes_and_needs_its_master_key_and_cluster() {
        let (master, cluster, entropy) = (MasterKey([2; 32]), ClusterId([7; 16]), Entropy([3; _]));
        let wrapped = master.seal(cluster, 5, &entropy.volume_key(), &entropy);
        assert_eq!(hex::encode(&wrapped.nonce), "060303030303030303030303");
        assert_eq!(
            hex::encode(&wrapped.sealed),
            "94a6c6bcc1e7ff37dd14fd86225fbedb49f2af1debe2faf5b5c3cb57333c3e4f0112a3d672aaa7176129213a40092129"
        );
        assert_eq!(master.open(cluster, &wrapped), Some(entropy.volume_key()));
        assert_eq!(master.open(ClusterId([8; 16]), &wrapped), None);
        assert_eq!(MasterKey([1; 32]).open(cluster, &wrapped), None);
        assert_eq!(master.open(cluster, &WrappedKey::default()), None);
    }
}
