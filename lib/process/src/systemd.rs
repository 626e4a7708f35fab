//! The place of mounts and servers in systemd's shutdown (decision 11). Without systemd, nothing here has an effect.

mod jobs;

use std::path::Path;

pub use self::jobs::{Jobs, report_shutdown};

/// The unit of this host's servers.
pub const SERVICE: &str = "holdfast.service";
/// The names of the scopes and guards of mounts begin with this.
pub const MOUNT_PREFIX: &str = "holdfast-mount-";

/// As sd_booted(3).
pub fn is_booted() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Whether systemd started this very process.
pub fn is_service() -> bool {
    std::env::var("SYSTEMD_EXEC_PID").is_ok_and(|pid| pid == std::process::id().to_string())
}
