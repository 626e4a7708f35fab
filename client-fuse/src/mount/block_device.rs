//! Lets sync(2) reach a mount. The kernel passes sync(2) only to mounts of the type `fuseblk`, which need a block device.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Component, Path};
use std::sync::OnceLock;

use nix::sched::CloneFlags;
use nix::sys::memfd::{MFdFlags, memfd_create};

const LOOP_CONTROL: &str = "/dev/loop-control";
const LOOP_CTL_GET_FREE: libc::Ioctl = 0x4c82;
const LOOP_CONFIGURE: libc::Ioctl = 0x4c0a;
/// The device is freed with its last user.
const LO_FLAGS_AUTOCLEAR: u32 = 4;
/// Another process may take a free device first.
const ATTEMPTS_MAX: usize = 64;

/// Whether this kernel passes sync(2) to such mounts. No capability tells.
pub(super) fn gets_syncs() -> bool {
    fs::read_to_string("/proc/sys/kernel/osrelease").is_ok_and(|release| release_gets_syncs(&release))
}

fn release_gets_syncs(release: &str) -> bool {
    let mut numbers = release.split(|it: char| !it.is_ascii_digit()).map(|number| number.parse::<u32>().ok());
    numbers.next().flatten().zip(numbers.next().flatten()) >= Some((6, 18))
}

/// Must be called by every process that keeps a mount's FUSE device open.
///
/// The last unmount of `fuseblk` waits for an answer or for the device to be closed. A dying process ends its mount namespace before it
/// closes its files, so the last one in a container would wait for itself forever. An open namespace ends only after those files.
pub(super) fn pin_mount_namespace() {
    static NAMESPACE: OnceLock<io::Result<File>> = OnceLock::new();
    NAMESPACE.get_or_init(|| File::open("/proc/self/ns/mnt"));
}

/// Attaches an empty file to a loop device, and returns the open device with its path.
fn attach_loop_device() -> io::Result<(File, String)> {
    let (control, empty) = (File::open(LOOP_CONTROL)?, memfd_create(c"holdfast", MFdFlags::MFD_CLOEXEC)?);
    // `struct loop_config` as 32-bit words: the file's descriptor, and `info.lo_flags`.
    let mut config = [0u32; 76];
    (config[0], config[15]) = (empty.as_raw_fd().cast_unsigned(), LO_FLAGS_AUTOCLEAR);
    for _ in 0..ATTEMPTS_MAX {
        // SAFETY: the command takes no argument.
        let number = nix::Error::result(unsafe { libc::ioctl(control.as_raw_fd(), LOOP_CTL_GET_FREE) })?;
        let path = format!("/dev/loop{number}");
        let device = File::options().read(true).write(true).open(&path)?;
        // SAFETY: `config` has the size of the structure that the kernel reads.
        match nix::Error::result(unsafe { libc::ioctl(device.as_raw_fd(), LOOP_CONFIGURE, config.as_ptr()) }) {
            Err(nix::Error::EBUSY) => {}
            outcome => return outcome.map(|_| (device, path)).map_err(io::Error::from),
        }
    }
    Err(nix::Error::EBUSY.into())
}

/// Calls `mount` in a directory in which `source` leads to a block device, so that the mount table still names the volume.
pub(super) fn with_source<T: Send>(source: &str, mount: impl FnOnce() -> T + Send) -> io::Result<T> {
    if !Path::new(source).components().all(|part| matches!(part, Component::Normal(_))) {
        return Err(io::Error::other("the path of the directory must not contain '..'"));
    }
    let (_device, path) = attach_loop_device()?;
    let directory = tempfile::tempdir()?;
    let link = directory.path().join(source.trim_end_matches('/'));
    fs::create_dir_all(link.parent().unwrap_or(&link))?;
    std::os::unix::fs::symlink(path, &link)?;
    let in_directory = || {
        nix::sched::unshare(CloneFlags::CLONE_FS)?;
        std::env::set_current_dir(directory.path())?;
        Ok(mount())
    };
    std::thread::scope(|scope| scope.spawn(in_directory).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernels_pass_syncs_on_from_6_18() {
        let releases = ["5.19.0", "6.9.12-amd64", "6.17.3", "6.18-rc1", "7.0.0\n", ""];
        assert_eq!(releases.map(release_gets_syncs), [false, false, false, true, true, false]);
    }
}
