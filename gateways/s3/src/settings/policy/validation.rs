//! Refuses a new policy with a part that can never apply. Stored policies are not validated, so these rules can become stricter.

mod named;

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use holdfast_proto::definitions::Kind;
use holdfast_proto::is_name_character;
use serde::de::{Deserialize, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use serde_json::{Error, Value};

use super::conditions::{Condition, EXISTING_TAGS, LOCK_DATE, LOCK_DAYS, LOCK_HOLD, LOCK_MODE, REQUEST_TAGS, Test};
use super::pattern::Pattern;
use super::resources::{can_name_volume, reaches_objects, rebase};
use super::{Policy, Statement, actions, invalid, is_account, one_or_more};
use crate::key;

const CANNED_ACLS: &str = "private public-read public-read-write authenticated-read aws-exec-read bucket-owner-read \
    bucket-owner-full-control log-delivery-write";

fn ensure(holds: bool, problem: impl fmt::Display) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(invalid(&problem.to_string())) }
}

/// JSON in which no object repeats a name. [`Value`] keeps only the last one.
struct Unambiguous;

impl<'de> Deserialize<'de> for Unambiguous {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for Unambiguous {
    type Value = Self;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("an element of a policy")
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self, A::Error> {
        while list.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self, A::Error> {
        let mut names = BTreeSet::new();
        while let Some((name, Self)) = map.next_entry::<String, Self>()? {
            if let Some(name) = names.replace(name) {
                return Err(A::Error::custom(format!("{} occurs twice", name.escape_debug())));
            }
        }
        Ok(self)
    }
}

/// The parts that parsing skips.
fn check_document(text: &str) -> Result<(), Error> {
    let (Unambiguous, document): (_, Value) = (serde_json::from_str(text)?, serde_json::from_str(text)?);
    let is_known = document.get("Version").is_none_or(|it| it == "2012-10-17" || it == "2008-10-17");
    ensure(is_known, "the Version must be 2012-10-17 or 2008-10-17")?;
    let is_label = |value: &Value| value.is_string() || value.is_null();
    for statement in one_or_more(&document["Statement"]) {
        ensure(is_label(&document["Id"]) && is_label(&statement["Sid"]), "Id and Sid must be strings")?;
        for (operator, keys) in statement["Condition"].as_object().into_iter().flatten() {
            ensure(keys.as_object().is_some_and(|it| !it.is_empty()), format_args!("{operator} has no condition key"))?;
            ensure(operator != "NullIfExists", operator)?;
        }
    }
    Ok(())
}

impl Test {
    /// Whether some value of the condition key passes it.
    fn can_pass(&self, key: &str) -> bool {
        let (text, is_exact) = match self {
            Self::IsAbsent(is_absent) => return !is_absent || !matches!(key, "aws:sourceip" | "aws:securetransport"),
            Self::Within(network) => return key == "aws:sourceip" && network.addr() == network.addr().to_canonical(),
            Self::Number(..) => {
                return matches!(
                    key,
                    "s3:max-keys" | "s3:signatureage" | LOCK_DAYS | "aws:epochtime" | EXISTING_TAGS | REQUEST_TAGS
                );
            }
            Self::Date(..) => {
                return matches!(key, LOCK_DATE | "aws:currenttime" | "aws:epochtime" | EXISTING_TAGS | REQUEST_TAGS);
            }
            Self::Equals(text) | Self::EqualsIgnoringCase(text) => (text.clone(), true),
            Self::Like(pattern) => (pattern.to_string(), !pattern.text().contains(['*', '?'])),
        };
        let passes_one = |values: &[&str]| values.iter().any(|value| self.passes(Some(value)));
        match key {
            "aws:securetransport" => passes_one(&["true", "false"]),
            "s3:x-amz-metadata-directive" => passes_one(&["COPY", "REPLACE"]),
            "s3:signatureversion" => passes_one(&["AWS", "AWS4-HMAC-SHA256"]),
            "s3:authtype" => passes_one(&["REST-HEADER", "REST-QUERY-STRING", "POST"]),
            LOCK_MODE => passes_one(&["GOVERNANCE", "COMPLIANCE"]),
            LOCK_HOLD => passes_one(&["ON", "OFF"]),
            "aws:principaltype" => passes_one(&["User", "AssumedRole", "Anonymous"]),
            "s3:x-amz-storage-class" => passes_one(&[text.to_uppercase().as_str()]),
            "s3:x-amz-server-side-encryption" => passes_one(&["AES256", "aws:kms", "aws:kms:dsse", "aws:fsx"]),
            "s3:x-amz-acl" => CANNED_ACLS.split(' ').any(|value| self.passes(Some(value))),
            "aws:username" => text.chars().all(|it| is_name_character(it) || (!is_exact && matches!(it, '*' | '?'))),
            "s3:if-none-match" => passes_one(&["*"]),
            "aws:sourceip" if is_exact => text.parse().is_ok_and(|it: IpAddr| it.to_canonical().to_string() == text),
            "aws:sourceip" => !text.contains('/'),
            "s3:max-keys" if is_exact => text.parse().is_ok_and(|count: u32| count.to_string() == text),
            "s3:x-amz-copy-source" => key::is_prefix(&text) && can_name_volume(&text),
            _ => true,
        }
    }
}

impl Statement {
    fn can_apply(&self, action: &str, bucket: &str) -> bool {
        let mut patterns = self.resources.patterns.iter();
        let has_resource = match (actions::is_on_objects(action), self.resources.is_negated) {
            (false, _) => self.resources.matches(bucket),
            (true, false) => patterns.any(|it| reaches_objects(it, bucket)),
            (true, true) => !patterns.any(|it| it.text().ends_with('*') && it.matches(&format!("{bucket}/"))),
        };
        has_resource && !actions::is_exempt(action) && self.conditions.iter().all(|it| actions::has_key(action, it.key))
    }

