//! An address to listen on, as people write it: an IP address or a host name, and a port.

use holdfast_common::name_service::lookup_host;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};

use anyhow::{Context as _, Result};
use serde::Deserialize;

/// Checked for syntax only: every command reads the configuration, and only those that serve may depend on a name server.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct Listen(String);

impl TryFrom<String> for Listen {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let text = text.trim();
        let is_name = |host: &str| {
            host.contains(|c: char| c.is_ascii_alphabetic())
                && host.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'))
        };
        let has_name = text.rsplit_once(':').is_some_and(|(host, port)| is_name(host) && port.parse::<u16>().is_ok());
        if has_name || text.parse::<SocketAddr>().is_ok() {
            return Ok(Self(text.to_owned()));
        }
        let reason = match text.parse::<Ipv6Addr>() {
            Ok(_) => "an IPv6 address needs brackets and a port",
            Err(_) if !text.contains(':') => "a host and a port are needed",
            Err(_) => "expected HOST:PORT",
        };
        Err(format!("invalid address '{text}': {reason} (examples: 10.0.0.1:7400, node1:7400, [fd00::1]:7400)"))
    }
}

impl Listen {
    /// The address as it was written.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The address to bind. Blocks while a name is looked up.
    pub fn resolve(&self) -> Result<SocketAddr> {
        if let Ok(literal) = self.0.parse() {
            return Ok(literal);
        }
        let failed = || format!("cannot resolve {}", self.0);
        let address = choose(lookup_host(&self.0).with_context(failed)?.into_iter(), is_local).with_context(failed)?;
        // Debian maps a host's own name to 127.0.1.1.
        if address.ip().is_loopback() && !self.0.contains("localhost") {
            eprintln!(
                "holdfast: warning: {} resolves to {address}, which other hosts cannot reach; see /etc/hosts",
                self.0
            );
        }
        Ok(address)
    }
}

/// Prefers an address of this host, then one that others can reach, then IPv4. The order of the name server's answer must not matter: a
/// node's address decides which host it belongs to.
fn choose(found: impl Iterator<Item = SocketAddr>, is_local: impl Fn(IpAddr) -> bool) -> Option<SocketAddr> {
    found.min_by_key(|address| (!is_local(address.ip()), address.ip().is_loopback(), *address))
}

/// Whether a socket can be bound to the address.
pub fn is_local(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

/// Reads the value of `--listen`.
pub fn parse_listen(text: &str) -> Result<SocketAddr, String> {
    Listen::try_from(text.to_owned())?.resolve().map_err(|error| format!("{error:#}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_an_ip_address_or_a_name_with_a_port() {
        assert_eq!(parse_listen(" [fd00::1]:7400 ").unwrap().to_string(), "[fd00::1]:7400");
        assert_eq!(parse_listen("localhost:7400").unwrap().to_string(), "127.0.0.1:7400");
        let cases = [
            ("10.0.0.1", "a host and a port"),
            ("fd00::1", "needs brackets"),
            (":7400", "expected HOST:PORT"),
            ("10.0.0.256:7400", "expected HOST:PORT"),
            ("node1:70000", "expected HOST:PORT"),
            ("http://node1:7400", "expected HOST:PORT"),
        ];
        for (text, reason) in cases {
            let error = parse_listen(text).unwrap_err();
            assert!(error.contains(reason) && error.contains(text), "{error}");
        }
    }

    #[test]
    fn of_several_addresses_the_reachable_one_of_this_host_is_chosen() {
        let found = ["127.0.1.1:1", "[fd00::2]:1", "10.0.0.1:1", "10.0.0.2:1"].map(|text| text.parse().unwrap());
        let chosen = choose(found.into_iter(), |ip| ip != IpAddr::from([10, 0, 0, 1]));
        assert_eq!(chosen, Some(found[3]));
    }
}
