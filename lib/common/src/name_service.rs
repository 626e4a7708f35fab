//! Lookups of hosts, users and groups in a binary that is linked statically with glibc.
//!
//! glibc would load the modules that nsswitch.conf(5) names. They belong to the host's C library, and can crash the process.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::process::Command;

const IS_STATIC: bool = cfg!(all(target_env = "gnu", target_feature = "crt-static"));

/// Limits a static binary to the services that are built into glibc. Call it before any thread starts.
pub fn use_builtin_services() {
    #[cfg(target_env = "gnu")]
    if IS_STATIC {
        use std::ffi::{c_char, c_int};

        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }

        for (database, services) in
            [(c"hosts", c"files dns"), (c"passwd", c"files"), (c"group", c"files"), (c"initgroups", c"files")]
        {
            // SAFETY: both are C strings that outlive the process's lookups, and no other thread looks anything up.
            unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
        }
    }
}

/// Resolves `HOST:PORT`, and blocks. A static binary asks `getent` for a name that only another service knows, such as mDNS.
pub fn lookup_host(address: &str) -> io::Result<Vec<SocketAddr>> {
    let external = |error| IS_STATIC.then(|| external_host(address)).flatten().ok_or(error);
    address.to_socket_addrs().map(Iterator::collect).or_else(external)
}

fn external_host(address: &str) -> Option<Vec<SocketAddr>> {
    let (host, port) = address.rsplit_once(':')?;
    let (port, lines) = (port.parse().ok()?, getent("ahosts", host)?);
    let streams = lines.lines().filter_map(|line| line.split_once(" STREAM"));
    let found: Vec<_> = streams.filter_map(|(ip, _)| Some(SocketAddr::new(ip.trim().parse().ok()?, port))).collect();
    (!found.is_empty()).then_some(found)
}

/// The name and ID of a user (`passwd`) or group (`group`) that a static binary cannot look up itself, such as one in LDAP.
/// The key is a name or an ID. A dynamic binary has already asked every service, and gets `None`.
#[must_use]
pub fn external_account(database: &str, key: &str) -> Option<(String, u32)> {
    IS_STATIC.then(|| account(database, key))?
}

fn account(database: &str, key: &str) -> Option<(String, u32)> {
    let line = getent(database, key)?;
    let mut fields = line.split(':');
    Some((fields.next()?.to_owned(), fields.nth(1)?.parse().ok()?))
}

fn getent(database: &str, key: &str) -> Option<String> {
    String::from_utf8(Command::new("getent").args(["--", database, key]).output().ok()?.stdout).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn getent_finds_accounts_by_name_and_by_id() {
        for (database, key) in [("passwd", "root"), ("passwd", "0"), ("group", "root"), ("group", "0")] {
            assert_eq!(account(database, key), Some(("root".to_owned(), 0)));
        }
        assert_eq!([account("passwd", "no such user"), account("passwd", "--version")], [None, None]);
    }

    #[test]
    fn getent_finds_the_addresses_of_a_host() {
        assert_eq!(external_host("127.0.0.9:7"), Some(vec!["127.0.0.9:7".parse().unwrap()]));
        assert!(external_host("localhost:7").unwrap().iter().all(|it| it.ip().is_loopback() && it.port() == 7));
        assert_eq!([external_host("localhost"), external_host("localhost:http")], [None, None]);
    }
}
