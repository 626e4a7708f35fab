//! The policy language. Whatever is not understood is refused when the policy is stored, so evaluation never skips a part.

pub(crate) mod actions;
pub(crate) mod conditions;
pub(crate) mod minio;
pub(crate) mod named;
mod pattern;
mod resources;
mod validation;

use std::str::FromStr;

use serde::de::Error as _;
use serde_json::{Error, Map, Value};

use conditions::{Condition, DEFERRED, Facts};
use named::NamedPolicy;
use pattern::{Mode, Pattern};

const POLICY_BYTES_MAX: usize = 20 << 10;

/// A parsed policy.
#[derive(Debug, Default)]
pub struct Policy(Vec<Statement>);

#[derive(Debug)]
struct Statement {
    /// Its position in the document, from 1.
    number: usize,
    allows: bool,
    principals: Patterns,
    actions: Patterns,
    resources: Patterns,
    conditions: Vec<Condition>,
}

#[derive(Debug)]
struct Patterns {
    patterns: Vec<Pattern>,
    is_negated: bool,
}

fn invalid(what: &str) -> Error {
    Error::custom(format!("invalid or unsupported in a policy: {}", what.escape_debug()))
}

fn one_or_more(value: &Value) -> &[Value] {
    value.as_array().filter(|list| !list.is_empty()).map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn texts(value: &Value) -> Result<Vec<String>, Error> {
    let text = |value: &Value| match value {
        Value::String(text) if !pattern::has_variable(text) => Ok(text.clone()),
        Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
        _ => Err(invalid(&value.to_string())),
    };
    one_or_more(value).iter().map(text).collect()
}

fn object<'a>(value: &'a Value, fields: &[&str]) -> Result<&'a Map<String, Value>, Error> {
    let map = value.as_object().ok_or_else(|| invalid(&value.to_string()))?;
    map.keys()
        .find(|key| !fields.is_empty() && !fields.contains(&key.as_str()))
        .map_or(Ok(map), |key| Err(invalid(key)))
}

/// Whether a principal names an AWS account. No key belongs to one.
fn is_account(principal: &str) -> bool {
    let id = principal.strip_prefix("arn:aws:iam::").and_then(|rest| rest.strip_suffix(":root"));
    id.is_some_and(|id| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_alphanumeric()))
}

/// A role is `role:NAME`, which no key can be called.
fn principal_of(text: &str) -> Option<Pattern> {
    let (prefix, name) = match (text.split_once(":user/"), text.split_once(":role/")) {
        (Some((_, name)), _) => ("", name),
        (None, Some((_, name))) => ("role:", name),
        (None, None) => ("", text),
    };
    let is_valid = text == "*" || is_account(text) || !(name.is_empty() || name.contains([':', '*', '?']));
    is_valid.then(|| Pattern::new(&format!("{prefix}{name}")))
}

/// The statements, and the dialect if the document names one.
fn statements_of(text: &str) -> Result<(Vec<Value>, Option<Value>), Error> {
    if text.len() > POLICY_BYTES_MAX {
        return Err(invalid("more than 20 KiB"));
    }
    let document = serde_json::from_str(text.trim_start_matches('\u{feff}'))?;
    let fields = object(&document, &["Version", "Id", "Statement", "Dialect"])?;
    let statements = fields.get("Statement").ok_or_else(|| invalid("no Statement"))?;
    Ok((one_or_more(statements).to_vec(), fields.get("Dialect").cloned()))
}

impl Patterns {
    /// Reads the field `name`, or its negation.
    fn parse(statement: &Value, name: &str, pattern_of: fn(&str) -> Option<Pattern>) -> Result<Self, Error> {
        let (plain, negated) = (statement.get(name), statement.get(format!("Not{name}")));
        let mut value =
            plain.xor(negated).ok_or_else(|| invalid(&format!("a statement needs either {name} or Not{name}")))?;
        if name == "Principal" && value.is_object() {
            value = object(value, &["AWS"]).map(|_| &value["AWS"])?;
        }
        let patterns =
            texts(value)?.iter().map(|text| pattern_of(text).ok_or_else(|| invalid(text))).collect::<Result<_, _>>()?;
        Ok(Self { patterns, is_negated: negated.is_some() })
    }

    fn matches(&self, text: &str) -> bool {
        self.patterns.iter().any(|pattern| pattern.matches(text)) != self.is_negated
    }
}

