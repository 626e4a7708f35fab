//! A diff page by page, for callers whose memory must not grow with the number of changes.

use super::Diff;
use crate::error::Result;
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::meta::Code;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{self, Difference, Span};
use holdfast_volume::unless;

/// A position in one listing. The default is its start.
#[derive(Debug)]
pub struct Cursor(Option<Bytes>);

impl Default for Cursor {
    fn default() -> Self {
        Self(Some(Bytes::new()))
    }
}

impl Diff<'_> {
    /// The next changed inodes and directory entries of the whole volume. An item may come several times.
    pub async fn next_differences(self, cursor: &mut Cursor) -> Result<Option<Vec<Difference>>> {
        Ok(self.next_items(self.subject(InodeId(0)), cursor).await?)
    }

    /// The next files of the base that were cloned or deduplicated. None if the metanodes are too old to record them.
    pub(crate) async fn next_lenders(self, cursor: &mut Cursor) -> Result<Option<Vec<Difference>>> {
        let subject = Subject::Lenders(volume::Diff { from: self.base.id, to: self.target.id, inode: 0 });
        Ok(unless(Code::NotSupported, self.next_items(subject, cursor).await)?.flatten())
    }

    async fn next_items(
        self,
        subject: Subject,
        cursor: &mut Cursor,
    ) -> Result<Option<Vec<Difference>>, holdfast_client::Error> {
        while let Some(position) = cursor.0.take() {
            if let Some(page) = unless(Code::Changed, self.fs.query(subject, position).await)? {
                cursor.0 = page.next;
                return Ok(Some(page.differences));
            }
            // A snapshot between the two was deleted or added. Only a few can be added there, so the restarts end.
            *cursor = Cursor::default();
        }
        Ok(None)
    }

    /// The next changed ranges of a file that both snapshots have. They ascend, and may exceed its size.
    pub async fn next_ranges(self, inode: InodeId, cursor: &mut Cursor) -> Result<Option<Vec<Span>>> {
        let Some(position) = cursor.0.take() else { return Ok(None) };
        let page = self.fs.query(self.subject(inode), position).await?;
        cursor.0 = page.next;
        Ok(Some(page.ranges))
    }
}
