//! Decides requests as MinIO RELEASE.2025-01-20 does. Pure.
//!
//! MinIO asks for other actions than AWS, and the answer depends on the operation: an upload with tags needs only `PutObject`,
//! which does not allow PutObjectTagging. No rewriting of a policy can express that.

use std::sync::Arc;

use crate::operation::creates_object;
use crate::settings::policy::actions::VERSIONED;
use crate::settings::policy::conditions::{Facts, VERSION_ID};
use crate::settings::policy::pattern::Pattern;
use crate::settings::policy::{Patterns, Policy, Statement};

/// Whether a statement allows, the name of its policy, and its number. `None` if no statement applies.
type Verdict<'a> = Option<(bool, &'a str, usize)>;

/// A request as MinIO sees it. All its actions have the same facts, and none come from a body or from stored data.
#[derive(Clone, Default)]
pub(crate) struct Request {
    pub(crate) operation: String,
    pub(crate) facts: Facts<'static>,
    /// The action is the read that a condition on an ETag implies.
    pub(crate) is_comparison: bool,
}

impl Patterns {
    fn selects(&self, matches: impl Fn(&Pattern) -> bool) -> bool {
        self.patterns.iter().any(matches) != self.is_negated
    }
}

/// A pattern must match the first path, or equal the second. A bucket is `BUCKET/`.
fn paths_of(resource: &str) -> (String, Option<String>) {
    let Some((bucket, key)) = resource.split_once('/') else {
        return (format!("{resource}/"), Some(resource.to_owned()));
    };
    let key = key.strip_prefix('/').unwrap_or(key);
    // The blob API has an empty key, which a bucket's name must not cover.
    let trimmed = Some(key.trim_end_matches('/')).filter(|it| !it.is_empty());
    (format!("{bucket}/{key}"), trimmed.map(|key| format!("{bucket}/{key}")))
}

impl Request {
    fn fact(&self, key: &str, action: &str) -> Option<&str> {
        let filters_buckets = self.operation == "ListBuckets" && action != "ListAllMyBuckets";
        match (key, self.facts.get(key)) {
            (_, Some(value)) => Some(value),
            ("aws:referer" | "aws:useragent" | VERSION_ID, None) => Some(""),
            ("s3:prefix", None) if filters_buckets => Some(""),
            ("s3:delimiter", None) if filters_buckets => Some("/"),
            _ => None,
        }
    }

    /// For one of MinIO's own actions.
    fn verdict<'a>(&self, policies: &'a [(String, Arc<Policy>)], action: &str, resource: &str) -> Verdict<'a> {
        let (path, plain) = paths_of(resource);
        let applies = |it: &Statement| {
            it.actions.selects(|it| it.matches(action) || (action == "GetObject" && it.text() == "GetObjectVersion"))
                && it.resources.selects(|it| it.matches(&path) || plain.as_deref() == Some(it.text()))
                && it.conditions.iter().all(|it| it.holds(self.fact(it.key, action)))
        };
        let all = policies.iter().flat_map(|(name, policy)| policy.0.iter().map(move |it| (name.as_str(), it)));
        all.filter(|(_, it)| applies(it)).map(|(name, it)| (it.allows, name, it.number)).min_by_key(|it| it.0)
    }

    /// The answer of a caller's imported policies, taken together, for one of this gateway's actions.
    pub(crate) fn decide<'a>(
        &self,
        policies: &'a [(String, Arc<Policy>)],
        action: &str,
        resource: &str,
    ) -> Verdict<'a> {
        if policies.is_empty() {
            return None;
        }
        let of = |action: &str| self.verdict(policies, action, resource);
        let of_bucket = |action: &str| self.verdict(policies, action, resource.split('/').next().unwrap_or_default());
        let denial = |verdict: Verdict<'a>| verdict.filter(|it| !it.0);
        let both = |a: Verdict<'a>, b: Verdict<'a>| denial(a).or(denial(b)).or(a.and(b));
        let plain = VERSIONED.iter().find(|[_, versioned]| *versioned == action).map_or(action, |[plain, _]| *plain);
        match (plain, self.operation.as_str()) {
            (_, "DeleteObject" | "DeleteObjects") if self.is_comparison => of("DeleteObject"),
            _ if self.is_comparison => of("PutObject"),
            ("GetObject", "GetObjectAttributes") => both(of(&format!("{action}Attributes")), of(action)),
            ("GetObjectTagging", "GetObject" | "HeadObject" | "CopyObject") => of("GetObject"),
            ("PutObjectTagging" | "PutObjectLegalHold", operation) if creates_object(operation) => of("PutObject"),
            ("DeleteObject", _) if action != plain => denial(of(action)).or(of(plain)),
            // Either action is enough, even if the other is denied.
            ("ListBucketVersions", _) => std::cmp::max_by_key(of("ListBucket"), of(action), |it| it.map(|it| it.0)),
            ("PutBucketObjectLockConfiguration", "CreateBucket") => both(of("PutBucketVersioning"), of(action)),
            ("GetBucketCORS", _) => of("GetBucketCors"),
            ("PutBucketCORS", "DeleteBucketCors") => of("DeleteBucketCors"),
            ("PutBucketCORS", _) => of("PutBucketCors"),
            ("GetBucketLogging" | "GetAccelerateConfiguration" | "GetBucketRequestPayment", _) => of("GetBucketPolicy"),
            // MinIO has no ownership controls and no public access block. They are treated like its ACLs.
            ("GetBucketAcl" | "GetObjectAcl" | "GetBucketOwnershipControls" | "GetBucketPublicAccessBlock", _) => {
                of_bucket("GetBucketPolicy")
            }
            ("PutBucketAcl" | "PutObjectAcl" | "PutBucketOwnershipControls" | "PutBucketPublicAccessBlock", _) => {
                of_bucket("PutBucketPolicy")
            }
            _ => of(plain),
        }
    }
}
