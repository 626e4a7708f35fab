//! Verifies the tokens of OpenID Connect issuers. jsonwebtoken decodes and validates them, and ring checks the signatures.

use holdfast_proto::security::OidcIssuer;
use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::signature::{Error as BadSignature, Verifier};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Header, Validation};
use ring::signature as ring_signature;
use serde_json::Value;

use crate::{Claims, Refusal};

/// As in AWS.
const TOKEN_BYTES_MAX: usize = 20_000;
/// A token without a key ID is tried with each key.
const KEYS_MAX: usize = 100;
/// Its tokens may name it without the scheme.
const GOOGLE: &str = "https://accounts.google.com";

/// The library's own providers would add a second cryptographic library.
static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(RingVerifier(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

struct RingVerifier(Algorithm, DecodingKey);

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), BadSignature> {
        let rsa = |parameters| {
            let DecodingKeyKind::RsaModulusExponent { n, e } = self.1.kind() else { return false };
            // Some issuers publish the sign byte of a modulus.
            let n = n.strip_prefix(&[0]).unwrap_or(n);
            ring_signature::RsaPublicKeyComponents { n, e: &e[..] }.verify(parameters, message, signature).is_ok()
        };
        let curve = |algorithm: &'static dyn ring_signature::VerificationAlgorithm| {
            let key = self.1.try_get_as_bytes();
            key.is_ok_and(|key| {
                ring_signature::UnparsedPublicKey::new(algorithm, key).verify(message, signature).is_ok()
            })
        };
        let is_valid = match (self.0, self.1.family()) {
            (Algorithm::RS256, AlgorithmFamily::Rsa) => rsa(&ring_signature::RSA_PKCS1_2048_8192_SHA256),
            (Algorithm::RS384, AlgorithmFamily::Rsa) => rsa(&ring_signature::RSA_PKCS1_2048_8192_SHA384),
            (Algorithm::RS512, AlgorithmFamily::Rsa) => rsa(&ring_signature::RSA_PKCS1_2048_8192_SHA512),
            (Algorithm::PS256, AlgorithmFamily::Rsa) => rsa(&ring_signature::RSA_PSS_2048_8192_SHA256),
            (Algorithm::PS384, AlgorithmFamily::Rsa) => rsa(&ring_signature::RSA_PSS_2048_8192_SHA384),
            (Algorithm::PS512, AlgorithmFamily::Rsa) => rsa(&ring_signature::RSA_PSS_2048_8192_SHA512),
            (Algorithm::ES256, AlgorithmFamily::Ec) => curve(&ring_signature::ECDSA_P256_SHA256_FIXED),
            (Algorithm::ES384, AlgorithmFamily::Ec) => curve(&ring_signature::ECDSA_P384_SHA384_FIXED),
            (Algorithm::EdDSA, AlgorithmFamily::Ed) => curve(&ring_signature::ED25519),
            _ => false,
        };
        if is_valid { Ok(()) } else { Err(BadSignature::new()) }
    }
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

struct Key {
    id: Option<String>,
    /// If the issuer has stated one.
    algorithm: Option<Algorithm>,
    key: DecodingKey,
}

/// The public keys of an issuer.
pub struct KeySet(Vec<Key>);

pub(crate) fn header_of(token: &str) -> Result<Header, Refusal> {
    let header =
        Some(token).filter(|it| it.len() <= TOKEN_BYTES_MAX).and_then(|it| jsonwebtoken::decode_header(it).ok());
    header.filter(|it| it.crit.is_none()).ok_or(Refusal::Malformed)
}

impl KeySet {
    /// Reads a JSON Web Key Set, and skips the keys that verify no signatures.
    ///
    /// # Errors
    /// It has no usable key, or too many.
    pub fn parse(text: &[u8]) -> Result<Self, &'static str> {
        let usable = |value: &Value| {
            let jwk: Jwk = serde_json::from_value(value.clone()).ok()?;
            let key = DecodingKey::from_jwk(&jwk).ok().filter(|key| key.family() != AlgorithmFamily::Hmac)?;
            let algorithm = value["alg"].as_str().map(str::parse).transpose().ok()?;
            value.get("use").is_none_or(|it| it == "sig").then_some(Key { id: jwk.common.key_id, algorithm, key })
        };
        let all: Value = serde_json::from_slice(text).map_err(|_| "the key set is not JSON")?;
        let listed = all["keys"].as_array().map_or(&[][..], Vec::as_slice);
        if listed.iter().any(|it| it.get("d").is_some()) {
            return Err("the key set contains a private key");
        }
        let keys = Vec::from_iter(listed.iter().filter_map(usable));
        if (1..=KEYS_MAX).contains(&keys.len()) {
            Ok(Self(keys))
        } else {
            Err("the key set must have 1 to 100 public keys for signatures")
        }
    }

    fn candidates<'a>(&'a self, header: &'a Header) -> impl Iterator<Item = &'a DecodingKey> {
        let is_named = |it: &&Key| header.kid.is_none() || it.id == header.kid;
        self.0.iter().filter(is_named).filter(|it| it.algorithm.is_none_or(|it| it == header.alg)).map(|it| &it.key)
    }

    /// Checks the signature, the issuer, the audience and the times, which may be off by a minute.
    ///
    /// # Errors
    /// One of them is wrong.
    pub fn verify(&self, token: &str, issuer: &OidcIssuer, audiences: &[String]) -> Result<Claims, Refusal> {
        Claims::new(self.decode(token, issuer, audiences)?, issuer)
    }

    /// The content of a token that passes the checks of [`Self::verify`].
    pub(crate) fn decode(&self, token: &str, issuer: &OidcIssuer, audiences: &[String]) -> Result<Value, Refusal> {
        // It fails once it has been done.
        let _ = RING.install_default();
        let header = header_of(token)?;
        let mut validation = Validation::new(header.alg);
        validation.validate_nbf = true;
        validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        let url = issuer.url.as_str();
        validation.set_issuer(&[url, if url == GOOGLE { url.trim_start_matches("https://") } else { url }]);
        validation.set_audience(audiences);
        let decoded = self.candidates(&header).map(|key| jsonwebtoken::decode::<Value>(token, key, &validation));
        let mut signed =
            decoded.filter(|it| !it.as_ref().is_err_and(|error| *error.kind() == ErrorKind::InvalidSignature));
        let claims = signed.next().ok_or(Refusal::Signature)?.map_err(|error| match error.kind() {
            ErrorKind::ExpiredSignature => Refusal::Expired,
            ErrorKind::ImmatureSignature => Refusal::Early,
            ErrorKind::InvalidIssuer => Refusal::Issuer,
            ErrorKind::InvalidAudience => Refusal::Audience,
            ErrorKind::MissingRequiredClaim(_) | ErrorKind::InvalidClaimFormat(_) => Refusal::Incomplete,
            _ => Refusal::Malformed,
        });
        Ok(claims?.claims)
    }
}

