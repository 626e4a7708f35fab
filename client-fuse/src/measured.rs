//! Questions to a mount itself, for everybody who may use it: its measurements, its unanswered requests, and to sync.

use crate::losses::LossReport;
use holdfast_common::InodeId;
use holdfast_metrics::timeline::Timeline;
use holdfast_proto::snapshots::tagged;
use std::ffi::{CStr, CString};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

/// Extended attribute that every file and directory of a mount has for it.
pub(crate) const MEASURED_XATTR: &CStr = c"holdfast.measured";
/// Likewise. The kernel checks no permission in this namespace, so that the root answers while the cluster does not.
pub(crate) const REQUESTS_XATTR: &CStr = c"system.holdfast.requests";
/// Likewise. Reading it makes all that was written durable, and gives a [`LossReport`] in JSON.
pub(crate) const SYNC_REPORT_XATTR: &CStr = c"system.holdfast.sync_report";
/// Likewise. The value is JSON.
pub(crate) const TIMELINE_XATTR: &CStr = c"system.holdfast.timeline";
/// Likewise. The volume's id, in decimal.
pub(crate) const VOLUME_XATTR: &CStr = c"system.holdfast.volume";
/// Likewise. The cluster's id.
pub(crate) const CLUSTER_XATTR: &CStr = c"system.holdfast.cluster";
/// Likewise. The snapshot's tag that the mount omits from inode numbers, or 0, in decimal.
pub(crate) const TAG_XATTR: &CStr = c"system.holdfast.tag";
/// Largest value of an extended attribute that the kernel passes on.
const VALUE_BYTES_MAX: usize = 64 << 10;

/// Asks the mount that has this path: counts and sums by operation, in lines that Prometheus knows.
///
/// # Errors
/// It is in no volume of Holdfast.
pub fn measured(path: &Path) -> io::Result<String> {
    ask(path, MEASURED_XATTR)
}

/// Asks the mount that has this path what its requests have waited for.
///
/// # Errors
/// It is in no volume of Holdfast.
pub fn timeline(path: &Path) -> io::Result<Timeline> {
    Ok(serde_json::from_str(&ask(path, TIMELINE_XATTR)?)?)
}

/// Asks the mount that has this path for the id of its volume.
#[must_use]
pub fn volume_id(path: &Path) -> Option<u64> {
    ask(path, VOLUME_XATTR).ok()?.parse().ok()
}

/// As [`volume_id`], for the id of its cluster. A mount of 0.3.0 does not tell.
#[must_use]
pub fn cluster_id(path: &Path) -> Option<holdfast_common::ClusterId> {
    ask(path, CLUSTER_XATTR).ok()?.parse().ok()
}

/// The inode for which the mount that has this path shows an `st_ino`. They differ on the mount of a snapshot.
///
/// # Errors
/// The mount does not answer.
pub fn inode_of(path: &Path, shown: u64) -> io::Result<InodeId> {
    let tag = match ask(path, TAG_XATTR) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => 0,
        text => text?.parse().map_err(io::Error::other)?,
    };
    Ok(if tag == 0 { InodeId(shown) } else { tagged(tag, InodeId(shown)) })
}

/// A request of the kernel that a mount has not answered yet. Also the JSON of `debug requests`.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Request {
    /// As `holdfast profile` names it.
    pub operation: String,
    /// Its inode, or the directory of its name; 1 is the root of the mount.
    pub inode: u64,
    /// The thread that waits; 0 if none does.
    pub thread: u64,
    /// Time since it came.
    pub age_ms: u64,
}

/// Asks the mount that has this path for its unanswered requests: the oldest thousand.
///
/// # Errors
/// It is in no volume of Holdfast.
pub fn requests(path: &Path) -> io::Result<Vec<Request>> {
    let parse = |line: &str| {
        let (operation, numbers) = line.split_once(' ')?;
        let mut numbers = numbers.split(' ').map_while(|word| word.parse().ok());
        Some(Request {
            operation: operation.to_owned(),
            inode: numbers.next()?,
            thread: numbers.next()?,
            age_ms: numbers.next()?,
        })
    };
    Ok(ask(path, REQUESTS_XATTR)?.lines().filter_map(parse).collect())
}

/// Flushes the mount that has this path, and returns its unreported losses.
///
/// # Errors
/// It is in no volume of Holdfast, or the cluster did not take the data in time.
pub fn sync(path: &Path) -> io::Result<LossReport> {
    // Pages of mappings first. If the kernel passes this call on, it fails for a loss, of which the report says more.
    let synced = nix::unistd::syncfs(std::fs::File::open(path)?);
    let report: LossReport = serde_json::from_str(&ask(path, SYNC_REPORT_XATTR)?)?;
    if report.is_empty() {
        synced?;
    }
    Ok(report)
}

pub(crate) fn ask(path: &Path, name: &CStr) -> io::Result<String> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut value = vec![0_u8; VALUE_BYTES_MAX];
    // SAFETY: both strings end with a zero, and the kernel writes no more than the length of `value`.
    let length = unsafe { libc::getxattr(path.as_ptr(), name.as_ptr(), value.as_mut_ptr().cast(), value.len()) };
    let length = usize::try_from(length).map_err(|_| match io::Error::last_os_error() {
        error if matches!(error.raw_os_error(), Some(libc::ENOTSUP | libc::ENODATA)) => {
            io::Error::new(io::ErrorKind::Unsupported, "not on a mounted Holdfast volume")
        }
        error => error,
    })?;
    value.truncate(length);
    String::from_utf8(value).map_err(io::Error::other)
}
