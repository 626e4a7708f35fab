//! Cross-origin resource sharing.

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use s3s::dto::{CORSConfiguration, CORSRule};
use wildmatch::WildMatch;

use crate::error::{Result, require};
use crate::guard::{header, headers_of};

pub(crate) fn check(cors: &CORSConfiguration) -> Result<()> {
    require!((1..=100).contains(&cors.cors_rules.len()), MalformedXML, "A CORS configuration has 1 to 100 rules.");
    let mut methods = cors.cors_rules.iter().flat_map(|rule| &rule.allowed_methods);
    require!(
        methods.all(|it| matches!(&it[..], "GET" | "HEAD" | "PUT" | "POST" | "DELETE")),
        InvalidRequest,
        "A CORS rule has an unsupported method."
    );
    cors.cors_rules.iter().try_for_each(check_rule)
}

/// Whether the text can match the origin of a web page.
#[must_use]
pub fn is_origin(text: &str) -> bool {
    !text.is_empty() && text.replacen("://", "", 1).bytes().all(|it| it.is_ascii_graphic() && !b"/?#,".contains(&it))
}

/// Allows these origins every method and header.
pub(crate) fn allowing(origins: &[String]) -> CORSConfiguration {
    let list = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let rule = CORSRule {
        allowed_origins: origins.to_vec(),
        allowed_methods: list("GET HEAD PUT POST DELETE"),
        allowed_headers: Some(list("*")),
        // The wildcard does not apply to requests with cookies.
        expose_headers: Some(list(
            "Accept-Ranges Content-Disposition Content-Range ETag Location x-amz-request-id x-amz-version-id *",
        )),
        id: None,
        max_age_seconds: Some(600),
    };
    CORSConfiguration { cors_rules: vec![rule] }
}

fn check_rule(rule: &CORSRule) -> Result<()> {
    require!(
        rule.allowed_origins.iter().all(|it| is_origin(it)),
        InvalidRequest,
        "An origin has the form SCHEME://HOST[:PORT], without a path or a final slash."
    );
    let has_names = rule.allowed_headers.iter().flatten().all(|it| it.is_empty() || HeaderName::try_from(it).is_ok())
        && rule.expose_headers.iter().flatten().all(|it| HeaderValue::try_from(it).is_ok());
    require!(has_names, InvalidRequest, "A CORS rule has an invalid header name.");
    require!(rule.max_age_seconds.is_none_or(|age| age >= 0), InvalidRequest, "MaxAgeSeconds must not be negative.");
    Ok(())
}

/// The response headers of the first rule that allows the request.
pub(crate) fn grant(cors: &CORSConfiguration, method: &str, request: &HeaderMap) -> Option<HeaderMap> {
    let (origin, method) =
        (header(request, "origin")?, header(request, "access-control-request-method").unwrap_or(method));
    let wanted = header(request, "access-control-request-headers");
    let any_matches =
        |patterns: &[String], text| patterns.iter().any(|it| WildMatch::new_case_insensitive(it).matches(text));
    let allows = |rule: &&CORSRule| {
        let mut names = wanted.iter().flat_map(|list| list.split_terminator(','));
        any_matches(&rule.allowed_origins, origin)
            && rule.allowed_methods.iter().any(|it| it == method)
            && names.all(|name| any_matches(rule.allowed_headers.as_deref().unwrap_or_default(), name.trim()))
    };
    let rule = cors.cors_rules.iter().find(allows)?;
    let is_public = rule.allowed_origins.iter().any(|it| it == "*");
    Some(headers_of([
        ("access-control-allow-origin", Some(if is_public { "*" } else { origin }.to_owned())),
        ("access-control-allow-credentials", (!is_public).then(|| "true".to_owned())),
        ("access-control-allow-methods", Some(rule.allowed_methods.join(", "))),
        ("access-control-allow-headers", wanted.map(str::to_owned)),
        ("access-control-expose-headers", rule.expose_headers.as_ref().map(|names| names.join(", "))),
        ("access-control-max-age", rule.max_age_seconds.map(|it| it.to_string())),
        ("vary", Some("Origin, Access-Control-Request-Headers, Access-Control-Request-Method".to_owned())),
    ]))
}
