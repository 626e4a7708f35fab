//! Translates the policies that MinIO exports. Pure.

use serde_json::{Error, Value};

use super::{NamedPolicy, invalid, object, one_or_more};

/// A name, with a valid document or the reason why there is none.
type Translated = (String, Result<String, Error>);

/// The policies in `iam-assets/policies.json` of `mc admin cluster iam export`. `served` has the actions of the supported operations.
///
/// # Errors
/// The text is no such file.
pub fn policies_of_minio(text: &str, served: &[&str]) -> Result<Vec<Translated>, Error> {
    let all: Value = serde_json::from_str(text.trim_start_matches('\u{feff}'))?;
    if all.get("Statement").is_some() {
        return Err(invalid("this is a single policy, and not a list by name"));
    }
    Ok(object(&all, &[])?.iter().map(|(name, policy)| (name.clone(), translate(policy, served))).collect())
}

fn translate(policy: &Value, served: &[&str]) -> Result<String, Error> {
    let mut policy = object(policy, &[])?.clone();
    policy.remove("ID");
    policy.retain(|_, value| value != "");
    let is_foreign =
        |action: &Value| action.as_str().is_some_and(|it| it.starts_with("admin:") || it.starts_with("kms:"));
    let statements = one_or_more(policy.get("Statement").unwrap_or(&Value::Null)).iter();
    // No policy here grants administration, so its denial holds already.
    let needed = statements.filter(|it| it["Effect"] != "Deny" || !one_or_more(&it["Action"]).iter().all(is_foreign));
    policy.insert("Statement".into(), needed.map(with_buckets).collect());
    let text = format!("{:#}", Value::from(policy));
    NamedPolicy::validate(&text, served).map(|_| text)
}

/// In MinIO, `BUCKET/*` also matches the bucket itself.
fn with_buckets(statement: &Value) -> Value {
    let mut statement = statement.clone();
    for field in ["Resource", "NotResource"] {
        let Some(list) = statement.get_mut(field) else { continue };
        let mut all = one_or_more(list).to_vec();
        let buckets = one_or_more(list).iter().filter_map(|it| it.as_str()?.strip_suffix("/*"));
        for bucket in buckets.filter(|it| !it.contains('/')).map(Value::from) {
            all.extend((!all.contains(&bucket)).then_some(bucket));
        }
        *list = all.into();
    }
    statement
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_actions_keep_their_reach_and_grants_of_administration_are_refused() {
        let export = r#"{
            "admin": {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": ["admin:*"]}]},
            "reader": {"Version": "2012-10-17", "Statement": [
                {"Effect": "Allow", "Action": ["s3:ListBucket"], "Resource": ["arn:aws:s3:::b/*"]},
                {"Effect": "Deny", "Action": ["admin:CreateUser"]}]}}"#;
        let [(_, admin), (_, reader)] = &policies_of_minio(export, &["ListBucket"]).unwrap()[..] else {
            panic!("two policies")
        };
        assert!(admin.as_ref().unwrap_err().to_string().contains("admin:*"));
        let reader: NamedPolicy = reader.as_ref().unwrap().parse().unwrap();
        assert_eq!(reader.sample.decide("a", "ListBucket", "b", &[].into()), Some(true));
    }
}
