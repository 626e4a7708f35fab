//! Definitions as text and as JSON. Their secrets are never shown.

use holdfast_proto::definitions::Kind;
use holdfast_proto::security::Definition;
use holdfast_security::show_time;
use serde_json::{Value, json};

use crate::common::output::{row, shell_quoted};
use crate::security::credential::grant_json;

const LOST: &str = "a restore has lost a later change; set or delete it";

fn split(it: &Definition) -> (&str, &str) {
    it.path.split_once('/').unwrap_or_default()
}

fn arn_of(it: &Definition) -> Option<String> {
    it.path.starts_with(&Kind::Role.path("")).then(|| format!("arn:aws:iam:::{}", it.path))
}

/// The options of `holdfast iam set`, each with its values.
fn options(it: &Definition) -> Vec<(&'static str, Vec<String>)> {
    let one = |text: &str| Vec::from_iter((!text.is_empty()).then(|| text.to_owned()));
    let mut all = vec![("policy", it.policies.clone()), ("group", it.groups.clone())];
    if let Some(trust) = it.trust.clone() {
        all.extend([("key", trust.keys), ("group", trust.groups), ("issuer", one(&trust.issuer))]);
        all.extend([("audience", trust.audiences), ("subject", trust.subjects), ("token-group", trust.token_groups)]);
        all.push(("max-duration", vec![format!("{}s", it.session_s_max)]));
    }
    if let Some(issuer) = &it.issuer {
        all.extend([("jwks-url", one(&issuer.keys_url)), ("groups-claim", one(&issuer.groups_claim))]);
        all.push(("subject-claim", one(&issuer.subject_claim)));
        all.extend(issuer.client.iter().flat_map(|it| [("client-id", one(&it.id)), ("scope", it.scopes.clone())]));
        all.extend(issuer.client.iter().map(|it| ("device-client-id", one(&it.device_id))));
    }
    all
}

fn settings(it: &Definition) -> String {
    let option = |(name, values): (&'static str, Vec<String>)| {
        values.into_iter().map(move |value| format!("--{name} {}", shell_quoted(&value)))
    };
    let url = it.issuer.iter().map(|issuer| shell_quoted(&issuer.url));
    let buckets = (!it.buckets.is_empty()).then(|| format!("buckets: {}", it.buckets.join(" ")));
    let credential = it.credential.iter().map(|it| format!("credential: {} ({})", it.kind(), it.scope()));
    let own_ca = it.issuer.iter().filter(|it| !it.authorities.is_empty()).map(|_| "(with --ca-file)".to_owned());
    let secrets = (it.issuer.iter().flat_map(|it| &it.client))
        .flat_map(|it| [("client", &it.secret), ("device-client", &it.device_secret)])
        .filter(|(_, secret)| !secret.is_empty())
        .map(|(name, _)| format!("(with --{name}-secret-file)"));
    url.chain(own_ca)
        .chain(secrets)
        .chain(options(it).into_iter().flat_map(option))
        .chain(buckets)
        .chain(credential)
        .collect::<Vec<_>>()
        .join(" ")
}

pub(super) fn row(it: &Definition) -> Vec<String> {
    let (kind, name) = split(it);
    let (changed, settings) =
        if it.is_lost { ("-".into(), LOST.into()) } else { (show_time(it.changed_s), settings(it)) };
    row![kind, name, changed, settings]
}

/// A policy is shown as its document, so that it can be saved and edited.
pub(super) fn text_of(it: &Definition) -> String {
    let (kind, name) = split(it);
    let text = if it.document.is_empty() { format!("{kind} {name} {}", settings(it)) } else { it.document.clone() };
    if it.is_lost { format!("# {LOST}\n{}", text.trim_end()) } else { text.trim_end().to_owned() }
}

pub(super) fn confirmation(it: &Definition) -> String {
    let detail = match (arn_of(it), &it.issuer) {
        (Some(arn), _) => format!(", with the ARN {arn}"),
        (_, Some(issuer)) if issuer.keys.is_empty() => format!(", with the keys at {}", issuer.keys_url.escape_debug()),
        _ => String::new(),
    };
    format!("set {}{detail}; gateways apply the change within a few seconds", it.path)
}

pub(super) fn json_of(it: &Definition) -> Value {
    let ((kind, name), trust) = (split(it), it.trust.clone().unwrap_or_default());
    let mut value = match (Kind::split(&it.path).map(|(kind, _)| kind), &it.issuer) {
        (Some(Kind::Policy), _) => {
            json!({ "document": serde_json::from_str::<Value>(&it.document).ok(), "buckets": it.buckets })
        }
        (Some(Kind::Group), _) => json!({ "policies": it.policies }),
        (Some(Kind::Key), _) => json!({ "policies": it.policies, "groups": it.groups }),
        (Some(Kind::Role), _) => json!({
            "arn": arn_of(it),
            "policies": it.policies,
            "keys": trust.keys,
            "groups": trust.groups,
            "issuer": Some(trust.issuer).filter(|name| !name.is_empty()),
            "audiences": trust.audiences,
            "subjects": trust.subjects,
            "token_groups": trust.token_groups,
            "max_duration_s": it.session_s_max,
            "credential": it.credential.as_deref().map(grant_json),
        }),
        (_, Some(issuer)) => json!({
            "url": issuer.url,
            "jwks_url": Some(&issuer.keys_url).filter(|url| !url.is_empty()),
            "has_own_ca": !issuer.authorities.is_empty(),
            "groups_claim": issuer.groups_claim,
            "subject_claim": issuer.subject_claim,
            "client_id": issuer.client.as_ref().map(|it| &it.id),
            "has_client_secret": issuer.client.as_ref().is_some_and(|it| !it.secret.is_empty()),
            "device_client_id": issuer.client.as_ref().map(|it| &it.device_id).filter(|id| !id.is_empty()),
            "has_device_client_secret": issuer.client.as_ref().is_some_and(|it| !it.device_secret.is_empty()),
            "scopes": issuer.client.as_ref().map(|it| &it.scopes),
        }),
        (_, None) => json!({}),
    };
    (value["kind"], value["name"], value["lost"]) = (kind.into(), name.into(), it.is_lost.into());
    value
}
