//! The messages that webhooks get.

use std::net::IpAddr;
use std::time::{Duration, UNIX_EPOCH};

use holdfast_proto::meta::{Event, ObjectEvent};
use serde_json::json;

/// Parsers require an address also of events that no request has caused.
const NO_ADDRESS: &str = "0.0.0.0";

/// The sender's address and the ID of a request.
#[derive(Clone, Copy)]
pub(crate) struct Origin {
    pub(crate) address: IpAddr,
    pub(crate) id: u64,
}

/// The value of `x-amz-request-id`.
pub(crate) fn request_id(id: u64) -> String {
    format!("{id:016X}")
}

/// In the form of S3's event messages.
pub(crate) fn message(bucket: &str, rule: &str, event: &Event, object: &ObjectEvent) -> String {
    let time = UNIX_EPOCH + Duration::from_nanos(event.time_ns.max(0).unsigned_abs());
    let mut described = json!({
        "key": form_urlencoded::byte_serialize(object.key.as_bytes()).collect::<String>().replace("%2F", "/"),
        "size": object.size_bytes,
        "eTag": object.etag,
        "sequencer": format!("{:016X}", event.sequence),
    });
    if !object.version.is_empty() {
        described["versionId"] = object.version.clone().into();
    }
    let address = if object.source_address.is_empty() { NO_ADDRESS } else { object.source_address.as_str() };
    let id = request_id(object.request_id.unwrap_or(event.sequence));
    let bucket = json!({ "name": bucket, "arn": format!("arn:aws:s3:::{bucket}"), "ownerIdentity": { "principalId": "holdfast" } });
    let record = json!({
        "eventVersion": "2.1",
        "eventSource": "holdfast:s3",
        "eventTime": humantime::format_rfc3339_millis(time).to_string(),
        "eventName": object.name,
        "awsRegion": "us-east-1",
        "requestParameters": { "sourceIPAddress": address },
        "responseElements": { "x-amz-request-id": id, "x-amz-id-2": "holdfast" },
        "userIdentity": { "principalId": object.principal },
        "s3": { "s3SchemaVersion": "1.0", "configurationId": rule, "bucket": bucket, "object": described },
    });
    json!({ "Records": [record] }).to_string()
}
