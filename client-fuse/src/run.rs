//! Where mounts keep the files that other processes of the host need.

use nix::unistd::Uid;
use std::path::PathBuf;

/// The directory for the lock files and sockets of a user's mounts.
#[must_use]
pub fn run_directory(user: Uid) -> PathBuf {
    if user.is_root() { "/run/holdfast".into() } else { format!("/run/user/{user}/holdfast").into() }
}
