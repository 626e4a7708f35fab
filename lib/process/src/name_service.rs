//! Lookups of hosts, users and groups in a binary that is linked statically with glibc.
//!
//! glibc would load the modules that nsswitch.conf(5) names. They belong to the host's C library, and can crash the process.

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

/// The name and ID of a user (`passwd`) or group (`group`) that a static binary cannot look up itself, such as one in LDAP.
/// The key is a name or an ID. A dynamic binary has already asked every service, and gets `None`.
#[must_use]
pub fn external_account(database: &str, key: &str) -> Option<(String, u32)> {
    IS_STATIC.then(|| getent(database, key))?
}

fn getent(database: &str, key: &str) -> Option<(String, u32)> {
    let output = Command::new("getent").args(["--", database, key]).output().ok()?;
    let mut fields = str::from_utf8(&output.stdout).ok()?.split(':');
    Some((fields.next()?.to_owned(), fields.nth(1)?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn getent_finds_accounts_by_name_and_by_id() {
        for (database, key) in [("passwd", "root"), ("passwd", "0"), ("group", "root"), ("group", "0")] {
            assert_eq!(getent(database, key), Some(("root".to_owned(), 0)));
        }
        assert_eq!([getent("passwd", "no such user"), getent("passwd", "--version")], [None, None]);
    }
}
