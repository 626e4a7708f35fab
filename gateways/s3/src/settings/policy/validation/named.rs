//! The checks of a new named policy, which may cover any bucket. Published policies list actions of unsupported features.

use serde_json::Error;

use super::{check_document, ensure};
use crate::settings::policy::conditions::{Condition, VERSION_ID};
use crate::settings::policy::named::NamedPolicy;
use crate::settings::policy::pattern::Pattern;
use crate::settings::policy::resources::{bucket_start, can_name_volume};
use crate::settings::policy::{Statement, actions, minio};

struct Checker<'a> {
    /// The actions that some request needs.
    supported: Vec<&'a str>,
    is_minio: bool,
}

/// Whether some request for the action meets the condition.
fn can_hold(statement: &Statement, condition: &Condition, action: &str) -> bool {
    // A Deny also reads the keys of a request's other actions, such as those of a copy's destination.
    let is_shared =
        condition.key == VERSION_ID || (actions::has_key("PutObject", condition.key) && !action.starts_with("Delete"));
    actions::has_key(action, condition.key)
        || condition.holds(None)
        || (!statement.allows && is_shared && actions::is_on_objects(action))
}

impl Checker<'_> {
    /// Whether the pattern can match a resource of the action.
    fn fits(&self, action: &str, pattern: &Pattern) -> bool {
        let key = pattern.text().split_once('/').map(|(_, key)| key);
        match action {
            "ListAllMyBuckets" => pattern.matches(if self.is_minio { "/" } else { "" }),
            _ if actions::is_on_objects(action) => pattern.text().contains('*') || key.is_some_and(|it| !it.is_empty()),
            _ => key.is_none_or(|it| self.is_minio && it.chars().all(|it| it == '*')),
        }
    }

    fn can_apply(&self, statement: &Statement, action: &str) -> bool {
        let mut patterns = statement.resources.patterns.iter();
        let has_resource = if statement.resources.is_negated {
            !patterns.any(|it| it.matches("") || (it.text() == "*/*" && actions::is_on_objects(action)))
        } else {
            patterns.any(|it| self.fits(action, it))
        };
        statement.actions.matches(action)
            && has_resource
            && (self.is_minio || statement.conditions.iter().all(|it| can_hold(statement, it, action)))
    }

    fn usable(&self, statement: &Statement) -> Vec<&str> {
        self.supported.iter().copied().filter(|action| self.can_apply(statement, action)).collect()
    }

    fn is_supported(&self, pattern: &Pattern) -> bool {
        self.supported.iter().any(|it| pattern.matches(it))
    }

    fn check(&self, statement: &Statement) -> Result<(), Error> {
        let Statement { number, actions: listed, resources, .. } = statement;
        for pattern in &listed.patterns {
            let is_known = self.is_supported(pattern) || actions::tolerated().any(|it| pattern.matches(&it));
            ensure(is_known, format_args!("unknown action s3:{pattern}"))?;
        }
        for pattern in &resources.patterns {
            let hint = "names have up to 63 lowercase letters, digits, dots and hyphens";
            ensure(can_name_volume(pattern.text()), format_args!("the resource {pattern} matches no bucket; {hint}"))?;
        }
        statement.check_conditions()?;
        let is_tolerated = !listed.is_negated && !listed.patterns.iter().any(|it| self.is_supported(it));
        // It has granted nothing in MinIO either.
        if is_tolerated || (self.is_minio && statement.allows) {
            return Ok(());
        }
        let usable = self.usable(statement);
        ensure(
            !usable.is_empty(),
            format_args!("no action of statement {number} applies to its resources and condition keys"),
        )?;
        if statement.allows || self.is_minio { Ok(()) } else { self.check_denial(statement, &usable) }
    }

    /// A part of an Allow that never applies is harmless, but one of a Deny would not protect.
    fn check_denial(&self, statement: &Statement, usable: &[&str]) -> Result<(), Error> {
        let Statement { number, actions: listed, resources, .. } = statement;
        for pattern in listed.patterns.iter().filter(|it| !listed.is_negated && self.is_supported(it)) {
            ensure(
                usable.iter().any(|action| pattern.matches(action)),
                format_args!("s3:{pattern} does not apply to the resources or condition keys of statement {number}"),
            )?;
        }
        // `BUCKET` and `BUCKET/*` are often listed together, whatever the actions.
        let fitting = resources.patterns.iter().filter(|it| usable.iter().any(|action| self.fits(action, it)));
        let buckets = Vec::from_iter(fitting.map(|it| bucket_start(it.text()).0));
        for pattern in resources.patterns.iter().filter(|_| !resources.is_negated) {
            ensure(
                buckets.contains(&bucket_start(pattern.text()).0),
                format_args!("no action of statement {number} applies to the resource {pattern}"),
            )?;
        }
        Ok(())
    }
}

