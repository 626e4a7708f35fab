//! Keeps the write-back of a shared mapping from undoing the changes of other sessions (decision 24).
//!
//! A kernel writes whole pages back. Those that it filled before a change are written at the latest when they are recalled, and a
//! mount acknowledges that recall only once they are committed. Until then the changed bytes are cut out of its mapped commits.

use super::state::recalls::outside;
use super::{LeaseAccess, Lessor};
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::lease::{Attach, ByteRange, Unsettled};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, Extent, FileCommit, MutateResponse, ReadMap};
use holdfast_table::Need;

/// An operation's effect on the content of a file that another session has open for writing.
#[derive(Debug)]
pub(super) enum Change {
    /// The file at this index of a commit writes these bytes, or appends as many.
    Write { index: usize, ranges: Vec<ByteRange>, appends: bool },
    /// See [`Op::replaced_bytes`].
    Replace(ByteRange),
}

impl Change {
    fn done(self, reply: &MutateResponse) -> Vec<ByteRange> {
        match self {
            _ if reply.code() != Code::Ok => Vec::new(),
            Self::Write { index, ranges, appends } => {
                let Some(result) = reply.commits.get(index).filter(|it| it.code() == Code::Ok) else {
                    return Vec::new();
                };
                let Some(end) = result.attr.map(|attr| attr.size_bytes).filter(|_| appends) else { return ranges };
                let length_bytes = ranges.iter().fold(0, |sum: u64, it| sum.saturating_add(it.end - it.start));
                vec![ByteRange { start: end.saturating_sub(length_bytes), end }]
            }
            Self::Replace(named) => vec![reply.replaced_bytes(named)],
        }
    }
}

fn span_of(extent: &Extent) -> ByteRange {
    ByteRange::span(extent.file_offset, extent.length_bytes)
}

fn cut(file: &mut FileCommit, mut holes: Vec<ByteRange>) {
    holes.sort_by_key(|hole| hole.start);
    let parts = |extent: &Extent| {
        let extent = *extent;
        outside(span_of(&extent), &holes).into_iter().map(move |part| {
            // The table refuses an offset beyond the chunk.
            let skipped_bytes = u32::try_from(part.start - extent.file_offset).unwrap_or(u32::MAX);
            let chunk_offset = extent.chunk_offset.saturating_add(skipped_bytes);
            Extent { file_offset: part.start, length_bytes: part.end - part.start, chunk_offset, ..extent }
        })
    };
    file.extents = file.extents.iter().flat_map(parts).collect();
    file.size_at_least = file.extents.last().map_or(0, |last| span_of(last).end);
}

