//! Requests that a crashed process had read. It may have executed any part of them (decision 25).

use super::Adapter;
use super::convert::{OPEN_TO_EXECUTE, errno};
use super::pages::Access;
use holdfast_client::FileHandle;
use holdfast_common::limits::CACHE_VALIDITY_MS;
use holdfast_fuse::{Call, Errno, Result, Work};
use std::time::Duration;

/// Whether an operation may run a second time. All others fail with EIO. A write decides for itself.
pub(super) fn is_repeatable(operation: &str) -> bool {
    let only_reads = ["lookup", "getattr", "readlink", "read", "lseek", "readdir", "getxattr", "listxattr", "statfs"];
    let on_handles =
        ["open", "opendir", "release", "releasedir", "getlk", "setlk", "flush", "fsync", "fsyncdir", "syncfs", "write"];
    only_reads.contains(&operation) || on_handles.contains(&operation)
}

/// The word that the client's ledger keeps for a handle: the number of the request that opened it, its [`Access`], and whether
/// it is executed.
#[derive(Clone, Copy)]
pub(super) struct Label(pub(super) u64);

impl Label {
    const ACCESS_BITS: u32 = 2;
    const PROGRAM: u64 = 1 << 63;

    pub(super) fn new(request: u64, access: Access) -> Self {
        Self(request << Self::ACCESS_BITS | access as u64)
    }

    pub(super) fn request(self) -> u64 {
        (self.0 & !Self::PROGRAM) >> Self::ACCESS_BITS
    }

    pub(super) fn opened_with(self, flags: i32) -> Self {
        if flags & OPEN_TO_EXECUTE == 0 { self } else { Self(self.0 | Self::PROGRAM) }
    }

    pub(super) fn is_program(self) -> bool {
        self.0 & Self::PROGRAM != 0
    }

    /// `None` if no label was set: the kernel has not learned of the handle.
    pub(super) fn access(self) -> Option<Access> {
        [Access::Direct, Access::Cached, Access::Mappable]
            .into_iter()
            .find(|it| Self::new(self.request(), *it).0 == self.0 & !Self::PROGRAM)
    }
}

impl Adapter {
    /// The kernel takes a failed change for none. So the answer waits until the names and attributes that it was lent have expired.
    pub(super) fn refuse_resent(&self, call: Call, work: Work) {
        let running = self.activity.begin();
        self.runtime.spawn(async move {
            tokio::time::sleep(Duration::from_millis(CACHE_VALIDITY_MS.into())).await;
            call.fail(Errno::EIO);
            drop((work, running));
        });
    }

    /// Releases the handle that the first execution of this request may have opened. The kernel never will.
    pub(super) fn release_unanswered(&self, call: &Call) {
        if matches!(call.operation(), "open" | "create") {
            let opened = self.file_system.handles().into_iter().find(|(_, it)| Label(*it).request() == call.number());
            opened.into_iter().for_each(|(file, _)| self.discard(file));
        }
    }

    pub(super) fn discard(&self, file: FileHandle) {
        self.lost_locks.openers.lock().remove(&file.0);
        if let Ok((_, known)) = self.file_system.open_file(file) {
            self.caches.pages.release(self.caches.node(known.inode), holdfast_fuse::Handle(file.0));
        }
        let (file_system, running) = (self.file_system.clone(), self.activity.begin());
        self.runtime.spawn(async move {
            // A lost write stays with the file.
            let _ = file_system.release_unflushed(file).await;
            drop(running);
        });
    }

    /// The first execution of a sync may have consumed the report of a lost write.
    pub(super) fn check_sync(&self, call: &Call, file: Option<FileHandle>) -> Result<()> {
        if call.is_resent() { self.file_system.check_repeated_sync(file).map_err(errno) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_keeps_its_request_and_access_and_differs_from_none() {
        let labels = [Access::Direct, Access::Cached, Access::Mappable].map(|access| (Label::new(6, access), access));
        assert_eq!(labels.map(|(label, _)| label.0), [25, 26, 27]);
        assert!(labels.iter().all(|(label, access)| (label.request(), label.access()) == (6, Some(*access))));
        assert_eq!(Label(0).access(), None);
        let program = labels[1].0.opened_with(OPEN_TO_EXECUTE);
        assert_eq!((program.request(), program.access(), program.is_program()), (6, Some(Access::Cached), true));
    }
}
