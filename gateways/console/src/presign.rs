//! Presigns the requests of the object browser with Signature Version 4. The gateway authorizes them. Pure.

use std::collections::BTreeMap;
use std::fmt;
use std::time::SystemTime;

use holdfast_security::sigv4::{ALGORITHM, Stamp, UNSIGNED};
use serde::Deserialize;
use urlencoding::encode;

use crate::endpoint::Endpoint;
use crate::error::{Error, Result};

/// A request must begin within this time, which allows for the clocks of the console and the gateway to differ.
const REQUEST_S: u32 = 900;
/// The limit of S3.
const SHARE_S_MAX: u32 = 7 * 24 * 3600;
/// Of the settings of a bucket, only its versioning can be read, and none changed.
const PARAMETERS: [&str; 16] = [
    "continuation-token",
    "delimiter",
    "encoding-type",
    "key-marker",
    "list-type",
    "max-buckets",
    "max-keys",
    "partNumber",
    "prefix",
    "response-content-disposition",
    "uploadId",
    "uploads",
    "version-id-marker",
    "versionId",
    "versioning",
    "versions",
];

/// The key that signs the requests of an object browser.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct S3Key {
    pub(crate) name: String,
    pub(crate) id: String,
    pub(crate) secret: String,
    /// Present if it is the session of a role.
    pub(crate) token: Option<String>,
}

impl fmt::Debug for S3Key {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("S3Key").field("name", &self.name).finish_non_exhaustive()
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Wanted {
    method: String,
    bucket: String,
    key: String,
    query: BTreeMap<String, String>,
    /// The lifetime of a link for others.
    share_s: Option<u32>,
    /// The role of a person who has logged in at an issuer.
    pub(crate) role: String,
}

impl Wanted {
    /// The action for the audit log, and its result. Only the gateway knows how a request ends. Listings and parts have none.
    pub(crate) fn logged(&self) -> Option<(String, &'static str)> {
        let Self { method, bucket, key, query, share_s, role } = self;
        let verb = match (method.as_str(), query.contains_key("uploadId")) {
            _ if share_s.is_some() => "share",
            ("GET", false) if !key.is_empty() => "download",
            ("PUT", false) | ("POST", true) => "upload",
            ("DELETE", false) => "delete",
            ("DELETE", true) => "abort the upload of",
            _ => return None,
        };
        let version = query.get("versionId").map(|id| format!(", version {id}")).unwrap_or_default();
        let lifetime = share_s.map(|seconds| format!(" for {seconds} s")).unwrap_or_default();
        let role = if role.is_empty() { String::new() } else { format!(" as role {role}") };
        Some((
            format!("{verb} {bucket}/{key}{version}{lifetime}{role}"),
            if share_s.is_some() { "done" } else { "requested" },
        ))
    }

    fn is_offered(&self) -> bool {
        let is_object = !self.bucket.is_empty() && !self.key.is_empty();
        let has_method = match (self.method.as_str(), self.share_s) {
            ("GET", Some(seconds)) => is_object && (1..=SHARE_S_MAX).contains(&seconds),
            ("GET", None) => is_object || self.key.is_empty(),
            ("HEAD" | "PUT" | "POST", None) => is_object,
            ("DELETE", None) => is_object,
            _ => false,
        };
        has_method && self.query.keys().all(|name| PARAMETERS.contains(&name.as_str()))
    }

    pub(crate) fn url(&self, endpoint: &Endpoint, key: &S3Key, now: SystemTime) -> Result<String> {
        if !self.bucket.chars().all(|it| it.is_ascii_alphanumeric() || ".-".contains(it)) {
            return Err(Error::invalid("invalid bucket name"));
        }
        if !self.is_offered() {
            return Err(Error::invalid("the object browser does not offer this request"));
        }
        let stamp = Stamp::new("us-east-1", now);
        let query = self.canonical_query(key, &stamp);
        let name = if self.key.is_empty() { self.bucket.clone() } else { format!("{}/{}", self.bucket, self.key) };
        let path = encode(&name).replace("%2F", "/");
        let request = format!("{}\n/{path}\n{query}\nhost:{}\n\nhost\n{UNSIGNED}", self.method, endpoint.authority());
        let signature = stamp.sign(&key.secret, &request);
        // A browser resolves dot segments unless the slashes are encoded. The gateway decodes a path before it verifies it.
        let path = if name.split('/').any(|it| it == "." || it == "..") { encode(&name).into_owned() } else { path };
        Ok(format!("{endpoint}/{path}?{query}&X-Amz-Signature={signature}"))
    }

    fn canonical_query(&self, key: &S3Key, Stamp { time, scope }: &Stamp) -> String {
        let credential = format!("{}/{scope}", key.id);
        let expires = self.share_s.unwrap_or(REQUEST_S).to_string();
        let mut all = BTreeMap::from([
            ("X-Amz-Algorithm", ALGORITHM),
            ("X-Amz-Credential", credential.as_str()),
            ("X-Amz-Date", time.as_str()),
            ("X-Amz-Expires", expires.as_str()),
            ("X-Amz-SignedHeaders", "host"),
        ]);
        all.extend(key.token.as_deref().map(|token| ("X-Amz-Security-Token", token)));
        all.extend(self.query.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        if self.share_s.is_none() {
            // With this, the gateway lets the console's origin read the response.
            all.insert("x-id", "console");
        }
        all.into_iter().map(|(name, value)| format!("{name}={}", encode(value))).collect::<Vec<_>>().join("&")
    }
}
