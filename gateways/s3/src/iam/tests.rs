//! Identities against operations.

use holdfast_proto::security::{Definition, Definitions, OidcIssuer, RoleTrust, S3Session, TokenClaim};
use s3s::S3ErrorCode;

use super::directory::{Defined, Directory};
use super::*;

const BUCKET_POLICY: &str = r#"{"Statement": [
    {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:BypassGovernanceRetention"], "Resource": "arn:aws:s3:::b/public/*"},
    {"Effect": "Allow", "Principal": {"AWS": "app"}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::b/for-key"},
    {"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam:::role/app"}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::b/for-role"},
    {"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::b/*/secret"}]}"#;
const HOME: &str = r#"{"Statement": {"Effect": "Allow", "Action": "s3:*Object",
    "Resource": ["arn:aws:s3:::b/${aws:username}/*", "arn:aws:s3:::b/${jwt:email}/*"]}}"#;
const KEEP: &str = r#"{"Statement": {"Effect": "Deny", "Action": "s3:DeleteObject", "Resource": "*"}}"#;
const READ: &str = r#"{"Statement": {"Effect": "Allow", "Action": "s3:Get*", "Resource": "*"}}"#;

fn names(all: &[&str]) -> Vec<String> {
    all.iter().map(|it| (*it).to_owned()).collect()
}

fn directory(change: impl Fn(&mut Vec<Definition>)) -> Directory {
    let key = |name: &str, buckets: &str| {
        let (id, secret) = (name.to_uppercase(), format!("secret of {name}"));
        AccessKey { id, secret, name: name.into(), buckets: buckets.into(), ..AccessKey::default() }
    };
    let at = |path: &str| Definition { path: path.into(), secret: path.to_owned().into(), ..Definition::default() };
    let trust = Some(RoleTrust { groups: names(&["staff"]), issuer: "sso".into(), ..RoleTrust::default() });
    let mut all = vec![
        Definition { document: HOME.into(), ..at("policy/home") },
        Definition { document: KEEP.into(), ..at("policy/keep") },
        Definition { policies: names(&["home"]), ..at("group/staff") },
        Definition { groups: names(&["staff"]), ..at("key/app") },
        Definition { policies: names(&["keep"]), ..at("key/careful") },
        Definition { policies: names(&["home"]), trust, session_s_max: 100, ..at("role/app") },
        Definition { issuer: Some(OidcIssuer::default()), ..at("issuer/sso") },
    ];
    change(&mut all);
    let defined = Defined::new(Definitions { all, ..Definitions::default() });
    Directory::new(vec![key("owner", "b"), key("careful", "b"), key("app", "")], Arc::new(defined))
}

fn token(role: &str, key_id: &str, policy: &str) -> String {
    // The holder of a key can write this claim into a session without a role.
    let values = names(if key_id.is_empty() || role.is_empty() { &["ann"] } else { &[] });
    let claims = vec![TokenClaim { name: "email".into(), values }];
    let (id, role, key_id, policy) = ("SESSION".into(), role.into(), key_id.into(), policy.into());
    let session =
        S3Session { id, role, key_id, policy, claims, issued_s: 1000, expires_s: 2000, ..S3Session::default() };
    directory(|_| ()).seal_of(&session).unwrap().0.token(&session)
}

/// One character for each operation.
fn rights(principal: &Principal) -> String {
    let (policy, facts, minio) = (BUCKET_POLICY.parse().unwrap(), Facts::new(), &minio::Request::default());
    let operations = [
        ("GetObject", "b/public/a"),
        ("GetObject", "b/for-key"),
        ("GetObject", "b/for-role"),
        ("GetObject", "b/app/a"),
        ("DeleteObject", "b/app/a"),
        ("PutObject", "b/ann/a"),
        ("GetObject", "b/app/secret"),
        ("PutBucketPolicy", "b"),
        (BYPASS_GOVERNANCE, "b/public/a"),
    ];
    let is_allowed =
        |(action, resource)| principal.judge(&policy, Attempt { action, resource, facts: &facts, minio }).0;
    operations.into_iter().map(|it| if is_allowed(it) { '+' } else { '-' }).collect()
}

#[test]
fn each_identity_has_exactly_its_rights() {
    assert_eq!(rights(&Principal::default()), "+--------");
    let all = directory(|_| ());
    for (id, token, expected) in [
        ("OWNER", String::new(), "++++++-+-"),
        ("CAREFUL", String::new(), "++++-+-+-"),
        ("APP", String::new(), "++-++----"),
        ("SESSION", token("", "APP", ""), "++-++----"),
        ("SESSION", token("", "APP", READ), "++-+-----"),
        ("SESSION", token("", "OWNER", KEEP), "---------"),
        ("SESSION", token("app", "APP", ""), "+-+------"),
        ("SESSION", token("app", "", ""), "+-+--+---"),
        ("SESSION", token("app", "", READ), "+-+------"),
    ] {
        assert_eq!(rights(&all.find(id, &token).unwrap()), expected, "{id} {token}");
    }
}

#[test]
fn a_bucket_policy_grants_the_bypass_to_a_key_that_has_that_right_elsewhere() {
    let mut all = directory(|_| ());
    all.keys.values_mut().for_each(|key| Arc::make_mut(key).bypasses_governance = true);
    assert_eq!(rights(&all.find("APP", "").unwrap()), "++-++---+");
}

#[test]
fn a_lost_or_unreadable_definition_denies_everything_to_those_who_depend_on_it() {
    for path in ["key/app", "group/staff", "policy/home"] {
        let all = directory(|all| all.iter_mut().for_each(|it| it.is_lost = it.path == path));
        assert_eq!(["APP", "OWNER"].map(|id| rights(&all.find(id, "").unwrap())), ["---------", "++++++-+-"]);
        assert!(all.find("SESSION", &token("app", "APP", "")).is_err());
    }
    let all = directory(|all| all[1].document = KEEP.replace("Resource", "Later"));
    assert_eq!(rights(&all.find("CAREFUL", "").unwrap()), "---------");
}

#[test]
fn a_session_ends_with_its_role_its_issuer_and_its_membership() {
    let is_refused =
        |all: Directory, token: &str| all.find("SESSION", token).is_err_and(|it| it.is(&S3ErrorCode::InvalidToken));
    for (path, key_id) in [("role/app", ""), ("issuer/sso", ""), ("role/app", "APP"), ("key/app", "APP")] {
        assert!(is_refused(directory(|all| all.retain(|it| it.path != path)), &token("app", key_id, "")), "{path}");
    }
    for index in [5, 6] {
        assert!(is_refused(directory(|all| all[index].secret = "created again".into()), &token("app", "", "")));
    }
    let mut again = directory(|_| ());
    again.keys.values_mut().for_each(|key| Arc::make_mut(key).created_s += 1);
    assert!(is_refused(again, &token("", "APP", "")));
    let valid = token("app", "", READ);
    for at in 0..valid.len() {
        let other = if &valid[at..=at] == "A" { "Q" } else { "A" };
        assert!(is_refused(directory(|_| ()), &format!("{}{other}{}", &valid[..at], &valid[at + 1..])), "{at}");
    }
    assert!(directory(|_| ()).find("OWNER", &valid).is_err());
}

#[test]
fn a_session_is_cut_short_by_a_lower_limit_or_a_claim_that_it_lacks() {
    let validity = |all: Directory| all.find("SESSION", &token("app", "", "")).unwrap().validity_s.clone();
    assert_eq!(validity(directory(|_| ())), Some(1000..1100));
    assert_eq!(validity(directory(|all| all[0].document = HOME.replace("email", "tenant"))), Some(1000..1000));
}