impl NamedPolicy {
    /// Checks a new policy. `served` has the actions of the supported operations.
    pub fn validate(text: &str, served: &[&str]) -> Result<Self, Error> {
        let policy: Self = text.parse()?;
        check_document(text.trim_start_matches('\u{feff}'))?;
        let mut checker = Checker { supported: actions::supported(served).collect(), is_minio: policy.is_minio };
        if policy.is_minio {
            checker.supported.extend(minio::OWN_ACTIONS.split(' '));
            policy.statements.iter().try_for_each(|(_, it)| minio::check(it))?;
        }
        policy.sample.0.iter().try_for_each(|it| checker.check(it))?;
        let applies = policy.sample.0.iter().any(|it| !checker.usable(it).is_empty());
        ensure(applies, "no statement applies to a supported request").map(|()| policy)
    }

    pub(crate) fn validate_for_session(text: &str, served: &[&str]) -> Result<Self, Error> {
        let policy = Self::validate(text, served)?;
        ensure(!policy.is_minio, "a Dialect; only named policies have one").map(|()| policy)
    }

    /// The resources that name a volume which cannot be a bucket, such as `my_files`. Only its blobs can match them.
    pub fn resources_without_bucket(&self) -> impl Iterator<Item = &str> {
        let all = self.sample.0.iter().flat_map(|it| &it.resources.patterns).map(Pattern::text);
        all.filter(|it| match bucket_start(it) {
            (start, true) => start.contains('_'),
            (name, false) => !s3s::path::check_bucket_name(name),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::ACTIONS;

    const POLICY: &str = r#"{"Statement": [
        {"Effect": "Allow", "Action": ["s3:GetObjectTagging", "s3:ListAllMyBuckets"], "Resource": "arn:aws:s3:::public/*"},
        {"Effect": "Allow", "Action": "s3:RestoreObject", "Resource": "*"},
        {"Effect": "Deny", "Action": ["s3:DeleteObject"], "Resource": ["arn:aws:s3:::demo", "arn:aws:s3:::demo/Kept*"], "Sid": ""},
        {"Effect": "Deny", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::*/Secret"}]}"#;

    #[test]
    fn a_part_that_can_match_nothing_is_refused_and_a_stored_policy_keeps_its_denials() {
        NamedPolicy::validate(POLICY, ACTIONS).unwrap();
        let condition = |operator: &str, key: &str, value: &str| {
            format!(r#""Condition": {{"{operator}": {{"{key}": "{value}"}}}}"#)
        };
        let sid = r#""Sid": """#;
        for (from, to) in [
            ("demo/", "Demo/"),
            ("demo/Kept", "De"),
            ("demo/", "/demo/"),
            ("demo/", "s3://demo/"),
            ("demo/", " demo/"),
            ("demo/", "arn:aws:s3:::demo/"),
            ("demo/Kept*", "demo/"),
            ("demo/", "other/"),
            ("public", &"p".repeat(64)),
            ("public/*", "public"),
            (r#""Resource": "arn:aws:s3:::public"#, r#""NotResource": "arn:aws:s3:::Private"#),
            (r#""Resource": "arn:aws:s3:::public/*""#, r#""NotResource": "*""#),
            (r#""Action": "s3:RestoreObject""#, r#""NotAction": "s3:*""#),
            (r#""s3:DeleteObject""#, r#""s3:DeleteObject", "s3:ListAllMyBuckets""#),
            (sid, &condition("StringLike", "s3:prefix", "a*")),
            (sid, &condition("StringEquals", "s3:ExistingObjectTag/keep", "yes")),
            (sid, &condition("StringEquals", "aws:username", "Ann")),
            (sid, &condition("StringNotEquals", "s3:x-amz-server-side-encryption", "aes256")),
            (sid, &condition("StringNotEquals", "s3:x-amz-acl", "Private")),
            (sid, &condition("StringNotLike", "s3:x-amz-copy-source", "Demo/*")),
        ] {
            let text = POLICY.replace(from, to);
            assert!(NamedPolicy::validate(&text, ACTIONS).is_err(), "{to}");
            let stored: NamedPolicy = text.parse().unwrap();
            assert_eq!(stored.sample.decide("app", "GetObject", "demo/Secret", &[].into()), Some(false), "{to}");
        }
        for action in ["s3:RestoreObject", "kms:Decrypt"] {
            let text = format!(r#"{{"Statement": {{"Effect": "Allow", "Action": "{action}", "Resource": "*"}}}}"#);
            assert!(NamedPolicy::validate(&text, ACTIONS).is_err(), "{action}");
        }
    }

    #[test]
    fn volumes_that_cannot_be_buckets_are_named() {
        let policy = NamedPolicy::validate(&POLICY.replace("public", "my_files"), ACTIONS).unwrap();
        assert_eq!(Vec::from_iter(policy.resources_without_bucket()), ["my_files/*"]);
    }
}
