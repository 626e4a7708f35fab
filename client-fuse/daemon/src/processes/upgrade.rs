//! Asks a mount's keeper to replace its worker.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use super::control::{self, Upgrade, Upgraded};
use super::keeper::{OWN_BINARY, open_binary};
use holdfast_client_fuse::{MountEntry, mounted_at};

/// The binary defaults to this one. Also returns the mount point.
pub async fn upgrade(target: &Path, binary: Option<&Path>, upgrade: Upgrade) -> Result<(PathBuf, Upgraded)> {
    // Resolving links may wait for the mount, so it is the second choice.
    let mount = mounted_at(target)?.or_else(|| mounted_at(&target.canonicalize().ok()?).ok()?);
    let mount = mount.with_context(|| format!("no volume is mounted at {}", target.display()))?;
    let (path, point) = (binary.unwrap_or(OWN_BINARY.as_ref()), mount.point.display());
    let binary = checked_binary(path, &mount).with_context(|| format!("cannot use {}", path.display()))?;
    let done = control::request(&mount, &upgrade, &binary).await.with_context(|| format!("cannot upgrade {point}"))?;
    Ok((mount.point, done))
}

fn checked_binary(path: &Path, mount: &MountEntry) -> Result<File> {
    let binary = open_binary(path)?;
    let found = binary.metadata()?;
    ensure!(found.is_file() && found.mode() & 0o111 != 0, "not an executable file");
    // The worker would wait for itself at its first page fault.
    ensure!(mount.device != found.dev().into(), "it is on the mount itself; copy it to a local disk");
    Ok(binary)
}
