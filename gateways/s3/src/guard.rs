//! Refuses, before s3s sees a request, what s3s 0.14 would accept unsafely, and what the gateway would otherwise ignore. Pure.

use hyper::header::{HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, Uri};
use s3s::{S3Result, s3_error};

use crate::checksum;
use crate::error::{Result, require};

/// Headers other than `x-amz-*` on which access decisions and conditions rest.
const DECISIVE: [&str; 7] =
    ["authorization", "host", "content-type", "referer", "user-agent", "if-match", "if-none-match"];
/// Beginnings of header names, after `x-amz-`.
const UNSUPPORTED: &[&str] = &["write-offset-", "mfa", "rename-source", "if-match-initiated-time"];

pub(crate) fn parameter(uri: &Uri, name: &str) -> Option<String> {
    form_urlencoded::parse(uri.query()?.as_bytes()).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

/// Response headers, without those whose value is absent or invalid.
pub(crate) fn headers_of(pairs: impl IntoIterator<Item = (&'static str, Option<String>)>) -> HeaderMap {
    let parsed = |(name, value): (_, Option<String>)| Some((HeaderName::from_static(name), value?.try_into().ok()?));
    pairs.into_iter().filter_map(parsed).collect()
}

fn is_supported(name: &str) -> bool {
    match name.strip_prefix("x-amz-") {
        None | Some("checksum-algorithm" | "checksum-type" | "checksum-mode") => true,
        Some("object-lock-mode" | "object-lock-retain-until-date" | "object-lock-legal-hold") => true,
        Some(rest) if rest.starts_with("object-lock-") => false,
        Some(rest) if rest.starts_with("checksum-") => checksum::HEADERS.iter().any(|(_, known)| *known == name),
        Some(rest) => !UNSUPPORTED.iter().any(|prefix| rest.starts_with(prefix)),
    }
}

/// For a header that comes as a parameter, a field or a trailer.
pub(crate) fn as_header(name: &str, value: &str) -> S3Result<(HeaderName, HeaderValue)> {
    let parsed = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value.trim_ascii()).ok());
    parsed.ok_or_else(|| s3_error!(InvalidArgument, "{} is not valid as a header.", name.escape_debug()))
}

pub(crate) fn check_unambiguous(headers: &HeaderMap) -> Result<()> {
    // s3s skips values that are not UTF-8, so it could read another one than this code does.
    for name in headers.keys().map(HeaderName::as_str) {
        let is_single = DECISIVE.contains(&name) || (name.starts_with("x-amz-") && name != "x-amz-object-attributes");
        let is_clear = header(headers, name).is_some() && headers.get_all(name).iter().count() == 1;
        require!(is_clear || !is_single, InvalidArgument, "The header {} must occur once, in UTF-8.", name);
    }
    Ok(())
}

pub(crate) fn is_form(method: &Method, headers: &HeaderMap) -> bool {
    method == Method::POST
        && header(headers, "content-type").is_some_and(|it| it.to_ascii_lowercase().contains("multipart/form-data"))
}

pub(crate) fn check(method: &Method, headers: &HeaderMap) -> Result<()> {
    // s3s buffers a form before it authorizes it.
    require!(!is_form(method, headers), InvalidRequest, "A form must state its type in a header.");
    for name in headers.keys() {
        require!(is_supported(name.as_str()), NotImplemented, "The header {} is not supported.", name);
    }
    Ok(())
}

/// s3s ignores unknown parameters, so it takes `DELETE /bucket?somethingNew` for `DeleteBucket`.
pub(crate) fn check_plain(operation: &str, uri: &Uri, headers: &HeaderMap) -> Result<()> {
    let deletes = operation == "DeleteObject";
    let is_ignored = headers.contains_key("if-unmodified-since") || (deletes && headers.contains_key("if-none-match"));
    require!(!is_ignored, NotImplemented, "{} does not support this condition.", operation);
    for (name, _) in form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()) {
        let is_known = name == "x-id" || (deletes && name == "versionId");
        require!(is_known, NotImplemented, "The parameter {} is not supported here.", name.escape_debug());
    }
    Ok(())
}
