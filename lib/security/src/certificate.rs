//! Reads and verifies X.509 certificates. The claims are a URI among the subject alternative names.

use holdfast_proto::security::Claims;
use prost::Message as _;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{self, cipher_suite, kx_group};
use rustls::pki_types::{CertificateDer, UnixTime};
use std::sync::{Arc, LazyLock};
use webpki::{EndEntityCert, KeyUsage};

use crate::peer::Denied;
use crate::time::{show_time, since_epoch};

const SCHEME: &str = "holdfast:";

/// AES-128-GCM comes first, because it is the fastest where the processor has AES instructions.
/// X25519 comes first, because the default P-384 takes most of a handshake's time and is stronger than the certificates.
pub(crate) static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    let cipher_suites = vec![
        cipher_suite::TLS13_AES_128_GCM_SHA256,
        cipher_suite::TLS13_AES_256_GCM_SHA384,
        cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
    ];
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    #[expect(deprecated, reason = "ring has no post-quantum key exchange; docs/protect/security.md says so")]
    let defaults = ring::default_provider();
    Arc::new(CryptoProvider { cipher_suites, kx_groups, ..defaults })
});

pub(crate) fn uri_of(claims: &Claims) -> String {
    format!("{SCHEME}{}", hex::encode(claims.encode_to_vec()))
}

/// The claims of a certificate, which is not verified. Unknown fields may be restrictions, so claims that have any are refused.
pub(crate) fn claims_of(certificate: &CertificateDer<'_>) -> Option<Claims> {
    let parsed = EndEntityCert::try_from(certificate).ok()?;
    let encoded = hex::decode(parsed.valid_uri_names().find_map(|uri| uri.strip_prefix(SCHEME))?).ok()?;
    Claims::decode(&encoded[..]).ok().filter(|claims| claims.grant.is_some() && claims.encoded_len() == encoded.len())
}

pub(crate) fn is_self_issued(certificate: &CertificateDer<'_>) -> bool {
    EndEntityCert::try_from(certificate).is_ok_and(|parsed| parsed.issuer() == parsed.subject())
}

/// Returns the claims of the chain's first certificate if it leads to one of the authorities, and is valid now.
pub(crate) fn verify(
    chain: &[CertificateDer<'_>],
    authorities: &[CertificateDer<'_>],
    now_s: i64,
) -> Result<Claims, Denied> {
    let (first, intermediates) = chain.split_first().ok_or_else(Denied::missing)?;
    let (parsed, claims) = EndEntityCert::try_from(first).ok().zip(claims_of(first)).ok_or_else(Denied::foreign)?;
    let anchors: Vec<_> = authorities.iter().flat_map(webpki::anchor_from_trusted_cert).collect();
    let verify_at = |time_s| {
        let (algorithms, time) =
            (PROVIDER.signature_verification_algorithms.all, UnixTime::since_unix_epoch(since_epoch(time_s)));
        parsed.verify_for_usage(algorithms, &anchors, intermediates, time, KeyUsage::client_auth(), None, None).is_ok()
    };
    // Earlier releases gave nodes' certificates a start, which a wrong clock may have put in the future.
    if verify_at(now_s) || (claims.node().is_some() && now_s < claims.issued_s && verify_at(claims.issued_s)) {
        return Ok(claims);
    }
    // The name goes into logs, so it is used only if the signature is genuine.
    let Claims { name, issued_s, expires_s, .. } = claims;
    Err(match verify_at(expires_s) {
        false => Denied::foreign(),
        true if now_s > expires_s => Denied(format!("credential '{name}' expired at {}", show_time(expires_s))),
        true => Denied(format!(
            "credential '{name}' was issued at {}, which is in the future; check the clocks",
            show_time(issued_s)
        )),
    })
}
