//! Refuses the changes of a job that has lost a lock, until the lock's descriptors are closed (decision 37).
//!
//! A job is a process with such a descriptor, and its descendants. A caller that cannot be identified may belong to one.
//! The lock may be one of a mount that this one has replaced, whether that is dead or only detached.

mod former;
mod jobs;
mod processes;
mod record;

use super::Adapter;
use crate::mountinfo::Device;
use crate::proc;
use former::FormerMounts;
use holdfast_client::{FileHandle, FileSystem};
use holdfast_common::limits::{SESSION_KEEPALIVE_MS, SESSION_LEASE_MS};
use holdfast_common::{InodeId, clock};
use holdfast_fuse::{Call, Errno, Result, Work};
use jobs::{LockedFile, Opener, Origin, Processes as _};
use parking_lot::Mutex;
use processes::Proc;
use record::{LockState, Record, Records, Standing};
use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::runtime::Handle as Runtime;

/// A thread that belongs to no job is not examined again for this long.
const CLEARANCE: Duration = Duration::from_secs(1);
/// The record follows the session's lease at this interval, while it lists a lock.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(SESSION_KEEPALIVE_MS as u64);
/// A former mount that has not renewed its lease, while this one has had its own for so long, is taken to have lost its locks.
const DOUBT_MAX: Duration = Duration::from_millis(SESSION_LEASE_MS as u64);
const DOUBT_PAUSE: Duration = Duration::from_millis(100);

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

/// The findings about one set of locks.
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
    runtime: Runtime,
    /// The bits of an inode's number that stat(2) shows.
    shown_bits: u64,
    /// Set as soon as it is mounted.
    device: OnceLock<Device>,
    pub(super) openers: Mutex<Openers>,
    findings: Mutex<Findings>,
    /// The same for the locks of former mounts whose leases have run out.
    doubts: Mutex<Findings>,
    /// The last check found a lock that is not held. The next one must then update both findings, even if it finds none.
    has_findings: AtomicBool,
    former: Mutex<FormerMounts>,
    /// Exists while this process serves the mount.
    record: Mutex<Option<Record>>,
    /// A task renews the record. It changes only while `record` is locked.
    is_renewing: AtomicBool,
}

impl Adapter {
    /// This process serves the mount from now on.
    pub(crate) fn begin_lock_record(&self, device: Device) {
        self.lost_locks.begin(device);
        let locks = Arc::downgrade(&self.lost_locks);
        self.file_system.on_session_loss(move || locks.upgrade().iter().for_each(|it| it.renew()));
    }
}

async fn keep_renewing(locks: Weak<LostLocks>) {
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        let Some(locks) = locks.upgrade().filter(|it| it.continues_renewing()) else { return };
        locks.renew();
    }
}

impl LostLocks {
    pub(super) fn new(file_system: FileSystem, root: InodeId, point: &Path, runtime: Runtime) -> Arc<Self> {
        let (device, openers, findings, doubts, has_findings, record, is_renewing) = Default::default();
        let records = Records::new(crate::run_directory(nix::unistd::geteuid()), file_system.identity(), point);
        let (former, shown_bits) = (Mutex::new(FormerMounts::new(records)), crate::snapshot::shown_bits(root));
        Arc::new(Self {
            file_system,
            runtime,
            shown_bits,
            device,
            openers,
            findings,
            doubts,
            has_findings,
            former,
            record,
            is_renewing,
        })
    }

    fn begin(self: &Arc<Self>, device: Device) {
        self.device.get_or_init(|| device);
        let (records, fs) = (self.former.lock().records.clone(), &self.file_system);
        let (mut record, lease_end_ns) = (self.record.lock(), self.lease_end_ns());
        let open = fs.handles().into_iter().filter_map(|(handle, _)| Some(fs.open_file(handle).ok()?.1.inode));
        let inodes = open.chain(fs.lost_locks().into_iter().map(|(_, inode)| inode));
        let locked = inodes.filter_map(|inode| Some((inode.0 & self.shown_bits, self.state_of(inode)?)));
        if !record.insert(records.begin(device, lease_end_ns, locked)).is_empty() {
            self.begin_renewing();
        }
    }

    /// Returns false if a task renews the record already.
    fn begin_renewing(self: &Arc<Self>) -> bool {
        let is_idle = !self.is_renewing.swap(true, Ordering::Relaxed);
        if is_idle {
            self.runtime.spawn(keep_renewing(Arc::downgrade(self)));
        }
        is_idle
    }

    fn continues_renewing(&self) -> bool {
        let record = self.record.lock();
        let has_locks = record.as_ref().is_some_and(|it| !it.is_empty());
        self.is_renewing.store(has_locks, Ordering::Relaxed);
        has_locks
    }

    fn lease_end_ns(&self) -> u64 {
        let now_ns = clock::now_ns();
        let left = self.file_system.session_lease().map(|(_, left)| left.as_nanos());
        left.and_then(|left| now_ns.checked_add(left.try_into().ok()?)).unwrap_or(0)
    }

