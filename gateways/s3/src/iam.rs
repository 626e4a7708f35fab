//! Principals, and the evaluator of their permissions ([decision 40](../../../docs/internals/decisions/0040-identities.md)).

pub(crate) mod directory;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use holdfast_proto::pattern_covers;
use holdfast_proto::security::AccessKey;

use crate::settings::policy::actions::{BYPASS_GOVERNANCE, is_exempt};
use crate::settings::policy::conditions::Facts;
use crate::settings::policy::{Policy, minio};

/// A cluster is one account.
pub(crate) const ACCOUNT: &str = "000000000000";

/// A key or a session. The default is anonymous.
#[derive(Default)]
pub(crate) struct Principal {
    /// Its name in bucket policies: a key's name, or `role:NAME`.
    pub(crate) name: String,
    /// `aws:userid`, and its name in events.
    pub(crate) id: String,
    pub(crate) arn: String,
    pub(crate) secret: String,
    /// The key whose own rights it has. A role has none.
    pub(crate) key: Option<Arc<AccessKey>>,
    /// The seconds in which a session is valid.
    pub(crate) validity_s: Option<Range<i64>>,
    /// The attached policies, with their names.
    pub(crate) policies: Vec<(String, Arc<Policy>)>,
    /// Those in MinIO's dialect, which decide together.
    pub(crate) imported: Vec<(String, Arc<Policy>)>,
    session_policy: Option<Arc<Policy>>,
    /// A definition that it depends on is missing, lost or unreadable.
    unusable: Option<String>,
}

/// The reason for a decision. Statements count from 1.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Ground<'a> {
    Unusable(&'a str),
    BucketPolicy(usize),
    Named(&'a str, usize),
    Imported(&'a str, usize),
    SessionPolicy(usize),
    OutsideSessionPolicy,
    Key,
    Nothing,
}

impl fmt::Display for Ground<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unusable(path) => write!(to, "{path} is lost or unreadable; see 'holdfast iam list'"),
            Self::BucketPolicy(number) => write!(to, "statement {number} of the bucket policy"),
            Self::Named(name, number) | Self::Imported(name, number) => {
                write!(to, "statement {number} of policy '{name}'")
            }
            Self::SessionPolicy(number) => write!(to, "statement {number} of the session policy"),
            Self::OutsideSessionPolicy => to.write_str("the session policy does not allow it"),
            Self::Key => to.write_str("the key's own rights"),
            Self::Nothing => to.write_str("no statement allows it, and the caller has no such right of its own"),
        }
    }
}

/// One action on a resource.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    pub(crate) action: &'a str,
    /// `BUCKET` or `BUCKET/KEY`.
    pub(crate) resource: &'a str,
    pub(crate) facts: &'a Facts<'a>,
    /// For imported policies.
    pub(crate) minio: &'a minio::Request,
}

impl Principal {
    pub(crate) fn is_anonymous(&self) -> bool {
        self.name.is_empty()
    }

    /// The general facts that describe it.
    pub(crate) fn fact(&self, key: &str) -> Option<&str> {
        match key {
            "aws:principaltype" if self.is_anonymous() => Some("Anonymous"),
            "aws:principaltype" => Some(if self.key.is_some() { "User" } else { "AssumedRole" }),
            "aws:username" => self.key.as_ref().map(|key| key.name.as_str()),
            _ => Some(self.id.as_str()).filter(|id| !id.is_empty()),
        }
    }

    fn owns(&self, bucket: &str, action: &str) -> bool {
        let reads = action.starts_with("Get") || action.starts_with("List");
        self.key.as_ref().is_some_and(|key| {
            pattern_covers(&key.buckets, bucket)
                && (reads || !key.read_only)
                && (action != BYPASS_GOVERNANCE || key.bypasses_governance)
        })
    }

    fn all_policies(&self) -> impl Iterator<Item = &Policy> {
        self.policies.iter().map(|(_, policy)| policy).chain(&self.session_policy).map(|policy| &**policy)
    }

    /// Whether one of its policies, or the bucket's, reads one of these facts.
    pub(crate) fn reads(&self, bucket_policy: &Policy, facts: &[&str]) -> bool {
        self.all_policies().chain([bucket_policy]).any(|policy| policy.reads(facts))
    }

    /// Whether its own rights or policies allow the action on some part of a bucket, under some condition.
    pub(crate) fn may_use(&self, bucket: &str, action: &str) -> bool {
        let allows = |policy: &Policy| policy.may_allow_in(action, bucket);
        // MinIO answers DeleteObjects for each key, even if it denies them all.
        let is_open = action == "DeleteObject" && !self.imported.is_empty();
        self.unusable.is_none()
            && (is_open || self.owns(bucket, action) || self.policies.iter().any(|(_, policy)| allows(policy)))
            && self.session_policy.as_deref().is_none_or(allows)
    }

    /// See [`Policy::denies_by_name`].
    pub(crate) fn is_denied_by_name(&self, bucket_policy: &Policy, attempt: Attempt<'_>) -> bool {
        let Attempt { action, resource, facts, .. } = attempt;
        self.all_policies().chain([bucket_policy]).any(|it| it.denies_by_name(&self.name, action, resource, facts))
    }

    /// Whether a request is allowed, and why. Any Deny wins, and a session policy only narrows.
    pub(crate) fn judge(&self, bucket_policy: &Policy, attempt: Attempt<'_>) -> (bool, Ground<'_>) {
        let Attempt { action, resource, facts, minio } = attempt;
        if let Some(path) = &self.unusable {
            return (false, Ground::Unusable(path));
        }
        let rule = |policy: &Policy| policy.deciding_statement(&self.name, action, resource, facts);
        match self.session_policy.as_deref().map(rule) {
            Some(Some((false, number))) => return (false, Ground::SessionPolicy(number)),
            Some(None) => return (false, Ground::OutsideSessionPolicy),
            _ => {}
        }
        // Any key that writes can replace a bucket policy, so that grants the bypass only to a key that was created with it.
        let may_grant = action != BYPASS_GOVERNANCE || self.key.as_ref().is_some_and(|key| key.bypasses_governance);
        let counts = |(allows, _): &(bool, usize)| !is_exempt(action) && (may_grant || !allows);
        let of_bucket =
            rule(bucket_policy).filter(counts).map(|(allows, number)| (allows, Ground::BucketPolicy(number)));
        let named = self
            .policies
            .iter()
            .filter_map(|(name, policy)| rule(policy).map(|(allows, number)| (allows, Ground::Named(name, number))));
        let imported = minio.decide(&self.imported, action, resource);
        let named = named.chain(imported.map(|(allows, name, number)| (allows, Ground::Imported(name, number))));
        let bucket = resource.split('/').next().unwrap_or_default();
        let own = self.owns(bucket, action).then_some((true, Ground::Key));
        named.chain(own).chain(of_bucket).min_by_key(|(allows, _)| *allows).unwrap_or((false, Ground::Nothing))
    }
}

#[cfg(test)]
mod tests;
