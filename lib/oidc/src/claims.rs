//! The content of a verified token. Pure.

use holdfast_proto::security::{OidcIssuer, RoleTrust, S3Session, TokenClaim};
use serde_json::Value;
use wildmatch::WildMatch;

use crate::Refusal;

/// As in OpenID Connect.
const SUBJECT_BYTES_MAX: usize = 255;
/// Holdfast's paths have the first, and Keycloak's the second.
const SEPARATORS: [char; 2] = ['/', '.'];
/// A token with one of these may lack claims that its holder has: they are at the UserInfo endpoint (OpenID Connect Core 5.4), or
/// belong to a scope that the holder chose not to request.
const SIGNS_OF_SCOPES: [&str; 3] = ["at_hash", "scope", "scp"];

/// A name that the token lacks is tried as a path. The names along that can contain separators, as `kubernetes.io` does.
fn find<'a>(all: &'a Value, name: &str) -> Option<&'a Value> {
    let nested = || name.match_indices(SEPARATORS).find_map(|(at, _)| find(all.get(&name[..at])?, &name[at + 1..]));
    all.get(name).or_else(|| all.pointer(&format!("/{name}"))).or_else(nested).filter(|it| !it.is_null())
}

fn values(all: &Value, name: &str) -> Vec<String> {
    let found = find(all, name).unwrap_or(&Value::Null);
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    };
    found.as_array().map_or(std::slice::from_ref(found), Vec::as_slice).iter().filter_map(text).collect()
}

/// Whether the token says that this claim is elsewhere (OpenID Connect Core 5.6.2).
fn is_distributed(all: &Value, name: &str) -> bool {
    let contains =
        |root: &String| name.strip_prefix(root).is_some_and(|it| it.is_empty() || it.starts_with(SEPARATORS));
    all["_claim_names"].as_object().is_some_and(|names| names.keys().any(contains))
}

/// Whether the token says that its holder has too many groups to list, in one of the forms of Entra ID.
fn has_overage(all: &Value) -> bool {
    is_distributed(all, "groups") || values(all, "hasgroups") == ["true"] || all.get("groups:src1").is_some()
}

fn subject_claim(issuer: &OidcIssuer) -> &str {
    Some(issuer.subject_claim.as_str()).filter(|it| !it.is_empty()).unwrap_or("sub")
}

/// Whether the token lacks a claim that the issuer's UserInfo endpoint may have.
pub(crate) fn is_thin(all: &Value, issuer: &OidcIssuer) -> bool {
    find(all, subject_claim(issuer)).is_none() || (find(all, &issuer.groups_claim).is_none() && !has_overage(all))
}

/// The verified content of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    all: Value,
    /// The value of the issuer's subject claim.
    pub subject: String,
    groups_claim: String,
    /// The UserInfo endpoint has failed, so any absent claim may have a value.
    pub(crate) is_partial: bool,
}

impl Claims {
    pub(crate) fn new(all: Value, issuer: &OidcIssuer) -> Result<Self, Refusal> {
        let name = subject_claim(issuer);
        let is_valid = |it: &&str| (1..=SUBJECT_BYTES_MAX).contains(&it.len()) && !it.contains(char::is_control);
        let subject = find(&all, name).and_then(Value::as_str).filter(is_valid).ok_or(Refusal::Incomplete)?.to_owned();
        if name == "email" && values(&all, "email_verified") == ["false"] {
            return Err(Refusal::UnverifiedEmail);
        }
        Ok(Self { all, subject, groups_claim: issuer.groups_claim.clone(), is_partial: false })
    }

    /// Whether a role of its issuer admits it.
    #[must_use]
    pub fn is_trusted_by(&self, RoleTrust { audiences, subjects, token_groups, .. }: &RoleTrust) -> bool {
        self.values("aud").iter().any(|it| audiences.contains(it))
            && (subjects.is_empty() || subjects.iter().any(|it| WildMatch::new(it).matches(&self.subject)))
            && (token_groups.is_empty() || self.values(&self.groups_claim).iter().any(|it| token_groups.contains(it)))
    }

    /// Its subject and groups, for a person whom no role admits.
    #[must_use]
    pub fn describe(&self) -> String {
        let (subject, name, groups) = (&self.subject, &self.groups_claim, self.values(&self.groups_claim));
        if groups.is_empty() && has_overage(&self.all) {
            format!("the subject {subject:?}, whose groups are too many for the issuer to list in a token")
        } else if find(&self.all, name).is_none() {
            format!("the subject {subject:?}, whose token has no claim {name:?}")
        } else {
            format!("the subject {subject:?} with the groups {groups:?}")
        }
    }

    /// The values of a claim, or of a path such as `kubernetes.io/namespace` or `realm_access.roles`.
    #[must_use]
    pub fn values(&self, name: &str) -> Vec<String> {
        values(&self.all, name)
    }

