//! The cluster's certificate authority (CA).

use bytes::Bytes;
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::{Authority, AuthorityKey, Claims};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SignatureAlgorithm,
};

use crate::certificate;
use crate::credential::{Credential, CredentialError, PrivateKey, credential_id};
use crate::time::{now_s, since_epoch};

const DAY_S: i64 = 24 * 3600;
/// The default lifetime of a certificate, and the longest: ten years.
pub const CERTIFICATE_LIFETIME_S: i64 = 3653 * DAY_S;
const AUTHORITY_LIFETIME_S: i64 = 3 * CERTIFICATE_LIFETIME_S;
/// The start of 2025. An earlier clock was never set, and its certificates could expire when it is.
const PLAUSIBLE_S_MIN: i64 = 1_735_689_600;
/// Clients' certificates are backdated by this, for hosts whose clocks are behind.
pub const CLOCK_SKEW_S: i64 = DAY_S;
/// The DNS name in every node's certificate. Holdfast verifies roles, not names; other TLS clients need one.
pub(crate) const NODE_NAME: &str = "node.holdfast";
const CLIENT_NAME: &str = "client.holdfast";

/// Signs certificates with the key of one CA.
pub struct Signer {
    authority: Authority,
    issuer: Issuer<'static, KeyPair>,
}

/// Authenticates data that only the holders of a CA key write and check, with keyed BLAKE3.
pub struct SealKey([u8; blake3::KEY_LEN]);

impl SealKey {
    /// Derives it from the private key of a CA.
    #[must_use]
    pub fn of(stored: &AuthorityKey) -> Self {
        Self(blake3::derive_key("holdfast 2026-12-31 seals of the cluster state", &stored.key))
    }

    /// The authentication code of a message.
    #[must_use]
    pub fn seal(&self, message: &[u8]) -> Bytes {
        Bytes::copy_from_slice(blake3::keyed_hash(&self.0, message).as_bytes())
    }

    /// Whether `seal` is that of the message. The comparison takes constant time.
    #[must_use]
    pub fn verifies(&self, message: &[u8], seal: &[u8]) -> bool {
        blake3::keyed_hash(&self.0, message) == *seal
    }
}

struct Point<'a>(&'a [u8]);

impl PublicKeyData for Point<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// Whether the bytes have the form of an uncompressed P-256 point (SEC 1, section 2.3.3).
#[must_use]
pub fn is_public_key(bytes: &[u8]) -> bool {
    bytes.len() == 65 && bytes[0] == 4
}

fn parameters(name: &str, issued_s: i64, expires_s: i64) -> CertificateParams {
    let (mut parameters, epoch) = (CertificateParams::default(), rcgen::date_time_ymd(1970, 1, 1));
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.not_before = epoch + since_epoch(issued_s.saturating_sub(CLOCK_SKEW_S));
    parameters.not_after = epoch + since_epoch(expires_s);
    parameters.use_authority_key_identifier_extension = true;
    parameters
}

/// The name must never change: it is derived again from a stored key, and must match the stored certificate.
fn authority_parameters(key: &KeyPair, expires_s: i64) -> CertificateParams {
    let name = format!("Holdfast CA {:016x}", credential_id(key.public_key_raw()));
    let mut parameters = parameters(&name, 0, expires_s);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    parameters
}

/// The files of an HTTPS server, in PEM.
pub struct ServerFiles {
    /// The certificate that clients trust.
    pub authority: String,
    /// The server's certificate.
    pub certificate: String,
    /// Its private key.
    pub key: String,
}

impl ServerFiles {
    /// For these DNS names, under a CA of their own whose key is discarded: a client that trusts it trusts nothing else.
    pub fn generate(names: &[String]) -> Result<Self, CredentialError> {
        let (signer, key) = (Signer::generate(0, None)?, KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?);
        let mut parameters = parameters("Holdfast", now_s(), now_s() + CERTIFICATE_LIFETIME_S);
        parameters.subject_alt_names = CertificateParams::new(names)?.subject_alt_names;
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let text = |tag: &str, der: &[u8]| pem::encode(&pem::Pem::new(tag, der));
        Ok(Self {
            authority: text("CERTIFICATE", &signer.authority.certificate),
            certificate: text("CERTIFICATE", parameters.signed_by(&key, &signer.issuer)?.der()),
            key: text("PRIVATE KEY", key.serialized_der()),
        })
    }
}

