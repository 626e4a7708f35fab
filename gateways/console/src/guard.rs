//! Refuses requests that another site makes a browser send. Pure.

use std::net::IpAddr;

use hyper::HeaderMap;
use hyper::header::{HOST, ORIGIN};
use hyper::http::uri::Authority;

use crate::error::{Error, Result};

/// An unknown host name may be another site's, pointed at this address (DNS rebinding). An IP address cannot be.
/// Returns the host that the request names.
pub(crate) fn check(headers: &HeaderMap, domains: &[String], has_tls: bool) -> Result<Authority> {
    let authority = headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let authority = authority.filter(|it| is_own(it.host(), domains)).ok_or(Error::ForeignHost)?;
    // Without TLS of its own, the console may be behind a proxy that has it.
    let is_same = headers.get_all(ORIGIN).iter().all(|origin| {
        *origin == format!("https://{authority}") || (!has_tls && *origin == format!("http://{authority}"))
    });
    // A GET of an image or a script has no Origin. Links from other sites are allowed.
    let is_embedded = headers.get("sec-fetch-site").is_some_and(|site| site != "same-origin" && site != "none")
        && headers.get("sec-fetch-dest").is_none_or(|destination| destination != "document");
    if is_same && !is_embedded { Ok(authority) } else { Err(Error::ForeignOrigin) }
}

fn is_own(host: &str, domains: &[String]) -> bool {
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || domains.iter().map(String::as_str).chain(["localhost"]).any(|domain| domain.eq_ignore_ascii_case(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admits(headers: &[(&str, &str)]) -> bool {
        let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
        check(&headers, &["Console.example".to_owned()], true).is_ok()
    }

    #[test]
    fn only_addresses_and_configured_names_are_answered() {
        for host in ["127.0.0.1:7480", "[::1]:7480", "localhost:80", "console.example"] {
            assert!(admits(&[("host", host), ("origin", &format!("https://{host}"))]), "{host}");
        }
        for host in ["", "other.example", "127.0.0.1.example", "bucket.localhost", "localhost@other.example"] {
            assert!(!admits(&[("host", host)]), "{host}");
        }
        assert!(!admits(&[]));
    }

    #[test]
    fn another_port_or_scheme_is_another_origin() {
        let host = ("host", "localhost:7480");
        for origin in ["null", "https://localhost:9000", "http://localhost:7480", "https://localhost:7480.example"] {
            assert!(!admits(&[host, ("origin", origin)]), "{origin}");
        }
        let loads = |kind| admits(&[host, ("sec-fetch-site", "same-site"), ("sec-fetch-dest", kind)]);
        assert_eq!(["document", "iframe", "script"].map(loads), [true, false, false]);
    }
}
