//! Decides which ranges of a file are shared, sent or left alone.

use super::Applier;
use super::transfer::{Transfer, next_data, open_to_read};
use crate::diff::Diff;
use crate::error::Result;
use crate::names::{Inode, paths_of, require};
use futures::FutureExt as _;
use holdfast_common::InodeId;
use holdfast_proto::meta::Code;
use holdfast_proto::snapshots::tagged;
use holdfast_proto::volume::{self, query::Subject};
use holdfast_volume::{each, unless};
use std::collections::BTreeSet;
use std::ops::Range;

impl Applier<'_> {
    pub(super) async fn update_content(&self, diff: Diff<'_>, wanted: &Inode, present: &Inode) -> Result<()> {
        let mut ranges = diff.ranges(wanted.id).await?;
        if let Some(remote) = self.remote
            && let Some(progress) = remote.progress
        {
            // Each byte is written once, so what an earlier attempt has changed is final.
            let done = Diff { fs: self.to, base: remote.base, target: progress }.ranges(present.id).await?;
            ranges = subtract(ranges, &done);
        }
        self.write(wanted, present.id, ranges).await
    }

    /// A new file is written in order, and commits are in order, so an adopted one is complete up to its size.
    pub(super) async fn create_content(&self, wanted: &Inode, copy: InodeId, present_bytes: u64) -> Result<()> {
        if present_bytes > 0 {
            self.note_present(wanted.id, copy, present_bytes).boxed().await?;
        }
        self.write(wanted, copy, Vec::from_iter(Some(present_bytes..u64::MAX))).await
    }

    /// Finds the files that were cloned or deduplicated since the base, so that new files share the destination's copies of them.
    pub(super) async fn note_lenders(&self, diff: Diff<'_>) -> Result<()> {
        let Some(remote) = self.remote else { return Ok(()) };
        let note = |inode: u64| {
            async move {
                let lender = tagged(diff.base.id, InodeId(inode));
                let Some(path) = paths_of(self.from, lender).await?.pop() else { return Result::<_>::Ok(()) };
                let copy = require(self.to, remote.base.root(), &path).await?;
                self.note_present(lender, copy.id, copy.attr.size_bytes).await
            }
            .boxed()
        };
        each(Vec::from_iter(lenders(diff).await?), note).await.map(drop)
    }

    /// Records that a file of the destination begins with so much of the source's file.
    async fn note_present(&self, source: InodeId, copy: InodeId, bytes: u64) -> Result<()> {
        let (reader, mut start) = (open_to_read(self.from, source).await?, 0);
        while start < bytes {
            let (extents, next) = next_data(self.from, reader, start..bytes).await?;
            extents.into_iter().for_each(|extent| self.sent.lock().note(extent, copy));
            start = next;
        }
        Ok(self.from.release(reader).await?)
    }

    async fn write(&self, wanted: &Inode, copy: InodeId, mut ranges: Vec<Range<u64>>) -> Result<()> {
        ranges.iter_mut().for_each(|range| range.end = range.end.min(wanted.attr.size_bytes));
        ranges.retain(|range| !range.is_empty());
        if ranges.is_empty() {
            return Ok(());
        }
        let transfer = Transfer::open(self.job, (self.from, wanted.id), (self.to, copy)).await?;
        match self.remote {
            Some(_) => transfer.send(ranges, &self.sent).boxed().await?,
            // Sharing what lies between them changes nothing, but would count as a change in later snapshots.
            None => {
                for range in ranges {
                    transfer.share(range).boxed().await?;
                }
            }
        }
        transfer.close().await
    }
}

/// Empty if the source's metanodes are too old to record them.
async fn lenders(diff: Diff<'_>) -> Result<BTreeSet<u64>> {
    let subject = Subject::Lenders(volume::Diff { from: diff.base.id, to: diff.target.id, inode: 0 });
    // Each repetition follows the deletion of a snapshot between the two, and only a replica adds any there.
    loop {
        let listed = unless(Code::NotSupported, diff.fs.query_all(subject, |page| page.differences).await);
        if let Some(listed) = unless(Code::Changed, listed)? {
            return Ok(listed.into_iter().flatten().map(|it| it.inode).collect());
        }
    }
}

/// Both lists ascend.
fn subtract(ranges: Vec<Range<u64>>, done: &[Range<u64>]) -> Vec<Range<u64>> {
    let mut left = Vec::new();
    for Range { mut start, end } in ranges {
        for part in done[done.partition_point(|it| it.end <= start)..].iter().take_while(|it| it.start < end) {
            left.push(start..part.start);
            start = part.end;
        }
        left.push(start..end);
    }
    left.retain(|range| !range.is_empty());
    left
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finished_ranges_are_left_out() {
        let left = subtract(vec![0..10, 20..30, 40..50, 60..70], &[0..2, 4..6, 9..25, 30..55]);
        assert_eq!(left, [2..4, 6..9, 25..30, 60..70]);
    }
}
