//! Decides which ranges of a file are shared, sent or left alone.

use super::Applier;
use super::transfer::Transfer;
use crate::attributes::Obtained;
use crate::contents::{next_data, open_to_read};
use crate::diff::{Cursor, Diff};
use crate::error::Result;
use crate::names::{Inode, paths_of, require};
use futures::FutureExt as _;
use holdfast_client::FileHandle;
use holdfast_common::InodeId;
use holdfast_proto::snapshots::tagged;
use holdfast_proto::volume::{Difference, Span};
use holdfast_volume::each;
use std::ops::Range;

impl Applier<'_> {
    pub(super) async fn update_content(&self, diff: Diff<'_>, wanted: &Inode, present: &Inode) -> Result<()> {
        // Each byte is written once, so what an earlier attempt has changed is final.
        let earlier = self.remote.and_then(|it| Some(Diff { fs: self.to, base: it.base, target: it.progress? }));
        let (mut cursor, mut earlier_cursor) = (Cursor::default(), Cursor::default());
        let mut done = Vec::<Range<u64>>::new();
        while let Some(page) = diff.next_ranges(wanted.id, &mut cursor).await? {
            let end = page.last().map_or(0, |it| it.end);
            let mut ranges = subtract(ranges_of(&page), &done);
            while let Some(earlier) = earlier
                && done.last().is_none_or(|it| it.end < end)
                && let Some(next) = earlier.next_ranges(present.id, &mut earlier_cursor).await?
            {
                done = ranges_of(&next);
                ranges = subtract(ranges, &done);
            }
            self.write(wanted, (present.id, None), ranges).await?;
        }
        Ok(())
    }

    /// A new file is written in order, and commits are in order, so an adopted one is complete up to its size.
    pub(super) async fn create_content(&self, wanted: &Inode, copy: InodeId, start: Obtained) -> Result<()> {
        let (created, present_bytes) = match start {
            Obtained::New(writer) => (writer, 0),
            Obtained::Found(attr) => (None, attr.size_bytes),
        };
        if present_bytes > 0 && self.remote.is_some() {
            self.note_present(wanted.id, copy, present_bytes).boxed().await?;
        }
        self.write(wanted, (copy, created), Vec::from_iter(Some(present_bytes..u64::MAX))).await
    }

    /// Finds the files that were cloned or deduplicated since the base, so that new files share the destination's copies of them.
    pub(super) async fn note_lenders(&self, diff: Diff<'_>) -> Result<()> {
        let Some(remote) = self.remote else { return Ok(()) };
        let note = |Difference { inode, .. }: Difference| {
            async move {
                let lender = tagged(diff.base.id, InodeId(inode));
                let Some(path) = paths_of(self.from, lender).await?.pop() else { return Result::<_>::Ok(()) };
                let copy = require(self.to, remote.base.root(), &path).await?;
                self.note_present(lender, copy.id, copy.attr.size_bytes).await
            }
            .boxed()
        };
        let mut cursor = Cursor::default();
        while let Some(page) = diff.next_lenders(&mut cursor).await? {
            each(page, note).await?;
        }
        Ok(())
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

    /// `created` is the handle from the creation of a new copy.
    async fn write(
        &self,
        wanted: &Inode,
        (copy, created): (InodeId, Option<FileHandle>),
        mut ranges: Vec<Range<u64>>,
    ) -> Result<()> {
        ranges.iter_mut().for_each(|range| range.end = range.end.min(wanted.attr.size_bytes));
        ranges.retain(|range| !range.is_empty());
        if ranges.is_empty() {
            return Ok(());
        }
        let transfer = Transfer::open(self.job, (self.from, wanted.id), (self.to, copy), created).await?;
        match self.remote {
            Some(_) => transfer.send(ranges, &self.sent).boxed().await?,
            // Sharing what lies between them changes nothing, but would count as a change in later snapshots.
            None => {
                for range in ranges {
                    transfer.share(range).boxed().await?;
                }
            }
        }
        // The data of a new file may follow its attributes, and share a chunk with others. It would outdate a record, though.
        transfer.close(created.is_none() || wanted.record.is_some()).await
    }
}

fn ranges_of(spans: &[Span]) -> Vec<Range<u64>> {
    spans.iter().map(|span| span.start..span.end).collect()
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
