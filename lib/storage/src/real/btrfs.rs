//! Free space on Btrfs, whose statvfs(2) counts neither new nor freed extents until a transaction commits, by default every 30 s.

use std::fmt::Write as _;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use nix::sys::statfs::{BTRFS_SUPER_MAGIC, fstatfs};
use parking_lot::Mutex;

use crate::FileSystemSpace;

/// A file system is nearly full with this part of its size available, or with [`NEARLY_FULL_BYTES_MAX`]. Both exceed a datanode's reserve.
const NEARLY_FULL_DIVISOR: u64 = 10;
const NEARLY_FULL_BYTES_MAX: u64 = 10 << 30;
/// Between the commits that a nearly full file system is asked for.
const COMMIT_INTERVAL: Duration = Duration::from_secs(2);

/// `btrfs_ioctl_fs_info_args`.
#[repr(C)]
struct Info {
    devices: [u64; 2],
    id: [u8; 16],
    rest: [u8; 992],
}

#[derive(Debug)]
pub(super) struct Btrfs {
    /// The counters in sysfs of data without extents yet, and of extents that statvfs(2) does not count yet.
    uncounted: Vec<File>,
    committed_at: Mutex<Option<Instant>>,
}

impl Btrfs {
    /// `None` on other file systems.
    pub(super) fn of(directory: &File) -> Option<Self> {
        fstatfs(directory).ok().filter(|it| it.filesystem_type() == BTRFS_SUPER_MAGIC)?;
        Some(Self { uncounted: open_counters(directory).unwrap_or_default(), committed_at: Mutex::new(None) })
    }

    /// Corrects the answer of `statvfs`. Freed space shows in a later answer.
    pub(super) fn space(
        &self,
        directory: &File,
        statvfs: impl FnOnce() -> io::Result<FileSystemSpace>,
    ) -> io::Result<FileSystemSpace> {
        // Bytes pass from each counter to the next, and then to statvfs(2). In this order they may count twice, but are not missed.
        let uncounted_bytes = self.uncounted.iter().filter_map(read_counter).fold(0, u64::saturating_add);
        let mut space = statvfs()?;
        space.available_bytes = space.available_bytes.saturating_sub(uncounted_bytes);
        if space.available_bytes < (space.total_bytes / NEARLY_FULL_DIVISOR).min(NEARLY_FULL_BYTES_MAX) {
            self.start_commit(directory);
        }
        Ok(space)
    }

    /// It writes nothing if nothing has changed.
    fn start_commit(&self, directory: &File) {
        let mut committed_at = self.committed_at.lock();
        if committed_at.is_some_and(|at| at.elapsed() < COMMIT_INTERVAL) {
            return;
        }
        *committed_at = Some(Instant::now());
        drop(committed_at);
        let (command, mut transaction) = (libc::_IOR::<u64>(0x94, 24), 0_u64);
        // SAFETY: BTRFS_IOC_START_SYNC writes one u64. If it fails, the next periodic commit has the same effect.
        unsafe { libc::ioctl(directory.as_raw_fd(), command, &raw mut transaction) };
    }
}

/// `None` without sysfs, and with mixed block groups.
fn open_counters(directory: &File) -> Option<Vec<File>> {
    let mut info = Info { devices: [0; 2], id: [0; 16], rest: [0; 992] };
    let command = libc::_IOR::<Info>(0x94, 31);
    // SAFETY: BTRFS_IOC_FS_INFO reads and writes 1024 bytes, the size of `Info`.
    nix::Error::result(unsafe { libc::ioctl(directory.as_raw_fd(), command, &raw mut info) }).ok()?;
    let mut uuid = String::new();
    for (index, byte) in info.id.iter().enumerate() {
        write!(uuid, "{}{byte:02x}", if matches!(index, 4 | 6 | 8 | 10) { "-" } else { "" }).ok()?;
    }
    let open = |name| File::open(format!("/sys/fs/btrfs/{uuid}/allocation/data/{name}")).ok();
    ["bytes_may_use", "bytes_reserved"].into_iter().map(open).collect()
}

fn read_counter(counter: &File) -> Option<u64> {
    let mut text = [0; 32];
    let length = counter.read_at(&mut text, 0).ok()?;
    str::from_utf8(&text[..length]).ok()?.trim().parse().ok()
}
