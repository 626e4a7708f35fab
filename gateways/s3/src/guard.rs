//! Refuses, before s3s sees a request, what s3s 0.14 would accept unsafely, and what the gateway would otherwise ignore. Pure.

use hyper::{HeaderMap, Method, Uri};

use crate::checksum;
use crate::error::{Result, require};
use crate::settings::lock::{DATE_HEADER, HOLD_HEADER, MODE_HEADER};

const PRESIGNED_S_MAX: u64 = 7 * 24 * 3600;
/// Headers other than `x-amz-*` on which access decisions and conditions rest.
const DECISIVE: [&str; 7] =
    ["authorization", "host", "content-type", "referer", "user-agent", "if-match", "if-none-match"];
/// Beginnings of header names, after `x-amz-`.
const UNSUPPORTED: [&str; 11] = [
    "server-side-encryption",
    "copy-source-server-side-encryption",
    "grant-",
    "website-redirect-",
    "write-offset-",
    "mfa",
    "security-token",
    "expected-bucket-owner",
    "source-expected-bucket-owner",
    "rename-source",
    "if-match-initiated-time",
];

pub(crate) fn parameter(uri: &Uri, name: &str) -> Option<String> {
    form_urlencoded::parse(uri.query()?.as_bytes()).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

fn is_supported(name: &str, value: &str) -> bool {
    match name.strip_prefix("x-amz-") {
        None | Some("checksum-algorithm" | "checksum-type" | "checksum-mode") => true,
        Some("acl") => matches!(value, "private" | "bucket-owner-full-control" | ""),
        Some("object-ownership") => value == "BucketOwnerEnforced",
        Some(rest) if rest.starts_with("object-lock-") => [MODE_HEADER, DATE_HEADER, HOLD_HEADER].contains(&name),
        Some(rest) if rest.starts_with("checksum-") => checksum::HEADERS.iter().any(|(_, known)| *known == name),
        Some(rest) => !UNSUPPORTED.iter().any(|prefix| rest.starts_with(prefix)),
    }
}

/// The headers that the signature covers; `None` for an anonymous request.
fn signed_headers(uri: &Uri, headers: &HeaderMap) -> Result<Option<String>> {
    let authorization = header(headers, "authorization").filter(|text| !text.is_empty());
    // s3s does not compare version 2 signatures in constant time.
    let is_current =
        parameter(uri, "Signature").is_none() && authorization.is_none_or(|text| text.starts_with("AWS4-"));
    require!(
        is_current,
        InvalidRequest,
        "The authorization mechanism you have provided is not supported. Please use AWS4-HMAC-SHA256."
    );
    if parameter(uri, "X-Amz-Signature").is_some() {
        let expires_s = parameter(uri, "X-Amz-Expires").and_then(|text| text.parse().ok());
        require!(
            expires_s.is_some_and(|it| (1..=PRESIGNED_S_MAX).contains(&it)),
            AccessDenied,
            "X-Amz-Expires must be from 1 second to 7 days."
        );
        return Ok(Some(parameter(uri, "X-Amz-SignedHeaders").unwrap_or_default()));
    }
    let list = |text: &str| match text.split("SignedHeaders=").collect::<Vec<_>>()[..] {
        [_, rest] => rest.split(',').next().map(str::to_owned),
        _ => None,
    };
    Ok(authorization.map(|text| list(text).unwrap_or_default()))
}

pub(crate) fn check(method: &Method, uri: &Uri, headers: &HeaderMap) -> Result<()> {
    // s3s skips values that are not UTF-8, so it could read another one than this code does.
    for name in headers.keys().map(hyper::header::HeaderName::as_str) {
        let is_single = DECISIVE.contains(&name) || (name.starts_with("x-amz-") && name != "x-amz-object-attributes");
        let is_clear = header(headers, name).is_some() && headers.get_all(name).iter().count() == 1;
        require!(is_clear || !is_single, InvalidArgument, "The header {} must occur once, in UTF-8.", name);
    }
    // s3s buffers a form before it authorizes it.
    let is_form =
        header(headers, "content-type").is_some_and(|it| it.to_ascii_lowercase().contains("multipart/form-data"));
    require!(
        method != Method::POST || !is_form,
        NotImplemented,
        "Uploads from HTML forms are not supported; use a presigned PUT."
    );
    let signed = signed_headers(uri, headers)?;
    for (name, value) in headers.iter().filter(|(name, _)| name.as_str().starts_with("x-amz-") || *name == "host") {
        // Otherwise x-amz-copy-source would turn a presigned PUT into a copy.
        let is_covered =
            signed.as_ref().is_none_or(|list| list.split(';').any(|it| name == it)) || name == "x-amz-content-sha256";
        require!(is_covered, AccessDenied, "The header {} is not signed.", name);
        require!(
            is_supported(name.as_str(), value.to_str().unwrap_or("?")),
            NotImplemented,
            "The header {} is not supported with this value.",
            name
        );
    }
    Ok(())
}

/// s3s ignores unknown parameters, so it takes `DELETE /bucket?somethingNew` for `DeleteBucket`.
pub(crate) fn check_plain(operation: &str, uri: &Uri, headers: &HeaderMap) -> Result<()> {
    let deletes = operation == "DeleteObject";
    let is_ignored = headers.contains_key("if-unmodified-since") || (deletes && headers.contains_key("if-none-match"));
    require!(!is_ignored, NotImplemented, "{} does not support this condition.", operation);
    for (name, _) in form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()) {
        let is_known = name.starts_with("X-Amz-") || name == "x-id" || (deletes && name == "versionId");
        require!(is_known, NotImplemented, "The parameter {} is not supported here.", name.escape_debug());
    }
    Ok(())
}

pub(crate) fn check_version(id: Option<&str>) -> Result<()> {
    require!(id != Some(""), InvalidArgument, "A version ID cannot be empty.");
    Ok(())
}

pub(crate) fn is_chunked(headers: &HeaderMap) -> bool {
    header(headers, "x-amz-content-sha256").is_some_and(|it| it.starts_with("STREAMING-"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::HeaderValue;

    fn accepts_copy(authorizations: &[&[u8]]) -> bool {
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-copy-source", HeaderValue::from_static("b/k"));
        for value in authorizations {
            headers.append("authorization", HeaderValue::from_bytes(value).unwrap());
        }
        check(&Method::PUT, &Uri::default(), &headers).is_ok()
    }

    #[test]
    fn a_header_counts_as_signed_only_if_s3s_reads_it_so() {
        assert!(accepts_copy(&[b"AWS4-X SignedHeaders=host;x-amz-copy-source, S"]));
        assert!(!accepts_copy(&[b"AWS4-X SignedHeaders=host;x-amz-copy-source z, S"]));
        assert!(!accepts_copy(&[b"AWS4-X SignedHeaders=x-amz-copy-source, SignedHeaders=host, S"]));
        assert!(!accepts_copy(&[b"\xff", b"AWS4-X SignedHeaders=host, S"]));
    }
}