    fn state_of(&self, inode: InodeId) -> Option<LockState> {
        let is_lost = || self.file_system.lost_locks().iter().any(|(_, it)| *it == inode);
        self.file_system.is_locked(inode).then(|| if is_lost() { LockState::Lost } else { LockState::Held })
    }

    /// The lease is read first and written last, so that a new session's never covers the locks of the previous one.
    fn renew(&self) {
        let Some(record) = &mut *self.record.lock() else { return };
        let lease_end_ns = self.lease_end_ns();
        for (_, inode) in self.file_system.lost_locks() {
            record.set(inode.0 & self.shown_bits, Some(LockState::Lost));
        }
        record.renew(lease_end_ns);
    }

    /// The connection has ended. The locks that are left are lost.
    pub(crate) fn end(&self) {
        *self.record.lock() = None;
    }

    /// Must follow a request for a lock or an unlock, before its answer.
    pub(super) fn note_locking(self: &Arc<Self>, inode: InodeId) {
        if let Some(record) = &mut *self.record.lock() {
            // The record is empty, and its lease is old. A reader would doubt the new lock.
            if self.begin_renewing() {
                record.renew(self.lease_end_ns());
            }
            record.set(inode.0 & self.shown_bits, self.state_of(inode));
        }
    }

    /// Must follow a close, which may have ended locks.
    pub(super) fn note_close(self: &Arc<Self>, inode: InodeId) {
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
    ///
    /// This mount's session does not end with a former mount's, so the change waits while the lock is in doubt.
    pub(super) async fn guard<T>(&self, thread: u32, change: impl Future<Output = T>) -> Result<T> {
        let (mut change, mut doubted) = (std::pin::pin!(change), Duration::ZERO);
        while doubted < DOUBT_MAX {
            let attempt = std::future::poll_fn(|context| match self.standing_of_job(thread) {
                Standing::Held => change.as_mut().poll(context).map(|done| Some(Ok(done))),
                Standing::Doubted => Poll::Ready(None),
                Standing::Lost => Poll::Ready(Some(Err(Errno::EIO))),
            });
            if let Some(outcome) = attempt.await {
                return outcome;
            }
            Box::pin(tokio::time::sleep(DOUBT_PAUSE)).await;
            doubted = self.file_system.session_lease().map_or(Duration::ZERO, |_| doubted + DOUBT_PAUSE);
        }
        tracing::error!(
            caller = proc::describe(thread),
            "a former mount at this place is silent, and may have lost a lock; a change by its holder failed"
        );
        Err(Errno::EIO)
    }

    /// Whether a thread may make a change now.
    pub(super) fn allows(&self, thread: u32) -> bool {
        self.standing_of_job(thread) == Standing::Held
    }

    /// The worst standing of the locks that a thread may depend on.
    fn standing_of_job(&self, thread: u32) -> Standing {
        let former = self.former.lock().locks(self.device.get().copied());
        let lost = self.file_system.lost_locks();
        if !(lost.is_empty() && former.lost.is_empty() && former.doubted.is_empty()) {
            self.has_findings.store(true, Ordering::Relaxed);
        } else if !(self.has_findings.load(Ordering::Relaxed) && self.has_findings.swap(false, Ordering::Relaxed)) {
            return Standing::Held;
        }
        if self.concerns(thread, Standing::Lost, lost, former.lost) {
            Standing::Lost
        } else if self.concerns(thread, Standing::Doubted, Vec::new(), former.doubted) {
            Standing::Doubted
        } else {
            Standing::Held
        }
    }

    /// Whether a thread may belong to a job that has one of these locks, which all have this standing.
    fn concerns(
        &self,
        thread: u32,
        standing: Standing,
        lost: Vec<(FileHandle, InodeId)>,
        inherited: Vec<(Device, u64)>,
    ) -> bool {
        let mut findings = if standing == Standing::Lost { self.findings.lock() } else { self.doubts.lock() };
        if findings.lost != lost || findings.inherited != inherited {
            *findings = Findings { lost, inherited, ..Findings::default() };
        }
        if findings.lost.is_empty() && findings.inherited.is_empty() {
            return false;
        }
        let now = Instant::now();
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
        if standing == Standing::Lost && !std::mem::replace(&mut findings.is_logged, true) {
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
    proc::processes().filter(move |pid| jobs::holds(&Proc, *pid, file) == Some(true))
}

fn log_holders(file: &LockedFile) {
    let holders = Vec::from_iter(holders_of(file).map(proc::describe)).join(", ");
    tracing::error!(
        inode = file.inode,
        holders = if holders.is_empty() { "not visible to this mount" } else { &holders },
        "a lock was lost; until its descriptors are closed, changes by its holders, their descendants and unidentified callers fail"
    );
}
