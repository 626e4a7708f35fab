//! The URL at which browsers reach the S3 gateway. Pure.

use std::fmt;
use std::str::FromStr;

use hyper::Uri;
use hyper::http::uri::Authority;

use crate::error::{Error, Result};

/// The origin of an S3 gateway. A wildcard address stands for the host at which a browser has reached the console.
#[derive(Clone, Debug)]
pub struct Endpoint {
    scheme: &'static str,
    host: String,
    /// With its colon. Empty for the default port, which browsers omit from the signed `Host` header.
    port: String,
}

impl FromStr for Endpoint {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Self::parse(text)
            .ok_or_else(|| Error::invalid("invalid S3 endpoint: expected http[s]://HOST[:PORT], without a path"))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{}://{}", self.scheme, self.authority())
    }
}

impl Endpoint {
    fn parse(text: &str) -> Option<Self> {
        let uri = text.parse::<Uri>().ok().filter(|uri| uri.path() == "/" && uri.query().is_none())?;
        let (scheme, default) = [("http", 80), ("https", 443)].into_iter().find(|it| Some(it.0) == uri.scheme_str())?;
        let (authority, host) = (uri.authority()?.as_str(), uri.host()?);
        let port = if authority == host { default } else { uri.port_u16()? };
        let port = if port == default { String::new() } else { format!(":{port}") };
        let is_plain =
            !host.is_empty() && authority.chars().all(|it| it.is_ascii_alphanumeric() || ".-_:[]".contains(it));
        is_plain.then(|| Self { scheme, host: host.to_ascii_lowercase(), port })
    }

    /// Whether it is an HTTPS URL.
    #[must_use]
    pub fn has_tls(&self) -> bool {
        self.scheme == "https"
    }

    pub(crate) fn authority(&self) -> String {
        format!("{}{}", self.host, self.port)
    }

    /// `None` if a proxy serves both under one origin, where an object could read the console's sessions.
    pub(crate) fn seen_from(&self, console: &Authority) -> Option<Self> {
        let host = if ["0.0.0.0", "[::]"].contains(&self.host.as_str()) { console.host() } else { self.host.as_str() };
        let seen = Self { scheme: self.scheme, host: host.to_ascii_lowercase(), port: self.port.clone() };
        (!seen.authority().eq_ignore_ascii_case(console.as_str())).then_some(seen)
    }

    /// As a source of a content security policy, which cannot name an IPv6 address or a host with an underscore.
    pub(crate) fn source(&self) -> String {
        if self.host.contains(['[', '_']) { format!("{}://*{}", self.scheme, self.port) } else { self.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(text: &str) -> Option<String> {
        Some(Endpoint::parse(text)?.seen_from(&Authority::from_static("box:7480"))?.to_string())
    }

    #[test]
    fn an_endpoint_is_a_normalized_origin_other_than_the_consoles() {
        assert_eq!(seen("https://S3.example:443/").unwrap(), "https://s3.example");
        assert_eq!(seen("http://0.0.0.0:9000").unwrap(), "http://box:9000");
        assert_eq!(seen("http://[::1]:443").unwrap(), "http://[::1]:443");
        for text in
            ["a:9000", "ftp://a", "http://a/b", "http://u@a:1", "http://a;b", "http://a:99999", "http://BOX:7480"]
        {
            assert_eq!(seen(text), None, "{text}");
        }
    }
}
