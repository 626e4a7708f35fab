//! Posts events to an HTTP endpoint that the operator has defined. Redirects are not followed.

use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use holdfast_outbound::{Connection, authority, parse_url};
use holdfast_proto::meta::Event;
use hyper::{Request, Uri};
use s3s::StdError;
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The URL of a webhook. It may contain a token, so it is never shown.
#[derive(Clone)]
pub struct Webhook(Uri);

impl FromStr for Webhook {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse_url(text).map(Self)
    }
}

/// In the form of S3's event messages.
fn message(bucket: &str, rule: &str, event: &Event) -> String {
    let (object, time) = (
        event.object.clone().unwrap_or_default(),
        UNIX_EPOCH + Duration::from_nanos(event.time_ns.max(0).unsigned_abs()),
    );
    let described = json!({
        "key": form_urlencoded::byte_serialize(object.key.as_bytes()).collect::<String>().replace("%2F", "/"),
        "size": object.size_bytes,
        "eTag": object.etag,
        "versionId": Some(object.version).filter(|id| !id.is_empty()),
        "sequencer": format!("{:016X}", event.sequence),
    });
    let bucket = json!({ "name": bucket, "arn": format!("arn:aws:s3:::{bucket}") });
    let record = json!({
        "eventVersion": "2.1",
        "eventSource": "holdfast:s3",
        "eventTime": humantime::format_rfc3339_millis(time).to_string(),
        "eventName": object.name,
        "userIdentity": { "principalId": object.principal },
        "s3": { "s3SchemaVersion": "1.0", "configurationId": rule, "bucket": bucket, "object": described },
    });
    json!({ "Records": [record] }).to_string()
}

impl Webhook {
    pub(crate) async fn deliver(&self, bucket: &str, rule: &str, event: &Event) -> Result<(), StdError> {
        tokio::time::timeout(TIMEOUT, Box::pin(self.post(message(bucket, rule, event)))).await?
    }

    async fn post(&self, body: String) -> Result<(), StdError> {
        let mut connection = Box::pin(Connection::open(&self.0)).await?;
        if connection.is_tls_1_2 {
            return Err("it does not support TLS 1.3".into());
        }
        let target = self.0.path_and_query().map_or("/".to_owned(), ToString::to_string);
        let request = Request::post(target)
            .header("host", authority(&self.0))
            .header("content-type", "application/json")
            .body(body)?;
        let status = connection.sender.send_request(request).await?.status();
        if status.is_success() { Ok(()) } else { Err(format!("it answered {status}").into()) }
    }
}
