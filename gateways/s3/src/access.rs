//! Who may do what. A key has its rights on the buckets that it matches; a policy can deny them, and allow more to anyone.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use holdfast_proto::pattern_covers;
use holdfast_proto::security::AccessKey;
use hyper::{HeaderMap, Uri};
use s3s::dto::CopySource;
use s3s::s3_error;

use crate::error::{Result, require};
use crate::gateway::Gateway;
use crate::guard::{header, parameter};
use crate::settings::policy::{FACTS, Policy};
use crate::store::Bucket;

/// The sender of a request.
pub(crate) struct Caller {
    pub(crate) key: Option<Arc<AccessKey>>,
    facts: BTreeMap<&'static str, String>,
}

/// The policy action for a request that names a version.
pub(crate) fn for_version(action: &'static str, has_version: bool) -> &'static str {
    match action {
        _ if !has_version => action,
        "GetObject" => "GetObjectVersion",
        "DeleteObject" => "DeleteObjectVersion",
        "GetObjectTagging" => "GetObjectVersionTagging",
        "PutObjectTagging" => "PutObjectVersionTagging",
        "DeleteObjectTagging" => "DeleteObjectVersionTagging",
        _ => action,
    }
}

impl Caller {
    pub(crate) fn new(
        key: Option<Arc<AccessKey>>,
        (address, has_tls): (IpAddr, bool),
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Self {
        let fact = |name: &str| match name.split_once(':')?.1 {
            "sourceip" => Some(address.to_canonical().to_string()),
            "securetransport" => Some(has_tls.to_string()),
            // Only this value prevents overwriting.
            "if-none-match" => header(headers, "if-none-match").filter(|it| *it == "*").map(str::to_owned),
            name @ "x-amz-copy-source" => match CopySource::parse(header(headers, name)?) {
                Ok(CopySource::Bucket { bucket, key, .. }) => Some(format!("{bucket}/{key}")),
                _ => None,
            },
            "useragent" => header(headers, "user-agent").map(str::to_owned),
            name @ ("prefix" | "delimiter" | "max-keys") => parameter(uri, name),
            name => header(headers, name).map(str::to_owned),
        };
        Self { key, facts: FACTS.into_iter().filter_map(|name| Some((name, fact(name)?))).collect() }
    }

    /// Empty if it is anonymous.
    pub(crate) fn name(&self) -> &str {
        self.key.as_ref().map_or("", |key| &key.name)
    }

    pub(crate) fn owns(&self, bucket: &str, action: &str) -> bool {
        let reads = action.starts_with("Get") || action.starts_with("List");
        self.key.as_ref().is_some_and(|key| pattern_covers(&key.buckets, bucket) && (reads || !key.read_only))
    }

    pub(crate) fn permit(&self, policy: &Policy, action: &str, bucket: &str, key: Option<&str>) -> Result<()> {
        let (owns, resource) =
            (self.owns(bucket, action), key.map_or_else(|| bucket.to_owned(), |key| format!("{bucket}/{key}")));
        // A policy can neither lock its owners out, nor let others replace it.
        let decided =
            policy.decide(self.name(), action, &resource, &self.facts).filter(|_| !action.ends_with("BucketPolicy"));
        require!(decided.unwrap_or(owns), AccessDenied, "Access denied for s3:{}.", action);
        Ok(())
    }

    /// The bucket, if the action is allowed. Only its owners learn that it does not exist.
    pub(crate) async fn admit(
        &self,
        gateway: &Gateway,
        action: &str,
        bucket: &str,
        key: Option<&str>,
    ) -> Result<Arc<Bucket>> {
        let found = gateway.bucket(bucket).await?;
        let settings = found.as_ref().map(|bucket| bucket.known_settings()).unwrap_or_default();
        self.permit(&settings.policy, action, bucket, key)?;
        Ok(found
            .filter(|_| !settings.stored.is_sealed || action == "DeleteBucket")
            .ok_or_else(|| s3_error!(NoSuchBucket))?)
    }
}
