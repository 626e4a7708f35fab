//! The messages that webhooks get.

use std::time::{Duration, UNIX_EPOCH};

use holdfast_proto::meta::{Event, ObjectEvent};
use serde_json::json;

/// In the form of S3's event messages.
pub(crate) fn message(bucket: &str, rule: &str, event: &Event, object: &ObjectEvent) -> String {
    let time = UNIX_EPOCH + Duration::from_nanos(event.time_ns.max(0).unsigned_abs());
    let described = json!({
        "key": form_urlencoded::byte_serialize(object.key.as_bytes()).collect::<String>().replace("%2F", "/"),
        "size": object.size_bytes,
        "eTag": object.etag,
        "versionId": Some(&object.version).filter(|id| !id.is_empty()),
        "sequencer": format!("{:016X}", event.sequence),
    });
    let bucket = json!({ "name": bucket, "arn": format!("arn:aws:s3:::{bucket}"), "ownerIdentity": { "principalId": "holdfast" } });
    let record = json!({
        "eventVersion": "2.1",
        "eventSource": "holdfast:s3",
        "eventTime": humantime::format_rfc3339_millis(time).to_string(),
        "eventName": object.name,
        "awsRegion": "",
        "requestParameters": { "sourceIPAddress": "" },
        "responseElements": {},
        "userIdentity": { "principalId": object.principal },
        "s3": { "s3SchemaVersion": "1.0", "configurationId": rule, "bucket": bucket, "object": described },
    });
    json!({ "Records": [record] }).to_string()
}
