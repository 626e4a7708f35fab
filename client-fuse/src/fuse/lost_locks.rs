//! Refuses the changes of a job that has lost a lock, until the lock's descriptors are closed (decision 37).
//!
//! A job is a process with such a descriptor, and its descendants. A caller that cannot be identified may belong to one.

mod jobs;
mod processes;

use crate::mountinfo::Device;
use holdfast_client::{FileHandle, FileSystem};
use holdfast_common::InodeId;
use holdfast_fuse::{Call, Errno, Result, Work};
use jobs::{LockedFile, Opener, Origin, Processes as _};
use parking_lot::Mutex;
use processes::Proc;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::{Duration, Instant};

/// A thread that belongs to no job is not examined again for this long.
const CLEARANCE: Duration = Duration::from_secs(1);

/// The operations that change the volume, except for writes and ioctls, which are checked where they are served.
const CHANGES: [&str; 11] = [
    "setattr",
    "mknod",
    "unlink",
    "rmdir",
    "rename",
    "link",
    "create",
    "fallocate",
    "copy_file_range",
    "setxattr",
    "removexattr",
];

/// The inode of each handle, and the thread that opened it. A crash loses them.
pub(super) type Openers = BTreeMap<u64, (u64, u32)>;

/// The findings about one set of lost locks.
#[derive(Default)]
struct Findings {
    lost: Vec<(FileHandle, InodeId)>,
    /// The processes that had their descriptors when these locks were first checked.
    holders: Option<Vec<Origin>>,
    is_logged: bool,
    cleared: HashMap<u32, Instant>,
}

pub(crate) struct LostLocks {
    file_system: FileSystem,
    /// The bits of an inode's number that stat(2) shows.
    shown_bits: u64,
    /// Set as soon as it is mounted.
    pub(crate) device: OnceLock<Device>,
    pub(super) openers: Mutex<Openers>,
    findings: Mutex<Findings>,
}

impl LostLocks {
    pub(super) fn new(file_system: FileSystem, root: InodeId) -> Arc<Self> {
        let (device, openers, findings) = Default::default();
        Arc::new(Self { file_system, shown_bits: crate::snapshot::shown_bits(root), device, openers, findings })
    }

    /// The thread that opened a handle, or 0.
    pub(super) fn opener(&self, handle: FileHandle) -> u32 {
        self.openers.lock().get(&handle.0).map_or(0, |(_, thread)| *thread)
    }

    /// Applies [`Self::guard`] to a change.
    pub(super) fn guard_work(self: &Arc<Self>, call: &Call, mut work: Work) -> Work {
        if !CHANGES.contains(&call.operation()) {
            return work;
        }
        let (locks, call) = (Arc::clone(self), call.clone());
        Box::pin(async move {
            if let Err(errno) = locks.guard(call.thread(), &mut work).await {
                call.fail(errno);
            }
        })
    }

    /// Runs a thread's change, or fails with EIO. It checks again after every wait, in which the lock may have been lost.
    pub(super) async fn guard<T>(&self, thread: u32, change: impl Future<Output = T>) -> Result<T> {
        let mut change = std::pin::pin!(change);
        std::future::poll_fn(|context| {
            if self.refuses(thread) { Poll::Ready(Err(Errno::EIO)) } else { change.as_mut().poll(context).map(Ok) }
        })
        .await
    }

    pub(super) fn refuses(&self, thread: u32) -> bool {
        let lost = self.file_system.lost_locks();
        if lost.is_empty() {
            return false;
        }
        let (mut findings, now) = (self.findings.lock(), Instant::now());
        if findings.lost != lost {
            *findings = Findings { lost, ..Findings::default() };
        }
        findings.cleared.retain(|_, at| now < *at + CLEARANCE);
        if findings.cleared.contains_key(&thread) {
            return false;
        }
        let Some(proc) = self.device.get().copied().map(Proc) else { return true };
        let files = self.files_of(&findings.lost);
        let holders = findings.holders.get_or_insert_with(|| {
            files.iter().flat_map(|file| holders_of(&proc, file)).filter_map(|process| proc.origin(process)).collect()
        });
        if jobs::is_bystander(&proc, thread, &files, holders) {
            findings.cleared.insert(thread, now);
            return false;
        }
        if !std::mem::replace(&mut findings.is_logged, true) {
            files.iter().for_each(|file| log_holders(&proc, file));
        }
        true
    }

    fn files_of(&self, lost: &[(FileHandle, InodeId)]) -> Vec<LockedFile> {
        let mut files = BTreeMap::from_iter(lost.iter().map(|(_, inode)| (inode.0, Vec::new())));
        for (handle, (inode, thread)) in self.openers.lock().iter() {
            if let Some(openers) = files.get_mut(inode) {
                openers.push(Opener { thread: *thread, has_lost: lost.iter().any(|(it, _)| it.0 == *handle) });
            }
        }
        files.into_iter().map(|(inode, openers)| LockedFile { inode: inode & self.shown_bits, openers }).collect()
    }
}

fn holders_of(proc: &Proc, file: &LockedFile) -> impl Iterator<Item = u32> {
    processes::all().filter(move |pid| jobs::holds(proc, *pid, file) == Some(true))
}

fn log_holders(proc: &Proc, file: &LockedFile) {
    let holders = Vec::from_iter(holders_of(proc, file).map(processes::describe)).join(", ");
    tracing::error!(
        inode = file.inode,
        holders = if holders.is_empty() { "not visible to this mount" } else { &holders },
        "a lock was lost; until its descriptors are closed, changes by its holders, their descendants and unidentified callers fail"
    );
}
