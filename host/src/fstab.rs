//! Reads `/etc/fstab` with findmnt(8), which parses it as mount(8) does.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use holdfast_client_fuse::source::split_prefix;
use serde::Deserialize;

#[derive(Deserialize)]
struct Listing {
    filesystems: Vec<Entry>,
}

/// One line.
#[derive(Deserialize)]
pub struct Entry {
    /// The first field.
    pub source: Option<String>,
    fstype: String,
    /// The mount point, as written.
    pub target: PathBuf,
    /// With commas.
    pub options: Option<String>,
}

fn entries(filter: [&str; 2]) -> Result<Vec<Entry>> {
    let arguments = ["--fstab", "--json", "--output", "SOURCE,FSTYPE,TARGET,OPTIONS"];
    let listed = Command::new("findmnt").args(arguments).args(filter).output().context("cannot run findmnt")?.stdout;
    // It prints nothing if no line matches.
    if listed.is_empty() {
        return Ok(Vec::new());
    }
    Ok(serde_json::from_slice::<Listing>(&listed).context("unexpected output of findmnt")?.filesystems)
}

/// The lines of any type with this mount point.
pub fn at(point: &str) -> Result<Vec<Entry>> {
    entries(["--mountpoint", point])
}

/// The lines that mount a volume. No mount point is accessed.
pub fn volumes() -> Result<Vec<Entry>> {
    let mut entries = entries(["--types", "holdfast,fuse.holdfast,fuse"])?;
    entries.retain(|it| it.fstype != "fuse" || it.source.as_ref().is_some_and(|it| !split_prefix(it).0.is_empty()));
    Ok(entries)
}

/// The options `suid` and `dev` in the line of a mount. mount(8) takes them for defaults, and does not pass them to a helper.
pub fn omitted_options(source: &str, target: &Path) -> Vec<String> {
    // Without findmnt, as in a container, both stay off.
    let mut lines = volumes().unwrap_or_default().into_iter();
    let line = lines.find(|it| it.source.as_deref() == Some(source) && it.target == target);
    let options = line.and_then(|it| it.options).unwrap_or_default();
    options.split(',').filter(|it| ["suid", "dev"].contains(it)).map(str::to_owned).collect()
}