    fn check_actions(&self, bucket: &str, served: &[&str]) -> Result<(), Error> {
        let supported = || actions::supported(served);
        let usable = Vec::from_iter(supported().filter(|action| self.can_apply(action, bucket)));
        for pattern in &self.actions.patterns {
            let named = Vec::from_iter(supported().filter(|action| pattern.matches(action)));
            if named.iter().all(|action| actions::tolerated().any(|it| it == *action)) {
                ensure(
                    actions::tolerated().any(|it| pattern.matches(&it)),
                    format_args!("unknown action s3:{pattern}"),
                )?;
            } else if !self.actions.is_negated {
                ensure(
                    !named.iter().copied().all(actions::is_exempt),
                    format_args!("only access keys control s3:{pattern}"),
                )?;
                ensure(
                    named.iter().any(|action| usable.contains(action)),
                    format_args!("s3:{pattern} does not apply to the resources or condition keys of its statement"),
                )?;
            }
        }
        ensure(usable.iter().any(|action| self.actions.matches(action)), "a statement applies to no supported action")
    }

    fn check(&self, bucket: &str) -> Result<(), Error> {
        for name in self.principals.patterns.iter().map(Pattern::text) {
            let is_valid = if name == "*" {
                !self.principals.is_negated
            } else {
                name.chars().all(is_name_character)
                    || name.strip_prefix("role:").is_some_and(|it| Kind::split(&Kind::Role.path(it)).is_some())
            };
            // A grant to nobody is harmless, but a denial would not protect.
            ensure(
                is_valid || (self.allows && is_account(name)),
                format_args!("the principal {name} is not a valid name of an access key or role"),
            )?;
        }
        let is_local = |it: &&Pattern| it.matches(bucket) || reaches_objects(it, bucket);
        let (local, others): (Vec<_>, Vec<_>) = self.resources.patterns.iter().partition(is_local);
        for pattern in others {
            // A resource may be repeated for the bucket's replicas.
            ensure(
                local.contains(&&rebase(pattern, bucket)),
                format_args!("the resource {pattern} matches nothing in this bucket"),
            )?;
        }
        self.check_conditions()
    }

    fn check_conditions(&self) -> Result<(), Error> {
        for Condition { key, tests, .. } in &self.conditions {
            ensure(
                tests.iter().all(|test| test.can_pass(key)),
                format_args!("an operator or value never matches {key}"),
            )?;
        }
        Ok(())
    }
}

impl Policy {
    /// Checks a new policy for the bucket. `served` has the actions of the supported operations.
    pub fn validate(text: &str, bucket: &str, served: &[&str]) -> Result<(), Error> {
        let policy: Self = text.parse()?;
        check_document(text.trim_start_matches('\u{feff}'))?;
        policy.0.iter().try_for_each(|statement| statement.check(bucket).and(statement.check_actions(bucket, served)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVED: &[&str] = &["ListBucket", "PutObject", "DeleteBucketPolicy"];
    const POLICY: &str = r#"{"Version": "2012-10-17", "Statement": [
        {"Sid": "", "Effect": "Allow", "Principal": {"AWS": ["app"]}, "Action": ["s3:GetObject", "s3:PutObjectAcl"],
         "Resource": ["arn:aws:s3:::b/public/*", "arn:aws:s3:::replica/public/*"]},
        {"Effect": "Allow", "Principal": "*", "Action": ["s3:ListBucket"], "Resource": "arn:aws:s3:::b",
         "Condition": {"StringLike": {"s3:prefix": ["", "public/*"]}, "IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}},
        {"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "*", "Condition": {"Bool": {"aws:SecureTransport": false}}},
        {"Effect": "Deny", "Principal": "*", "Action": "s3:Get*", "Resource": "arn:aws:s3:::b/secret"}]}"#;

    #[test]
    fn what_can_never_apply_is_refused_but_still_loads() {
        Policy::validate(POLICY, "b", SERVED).unwrap();
        for (from, to) in [
            ("2012", "2021"),
            (r#""Sid": """#, r#""Effect": "Deny""#),
            (r#""Sid": """#, r#""Condition": {"Typo": {}}"#),
            (r#""Sid": """#, r#""Condition": {"StringLike": {"s3:prefix": "a"}}"#),
            ("app", "HFAKIA0123456789"),
            (r#""app""#, r#""arn:aws:iam:::role/path/app""#),
            ("PutObjectAcl", "PutObjekt"),
            ("PutObjectAcl", "ListBucket"),
            (r#"GetObject", "s3:PutObjectAcl"#, "GetObjectTorrent"),
            ("s3:ListBucket", "s3:GetObject"),
            ("s3:*", "s3:DeleteBucketPolicy"),
            (r#""Action": "s3:*""#, r#""NotAction": "s3:GetObjekt""#),
            (r#""Resource": "*""#, r#""NotResource": "*""#),
            ("replica/public", "other/private"),
            ("/public/*", "/"),
            ("IpAddress", "StringEquals"),
            ("SourceIp", "Referer"),
            ("SecureTransport", "SourceIp"),
        ] {
            let text = POLICY.replace(from, to);
            assert!(Policy::validate(&text, "b", SERVED).is_err(), "{to}");
            let stored: Policy = text.parse().unwrap();
            assert_eq!(stored.decide("app", "GetObject", "b/secret", &[].into()), Some(false), "{to}");
        }
    }
}
