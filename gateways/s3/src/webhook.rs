//! Posts events to an HTTP endpoint that the operator has defined. Redirects are not followed.

use std::str::FromStr;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, UNIX_EPOCH};

use holdfast_proto::meta::Event;
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use s3s::StdError;
use serde_json::json;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::either::Either;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Trusts the system's CAs.
static TLS: LazyLock<TlsConnector> = LazyLock::new(|| {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let builder = rustls::ClientConfig::builder();
    Arc::new(builder.with_root_certificates(roots).with_no_client_auth()).into()
});

/// The URL of a webhook. It may contain a token, so it is never shown.
#[derive(Clone)]
pub struct Webhook(Uri);

impl FromStr for Webhook {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_valid = |uri: &Uri| {
            matches!(uri.scheme_str(), Some("http" | "https"))
                && uri.authority().is_some_and(|it| !it.as_str().contains('@'))
        };
        text.parse().ok().filter(is_valid).map(Self).ok_or("expected an http or https URL without a user name")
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
        let (authority, has_tls) = (self.0.authority().expect("it was checked"), self.0.scheme_str() == Some("https"));
        let host = authority.host().trim_matches(['[', ']']);
        let socket = TcpStream::connect((host, authority.port_u16().unwrap_or(if has_tls { 443 } else { 80 }))).await?;
        let stream = if has_tls {
            Either::Left(TLS.connect(host.to_owned().try_into()?, socket).await?)
        } else {
            Either::Right(socket)
        };
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let _connection = tokio::task::JoinSet::from_iter([connection]);
        let target = self.0.path_and_query().map_or("/".to_owned(), ToString::to_string);
        let request = Request::post(target)
            .header("host", authority.as_str())
            .header("content-type", "application/json")
            .body(body)?;
        let status = sender.send_request(request).await?.status();
        if status.is_success() { Ok(()) } else { Err(format!("it answered {status}").into()) }
    }
}
