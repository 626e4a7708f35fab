//! Stores the progress of a job in its destination, so that another attempt continues there
//! ([decision 29](../../../../docs/internals/decisions/0029-replication.md)).

use super::Applier;
use super::frontier::Frontier;
use crate::catalog::session;
use crate::error::{Error, Result};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, select};
use holdfast_client::{FileSystem, XattrMode};
use holdfast_common::InodeId;
use holdfast_proto::volume::Bookmark;
use prost::Message as _;
use std::time::Duration;

/// Only root can set it.
pub(crate) const BOOKMARK_XATTR: &[u8] = b"trusted.holdfast.clone";
const SAVE_PAUSE: Duration = Duration::from_secs(2);
/// Fewer files are visited again, which costs little, and lets the remaining ones share their data.
const SKIPPED_FILES_MIN: u64 = 128;

/// The place of a job's bookmark.
pub(crate) enum Journal {
    /// The policy.
    Replica,
    /// An attribute of the hidden directory.
    Clone {
        directory: InodeId,
        /// The name of a file in it that is no part of the clone.
        marker: Bytes,
        /// The path of the source within its snapshot.
        source_path: Bytes,
    },
}

impl Journal {
    pub(crate) async fn store(&self, fs: &FileSystem, bookmark: &Bookmark) -> Result<()> {
        if let Self::Clone { directory, .. } = self {
            let value = Bytes::from(bookmark.encode_to_vec());
            return Ok(fs.set_xattr(*directory, BOOKMARK_XATTR, value, XattrMode::Any).await?);
        }
        let receiver = session(fs)?;
        let changing = fs.change_policy::<Error>(|policy| {
            let own = policy.replica.as_mut().filter(|it| it.receiver == receiver && it.receiving == bookmark.job);
            own.ok_or(Error::Fenced)?.bookmark = Some(bookmark.clone());
            Ok(())
        });
        changing.await.map(drop)
    }
}

impl Applier<'_> {
    /// Continues at a bookmark, and stores later ones.
    pub(crate) fn journaled(mut self, journal: Journal, bookmark: Bookmark) -> Self {
        *self.frontier.get_mut() = Frontier::at(bookmark.position.clone());
        (self.journal, *self.bookmark.get_mut()) = (Some(journal), Some(bookmark));
        self
    }

    pub(super) async fn with_journal(&self, work: BoxFuture<'_, Result<()>>) -> Result<()> {
        let Some(journal) = &self.journal else { return work.await };
        let work = async {
            work.await?;
            self.close_journal().await
        };
        select(self.keep_saving(journal).boxed(), work.boxed()).await.factor_first().0
    }

    /// Waits for a bookmark that is being stored. No other follows.
    pub(super) async fn close_journal(&self) -> Result<()> {
        let was_open = self.bookmark.lock().await.take().is_some();
        if was_open && let Some(Journal::Clone { directory, marker, .. }) = &self.journal {
            self.to.unlink(*directory, marker).await?;
        }
        Ok(())
    }

    /// Returns only after a failure.
    async fn keep_saving(&self, journal: &Journal) -> Result<()> {
        let mut counted = self.job.totals();
        loop {
            tokio::time::sleep(SAVE_PAUSE).await;
            let (mut bookmark, totals) = (self.bookmark.lock().await, self.job.totals());
            let Some(bookmark) = bookmark.as_mut() else { continue };
            let stored = bookmark.clone();
            bookmark.files_count = bookmark.files_count.saturating_add(totals.files_count - counted.files_count);
            bookmark.sent_bytes = bookmark.sent_bytes.saturating_add(totals.sent_bytes - counted.sent_bytes);
            counted = totals;
            let reached = self.frontier.lock().reached().unwrap_or_default();
            if reached > bookmark.position && bookmark.files_count >= SKIPPED_FILES_MIN {
                // After the position is read, so that it covers all tasks before it.
                self.make_durable().await?;
                bookmark.position = reached;
            }
            if *bookmark != stored {
                journal.store(self.to, bookmark).await?;
            }
        }
    }
}
