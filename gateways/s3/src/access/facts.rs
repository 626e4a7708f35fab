//! The values that a request gives to the condition keys of policies. Pure.

use std::net::IpAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use holdfast_proto::object::{Lock, Tag};
use hyper::{HeaderMap, Uri};
use s3s::dto::CopySource;

use crate::auth::Proof;
use crate::guard::{header, parameter};
use crate::iam::Principal;
use crate::operation::{continues_upload, creates_object, sets_acl};
use crate::settings::lock;
use crate::settings::policy::conditions::{
    CREATION_FACTS, DEFERRED, Facts, LOCK_DATE, LOCK_DAYS, LOCK_FACTS, LOCK_HOLD, LOCK_MODE, REQUEST_TAGS, VERSION_ID,
    request_facts,
};
use crate::settings::policy::minio;

/// A header or parameter counts only where the operation obeys it. Otherwise a caller could add it just to meet a condition.
fn obeys(operation: &str, key: &str) -> bool {
    // Of an upload, the completion enforces the conditions.
    let writes = creates_object(operation) || continues_upload(operation);
    match key {
        "s3:prefix" | "s3:delimiter" => operation.starts_with("ListObject") || operation == "ListMultipartUploads",
        "s3:max-keys" => operation.starts_with("ListObject"),
        "s3:x-amz-copy-source" => matches!(operation, "CopyObject" | "UploadPartCopy"),
        "s3:x-amz-metadata-directive" => operation == "CopyObject",
        "s3:if-none-match" => writes,
        "s3:if-match" => writes || operation == "DeleteObject",
        VERSION_ID => !writes,
        _ if key == "s3:x-amz-acl" || key.starts_with("s3:x-amz-grant-") => {
            creates_object(operation) || sets_acl(operation)
        }
        _ => creates_object(operation) || !CREATION_FACTS.contains(&key),
    }
}

pub(super) fn of_tags(tags: &[Tag]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(tags.iter().map(|tag| (&tag.key, &tag.value))).finish()
}

pub(super) fn of_lock(key: &str, lock: &Lock, time: SystemTime) -> Option<String> {
    match key {
        LOCK_HOLD => lock.is_held.map(|it| lock::hold_status(it).to_owned()),
        _ if !lock.has_retention() => None,
        LOCK_MODE => Some(lock.mode().as_str_name().to_owned()),
        LOCK_DATE => lock::date_text(lock),
        LOCK_DAYS => {
            let until = UNIX_EPOCH + Duration::from_millis(lock.until_ms.try_into().unwrap_or(0));
            Some(until.duration_since(time).unwrap_or_default().as_secs().div_ceil(24 * 3600).to_string())
        }
        _ => None,
    }
}

pub(crate) struct Request<'a> {
    pub(crate) principal: &'a Principal,
    pub(crate) proof: Option<Proof>,
    pub(crate) address: IpAddr,
    pub(crate) has_tls: bool,
    pub(crate) time: SystemTime,
    pub(crate) operation: &'a str,
    pub(crate) uri: &'a Uri,
    pub(crate) headers: &'a HeaderMap,
}

impl Request<'_> {
    pub(crate) fn facts(&self) -> Facts<'static> {
        let deferred = self.deferred();
        request_facts()
            .filter(|key| obeys(self.operation, key) && !deferred.contains(key))
            .filter_map(|key| Some((key, self.fact(key)?)))
            .chain([(DEFERRED, deferred.join(" "))])
            .collect()
    }

    /// Its form for imported policies. Empty if the caller has none.
    pub(crate) fn for_minio(&self, facts: &Facts<'static>) -> minio::Request {
        if self.principal.imported.is_empty() {
            return minio::Request::default();
        }
        let mut facts = facts.clone();
        if self.principal.validity_s.is_some() {
            facts.insert("aws:principaltype", "AssumedRole".to_owned());
        }
        let source =
            header(self.headers, "x-amz-copy-source").filter(|_| obeys(self.operation, "s3:x-amz-copy-source"));
        if let Some(Ok(CopySource::Bucket { version_id: Some(id), .. })) = source.map(CopySource::parse) {
            facts.insert(VERSION_ID, id.into());
        }
        minio::Request { operation: self.operation.to_owned(), facts, is_comparison: false }
    }

    /// The facts that come from the body, the source of a copy, or the upload.
    fn deferred(&self) -> &'static [&'static str] {
        match self.operation {
            "PutObjectTagging" => &[REQUEST_TAGS],
            "PutObjectRetention" | "PutObjectLegalHold" => LOCK_FACTS,
            "CopyObject" if header(self.headers, "x-amz-tagging-directive") != Some("REPLACE") => &[REQUEST_TAGS],
            operation if continues_upload(operation) => CREATION_FACTS,
            _ => &[],
        }
    }

    fn fact(&self, key: &str) -> Option<String> {
        let text = |name: &str| header(self.headers, name).map(str::to_owned);
        match key.split_once(':')?.1 {
            "sourceip" => Some(self.address.to_canonical().to_string()),
            "securetransport" => Some(self.has_tls.to_string()),
            "currenttime" => Some(humantime::format_rfc3339_seconds(self.time.max(UNIX_EPOCH)).to_string()),
            "epochtime" => Some(self.time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().to_string()),
            "username" | "userid" | "principaltype" => self.principal.fact(key).map(str::to_owned),
            "signatureversion" => Some(self.proof?.version.to_owned()),
            "authtype" => Some(self.proof?.place.to_owned()),
            // A signature without a date must not pass for a fresh one.
            "signatureage" => Some(self.proof?.age_s.unwrap_or(i64::MAX).max(0).saturating_mul(1000).to_string()),
            _ if LOCK_FACTS.contains(&key) => of_lock(key, &lock::of_headers(self.headers).ok()??, self.time),
            "useragent" => text("user-agent"),
            "referer" => text("referer"),
            "versionid" => parameter(self.uri, "versionId"),
            "requestobjecttag" => text("x-amz-tagging"),
            name @ ("prefix" | "delimiter") => parameter(self.uri, name),
            name @ "max-keys" => Some(parameter(self.uri, name)?.parse::<i32>().ok()?.to_string()),
            // Only this value prevents overwriting.
            name @ "if-none-match" => text(name).filter(|it| it == "*"),
            name @ "x-amz-copy-source" => match CopySource::parse(header(self.headers, name)?) {
                Ok(CopySource::Bucket { bucket, key, .. }) => Some(format!("{bucket}/{key}")),
                _ => None,
            },
            // A class can be named in any case.
            name @ "x-amz-storage-class" => text(name).map(|it| it.to_uppercase()),
            // An empty header has no effect.
            name => text(name).filter(|it| !it.is_empty()),
        }
    }
}
