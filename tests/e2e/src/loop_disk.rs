//! A local file system in an image file: it can be of any type, and can be filled without filling the machine's.

use crate::{Run, variables};
use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// The two copies of the metadata of a small Btrfs, which come on top of its size. With one copy, mkfs leaves so little space for
/// metadata that the kernel reports no free space once all of the device is allocated.
const BTRFS_METADATA_BYTES: u64 = 80 << 20;

/// Mounted until it is dropped.
#[derive(Debug)]
pub struct LoopDisk {
    /// Its mount point, empty at first.
    pub point: PathBuf,
}

/// The type of file system that this run is to test, if one was chosen.
#[must_use]
pub fn chosen_type() -> Option<String> {
    std::env::var(variables::FILE_SYSTEM).ok().filter(|name| !name.is_empty())
}

/// Whether the kernel has this type of file system, or a module for it.
#[must_use]
pub fn is_supported(name: &str) -> bool {
    let is_loaded =
        fs::read_to_string("/proc/filesystems").is_ok_and(|all| all.split_whitespace().any(|it| it == name));
    is_loaded || std::process::Command::new("modinfo").arg(name).output().is_ok_and(|it| it.status.success())
}

/// Extends a file by every block that is free. XFS and Btrfs refuse to allocate all that they report in one call.
///
/// # Panics
/// If the file cannot be opened.
pub fn fill(path: &Path) {
    let file = File::options().create(true).append(true).open(path).expect("the filler can be opened");
    let mut end = file.metadata().expect("the filler has a length").len().cast_signed();
    for bytes in (12..=30).rev().map(|shift| 1 << shift) {
        while nix::fcntl::posix_fallocate(&file, end, bytes).is_ok() {
            end += bytes;
        }
    }
}

impl LoopDisk {
    /// One of the chosen type, or else of ext4.
    #[must_use]
    pub fn new(bytes: u64, point: &Path) -> Self {
        Self::of_type(chosen_type().as_deref().unwrap_or("ext4"), bytes, point)
    }

    /// Makes and mounts it. Its image has no name afterwards, and goes with the mount.
    ///
    /// # Panics
    /// If that fails.
    #[must_use]
    pub fn of_type(name: &str, bytes: u64, point: &Path) -> Self {
        fs::create_dir_all(point).expect("the mount point can be made");
        // Not on the file system under test.
        let image = tempfile::NamedTempFile::new_in(crate::cluster::base_directory()).expect("an image can be made");
        let extra_bytes = if name == "btrfs" && bytes < 1 << 30 { BTRFS_METADATA_BYTES } else { 0 };
        File::set_len(image.as_file(), bytes + extra_bytes).expect("an image can be extended");
        let options: &[&str] = match name {
            "ext4" => &["-m", "0", "-E", "lazy_itable_init=1,nodiscard"],
            _ => &[],
        };
        Run::new(format!("mkfs.{name}")).arg("-q").args(options).arg(image.path()).ok();
        Run::new("mount").args(["-o", "loop"]).arg(image.path()).arg(point).ok();
        let _ = fs::remove_dir(point.join("lost+found"));
        Self { point: point.to_owned() }
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        let unmounted = Run::new("umount").arg(&self.point).end();
        if !unmounted.status.is_some_and(|status| status.success()) {
            eprintln!("harness: {}", unmounted.describe());
        }
    }
}
