//! The check of a directory that is to become a data disk.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Warns if a disk has no file system of its own.
pub(crate) fn warn_if_unmounted(disk: &Path, others: &[PathBuf]) -> std::io::Result<()> {
    let device = disk.metadata()?.dev();
    let mut others = others.iter().map(PathBuf::as_path).chain([Path::new("/")]);
    if others.any(|other| other.metadata().is_ok_and(|it| it.dev() == device)) {
        eprintln!(
            "holdfast: warning: {} shares its file system with / or another disk; is it mounted?",
            disk.display()
        );
    }
    Ok(())
}