impl Signer {
    /// Creates a CA. Its predecessor signs it too, so that peers who trust only that one accept the new certificates at once.
    pub fn generate(number: u32, predecessor: Option<&Self>) -> Result<Self, CredentialError> {
        if now_s() < PLAUSIBLE_S_MIN {
            return Err(CredentialError::Malformed(
                "cannot create a CA: this host's clock is before 2025; set it first",
            ));
        }
        let (key, expires_s) = (KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?, now_s() + AUTHORITY_LIFETIME_S);
        let parameters = authority_parameters(&key, expires_s);
        let der = |certificate: rcgen::Certificate| Bytes::copy_from_slice(certificate.der());
        let cross = predecessor.map(|former| parameters.signed_by(&key, &former.issuer)).transpose()?;
        let (certificate, cross_certificate) = (der(parameters.self_signed(&key)?), cross.map(der).unwrap_or_default());
        Ok(Self {
            authority: Authority { number, certificate, cross_certificate, expires_s },
            issuer: Issuer::new(parameters, key),
        })
    }

    /// The signer of a stored key.
    pub fn load(stored: &AuthorityKey) -> Result<Self, CredentialError> {
        let authority = stored.authority.clone().ok_or(CredentialError::Malformed("a CA key has no certificate"))?;
        let key = KeyPair::try_from(&stored.key[..])?;
        Ok(Self { issuer: Issuer::new(authority_parameters(&key, authority.expires_s), key), authority })
    }

    /// The form in which it is stored, including the private key.
    #[must_use]
    pub fn to_stored(&self) -> AuthorityKey {
        AuthorityKey { authority: Some(self.authority.clone()), key: self.issuer.key().serialize_der().into() }
    }

    /// Its public part.
    #[must_use]
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// Returns a certificate in DER.
    pub fn sign(&self, claims: &Claims, public_key: &[u8]) -> Result<Bytes, CredentialError> {
        // Nodes renew unattended, so a clock that is ahead must not leave them with a certificate that is not valid yet.
        let start_s = if claims.node().is_some() { 0 } else { claims.issued_s };
        let mut parameters = parameters(&claims.name, start_s, claims.expires_s);
        let name = if claims.node().is_some() { NODE_NAME } else { CLIENT_NAME };
        parameters.subject_alt_names =
            vec![SanType::DnsName(name.try_into()?), SanType::URI(certificate::uri_of(claims).try_into()?)];
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // A mount is a server too, of its metrics.
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        Ok(Bytes::copy_from_slice(parameters.signed_by(&Point(public_key), &self.issuer)?.der()))
    }

    /// Issues a credential without the cluster's knowledge. It trusts `authorities`.
    pub fn issue(
        &self,
        name: &str,
        grant: Grant,
        valid_s: i64,
        authorities: &[Authority],
    ) -> Result<Credential, CredentialError> {
        let (key, issued_s) = (PrivateKey::generate()?, now_s());
        let claims = Claims {
            id: credential_id(&key.public()),
            name: name.to_owned(),
            issued_s,
            expires_s: issued_s + valid_s,
            authority: self.authority.number,
            grant: Some(grant),
        };
        key.certified(&self.sign(&claims, &key.public())?, authorities)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::security::{AdminGrant, NodeGrant};

    #[test]
    fn only_a_nodes_certificate_is_valid_before_its_issue_and_none_after_its_end() {
        let (signer, key) = (Signer::generate(1, None).unwrap(), PrivateKey::generate().unwrap().public());
        let authorities = [signer.authority.certificate.to_vec().into()];
        let validity =
            |der: &[u8]| [1, 15, 21].map(|day| certificate::verify(&[der.into()], &authorities, day * DAY_S).is_ok());
        let [node, admin] = [Grant::Node(NodeGrant::default()), Grant::Admin(AdminGrant {})].map(|grant| Claims {
            issued_s: 10 * DAY_S,
            expires_s: 20 * DAY_S,
            grant: Some(grant),
            ..Claims::default()
        });
        assert_eq!(validity(&signer.sign(&admin, &key).unwrap()), [false, true, false]);
        assert_eq!(validity(&signer.sign(&node, &key).unwrap()), [true, true, false]);
        let mut released = parameters("node", node.issued_s, node.expires_s);
        released.subject_alt_names = vec![SanType::URI(certificate::uri_of(&node).try_into().unwrap())];
        assert_eq!(validity(released.signed_by(&Point(&key), &signer.issuer).unwrap().der()), [true, true, false]);
    }
}
