//! Byte ranges of shared files: which bytes a session may have cached, and which it may buffer (decision 22).
//!
//! A session without the right CACHE asks the leader before every read, and commits every write. So once its pages are dropped, the
//! leader knows every byte that its kernel can cache. A writer may buffer the bytes that no other session can show.

use super::state::lease_table::Ranges;
use super::{Leases, Lessor, Pending, recall_of};
use crate::sabotage::Sabotage;
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::lease::{ByteRange, Recall, RecallKind};

impl Leases {
    /// The recalls of pages that a writer waits for. A suspended session dropped its pages when its lease ran out, but may have
    /// outdated ones to write back. The writer then waits for its end, because a later leader would not know of them.
    pub(super) fn dropping(&self, asker: SessionId, inode: InodeId) -> impl Iterator<Item = &Pending> {
        let is_ending = |it: &Pending| !it.changed.is_empty() && !self.breaks(Sabotage::SuspendedWritersIgnored);
        let others = self.recalls.of(inode, RecallKind::Pages).filter(move |it| it.session != asker && !it.is_blocked);
        others.filter(move |it| !self.is_suspended(it.session) || is_ending(it))
    }

    /// Bytes that other sessions may have cached, may buffer, or are changing.
    fn used_by_others(&self, asker: SessionId, inode: InodeId) -> Vec<ByteRange> {
        let claimed = self.claims.bytes_of_others(asker, inode);
        let others = || self.others(asker, inode, Rights::all()).map(|other| self.leases.ranges(other, inode));
        let cached = others().map(|ranges| ranges.cached).chain(self.dropping(asker, inode).map(|it| it.cached));
        claimed.chain(others().map(|ranges| ranges.held)).chain(cached).filter(|range| !range.is_empty()).collect()
    }
}

impl Lessor<'_> {
    /// Recalls the ranges of other sessions that overlap these bytes. False if there are none.
    pub(super) fn recall_ranges(&mut self, asker: SessionId, inode: InodeId, bytes: ByteRange) -> bool {
        let overlaps = |holder: &SessionId| {
            self.all.leases.ranges(*holder, inode).held.overlaps(bytes) && !self.all.breaks(Sabotage::RangesNotRecalled)
        };
        let holders: Vec<_> = self.all.others(asker, inode, Rights::HOLD_RANGE).filter(overlaps).collect();
        holders.iter().for_each(|holder| self.send_once(*holder, inode, RecallKind::Range));
        !holders.is_empty()
    }

    /// Recalls the pages of every other session that may have cached these bytes. False if the writer need not wait.
    pub(super) fn recall_pages(
        &mut self,
        session: SessionId,
        inode: InodeId,
        bytes: ByteRange,
        is_merged: bool,
    ) -> bool {
        let overlaps = |reader: &SessionId| self.all.leases.ranges(*reader, inode).cached.overlaps(bytes);
        for reader in self.all.leases.holders(session, inode, Rights::READ).filter(overlaps).collect::<Vec<_>>() {
            if self.all.is_suspended(reader) {
                self.send_once(reader, inode, RecallKind::Pages);
                continue;
            }
            self.send(reader, Recall { is_merged, ..recall_of(RecallKind::Pages, inode) });
            self.all.leases.forget_pages(reader, inode);
        }
        let is_shown = self.all.dropping(session, inode).any(|it| it.cached.overlaps(bytes));
        (is_shown || self.is_in_doubt(session, inode)) && !self.all.breaks(Sabotage::PagesNotAwaited)
    }

    /// Leases the unused range around the bytes that a session has just committed to a shared file.
    pub(super) fn offer_range(&mut self, session: SessionId, inode: InodeId, written: ByteRange) {
        let Some(size_bytes) = self.size_if_leasable(session, inode) else { return };
        let own = self.all.leases.ranges(session, inode);
        let used = self.all.used_by_others(session, inode);
        if let Some(held) = free_range(written.hull(own.held), own.cached.start, &used, size_bytes) {
            let cached = if held == ByteRange::ALL { held } else { own.cached };
            self.add_rights(session, inode, Rights::HOLD_RANGE);
            self.all.leases.set_ranges(session, inode, Ranges { cached, held });
        } else if !own.held.is_empty() && !own.held.covers(written) {
            // The writer has moved elsewhere, and a session has only one range.
            self.send_once(session, inode, RecallKind::Range);
        }
    }

    /// A truncation may leave the session's range beyond the end. Until that is released, nobody else may extend the file.
    pub(super) fn revoke_own_range(&mut self, session: SessionId, inode: InodeId) {
        if self.all.leases.rights(session, inode).contains(Rights::HOLD_RANGE) {
            let ranges = Ranges { held: ByteRange::ALL, ..self.all.leases.ranges(session, inode) };
            self.all.leases.set_ranges(session, inode, ranges);
            self.send_once(session, inode, RecallKind::Range);
        }
    }

    fn size_if_leasable(&self, session: SessionId, inode: InodeId) -> Option<u64> {
        let all = &*self.all;
        let is_leasable = all.others(session, inode, Rights::all()).next().is_some()
            && self.is_attached(session)
            && self.table.leases_ranges()
            && all.leases.rights(session, inode).contains(Rights::WRITE)
            && !all.recalls.contains(session, inode, RecallKind::Range)
            && all.recalls.outdated(session, inode).next().is_none()
            && !all.contests.is_wanted_by_other(session, inode, self.now_ms)
            && !self.is_in_doubt(session, inode)
            && !self.is_former_believed(session);
        Some(is_leasable.then(|| self.table.get_attr(inode))?.ok()?.size_bytes)
    }
}

/// Extends `wanted` up to the next used range, and down to `lowest` at most: the space below is ahead of the previous writer.
///
/// A range either lies within the file or contains all of its growth. Otherwise another writer could extend the file over buffered
/// bytes, which a crash would turn into zeros.
fn free_range(wanted: ByteRange, lowest: u64, used: &[ByteRange], size_bytes: u64) -> Option<ByteRange> {
    if wanted.is_empty() || used.iter().any(|range| range.overlaps(wanted)) {
        return None;
    }
    let below = used.iter().map(|range| range.end).filter(|end| *end <= wanted.start).max();
    let above = used.iter().map(|range| range.start).filter(|start| *start >= wanted.end).min();
    let start = below.map_or(0, |end| lowest.clamp(end, wanted.start));
    let free = ByteRange { start, end: above.map_or(u64::MAX, |start| start.min(size_bytes)) };
    (start <= size_bytes && free.covers(wanted)).then_some(free)
}
