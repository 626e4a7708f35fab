//! The rules of MinIO, one by one. An end-to-end test compares generated policies with a real MinIO.

use serde_json::json;

use super::*;
use crate::api::ACTIONS;
use crate::settings::policy::Policy;
use crate::settings::policy::named::Variables;

/// A statement is `EFFECT ACTION,... RESOURCE`, and optionally `OPERATOR KEY VALUE`.
fn imported(statements: &str) -> Result<String, Error> {
    let statement = |text: &str| {
        let words = Vec::from_iter(text.split_whitespace());
        let actions = Vec::from_iter(words[1].split(',').map(|it| format!("s3:{it}")));
        let mut it = json!({"Effect": words[0], "Action": actions, "Resource": [format!("arn:aws:s3:::{}", words[2])]});
        if let [operator, key, value] = words[3..] {
            it["Condition"][operator][key] = json!([value]);
        }
        it
    };
    translate(&json!({"Statement": Vec::from_iter(statements.split(';').map(statement))}), ACTIONS)
}

/// A request is `OPERATION ACTION RESOURCE`, from the key `ann` in the group `staff`.
fn decide(statements: &str, request: &str) -> Option<bool> {
    let variables =
        Variables { user_name: Some("ann"), user_id: "ann", groups: &["staff".to_owned()], ..Variables::default() };
    let bind = imported(statements).unwrap().parse::<NamedPolicy>().unwrap().bind(variables);
    let (policies, words) = ([(String::new(), bind.unwrap())], Vec::from_iter(request.split(' ')));
    let request = Request { operation: words[0].into(), ..Request::default() };
    request.decide(&policies, words[1], words[2]).map(|it| it.0)
}

#[test]
fn a_bucket_is_matched_with_a_slash_and_a_question_mark_is_one_byte() {
    for pattern in ["b", "b/", "b/*", "b/**", "b?", "*/*", "b*"] {
        let policy = format!("Allow * *; Deny * {pattern}");
        assert_eq!(decide(&policy, "ListObjects ListBucket b"), Some(false), "{pattern}");
    }
    assert_eq!(decide("Allow * *s", "ListObjects ListBucket books"), None);
    assert_eq!(decide("Allow * b/a", "PutObject PutObject b/a/"), Some(true));
    assert_eq!(decide("Allow * b", " GetObject b/"), None);
    assert_eq!(["b/?", "b/??"].map(|it| decide(&format!("Allow * {it}"), " GetObject b/é")), [None, Some(true)]);
}

#[test]
fn a_request_needs_the_actions_that_minio_asks_for() {
    for (policy, request, expected) in [
        ("Allow GetObject b/*", "GetObject GetObjectVersion b/a", Some(true)),
        ("Allow * *; Deny GetObjectVersion b/*", "GetObject GetObject b/a", Some(false)),
        ("Allow GetObject b/*", "GetObjectAttributes GetObject b/a", None),
        ("Allow GetObject,GetObjectAttributes b/*", "GetObjectAttributes GetObject b/a", Some(true)),
        ("Allow PutObject b/*", "PutObject PutObjectTagging b/a", Some(true)),
        ("Allow PutObject b/*", "PutObject PutObjectLegalHold b/a", Some(true)),
        ("Allow PutObject b/*", "PutObjectTagging PutObjectTagging b/a", None),
        ("Allow DeleteObjectVersion b/*", "DeleteObject DeleteObjectVersion b/a", None),
        ("Allow DeleteObject b/*", "DeleteObject DeleteObjectVersion b/a", Some(true)),
        ("Allow * *; Deny DeleteObjectVersion b/*", "DeleteObjects DeleteObjectVersion b/a", Some(false)),
        ("Allow ListBucket b", "ListObjectVersions ListBucketVersions b", Some(true)),
        ("Allow * *; Deny GetBucketPolicy b", "GetObjectAcl GetObjectAcl b/a", Some(false)),
        ("Allow * *; Deny DeleteBucketCors b", "DeleteBucketCors PutBucketCORS b", Some(false)),
        ("Allow * *; Deny * b Null aws:Referer false", "ListObjects ListBucket b", Some(false)),
        ("Allow * *; Deny * b StringEquals jwt:groups staff", "ListObjects ListBucket b", Some(false)),
        ("Allow * *; Deny * b/${jwt:email}*", "GetObject GetObject b/a", Some(true)),
        ("Allow * *; Deny * b/${aws:username}*", "GetObject GetObject b/ann", Some(false)),
    ] {
        assert_eq!(decide(policy, request), expected, "{policy}: {request}");
    }
}

#[test]
fn conditions_and_variables_that_minio_reads_otherwise_are_refused() {
    for rest in [
        "b/* StringEquals s3:ExistingObjectTag/a b",
        "b/* StringEquals s3:RequestObjectTag/a b",
        "b/* StringLike s3:x-amz-copy-source b/*",
        "b/* ForAllValues:StringNotEquals s3:prefix a",
        "b/* Bool aws:SecureTransport False",
        "b/* NumericNotEquals s3:max-keys 1",
        "b/* DateLessThan aws:EpochTime 2030-01-01T00:00:00Z",
        "b/${aws:UserName}",
        "b/${jwt:tenant}",
        "b/${*}",
    ] {
        let error = imported(&format!("Deny * {rest}")).unwrap_err().to_string();
        assert!(error.contains("MinIO evaluates differently"), "{rest}: {error}");
    }
}

#[test]
fn grants_of_administration_are_refused_and_the_order_of_lists_does_not_count() {
    let export = r#"{
        "admin": {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": ["admin:*"]}]},
        "reader": {"Version": "2012-10-17", "Statement": [
            {"Effect": "Allow", "Action": ["s3:ListBucket"], "Resource": ["arn:aws:s3:::b/*"]},
            {"Effect": "Deny", "Action": ["admin:CreateUser"]}]}}"#;
    let [(_, admin), (_, reader)] = &policies_of_minio(export, ACTIONS).unwrap()[..] else { panic!("two policies") };
    assert!(admin.as_ref().unwrap_err().to_string().contains("admin:*"));
    let for_bucket = reader.as_ref().unwrap().replace(r#""Effect""#, r#""Principal": "*", "Effect""#);
    assert!(for_bucket.parse::<Policy>().unwrap_err().to_string().contains("Dialect"));
    assert_eq!(imported("Allow Get*,Put* *").unwrap(), imported("Allow Put*,Get* *").unwrap());
}