impl Lessor<'_> {
    /// Whether no write-back of another session is on its way to these bytes. It was cut without this change, and entries do not
    /// always reach the log in the order of their claims.
    pub(super) fn follows_write_backs(&mut self, session: SessionId, inode: InodeId, need: &Need) -> bool {
        let is_clear = !matches!(need, Need::Write(_) | Need::Content)
            || !self.all.claims.has_write_back(session, inode, need.bytes());
        self.all.wakeups.note_way(inode, is_clear)
    }

    /// A mapped commit changes no known bytes: the kernel does not say which were stored.
    pub(super) fn changes_of(&self, session: SessionId, op: &Op) -> Vec<(InodeId, Change)> {
        let is_shared = |inode| self.all.leases.holders(session, InodeId(inode), Rights::WRITE).next().is_some();
        match op {
            Op::Commit(commit) => (commit.files.iter().enumerate())
                .filter(|(_, file)| !file.is_mapped && is_shared(file.inode))
                .map(|(index, file)| {
                    let ranges = file.extents.iter().map(span_of).collect();
                    (InodeId(file.inode), Change::Write { index, ranges, appends: file.appends })
                })
                .collect(),
            _ => (op.replaced_bytes().into_iter())
                .filter(|(inode, _)| is_shared(*inode))
                .map(|(inode, named)| (InodeId(inode), Change::Replace(named)))
                .collect(),
        }
    }

    /// Follows the recalls of pages for an executed operation. Returns whether it must wait for a suspended session to end.
    pub(super) fn note_change(
        &mut self,
        session: SessionId,
        inode: InodeId,
        change: Change,
        reply: &MutateResponse,
    ) -> bool {
        change.done(reply).into_iter().for_each(|bytes| self.outdate(session, inode, bytes));
        self.all.dropping(session, inode).any(|it| !it.changed.is_empty() && self.all.is_suspended(it.session))
    }

    fn outdate(&mut self, writer: SessionId, inode: InodeId, bytes: ByteRange) {
        for holder in Vec::from_iter(self.all.leases.holders(writer, inode, Rights::WRITE)) {
            self.outdate_for(holder, inode, bytes);
        }
    }

    fn outdate_for(&mut self, holder: SessionId, inode: InodeId, bytes: ByteRange) {
        let cached = self.all.leases.ranges(holder, inode).cached;
        self.all.recalls.outdate(holder, inode, cached, bytes);
    }

    /// Follows a page of an attach. The changes that attaches report may have been applied by a leader that died before their recalls.
    pub(super) fn inherit_changes(&mut self, session: SessionId, page: &Attach) {
        for (writer, it) in self.all.recovery.unsettled().to_vec() {
            if writer != session && self.all.leases.rights(session, InodeId(it.inode)).contains(Rights::WRITE) {
                self.outdate_for(session, InodeId(it.inode), ByteRange::span(it.offset, it.length_bytes));
            }
        }
        let access = self.table.access_of(session);
        for it in page.unsettled.iter().filter(|it| page.is_last && access.check_write(it.inode).is_ok()) {
            let Some(bytes) = self.bytes_of(session, it) else { continue };
            self.outdate(session, InodeId(it.inode), bytes);
            let write = Unsettled { offset: bytes.start, length_bytes: bytes.end - bytes.start, ..*it };
            self.all.recovery.note_unsettled(session, write);
        }
        if !page.predecessors.is_empty() {
            self.succeed(session, &page.predecessors);
        }
    }

    /// The bytes that a reported change has replaced. One that was not applied is repeated, and noted like any other.
    fn bytes_of(&self, session: SessionId, it: &Unsettled) -> Option<ByteRange> {
        let named = ByteRange::span(it.offset, it.length_bytes);
        if it.sequence == 0 {
            return Some(named);
        }
        let reply = self.table.remembered_reply(session, it.sequence)?;
        let change = if it.appends {
            let index = reply.commits.iter().position(|file| file.attr.is_some_and(|attr| attr.inode == it.inode))?;
            Change::Write { index, ranges: vec![named], appends: true }
        } else {
            Change::Replace(named)
        };
        change.done(&reply).pop()
    }

    /// Passes the outdated bytes of crashed processes to the session that serves their kernel. Their own sessions end next.
    fn succeed(&mut self, session: SessionId, predecessors: &[u64]) {
        let inherited = self.all.recalls.with_outdated().filter(|it| predecessors.contains(&it.session.0));
        let changes = inherited.flat_map(|it| it.changed.iter().map(|bytes| (InodeId(it.recall.inode), *bytes)));
        Vec::from_iter(changes).into_iter().for_each(|(inode, bytes)| self.outdate_for(session, inode, bytes));
    }

    /// Whether others may have changed files without regard to the pages of a crashed process.
    pub(super) fn lacks_predecessor(&self, page: &Attach) -> bool {
        let is_known = |session| self.table.has_session(session) && self.table.marked_term(session) == 0;
        !page.predecessors.iter().all(|session| is_known(SessionId(*session)))
    }

    /// Follows the claim of a commit, which has waited for the overlapping changes of others.
    pub(crate) fn cut_outdated(&self, session: SessionId, op: &mut Op) {
        let Op::Commit(commit) = op else { return };
        for file in commit.files.iter_mut().filter(|file| file.is_mapped && file.inline.is_none()) {
            let holes = Vec::from_iter(self.all.recalls.outdated(session, InodeId(file.inode)));
            if !holes.is_empty() {
                cut(file, holes);
            }
        }
    }
}

impl<L: LeaseAccess> Lessor<'_, L> {
    /// The kernel fills only pages that it lacks, and the mount has committed their former contents before it asks.
    pub(super) fn note_fill(&mut self, session: SessionId, read: &ReadMap) {
        let (inode, filled) = (InodeId(read.inode), ByteRange::span(read.offset, read.length_bytes));
        if read.fills_pages && self.all.recalls.outdated(session, inode).any(|it| it.overlaps(filled)) {
            self.exclusively(|it| it.all.recalls.note_fill(session, inode, filled));
        }
    }
}
