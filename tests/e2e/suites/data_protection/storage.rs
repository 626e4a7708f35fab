//! Storage classes, compression, encryption, deduplication and the SSD cache. The shared cluster is secure.

mod cache;
mod classes;
mod compression;
mod dedupe;
mod encryption;
mod mixed;

use holdfast_tests::Claim;
use holdfast_tests::variables::short_or_long;

pub(crate) fn claims() -> Vec<Claim> {
    let mut claims = Vec::new();
    claims.extend(cache::CLAIMS);
    claims.extend(classes::CLAIMS);
    claims.extend(dedupe::CLAIMS);
    claims.extend(compression::CLAIMS);
    claims.extend(encryption::CLAIMS);
    claims
        .extend(short_or_long(Vec::new(), [cache::LONG_CLAIMS, encryption::LONG_CLAIMS, mixed::LONG_CLAIMS].concat()));
    claims
}
