//! S3 access keys as text and as JSON.

use holdfast_proto::security::AccessKey;
use serde_json::{Value, json};

use super::output::shell_quoted;

/// The variables that S3 clients read.
pub(crate) fn environment_of(key: &AccessKey) -> String {
    format!("AWS_ACCESS_KEY_ID={} AWS_SECRET_ACCESS_KEY={}", key.id, shell_quoted(&key.secret))
}

pub(crate) fn json_of(key: &AccessKey) -> Value {
    json!({
        "name": key.name,
        "access_key_id": key.id,
        "buckets": key.buckets,
        "read_only": key.read_only,
        "bypass_governance": key.bypasses_governance,
    })
}

pub(crate) fn json_with_secret(key: &AccessKey) -> Value {
    let mut value = json_of(key);
    value["secret_access_key"] = key.secret.clone().into();
    value
}
