//! CORS for the console's object browser, whatever the rules of a bucket. Pure.
//!
//! The grant covers only presigned URLs that carry the console's mark. The signature includes the mark, so a page cannot add it to
//! a shared link, nor use it to read what a policy allows to anonymous callers.

use std::net::IpAddr;

use hyper::header::HeaderValue;
use hyper::{HeaderMap, Uri};
use wildmatch::WildMatch;

use crate::guard::{header, headers_of, parameter};

const HEADERS: [(&str, &str); 4] = [
    ("access-control-allow-methods", "GET, HEAD, PUT, POST, DELETE"),
    ("access-control-allow-headers", "content-type"),
    (
        "access-control-expose-headers",
        "etag, x-amz-version-id, x-amz-object-lock-mode, x-amz-object-lock-retain-until-date, x-amz-object-lock-legal-hold",
    ),
    ("vary", "Origin"),
];

/// For pages from the gateway's own host, from the browser's machine, and from the gateway's `origins`.
pub(crate) fn grant(origins: &[String], uri: &Uri, headers: &HeaderMap) -> Option<HeaderMap> {
    let origin = header(headers, "origin")?;
    if parameter(uri, "x-id")? != "console" || parameter(uri, "X-Amz-Signature").is_none() {
        return None;
    }
    let (page, own) = (origin.parse::<Uri>().ok()?, header(headers, "host")?.parse::<Uri>().ok()?);
    let host = page.host()?;
    let is_allowed = [own.host()?, "localhost"].contains(&host)
        || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
        || origins.iter().any(|it| WildMatch::new_case_insensitive(it).matches(origin));
    let mut granted = headers_of(HEADERS.map(|(name, value)| (name, Some(value.into()))));
    granted.insert("access-control-allow-origin", HeaderValue::from_str(origin).ok()?);
    is_allowed.then_some(granted)
}
