//! Addresses of volume managers: as people write them, and as the cluster tells them. Pure.

use std::str::FromStr;

/// Port of a volume manager, where none is said.
pub const VOLMGR_PORT: u16 = 7400;
/// Most IP addresses that the cluster does not name, and that are tried all the same.
const FORMER_MAX: usize = 5;

/// A text that names no volume manager.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid volume manager address '{0}': expected HOST[:PORT], or a comma-separated list")]
pub struct BadAddress(String);

/// Addresses `host:port`; never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Addresses {
    all: Vec<String>,
    /// Index of the one to begin with.
    first: usize,
    /// Number of times that one was passed over.
    passes: usize,
}

impl FromStr for Addresses {
    type Err = BadAddress;

    fn from_str(text: &str) -> Result<Self, BadAddress> {
        let all: Option<Vec<String>> = text.split(',').map(|part| with_port(part.trim())).collect();
        Ok(Self { all: all.ok_or_else(|| BadAddress(text.to_owned()))?, first: 0, passes: 0 })
    }
}

/// `None` if it is no address. The colons of an IPv6 address are no port's, unless it stands in brackets.
fn with_port(text: &str) -> Option<String> {
    if text.parse::<std::net::Ipv6Addr>().is_ok() {
        return Some(format!("[{text}]:{VOLMGR_PORT}"));
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, port.parse().ok()?),
        _ => (text, VOLMGR_PORT),
    };
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let is_host = match bare {
        Some(bare) => bare.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.chars().all(is_plain),
    };
    is_host.then(|| format!("{host}:{port}"))
}

impl Addresses {
    pub(crate) fn all(&self) -> &[String] {
        &self.all
    }

    pub(crate) fn preferred(&self) -> &str {
        &self.all[self.first]
    }

    /// All of them, beginning with the preferred one.
    pub(crate) fn in_turn(&self) -> Vec<String> {
        let (before, from) = self.all.split_at(self.first);
        [from, before].concat()
    }

    pub(crate) fn prefer(&mut self, address: &str) {
        self.first = self.all.iter().position(|known| known == address).unwrap_or(self.first);
    }

    pub(crate) fn pass_over(&mut self) {
        self.first = (self.first + 1) % self.all.len();
        self.passes = self.passes.wrapping_add(1);
    }

    /// Number of times that all were passed over. A name with several IP addresses starts with another one in each round.
    pub(crate) fn rounds(&self) -> usize {
        self.passes / self.all.len()
    }

    pub(crate) fn suggest(&mut self, addresses: &[String]) {
        for address in addresses.iter().filter_map(|address| with_port(address)) {
            if !self.all.contains(&address) {
                self.all.push(address);
            }
        }
    }

    /// The cluster's word comes first. What was known before stays behind it: it may be reached where the cluster's own addresses are not.
    pub(crate) fn learn(&mut self, told: &[String]) -> bool {
        let mut all: Vec<String> = told.iter().filter_map(|address| with_port(address)).collect();
        let preferred = self.preferred().to_owned();
        if all.is_empty() || self.all.starts_with(&all) {
            return false;
        }
        // Former members are not asked for ever. Host names stay: they come from an administrator, who can point them at new hosts.
        let mut former_count = 0;
        for known in &self.all {
            let is_name = known.parse::<std::net::SocketAddr>().is_err();
            if !all.contains(known) && (is_name || former_count < FORMER_MAX) {
                former_count += usize::from(!is_name);
                all.push(known.clone());
            }
        }
        (self.all, self.first) = (all, 0);
        self.prefer(&preferred);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(text: &str) -> Addresses {
        text.parse().unwrap()
    }

    #[test]
    fn a_port_may_be_left_out() {
        let read = addresses("a,b:1, 10.0.0.1 ,::1,[::1],[fe80::2]:9,node-1.example_net");
        let wanted =
            ["a:7400", "b:1", "10.0.0.1:7400", "[::1]:7400", "[::1]:7400", "[fe80::2]:9", "node-1.example_net:7400"];
        assert_eq!(read.all(), wanted);
        for wrong in ["", "a,", ":7400", "a:x", "a:70000", "a b", "http://a", "[a]:1", "a/b"] {
            assert!(Addresses::from_str(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn former_members_are_forgotten_and_host_names_are_kept() {
        let mut known = addresses("volmgr.example,10.0.0.1,volmgr.example");
        (2..=9).for_each(|host| assert!(known.learn(&[format!("10.0.0.{host}:7400")])));
        let kept = (4..=9).rev().map(|host| format!("10.0.0.{host}:7400")).chain(["volmgr.example:7400".to_owned()]);
        assert_eq!(known.all(), kept.collect::<Vec<_>>());
    }

    #[test]
    fn suggested_addresses_are_tried_last() {
        let mut known = addresses("a:1,b:1");
        known.suggest(&["c:1".to_owned(), "a:1".to_owned()]);
        assert_eq!(known.in_turn(), ["a:1", "b:1", "c:1"]);
    }

    #[test]
    fn what_the_cluster_tells_comes_first_and_the_one_in_use_stays() {
        let mut known = addresses("a:1,b:1");
        known.prefer("b:1");
        assert!(!known.learn(&[]) && !known.learn(&["a:1".to_owned()]));
        assert!(known.learn(&["c:1".to_owned(), "b:1".to_owned()]));
        assert_eq!((known.all().join(" "), known.in_turn().join(" ")), ("c:1 b:1 a:1".into(), "b:1 a:1 c:1".into()));
        known.pass_over();
        assert_eq!(known.in_turn()[0], "a:1");
        known.pass_over();
        assert_eq!(known.in_turn()[0], "c:1");
    }
}
