//! Lets the table copy many files of one directory with one entry.

use super::Applier;
use crate::error::{Error, Result};
use bytes::Bytes;
use holdfast_client::NodeKind;
use holdfast_common::InodeId;
use holdfast_proto::meta::Code;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{NameCopies, Query, Requester, TreeEntry, TreePosition};
use holdfast_volume::{Pages, unless};

/// These bound the time for which other requests wait behind a job's entries.
pub(super) const BATCH_NAMES_MAX: usize = NameCopies::NAMES_MAX / 2;
pub(super) const NAMES_IN_FLIGHT_MAX: usize = 2 * BATCH_NAMES_MAX;

impl Applier<'_> {
    /// A page of a directory in the source's snapshot, and whether more follow.
    pub(super) async fn entries_after(&self, directory: InodeId, cookie: u64) -> Result<(Vec<TreeEntry>, bool)> {
        // The leases of an ordinary listing save requests only if the files are read.
        if self.remote.is_some() {
            let (entries, next) = Pages { after: Some(cookie), ..Pages::of(directory) }.read(self.from).await?;
            let entries = entries.into_iter().map(|it| TreeEntry {
                name: it.name,
                inode: it.inode.0,
                cookie: it.cookie,
                is_directory: it.kind == NodeKind::Directory,
                ..TreeEntry::default()
            });
            return Ok((entries.collect(), next.is_some()));
        }
        let cursor = Bytes::copy_from_slice(&cookie.to_be_bytes());
        let query = Query {
            subject: Some(Subject::TreeNames(true)),
            requester: Some(Requester { top: directory.0, ..Requester::default() }),
            positions: vec![TreePosition { directory: directory.0, cursor, ..TreePosition::default() }],
            ..Query::default()
        };
        let listing = self.from.report(query).await?.listings.pop().ok_or(Error::SnapshotGone)?;
        Ok((listing.entries, listing.next.is_some()))
    }

    /// Copies names of a snapshot's directory. Returns the indexes of those that must be copied one by one.
    pub(super) async fn copy_batch(&self, from: InodeId, to: InodeId, names: Vec<Bytes>) -> Result<Vec<usize>> {
        let count = names.len();
        let _turn = self.batched_names.acquire_many(u32::try_from(count).expect("a batch is bounded")).await;
        let copies = NameCopies { from: from.0, to: to.0, names, copies_records: !self.makes_versions };
        let Some((left, shared_bytes)) = unless(Code::NotSupported, self.to.copy_names(copies).await)? else {
            return Ok(Vec::from_iter(0..count));
        };
        let mut totals = self.job.totals.lock();
        totals.files_count += count.saturating_sub(left.len()) as u64;
        totals.shared_bytes = totals.shared_bytes.saturating_add(shared_bytes);
        Ok(left)
    }
}