impl Statement {
    fn allows_any_principal(&self) -> bool {
        self.allows && self.principals.matches("")
    }

    fn applies(&self, principal: &str, action: &str, resource: &str, facts: &Facts<'_>) -> bool {
        // A key of another action of the same request, such as the source of a copy, can only deny.
        let holds = |condition: &Condition| {
            let (fact, has_key) =
                (facts.get(condition.key).map(String::as_str), actions::has_key(action, condition.key));
            if has_key && facts.get(DEFERRED).is_some_and(|keys| keys.split(' ').any(|it| it == condition.key)) {
                return self.allows;
            }
            condition.holds(fact.filter(|_| has_key)) || (!self.allows && condition.holds(fact))
        };
        self.principals.matches(principal)
            && self.actions.matches(action)
            && self.resources.matches(resource)
            && self.conditions.iter().all(holds)
    }

    fn set_mode(&mut self, mode: Mode) {
        self.actions.patterns.iter_mut().chain(&mut self.resources.patterns).for_each(|it| it.mode = mode);
        self.conditions.iter_mut().for_each(|it| it.set_mode(mode));
    }

    fn denies_by_name(&self, principal: &str, action: &str, resource: &str, facts: &Facts<'_>) -> bool {
        !self.allows && !self.actions.is_negated && self.applies(principal, action, resource, facts)
    }

    fn parse(number: usize, value: &Value) -> Result<Self, Error> {
        object(
            value,
            &[
                "Sid",
                "Effect",
                "Principal",
                "NotPrincipal",
                "Action",
                "NotAction",
                "Resource",
                "NotResource",
                "Condition",
            ],
        )?;
        let mut conditions = Vec::new();
        for (operator, keys) in value.get("Condition").map(|all| object(all, &[])).transpose()?.into_iter().flatten() {
            for (key, values) in object(keys, &[])? {
                conditions.push(Condition::parse(operator, key, values)?);
            }
        }
        Ok(Self {
            number,
            allows: match value["Effect"].as_str() {
                Some("Allow") if value.get("NotPrincipal").is_none() => true,
                Some("Deny") => false,
                _ => return Err(invalid("the effect must be Deny, or Allow with a Principal")),
            },
            principals: Patterns::parse(value, "Principal", principal_of)?,
            actions: Patterns::parse(value, "Action", |text| {
                text.strip_prefix("s3:").or((text == "*").then_some(text)).map(Pattern::ignoring_case)
            })?,
            resources: Patterns::parse(value, "Resource", |text| {
                text.strip_prefix("arn:aws:s3:::").or((text == "*").then_some(text)).map(Pattern::new)
            })?,
            conditions,
        })
    }
}

/// Reads stored policies too, so it must accept whatever a release has accepted.
impl FromStr for Policy {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (statements, None) = statements_of(text)? else {
            return Err(invalid("a Dialect; only named policies have one"));
        };
        (1..).zip(&statements).map(|(number, it)| Statement::parse(number, it)).collect::<Result<_, _>>().map(Self)
    }
}

impl Policy {
    /// A renamed, copied or replicated volume has a policy for another name. Its restrictions follow the data; its grants do not.
    pub(crate) fn for_bucket(mut self, bucket: &str) -> Self {
        for Statement { allows, resources: Patterns { patterns, is_negated }, .. } in &mut self.0 {
            if allows == is_negated && !patterns.iter().any(|it| resources::names_bucket(it, bucket)) {
                *patterns = patterns.iter().map(|it| resources::rebase(it, bucket)).collect();
            }
        }
        self
    }

    /// Whether it allows something without naming the keys or networks that may do it.
    pub(crate) fn is_public(&self) -> bool {
        self.0.iter().any(|it| it.allows_any_principal() && !it.conditions.iter().any(Condition::excludes_the_public))
    }

    pub(crate) fn restrict_to_named_principals(&mut self) {
        self.0.retain(|it| !it.allows_any_principal());
    }

    /// Whether a condition reads one of these facts.
    pub(crate) fn reads(&self, facts: &[&str]) -> bool {
        self.0.iter().flat_map(|it| &it.conditions).any(|it| facts.contains(&it.key))
    }

    /// Whether a Deny has the action in `Action`. `NotAction` does not count, because it lists what the caller may request.
    pub(crate) fn denies_by_name(&self, principal: &str, action: &str, resource: &str, facts: &Facts<'_>) -> bool {
        self.0.iter().any(|it| it.denies_by_name(principal, action, resource, facts))
    }

