//! Signs requests with Signature Version 4. Pure.

use std::time::SystemTime;

use ring::{digest, hmac};

const PAYLOAD: &str = "UNSIGNED-PAYLOAD";

/// An access key of another S3 server.
#[derive(Clone)]
pub struct Signer {
    /// The access key ID.
    pub id: String,
    /// The secret access key.
    pub secret: String,
    /// The session token of a temporary key.
    pub token: Option<String>,
    /// The server's region.
    pub region: String,
}

impl Signer {
    /// Adds the signature to `headers`, whose names are in lowercase and include `host`. The path and the query must be in canonical
    /// form. The path is not normalized, because `a/../b` is a valid key.
    pub fn sign(&self, [method, path, query]: [&str; 3], headers: &mut Vec<(&'static str, String)>, now: SystemTime) {
        let time = humantime::format_rfc3339_seconds(now).to_string().replace(['-', ':'], "");
        let scope = format!("{}/{}/s3/aws4_request", &time[..8], self.region);
        headers.extend([("x-amz-content-sha256", PAYLOAD.to_owned()), ("x-amz-date", time.clone())]);
        headers.extend(self.token.clone().map(|token| ("x-amz-security-token", token)));
        headers.sort();
        let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
        let lines: String = headers.iter().flat_map(|(name, value)| [*name, ":", value.as_str(), "\n"]).collect();
        let canonical = format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{PAYLOAD}");
        let hash = hex::encode(digest::digest(&digest::SHA256, canonical.as_bytes()));
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{hash}");
        let sign = |key: Vec<u8>, part: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
        };
        let signature = hex::encode(scope.split('/').chain([&*text]).fold(format!("AWS4{}", self.secret).into(), sign));
        let value =
            format!("AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={signature}", self.id);
        headers.push(("authorization", value));
    }
}
