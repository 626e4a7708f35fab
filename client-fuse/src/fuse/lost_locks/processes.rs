//! Reads processes and their descriptors from `/proc`. Nothing here sends a request to a mount.

use super::jobs::{LockedFile, Origin, Processes};
use crate::mountinfo::Device;
use crate::proc::number_in;
use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use std::fs;
use std::path::{Path, PathBuf};

/// The processes in this mount's PID namespace.
pub(super) struct Proc;

/// A process's descriptor of a file.
pub(super) struct Descriptor {
    /// Its link in `/proc`.
    pub(super) path: PathBuf,
    device: Device,
    pub(super) inode: u64,
}

impl Descriptor {
    pub(super) fn is_open(&self) -> bool {
        cached_identity(&self.path) == Some((self.device, self.inode))
    }
}

impl Processes for Proc {
    fn ids(&self, thread: u32) -> Option<(u32, u32)> {
        let status = fs::read(format!("/proc/{thread}/status")).ok()?;
        // A kernel thread, such as the NFS server's, acts for others. It has no address space, and neither has an exiting process.
        let is_kernel = number_in::<u8>(&status, "Kthread:").map_or_else(
            || String::from_utf8_lossy(&status).lines().all(|line| !line.starts_with("VmSize:")),
            |flag| flag == 1,
        );
        (!is_kernel).then_some((number_in(&status, "Tgid:")?, number_in(&status, "PPid:")?))
    }

    fn descriptors_count(&self, process: u32, file: &LockedFile) -> Option<usize> {
        descriptors(process, file.device, |inode| inode == file.inode).map(|all| all.len())
    }

    fn origin(&self, process: u32) -> Option<Origin> {
        let stat = Stat::from_file(format!("/proc/{process}/stat")).ok()?;
        let cgroup = fs::read(format!("/proc/{process}/cgroup")).unwrap_or_default();
        Some(Origin { session: stat.session.try_into().ok()?, cgroup, started: (stat.starttime, process) })
    }
}

/// A process's descriptors of some inodes of a file system. `None` if they are not visible.
pub(super) fn descriptors(process: u32, device: Device, is_meant: impl Fn(u64) -> bool) -> Option<Vec<Descriptor>> {
    let (base, mut found) = (Path::new("/proc").join(process.to_string()), Vec::new());
    for number in fs::read_dir(base.join("fd")).ok()?.flatten().map(|entry| entry.file_name()) {
        let info = match fs::read(base.join("fdinfo").join(&number)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            info => info.ok()?,
        };
        let path = base.join("fd").join(number);
        if number_in(&info, "ino:").is_none_or(&is_meant)
            && let Some((_, inode)) = cached_identity(&path).filter(|it| it.0 == device && is_meant(it.1))
        {
            found.push(Descriptor { path, device, inode });
        }
    }
    Some(found)
}

/// The device and inode number of a file, as the kernel has them.
fn cached_identity(path: &Path) -> Option<(Device, u64)> {
    use nix::NixPath as _;
    const AT_STATX_DONT_SYNC: i32 = 0x4000;
    const STATX_INO: u32 = 0x100;
    // `struct statx`, which the C library may lack. The inode's number is at byte 32, and the device's numbers are at 136.
    let mut found = [0u8; 256];
    // SAFETY: the path is a C string that outlives the call, and `found` has the size that statx(2) fills.
    let outcome = path.with_nix_path(|path| unsafe {
        libc::syscall(libc::SYS_statx, libc::AT_FDCWD, path.as_ptr(), AT_STATX_DONT_SYNC, STATX_INO, found.as_mut_ptr())
    });
    let word = |at: usize| found[at..].first_chunk().copied().map(u32::from_ne_bytes);
    let inode = u64::from_ne_bytes(*found[32..].first_chunk()?);
    (outcome == Ok(0)).then_some((Device { major: word(136)?, minor: word(140)? }, inode))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt as _;

    #[test]
    fn descriptors_are_counted_by_device_and_inode() {
        let file = tempfile::tempfile().unwrap();
        let (_copy, found, own) = (file.try_clone().unwrap(), file.metadata().unwrap(), std::process::id());
        let count = |device: u64| descriptors(own, device.into(), |inode| inode == found.ino()).map(|all| all.len());
        assert_eq!([found.dev(), found.dev() + 1].map(count), [Some(2), Some(0)]);
        let ids = |thread| Proc.ids(thread);
        let thread = nix::unistd::gettid().as_raw().cast_unsigned();
        assert_eq!([thread, 0].map(ids), [Some((own, std::os::unix::process::parent_id())), None]);
    }
}