    /// Whether some statement allows the action, for whatever resource.
    pub(crate) fn may_allow(&self, principal: &str, action: &str) -> bool {
        self.0.iter().any(|it| it.allows && it.principals.matches(principal) && it.actions.matches(action))
    }

    /// Whether some statement allows the action in this bucket, for whatever principal and key.
    pub(crate) fn may_allow_in(&self, action: &str, bucket: &str) -> bool {
        let reaches =
            |all: &Patterns| all.is_negated || all.patterns.iter().any(|it| resources::names_bucket(it, bucket));
        self.0.iter().any(|it| it.allows && it.actions.matches(action) && reaches(&it.resources))
    }

    /// False if a statement denies the request, else true if one allows it. An anonymous `principal` is empty.
    #[must_use]
    pub fn decide(&self, principal: &str, action: &str, resource: &str, facts: &Facts<'_>) -> Option<bool> {
        self.deciding_statement(principal, action, resource, facts).map(|(allows, _)| allows)
    }

    /// The same, with the number of the statement.
    pub(crate) fn deciding_statement(
        &self,
        principal: &str,
        action: &str,
        resource: &str,
        facts: &Facts<'_>,
    ) -> Option<(bool, usize)> {
        // A version ID, such as `null`, can name the current object.
        let plain = actions::VERSIONED.iter().find(|[_, versioned]| *versioned == action).map(|[plain, _]| *plain);
        let applies = |it: &&Statement| {
            it.applies(principal, action, resource, facts)
                || plain.is_some_and(|plain| it.denies_by_name(principal, plain, resource, facts))
        };
        self.0.iter().filter(applies).map(|it| (it.allows, it.number)).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: &str = r#"{"Statement": [
        {"Effect": "Allow", "Principal": "*", "Action": "s3:get*", "Resource": "arn:aws:s3:::b/public/*"},
        {"Effect": "Allow", "Principal": {"AWS": ["arn:aws:iam:::user/app"]}, "NotAction": "s3:Delete*", "Resource": "*"},
        {"Effect": "Deny", "Principal": "*", "Action": "*", "Resource": "*", "Condition": {"NotIpAddress": {"aws:SourceIp": "10.0.0.0/8"}}}]}"#;

    #[test]
    fn a_denial_outranks_a_permission() {
        let policy: Policy = POLICY.parse().unwrap();
        for (principal, action, resource, address, expected) in [
            ("", "GetObject", "b/public/a", "10.1.1.1", Some(true)),
            ("", "GetObject", "b/Public/a", "10.1.1.1", None),
            ("", "PutObject", "b/public/a", "10.1.1.1", None),
            ("app", "PutObject", "b/a", "10.1.1.1", Some(true)),
            ("app", "DeleteObject", "b/a", "10.1.1.1", None),
            ("app", "GetObject", "b/public/a", "::1", Some(false)),
        ] {
            assert_eq!(
                policy.decide(principal, action, resource, &[("aws:sourceip", address.into())].into()),
                expected,
                "{principal} {action} {resource}"
            );
        }
    }

    #[test]
    fn restrictions_follow_a_volume_to_another_name() {
        let text = r#"{"Statement": [
            {"Effect": "Allow", "Principal": "*", "Action": "s3:Get*", "NotResource": "arn:aws:s3:::old/private/*"},
            {"Effect": "Allow", "Principal": "*", "Action": "s3:Get*", "Resource": "arn:aws:s3:::old/private/a"},
            {"Effect": "Deny", "Principal": "*", "Action": "s3:Get*", "Resource": "arn:aws:s3:::old/secret"}]}"#;
        let policy = text.parse::<Policy>().unwrap().for_bucket("new");
        let decided = ["new/a", "new/private/a", "new/secret"].map(|it| policy.decide("", "GetObject", it, &[].into()));
        assert_eq!(decided, [Some(true), None, Some(false)]);
    }

    #[test]
    fn nothing_unknown_is_skipped() {
        for (from, to) in [
            ("Condition", "Conditions"),
            ("NotIpAddress", "DateLessThan"),
            ("SourceIp", "SourceVpc"),
            ("/8", "/99"),
            ("AWS", "Service"),
            ("user/app", "root"),
            ("user/app", "user/*"),
            ("public", "${aws:username}"),
            ("Deny", "deny"),
        ] {
            assert!(POLICY.replace(from, to).parse::<Policy>().is_err(), "{to}");
        }
    }
}
