//! A credential: one PEM file with a certificate, the certificates of the CAs, and a private key.

use std::fmt;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::security::{Authority, Claims, Issued};
use pem::{EncodeConfig, LineEnding, Pem};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::certificate::{self, PROVIDER};

/// The first admin credential, in the directory of the volume manager that created the CA.
pub const ADMIN_FILE: &str = "admin.pem";
/// A credential takes about 2 KiB, and 15 KiB with the longest directory.
const FILE_BYTES_MAX: u64 = 64 << 10;
const CERTIFICATE: &str = "CERTIFICATE";
const PRIVATE_KEY: &str = "PRIVATE KEY";

/// The name of the admin credential that belongs to a volume manager's host, and ends with that volume manager.
#[must_use]
pub fn admin_name_of(volmgr: u64) -> String {
    format!("admin-{volmgr}")
}

/// A credential cannot be read or made. No message contains any of its contents.
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    /// The file cannot be used, for the reason given.
    #[error("cannot use the credential {}: {}", .0.display(), .1)]
    File(PathBuf, Box<Self>),
    /// Reading failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file's mode is too permissive.
    #[error("it is accessible to all users; run 'chmod 600' on it")]
    Exposed,
    /// The contents are not a credential.
    #[error("{0}")]
    Malformed(&'static str),
    /// The cryptographic library failed.
    #[error("cannot create a key or certificate: {0}")]
    Signing(#[from] rcgen::Error),
}

/// The id of the credential whose first certificate has this key. A repeated request thereby finds the credential that it created.
#[must_use]
pub fn credential_id(public_key: &[u8]) -> u64 {
    u64::from_le_bytes(*blake3::hash(public_key).as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

/// A P-256 key. It never leaves the process except in a credential file.
pub struct PrivateKey(rcgen::KeyPair);

impl PrivateKey {
    /// Draws a key from the kernel's random source.
    pub fn generate() -> Result<Self, CredentialError> {
        Ok(Self(rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?))
    }

    /// The public key, as an uncompressed point.
    #[must_use]
    pub fn public(&self) -> Bytes {
        Bytes::copy_from_slice(self.0.public_key_raw())
    }

    /// The credential of this key and the certificate that the cluster has issued for it.
    pub fn credential_in(&self, issued: &Issued) -> Result<Credential, CredentialError> {
        let found = issued
            .certificates
            .iter()
            .find(|certificate| certificate.public_key == self.public())
            .zip(issued.policy.as_ref());
        let (certificate, policy) =
            found.ok_or(CredentialError::Malformed("the volume manager returned no certificate"))?;
        self.certified(&certificate.der, &policy.authorities)
    }

    pub(crate) fn certified(
        &self,
        certificate: &[u8],
        authorities: &[Authority],
    ) -> Result<Credential, CredentialError> {
        let links =
            authorities.iter().rev().map(|authority| &authority.cross_certificate[..]).filter(|der| !der.is_empty());
        let chain = std::iter::once(certificate)
            .chain(links)
            .chain(authorities.iter().map(|authority| &authority.certificate[..]));
        let blocks: Vec<_> = chain
            .map(|der| Pem::new(CERTIFICATE, der))
            .chain([Pem::new(PRIVATE_KEY, self.0.serialized_der())])
            .collect();
        Credential::parse(
            pem::encode_many_config(&blocks, EncodeConfig::new().set_line_ending(LineEnding::LF)).as_bytes(),
        )
    }
}

/// A certificate with its private key.
#[derive(Clone)]
pub struct Credential {
    claims: Arc<Claims>,
    pub(crate) key: Arc<CertifiedKey>,
    pem: Bytes,
}

impl fmt::Debug for Credential {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("Credential").field("claims", &self.claims).finish_non_exhaustive()
    }
}

impl PartialEq for Credential {
    fn eq(&self, other: &Self) -> bool {
        self.key.cert == other.key.cert
    }
}

impl Credential {
    /// Reads a file. Blocks.
    pub fn read(path: &Path) -> Result<Self, CredentialError> {
        let read = || {
            let metadata = path.metadata()?;
            if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
                return Err(CredentialError::Malformed("it is not a regular file of at most 64 KiB"));
            }
            let mut pem = Vec::new();
            std::fs::File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut pem)?;
            let credential = Self::parse(&pem)?;
            if metadata.mode() & 0o006 == 0 { Ok(credential) } else { Err(CredentialError::Exposed) }
        };
        read().map_err(|error| CredentialError::File(path.to_owned(), Box::new(error)))
    }

    /// Reads the contents of a file. Whether the certificate is valid is for the peer to judge.
    pub fn parse(text: &[u8]) -> Result<Self, CredentialError> {
        use CredentialError::Malformed;
        let blocks = pem::parse_many(text).map_err(|_| Malformed("it is not valid PEM"))?;
        let tagged = |tag| blocks.iter().filter(move |block| block.tag() == tag).map(|block| block.contents().to_vec());
        let chain: Vec<CertificateDer<'_>> = tagged(CERTIFICATE).map(Into::into).collect();
        let claims = chain
            .first()
            .and_then(certificate::claims_of)
            .ok_or(Malformed("it has no certificate that this version of Holdfast can use"))?;
        if !chain.iter().any(certificate::is_self_issued) {
            return Err(Malformed("it has no CA certificate"));
        }
        let key = PrivateKeyDer::Pkcs8(tagged(PRIVATE_KEY).next().ok_or(Malformed("it has no private key"))?.into());
        let key = CertifiedKey::from_der(chain, key, &PROVIDER)
            .map_err(|_| Malformed("its private key does not match its certificate"))?;
        Ok(Self { claims: Arc::new(claims), key: Arc::new(key), pem: Bytes::copy_from_slice(text) })
    }

    /// What the certificate says.
    #[must_use]
    pub fn claims(&self) -> &Arc<Claims> {
        &self.claims
    }

    /// The contents of its file, including the private key.
    #[must_use]
    pub fn secret_pem(&self) -> &[u8] {
        &self.pem
    }

    /// Its key, with which a login is renewed.
    pub fn private_key(&self) -> Result<PrivateKey, CredentialError> {
        let blocks = pem::parse_many(&self.pem).unwrap_or_default();
        let block = blocks.iter().find(|block| block.tag() == PRIVATE_KEY).expect("it was parsed before");
        Ok(PrivateKey(block.contents().try_into()?))
    }

    /// The CAs that were current when it was issued.
    pub(crate) fn authorities(&self) -> Vec<CertificateDer<'static>> {
        self.key.cert.iter().filter(|der| certificate::is_self_issued(der)).cloned().collect()
    }
}