#[cfg(test)]
mod tests {
    use base64_simd::URL_SAFE_NO_PAD;
    use holdfast_security::now_s;
    use ring::signature::{Ed25519KeyPair, KeyPair as _};
    use serde_json::json;

    use super::*;

    fn encoded(bytes: impl AsRef<[u8]>) -> String {
        URL_SAFE_NO_PAD.encode_to_string(bytes)
    }

    fn pair(seed: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
    }

    fn issuer() -> OidcIssuer {
        OidcIssuer { url: "https://sso".into(), groups_claim: "groups".into(), ..OidcIssuer::default() }
    }

    fn verify(seed: u8, header: &Value, changes: &Value) -> Result<Claims, Refusal> {
        verify_for(&issuer(), seed, header, changes)
    }

    fn verify_for(issuer: &OidcIssuer, seed: u8, header: &Value, changes: &Value) -> Result<Claims, Refusal> {
        let mut claims = json!({"iss": "https://sso", "aud": ["other", "s3"], "sub": "ann", "exp": now_s() + 600});
        claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let message = format!("{}.{}", encoded(header.to_string()), encoded(claims.to_string()));
        let token = format!("{message}.{}", encoded(pair(seed).sign(message.as_bytes())));
        let key = |seed, purpose| json!({"kty": "OKP", "crv": "Ed25519", "kid": format!("k{seed}"), "use": purpose, "x": encoded(pair(seed).public_key())});
        let keys = json!({"keys": [key(1, "sig"), key(2, "sig"), key(3, "enc"), {"kty": "oct", "kid": "k4", "k": "AAAA"}, {"kty": "new"}]});
        KeySet::parse(keys.to_string().as_bytes()).unwrap().verify(&token, issuer, &["s3".into()])
    }

    #[test]
    fn only_a_signing_key_of_the_issuer_is_accepted() {
        for (seed, header, expected) in [
            (2, json!({"alg": "EdDSA", "kid": "k2"}), None),
            (2, json!({"alg": "EdDSA"}), None),
            (2, json!({"alg": "EdDSA", "kid": "k1"}), Some(Refusal::Signature)),
            (3, json!({"alg": "EdDSA", "kid": "k3"}), Some(Refusal::Signature)),
            (9, json!({"alg": "EdDSA"}), Some(Refusal::Signature)),
            (1, json!({"alg": "HS256", "kid": "k1"}), Some(Refusal::Signature)),
            (1, json!({"alg": "HS256", "kid": "k4"}), Some(Refusal::Signature)),
            (1, json!({"alg": "none"}), Some(Refusal::Malformed)),
            (1, json!({"alg": "EdDSA", "crit": ["b64"]}), Some(Refusal::Malformed)),
        ] {
            assert_eq!(verify(seed, &header, &json!({})).err(), expected, "{header}");
        }
    }

    #[test]
    fn the_issuer_the_audience_the_times_and_the_subject_are_checked() {
        for (changes, expected) in [
            (json!({"exp": now_s() - 600}), Refusal::Expired),
            (json!({"nbf": now_s() + 600}), Refusal::Early),
            (json!({"nbf": "later"}), Refusal::Incomplete),
            (json!({"exp": null}), Refusal::Incomplete),
            (json!({"iss": "https://sso/"}), Refusal::Issuer),
            (json!({"aud": "other"}), Refusal::Audience),
            (json!({"aud": []}), Refusal::Audience),
            (json!({"sub": ""}), Refusal::Incomplete),
            (json!({"sub": "a\nb"}), Refusal::Incomplete),
            (json!({"padding": "x".repeat(TOKEN_BYTES_MAX)}), Refusal::Malformed),
        ] {
            assert_eq!(verify(1, &json!({"alg": "EdDSA"}), &changes).unwrap_err(), expected);
        }
    }

    #[test]
    fn only_google_may_leave_the_scheme_out_of_its_name() {
        let verify = |url: &str, name: &str| {
            let issuer = OidcIssuer { url: url.into(), ..issuer() };
            verify_for(&issuer, 1, &json!({"alg": "EdDSA"}), &json!({"iss": name})).err()
        };
        assert_eq!([GOOGLE, "accounts.google.com"].map(|name| verify(GOOGLE, name)), [None, None]);
        assert_eq!(verify("https://sso", "sso"), Some(Refusal::Issuer));
    }
}
