//! The kernel's controls of a FUSE connection outside of the connection itself: aborting it, its background limits, and how far it reads ahead.
//!
//! An abort ends every waiting request with an error at once, and with it every process that hangs in one.

use crate::mountinfo::{self, Device, MountEntry};
use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

/// Usual mount point of the control file system.
const CONTROL_DIRECTORY: &str = "/sys/fs/fuse/connections";

/// The file which, written to, aborts the connection. There only where the control file system is mounted.
pub(super) fn abort_file(device: Device) -> PathBuf {
    // Named by the kernel's own form of the device number: 20 bits for the minor.
    let connection = u64::from(device.major) << 20 | u64::from(device.minor);
    Path::new(CONTROL_DIRECTORY).join(connection.to_string()).join("abort")
}

/// Whether a descriptor of `/dev/fuse` is connected. After the last unmount or an abort, the device number may belong to another mount.
pub fn is_connected(device: impl AsFd) -> bool {
    poll(&mut [PollFd::new(device.as_fd(), PollFlags::empty())], PollTimeout::ZERO) != Ok(1)
}

/// Aborts the connection. One that is gone already is fine.
pub(super) fn abort(device: Device) -> io::Result<()> {
    match open_abort_file(device) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        opened => opened?.write_all(b"1"),
    }
}

pub(super) fn open_abort_file(device: Device) -> io::Result<File> {
    ensure_mounted()?;
    File::options().write(true).open(abort_file(device))
}

/// The files that limit the connection's background requests. They never refer to a later connection with the same number.
pub(super) fn open_background_files(device: Device) -> io::Result<[File; 2]> {
    ensure_mounted()?;
    let open = |name| File::options().write(true).open(abort_file(device).with_file_name(name));
    Ok([open("max_background")?, open("congestion_threshold")?])
}

fn ensure_mounted() -> io::Result<()> {
    let is_control = |mount: &MountEntry| mount.kind == "fusectl" && mount.point == Path::new(CONTROL_DIRECTORY);
    if mountinfo::read().is_ok_and(|mounts| mounts.iter().any(is_control)) {
        return Ok(());
    }
    match mount(Some("fusectl"), CONTROL_DIRECTORY, Some("fusectl"), MsFlags::empty(), None::<&str>) {
        Ok(()) | Err(Errno::EBUSY) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

/// Sets the kernel's read-ahead, which the handshake could only lower from 128 KiB. The mount works without it.
pub(super) fn set_read_ahead(device: Device, bytes: u32) {
    let file = device.read_ahead_file();
    if let Err(error) = std::fs::write(&file, (bytes / 1024).to_string()) {
        tracing::debug!(%error, file, "the kernel's read-ahead stays as it is");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_named_by_its_device_number() {
        let file = |major, minor| abort_file(Device { major, minor });
        assert_eq!(file(0, 52), Path::new("/sys/fs/fuse/connections/52/abort"));
        assert_eq!(file(1, 2), Path::new("/sys/fs/fuse/connections/1048578/abort"));
    }
}
