//! Turns an HTTP request into an asset or a call of the API, and the result into a response with the security headers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Method, Request, Response, StatusCode};
use serde_json::json;

use crate::api::{self, Call};
use crate::console::Console;
use crate::endpoint::Endpoint;
use crate::error::{Error, Result};
use crate::{assets, guard};

/// Holds a prefix and a marker of 1,024 bytes each, even if JSON escapes every byte.
const BODY_BYTES_MAX: usize = 16 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
const JSON: &str = "application/json";

/// With Trusted Types and no policy, a browser refuses to parse any string as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";
const HEADERS: [(&str, &str); 4] = [
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(crate) async fn respond(
    console: &Arc<Console>,
    request: Request<Incoming>,
    peer: SocketAddr,
) -> Response<Full<Bytes>> {
    let host = guard::check(request.headers(), &console.config.domains, console.config.tls.is_some());
    let s3 = host.as_ref().ok().and_then(|host| console.config.s3.as_ref()?.seen_from(host));
    let outcome = match host {
        Ok(_) => content(console, request, peer, s3.as_ref()).await,
        Err(error) => Err(error),
    };
    let (status, (kind, body)) = match outcome {
        Ok(content) => (StatusCode::OK, content),
        Err(error) => (error.status(), (JSON, json!({ "error": error.to_string() }).to_string().into())),
    };
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    let policy = format!("{POLICY}; connect-src 'self' {}", s3.as_ref().map(Endpoint::source).unwrap_or_default());
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::try_from(policy).expect("a host name is printable"));
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    if status == StatusCode::UNAUTHORIZED {
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

async fn content(
    console: &Arc<Console>,
    request: Request<Incoming>,
    peer: SocketAddr,
    s3: Option<&Endpoint>,
) -> Result<(&'static str, Bytes)> {
    let (head, body) = request.into_parts();
    let session = head.headers.get(AUTHORIZATION).and_then(|it| it.to_str().ok()?.strip_prefix("Bearer "));
    let call =
        head.uri.path().strip_prefix("/api/").map(|name| Call { name, session: session.unwrap_or_default(), peer, s3 });
    let value = match (head.method, call) {
        (Method::GET | Method::HEAD, None) => {
            return assets::find(head.uri.path()).map(|(kind, text)| (kind, text.into())).ok_or(Error::NotFound);
        }
        (Method::GET, Some(call)) => api::get(console, call, head.uri.query().unwrap_or_default()).await?,
        (Method::POST, Some(call)) => api::post(console, call, &read(body).await?).await?,
        _ => return Err(Error::NotFound),
    };
    Ok((JSON, value.to_string().into()))
}

async fn read(body: Incoming) -> Result<Bytes> {
    let read = tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, BODY_BYTES_MAX).collect()).await;
    Ok(read.map_err(Error::invalid)?.map_err(Error::invalid)?.to_bytes())
}
