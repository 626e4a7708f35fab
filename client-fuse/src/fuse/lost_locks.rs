//! Refuses the changes of a job that has lost a lock, until the lock's descriptors are closed (decision 37).
//!
//! A job is a process with such a descriptor, and its descendants. A caller that cannot be identified may belong to one.
//! The lock may be one of a dead mount that this one has replaced.

mod former;
mod jobs;
mod processes;
mod record;

use crate::mountinfo::Device;
use former::FormerMounts;
use holdfast_client::{FileHandle, FileSystem};
use holdfast_common::InodeId;
use holdfast_fuse::{Call, Errno, Result, Work};
use jobs::{LockedFile, Opener, Origin, Processes as _};
use parking_lot::Mutex;
use processes::Proc;
use record::{Record, Records};
use std::collections::{BTreeMap, HashMap};
use std::path::Path;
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
    /// Those of former mounts, by device and inode number.
    inherited: Vec<(Device, u64)>,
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
    device: OnceLock<Device>,
    pub(super) openers: Mutex<Openers>,
    findings: Mutex<Findings>,
    former: Mutex<FormerMounts>,
    /// Exists while this process serves the mount.
    record: Mutex<Option<Record>>,
}

impl LostLocks {
    pub(super) fn new(file_system: FileSystem, root: InodeId, point: &Path) -> Arc<Self> {
        let (device, openers, findings, record) = Default::default();
        let records = Records::new(crate::run_directory(nix::unistd::geteuid()), file_system.identity(), point);
        let (former, shown_bits) = (Mutex::new(FormerMounts::new(records)), crate::snapshot::shown_bits(root));
        Arc::new(Self { file_system, shown_bits, device, openers, findings, former, record })
    }

    /// This process serves the mount from now on.
    pub(crate) fn begin(&self, device: Device) {
        self.device.get_or_init(|| device);
        let (records, fs) = (self.former.lock().records.clone(), &self.file_system);
        let mut record = self.record.lock();
        let open = fs.handles().into_iter().filter_map(|(handle, _)| Some(fs.open_file(handle).ok()?.1.inode));
        let locked = open.filter(|inode| fs.is_locked(*inode)).map(|inode| inode.0 & self.shown_bits);
        *record = Some(records.begin(device, locked));
    }

    /// The connection has ended. The locks that are left are lost.
    pub(crate) fn end(&self) {
        *self.record.lock() = None;
    }

    /// Must follow a request for a lock or an unlock, before its answer.
    pub(super) fn note_locking(&self, inode: InodeId) {
        if let Some(record) = &mut *self.record.lock() {
            record.set(inode.0 & self.shown_bits, self.file_system.is_locked(inode));
        }
    }

    /// Must follow a close, which may have ended locks.
    pub(super) fn note_close(&self, inode: InodeId) {
        let is_listed = self.record.lock().as_ref().is_some_and(|record| record.lists(inode.0 & self.shown_bits));
        if is_listed {
            self.note_locking(inode);
        }
    }

    /// A mapping is written back for its opener. It may outlive that thread, so the process stands in for it.
    pub(super) fn note_open(&self, handle: FileHandle, inode: InodeId, thread: u32, may_be_mapped: bool) {
        let process = may_be_mapped.then(|| Proc.ids(thread)).flatten().map(|(process, _)| process);
        self.openers.lock().insert(handle.0, (inode.0, process.unwrap_or(thread)));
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
        let inherited = self.former.lock().lost_locks();
        let lost = self.file_system.lost_locks();
        if lost.is_empty() && inherited.is_empty() {
            return false;
        }
        let (mut findings, now) = (self.findings.lock(), Instant::now());
        if findings.lost != lost || findings.inherited != inherited {
            *findings = Findings { lost, inherited, ..Findings::default() };
        }
        findings.cleared.retain(|_, at| now < *at + CLEARANCE);
        if findings.cleared.contains_key(&thread) {
            return false;
        }
        let Some(mut files) = self.files_of(&findings.lost) else { return true };
        files.extend(findings.inherited.iter().map(|&(device, inode)| LockedFile {
            device,
            inode,
            openers: Vec::new(),
        }));
        let holders = findings.holders.get_or_insert_with(|| {
            files.iter().flat_map(holders_of).filter_map(|process| Proc.origin(process)).collect()
        });
        if jobs::is_bystander(&Proc, thread, &files, holders) {
            findings.cleared.insert(thread, now);
            return false;
        }
        if !std::mem::replace(&mut findings.is_logged, true) {
            files.iter().for_each(log_holders);
        }
        true
    }

    /// `None` if there are some, and the mount's device is not known yet.
    fn files_of(&self, lost: &[(FileHandle, InodeId)]) -> Option<Vec<LockedFile>> {
        let mut files = BTreeMap::from_iter(lost.iter().map(|(_, inode)| (inode.0, Vec::new())));
        for (handle, (inode, thread)) in self.openers.lock().iter() {
            if let Some(openers) = files.get_mut(inode) {
                openers.push(Opener { thread: *thread, has_lost: lost.iter().any(|(it, _)| it.0 == *handle) });
            }
        }
        let file = |(inode, openers): (u64, _)| {
            Some(LockedFile { device: *self.device.get()?, inode: inode & self.shown_bits, openers })
        };
        files.into_iter().map(file).collect()
    }
}

fn holders_of(file: &LockedFile) -> impl Iterator<Item = u32> {
    processes::all().filter(move |pid| jobs::holds(&Proc, *pid, file) == Some(true))
}

fn log_holders(file: &LockedFile) {
    let holders = Vec::from_iter(holders_of(file).map(processes::describe)).join(", ");
    tracing::error!(
        inode = file.inode,
        holders = if holders.is_empty() { "not visible to this mount" } else { &holders },
        "a lock was lost; until its descriptors are closed, changes by its holders, their descendants and unidentified callers fail"
    );
}
