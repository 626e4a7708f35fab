//! The optional parts of the binary. Each is a cargo feature.

use anyhow::{Error, Result, anyhow};

/// A part that a build may leave out.
#[derive(Clone, Copy, Debug)]
pub struct Feature {
    /// The name of the cargo feature.
    pub name: &'static str,
    /// Whether this build has it.
    pub is_built: bool,
}

macro_rules! features {
    ($($(#[$doc:meta])* $constant:ident = $name:literal;)*) => {$(
        $(#[$doc])*
        pub const $constant: Feature = Feature { name: $name, is_built: cfg!(feature = $name) };
    )*};
}

features! {
    /// Roles, issuers and logins.
    OIDC = "oidc";
    /// The S3 gateway and its import.
    S3 = "s3";
    /// The NBD gateway and disk images.
    NBD = "nbd";
    /// The CSI driver, and servers as pods.
    KUBERNETES = "kubernetes";
    /// The web console.
    CONSOLE = "console";
    /// Backup archives.
    BACKUP = "backup";
    /// Replication to another volume.
    REPLICATION = "replication";
}

impl Feature {
    /// The error for `what`, which needs this part.
    #[must_use]
    pub fn missing(self, what: &str) -> Error {
        anyhow!(
            "{what} is not available in this build; build again with '--features {}', or without '--no-default-features'",
            self.name
        )
    }

    /// Fails if `what` is used, and this build lacks the part.
    pub(crate) fn check(self, what: &str, is_used: bool) -> Result<()> {
        if is_used && !self.is_built { Err(self.missing(what)) } else { Ok(()) }
    }
}
