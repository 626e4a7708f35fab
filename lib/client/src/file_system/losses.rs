//! A sync of the whole mount that says what was lost. It is not part of the stable API.

use super::{FileSystem, paths};
use crate::core::effects::Input;
use crate::runtime::within;
use crate::{Error, FileHandle};
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::meta::{Code, GetAttr, read_request};
use holdfast_proto::security::Limits;
use holdfast_proto::volume::query::Subject;
use std::collections::BTreeMap;
use std::time::Duration;

/// Requests in flight at a time, and the most inodes that are listed for lost operations.
const INODES_AT_ONCE: usize = 64;
/// A loss is reported even if the cluster does not supply its details.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(10);

/// An inode that a loss has affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostFile {
    /// Its number.
    pub inode: InodeId,
    /// It was deleted, or its creation was lost.
    pub is_gone: bool,
    /// Its owner, if known.
    pub uid: Option<u32>,
}

/// Everything that a sync has to report.
#[derive(Debug)]
pub struct Losses {
    /// Files that have lost data.
    pub data: Vec<LostFile>,
    /// Set if directory operations may have been lost, with some of the affected inodes that still exist.
    pub operations: Option<Vec<LostFile>>,
}

#[doc(hidden)]
impl FileSystem {
    /// Longest time that a call may take on this mount.
    #[must_use]
    pub fn longest_call(&self) -> Duration {
        self.mounted.shell.with(|core, _| core.longest_call())
    }

    /// Records a lost write for a failed write-back of mapped pages, which has no caller to report to.
    pub fn lose_pages(&self, handle: FileHandle, error: Error) {
        self.mounted.shell.put_in(Input::PagesLost(handle, error));
    }

    /// Whether the write-backs of a file are refused, because they might undo a change of another client.
    #[must_use]
    pub fn has_outdated_pages(&self, handle: FileHandle) -> bool {
        self.mounted.shell.with(|core, _| core.files.has_outdated_pages(handle))
    }

    /// The name by which an open file was opened, if that is known.
    #[must_use]
    pub fn opened_name(&self, inode: InodeId) -> Option<Bytes> {
        self.mounted.shell.with(|core, _| core.files.file_name(inode))
    }

    /// Fails a sync of the whole mount that makes no progress, even if other calls wait forever. The data is kept.
    pub(super) async fn with_sync_deadline(&self, mut sync: BoxFuture<'_, Result<(), Error>>) -> Result<(), Error> {
        let shell = &self.mounted.shell;
        let begun = shell.now();
        loop {
            let left = shell.with(|core, now| core.time_left_for_sync(begun, now));
            if left.is_zero() {
                return Err(Error::TimedOut("written data has not been flushed yet; it remains buffered".to_owned()));
            }
            if let Some(outcome) = within(&*shell.runtime, left, &mut sync).await {
                return outcome;
            }
        }
    }

    /// As [`Self::sync_all`], but it times out on a hard mount too.
    pub async fn sync_or_time_out(&self) -> Result<(), Error> {
        self.with_sync_deadline(Box::pin(self.sync_all())).await
    }

    /// As [`Self::sync_or_time_out`], and returns whether a loss is unreported. It stays so, because sync(2) discards its result.
    pub async fn sync_and_peek(&self) -> Result<bool, Error> {
        match self.sync_or_time_out().await {
            Err(Error::SessionLost) => {
                self.mounted.shell.with(|core, _| core.asyncdirs.lost.report_again());
                self.mounted.shell.put_in(Input::Tick);
                Ok(true)
            }
            synced => synced.map(|()| !self.untold_losses().is_empty()),
        }
    }

    /// As [`Self::sync_or_time_out`]. A file that is gone is returned only once, because no fsync can clear its loss.
    /// For `is_repeated`, see [`Self::check_repeated_sync`].
    pub async fn sync_and_report(&self, is_repeated: bool) -> Result<Losses, Error> {
        let (shell, synced) = (&self.mounted.shell, self.sync_or_time_out().await);
        let unexamined = |inode| LostFile { inode, is_gone: false, uid: None };
        let mut operations: Option<Vec<_>> =
            match synced.and_then(|()| if is_repeated { self.check_repeated_sync(None) } else { Ok(()) }) {
                Ok(()) => None,
                Err(Error::SessionLost) => Some(
                    shell.with(|core, _| core.asyncdirs.lost.inodes().take(INODES_AT_ONCE).map(unexamined).collect()),
                ),
                Err(error) => return Err(error),
            };
        let mut data: Vec<_> = self.untold_losses().into_iter().map(unexamined).collect();
        within(
            &*shell.runtime,
            DETAILS_TIMEOUT,
            Box::pin(async {
                self.examine(&mut data).await;
                self.examine(operations.as_deref_mut().unwrap_or_default()).await;
            }),
        )
        .await;
        if let Some(files) = &mut operations {
            files.retain(|file| !file.is_gone);
        }
        shell
            .with(|core, _| data.iter().filter(|file| file.is_gone).for_each(|file| drop(core.files.hear(file.inode))));
        shell.put_in(Input::Tick);
        Ok(Losses { data, operations })
    }

    async fn examine(&self, files: &mut [LostFile]) {
        for files in files.chunks_mut(INODES_AT_ONCE) {
            let questions: Vec<_> = files
                .iter()
                .map(|file| self.ask(read_request::Op::GetAttr(GetAttr { inode: file.inode.0, is_stat: false })))
                .collect();
            for (answer, file) in join_all(questions).await.into_iter().zip(files) {
                match answer.map(|response| response.attr) {
                    Ok(Some(attr)) => {
                        file.is_gone = attr.nlink == 0 && attr.flags & InodeFlags::LINKABLE.bits() == 0;
                        file.uid = Some(attr.uid);
                    }
                    Err(Error::Refused { code: Code::NotFound | Code::Stale, .. }) => file.is_gone = true,
                    Ok(None) | Err(_) => {}
                }
            }
        }
    }

    /// A path of each inode relative to `top`, if one is found in time.
    pub async fn paths_below(&self, top: InodeId, inodes: &[InodeId]) -> BTreeMap<InodeId, Option<Bytes>> {
        let mut paths: BTreeMap<_, _> = inodes.iter().map(|inode| (*inode, (*inode == top).then(Bytes::new))).collect();
        let (shell, is_restricted) =
            (&self.mounted.shell, self.mounted.grant.limits.is_some_and(|it| it != Limits::default()));
        if !paths.is_empty() {
            within(
                &*shell.runtime,
                DETAILS_TIMEOUT,
                Box::pin(async {
                    // A restricted credential may not query the table.
                    if is_restricted || self.query_paths(top, &mut paths).await.is_none() {
                        paths::search(self, top, &mut paths).await;
                    }
                }),
            )
            .await;
        }
        paths
    }

    async fn query_paths(&self, top: InodeId, paths: &mut BTreeMap<InodeId, Option<Bytes>>) -> Option<()> {
        let mut prefix = self.query(Subject::Paths(top.0), Bytes::new()).await.ok()?.paths.pop()?.to_vec();
        prefix.extend((!prefix.is_empty()).then_some(b'/'));
        for (inode, path) in paths {
            let all = self.query(Subject::Paths(inode.0), Bytes::new()).await.unwrap_or_default().paths;
            if let Some(found) = all.iter().find(|it| it.starts_with(&prefix)) {
                *path = Some(found.slice(prefix.len()..));
            }
        }
        Some(())
    }
}