    /// Whether its holder may have values of this claim that it does not list.
    fn omits(&self, name: &str) -> bool {
        let is_absent = find(&self.all, name).is_none();
        let is_groups = name == "groups" || name == self.groups_claim;
        // Entra ID can put the groups into the claim `roles`.
        let may_hold_groups = name == "groups" || ((is_groups || name == "roles") && self.values(name).is_empty());
        let has_overflowed = may_hold_groups && has_overage(&self.all);
        let depends_on_scopes = is_groups && SIGNS_OF_SCOPES.iter().any(|it| self.all.get(it).is_some());
        is_distributed(&self.all, name) || has_overflowed || (is_absent && (depends_on_scopes || self.is_partial))
    }

    /// The part of an S3 session that comes from the token. `read` are the claims that its policies read.
    #[must_use]
    pub fn session(&self, read: impl IntoIterator<Item = String>) -> S3Session {
        let (omitted_claims, listed): (Vec<_>, Vec<_>) = read.into_iter().partition(|name| self.omits(name));
        let claims = listed.into_iter().map(|name| TokenClaim { values: self.values(&name), name }).collect();
        S3Session { subject: self.subject.clone(), claims, omitted_claims, ..S3Session::default() }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn claims(groups_claim: &str, mut all: Value) -> Claims {
        (all["sub"], all["aud"]) = ("ann".into(), "s3".into());
        Claims::new(all, &OidcIssuer { groups_claim: groups_claim.into(), ..OidcIssuer::default() }).unwrap()
    }

    #[test]
    fn an_email_address_is_a_subject_unless_it_is_unverified() {
        let issuer = OidcIssuer { subject_claim: "email".into(), ..OidcIssuer::default() };
        let subject = |all| Claims::new(all, &issuer).map(|it| it.subject);
        assert_eq!(subject(json!({"sub": "1", "email": "a@b"})), Ok("a@b".into()));
        assert_eq!(subject(json!({"email": "a@b", "email_verified": false})), Err(Refusal::UnverifiedEmail));
        assert_eq!(subject(json!({"sub": "1"})), Err(Refusal::Incomplete));
    }

    #[test]
    fn a_claim_is_found_by_its_name_or_its_path() {
        let all = json!({"https://a/b": 7, "kubernetes.io": {"namespace": "ml"}, "groups": ["a", {}, "b"],
            "resource_access": {"app.example": {"roles": ["ops"]}}, "x.y": "own", "x": {"y": "nested"}});
        for (name, expected) in [
            ("https://a/b", "7"),
            ("kubernetes.io/namespace", "ml"),
            ("kubernetes.io.namespace", "ml"),
            ("kubernetes.io", ""),
            ("groups", "a b"),
            ("groups/0", "a"),
            ("resource_access.app.example.roles", "ops"),
            ("resource_access.app.roles", ""),
            ("x.y", "own"),
        ] {
            assert_eq!(values(&all, name).join(" "), expected, "{name}");
        }
    }

    #[test]
    fn the_groups_and_the_subject_can_be_nested() {
        let trust =
            RoleTrust { audiences: vec!["s3".into()], token_groups: vec!["ops".into()], ..RoleTrust::default() };
        for name in ["realm_access.roles", "realm_access/roles"] {
            assert!(claims(name, json!({"realm_access": {"roles": ["ops"]}})).is_trusted_by(&trust));
        }
        let issuer = OidcIssuer { subject_claim: "user.id".into(), ..OidcIssuer::default() };
        assert_eq!(Claims::new(json!({"user": {"id": "ann"}}), &issuer).unwrap().subject, "ann");
    }

    #[test]
    fn a_session_names_the_claims_that_its_token_omits() {
        for (groups_claim, all, expected) in [
            ("groups", json!({}), ""),
            ("groups", json!({"hasgroups": false}), ""),
            ("groups", json!({"groups": [], "at_hash": "a"}), ""),
            ("groups", json!({"at_hash": "a"}), "groups"),
            ("a.b", json!({"scope": "openid"}), "groups a.b"),
            ("groups", json!({"hasgroups": true}), "groups roles"),
            ("groups", json!({"hasgroups": "true", "groups": ["some"]}), "groups roles"),
            ("groups", json!({"groups:src1": {}}), "groups roles"),
            ("groups", json!({"_claim_names": {"groups": "src1"}, "groups": ["some"]}), "groups roles"),
            ("roles", json!({"_claim_names": {"groups": "src1"}, "roles": ["app"]}), "groups"),
            ("a.b", json!({"_claim_names": {"groups": "src1"}}), "groups roles a.b"),
            ("groups", json!({"_claim_names": {"a": "src1", "role": "src1"}}), "a.b"),
        ] {
            let session = claims(groups_claim, all.clone()).session(["groups", "roles", "a.b"].map(String::from));
            assert_eq!(session.omitted_claims.join(" "), expected, "{all}");
            assert_eq!(session.claims.len() + session.omitted_claims.len(), 3);
        }
        let partial = Claims { is_partial: true, ..claims("groups", json!({})) };
        assert_eq!(partial.session(["sub", "email"].map(String::from)).omitted_claims, ["email"]);
    }
}
