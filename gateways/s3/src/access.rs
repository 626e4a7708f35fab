//! The permissions that a request needs. `iam` decides each, from the facts that are gathered here.

pub(crate) mod facts;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::SystemTime;

use holdfast_proto::object::{Lock, Tag};
use hyper::{HeaderMap, Uri};
use s3s::{S3ErrorCode, s3_error};

use crate::auth::Identity;
use crate::error::{Result, require};
use crate::gateway::Gateway;
use crate::guard::parameter;
use crate::iam::{Attempt, Ground, Principal};
use crate::operation::continues_upload;
use crate::settings::policy::actions::{VERSIONED, has_key};
use crate::settings::policy::conditions::{
    CREATION_FACTS, DEFERRED, EXISTING_TAGS, Facts, LOCK_FACTS, REQUEST_TAGS, VERSION_ID,
};
use crate::settings::policy::{Policy, minio};
use crate::store::{Bucket, Entry};

/// The sender of a request.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) principal: Arc<Principal>,
    facts: Facts<'static>,
    minio: minio::Request,
    /// The ID of the upload that the request continues.
    upload: Option<String>,
}

/// The policy action for a request that names a version.
pub(crate) fn for_version(action: &'static str, has_version: bool) -> &'static str {
    VERSIONED.iter().find(|[plain, _]| has_version && *plain == action).map_or(action, |[_, versioned]| versioned)
}

impl Caller {
    pub(crate) fn new(
        Identity { principal, proof }: Identity,
        (address, has_tls): (IpAddr, bool),
        operation: &str,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Self {
        let time = SystemTime::now();
        let request = facts::Request { principal: &principal, proof, address, has_tls, time, operation, uri, headers };
        let facts = request.facts();
        let minio = request.for_minio(&facts);
        Self { principal, facts, minio, upload: parameter(uri, "uploadId").filter(|_| continues_upload(operation)) }
    }

    /// Supplies the facts that were deferred.
    fn with_deferred(&self, facts: impl IntoIterator<Item = (&'static str, String)>) -> Self {
        let mut caller = self.clone();
        caller.facts.remove(DEFERRED);
        caller.facts.extend(facts);
        caller
    }

    /// For tags that come from the body, or from the source of a copy.
    pub(crate) fn with_new_tags(&self, tags: &[Tag]) -> Self {
        self.with_deferred([(REQUEST_TAGS, facts::of_tags(tags))])
    }

    /// For a retention or legal hold that comes from the body.
    pub(crate) fn with_new_lock(&self, lock: &Lock) -> Self {
        let time = SystemTime::now();
        self.with_deferred(LOCK_FACTS.iter().filter_map(|key| Some((*key, facts::of_lock(key, lock, time)?))))
    }

    pub(crate) fn with_tags_of(&self, entry: &Entry) -> Self {
        let mut caller = self.clone();
        caller.facts.insert(EXISTING_TAGS, facts::of_tags(&entry.record.tags));
        caller
    }

    /// For the source of a copy, or one object of `DeleteObjects`.
    pub(crate) fn with_version(&self, version: Option<&str>) -> Self {
        let mut caller = self.clone();
        caller.facts.remove(VERSION_ID);
        caller.facts.extend(version.map(|id| (VERSION_ID, id.to_owned())));
        caller
    }

    /// For the read that a condition on an ETag implies.
    pub(crate) fn for_comparison(&self, version: Option<&str>) -> Self {
        let mut caller = self.with_version(version);
        caller.minio.is_comparison = true;
        caller
    }

    /// For an object in a listing, as if it were requested by itself.
    pub(crate) fn for_listed(&self, version: Option<&str>) -> Self {
        let mut caller = self.with_version(version);
        for key in ["s3:prefix", "s3:delimiter", "s3:max-keys"] {
            caller.facts.remove(key);
        }
        caller
    }

    /// The facts to store with a new upload.
    pub(crate) fn creation_facts(&self) -> Vec<Tag> {
        let facts = self.facts.iter().filter(|(key, _)| CREATION_FACTS.contains(key));
        facts.map(|(key, value)| Tag { key: (*key).to_owned(), value: value.clone() }).collect()
    }

    /// Adds the facts of the stored object or upload. `None` if there is none, or if no policy reads them.
    async fn with_stored_facts(&self, action: &str, bucket: &Bucket, key: &str) -> Result<Option<Self>> {
        let settings = bucket.known_settings();
        let reads = |facts| self.principal.reads(&settings.policy, facts);
        if reads(&[EXISTING_TAGS]) && has_key(action, EXISTING_TAGS) {
            let found = Box::pin(bucket.find(key, self.facts.get(VERSION_ID).map(String::as_str))).await?;
            return Ok(found.map(|entry| self.with_tags_of(&entry)));
        }
        let Some(id) = self.upload.as_ref().filter(|_| action == "PutObject" && reads(CREATION_FACTS)) else {
            return Ok(None);
        };
        let stored = match Box::pin(bucket.upload(key, id)).await {
            // Nothing more can be written, but a completion may be repeated.
            Err(failure) if failure.is(&S3ErrorCode::NoSuchUpload) => return Ok(None),
            upload => upload?.entry.record.conditions,
        };
        let known = |fact: Tag| CREATION_FACTS.iter().find(|key| **key == fact.key).map(|key| (*key, fact.value));
        Ok(Some(self.with_deferred(stored.into_iter().filter_map(known))))
    }

    /// For one object of `DeleteObjects`, whose condition is in the body.
    pub(crate) fn with_if_match(&self, etag: Option<String>) -> Self {
        let mut caller = self.clone();
        caller.facts.extend(etag.map(|etag| ("s3:if-match", etag)));
        caller
    }

    fn attempt<'a>(&'a self, action: &'a str, resource: &'a str) -> Attempt<'a> {
        Attempt { action, resource, facts: &self.facts, minio: &self.minio }
    }

    /// Whether `ListBuckets` shows all buckets. Otherwise it shows those that the caller may list.
    pub(crate) fn lists_all_buckets(&self) -> Result<bool> {
        let (allows, ground) = self.principal.judge(&Policy::default(), self.attempt("ListAllMyBuckets", ""));
        let is_denied =
            !allows && !matches!(ground, Ground::Nothing | Ground::OutsideSessionPolicy | Ground::Imported(..));
        require!(!is_denied && !self.principal.is_anonymous(), AccessDenied);
        Ok(allows && ground != Ground::Key)
    }

    /// Whether `ListBuckets` shows this bucket to a caller that may not list all.
    pub(crate) fn sees(&self, bucket: &str) -> bool {
        let is_granted = |action| {
            matches!(
                self.principal.judge(&Policy::default(), self.attempt(action, bucket)),
                (true, Ground::Imported(..))
            )
        };
        self.principal.may_use(bucket, "ListBucket") || is_granted("ListBucket") || is_granted("GetBucketLocation")
    }

    pub(crate) fn permit(&self, policy: &Policy, action: &str, bucket: &str, key: Option<&str>) -> Result<()> {
        let resource = key.map_or_else(|| bucket.to_owned(), |key| format!("{bucket}/{key}"));
        let (allows, _) = self.principal.judge(policy, self.attempt(action, &resource));
        require!(allows, AccessDenied, "Access denied for s3:{}.", action);
        Ok(())
    }

    pub(crate) fn permit_object(&self, action: &str, bucket: &Bucket, key: &str) -> Result<()> {
        self.permit(&bucket.known_settings().policy, action, &bucket.name, Some(key))
    }

    /// As [`Self::permit_object`], but looks up the object or upload if the policy depends on it.
    pub(crate) async fn permit_stored(&self, action: &str, bucket: &Bucket, key: &str) -> Result<()> {
        match self.with_stored_facts(action, bucket, key).await {
            Ok(caller) => caller.as_ref().unwrap_or(self).permit_object(action, bucket, key),
            Err(failure) if failure.is(&S3ErrorCode::ServiceUnavailable) => Err(failure),
            Err(failure) => self.permit_object(action, bucket, key).and(Err(failure)),
        }
    }

    /// For the version that is actually used, which may have replaced the one that was admitted.
    pub(crate) fn permit_entry(&self, action: &'static str, bucket: &Bucket, entry: &Entry) -> Result<()> {
        let tagged =
            self.principal.reads(&bucket.known_settings().policy, &[EXISTING_TAGS]).then(|| self.with_tags_of(entry));
        let action = for_version(action, self.facts.contains_key(VERSION_ID));
        tagged.as_ref().unwrap_or(self).permit_object(action, bucket, &entry.key)
    }

    /// For an action that needs no permission of its own, but can be denied.
    pub(crate) fn check_not_denied(&self, action: &str, bucket: &Bucket, key: &str) -> Result<()> {
        let resource = format!("{}/{key}", bucket.name);
        let is_denied =
            self.principal.is_denied_by_name(&bucket.known_settings().policy, self.attempt(action, &resource));
        require!(!is_denied, AccessDenied, "Access denied for s3:{}.", action);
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
        match found.as_ref().zip(key) {
            Some((bucket, key)) => self.permit_stored(action, bucket, key).await?,
            None => self.permit(&settings.policy, action, bucket, key)?,
        }
        Ok(found
            .filter(|_| !settings.stored.is_sealed || action == "DeleteBucket")
            .ok_or_else(|| s3_error!(NoSuchBucket))?)
    }
}
