//! Takes the right to map a file for writing, which one mount has at a time, handles failed write-backs, and serves the appends of
//! handles that can be mapped (decision 24).

use super::Adapter;
use super::convert::errno;
use bytes::Bytes;
use holdfast_client::{Error, FileHandle, FileSystem};
use holdfast_common::{Backoff, InodeId};
use holdfast_fuse::{Errno, Result};
use std::ops::Range;
use std::time::{Duration, Instant};

/// The pauses of an open that waits for another mount to report a close: 63 ms in all.
const CLOSE_PAUSES_COUNT: usize = 6;
/// No open waits for this long after one has waited in vain, so that files with several writers still open quickly.
const WAIT_INTERVAL: Duration = Duration::from_secs(1);

/// A write-back of mapped pages. The kernel tells only a waiting sync or close of its failure, and then discards the stores. So the
/// mount records a lost write unless it succeeds, also if it is cancelled.
pub(super) struct WriteBack<'a> {
    file_system: &'a FileSystem,
    file: FileHandle,
    failure: Option<Errno>,
}

impl WriteBack<'_> {
    pub(super) fn end(mut self, failure: Option<Errno>) {
        self.failure = failure;
    }
}

impl Drop for WriteBack<'_> {
    fn drop(&mut self) {
        let error = match self.failure {
            None => return,
            Some(Errno::EDQUOT) => Error::Quota,
            Some(Errno::ENOSPC) => Error::NoSpace,
            Some(errno) => Error::WriteLost(errno.desc().to_owned()),
        };
        self.file_system.lose_pages(self.file, error);
    }
}

impl Adapter {
    pub(super) fn begin_write_back(&self, file: FileHandle) -> WriteBack<'_> {
        WriteBack { file_system: &self.file_system, file, failure: Some(Errno::ETIMEDOUT) }
    }

    /// Follows the open of a handle that could be mapped. A kernel reports the last close only after close(2) has returned, so the
    /// other writer that the leader knows may be gone.
    pub(super) async fn await_mapping_right(&self, file: FileHandle, inode: InodeId) {
        if self.maps_direct_handles()
            || self.file_system.take_mapping_right(file)
            || self.waited_in_vain_at.lock().is_some_and(|at| at.elapsed() < WAIT_INTERVAL)
        {
            return;
        }
        for pause in Backoff::LOCAL.take(CLOSE_PAUSES_COUNT) {
            tokio::time::sleep(pause).await;
            if self.ask_for_mapping_right(file, inode).await != Ok(false) {
                return;
            }
        }
        *self.waited_in_vain_at.lock() = Some(Instant::now());
    }

    /// A mapping outlives its session, and so its right. It may go on unless another mount has opened the file for writing.
    pub(super) async fn check_mapping_right(&self, file: FileHandle, inode: InodeId) -> Result<()> {
        if self.maps_direct_handles()
            || self.file_system.take_mapping_right(file)
            // The write itself refuses those.
            || self.file_system.has_outdated_pages(file)
            || self.ask_for_mapping_right(file, inode).await?
        {
            return Ok(());
        }
        // An errno cannot carry the cause.
        self.file_system.lose_pages(file, Error::WriteLost("another mount has taken the file over".to_owned()));
        Err(Errno::EIO)
    }

    /// An append that the kernel has copied to its pages, at the end of the file that it `believed`.
    pub(super) async fn append_pages(
        &self,
        file: FileHandle,
        inode: InodeId,
        believed: Range<u64>,
        data: Bytes,
        kills_suid_sgid: bool,
    ) -> Result<()> {
        let (node, pages) = (self.caches.node(inode), &self.caches.pages);
        let append = pages.note_append(node, believed.clone());
        let _extending = self.resize_to(inode, believed.end);
        let place = (believed.start, append.is_unfinished);
        self.file_system.append_pages(file, place, data, kills_suid_sgid).await.map_err(errno)?;
        let is_misplaced = self.file_system.open_file(file).is_ok_and(|(_, known)| known.size_bytes != believed.end);
        if let Some(shown) = append.shown.filter(|_| is_misplaced) {
            pages.drop_misplaced(&self.runtime, node, shown).await;
        }
        Ok(())
    }

    /// The grant that comes with the attributes tells of other writers.
    async fn ask_for_mapping_right(&self, file: FileHandle, inode: InodeId) -> Result<bool> {
        self.file_system.get_attributes(inode).await.map_err(errno)?;
        Ok(self.file_system.take_mapping_right(file))
    }
}
