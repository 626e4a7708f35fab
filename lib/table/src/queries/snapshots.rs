//! Where snapshots can be entered, and what their deletion would free.

use crate::{Outcome, Table};
use holdfast_common::{ChunkId, InodeFlags, InodeId, SessionId};
use holdfast_proto::meta::{Code, FreeDead, ReapOrphans, SessionKind};
use holdfast_proto::snapshots::{INDEX_TAG, live, tag_of, tagged};
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Query, Report};
use std::collections::BTreeSet;

impl Table {
    /// The `.snapshots` of a directory. Only mounts find one in a directory that has no snapshots of its own, because other
    /// programs copy and restore stored entries of that name.
    pub fn snapshot_index(&self, session: SessionId, directory: InodeId) -> Option<InodeId> {
        let has_own = self.namespace.inodes().get(&live(directory))?.flags.contains(InodeFlags::SNAPSHOTS);
        (has_own || self.inherits_snapshots(session, directory)).then_some(tagged(INDEX_TAG, directory))
    }

    /// Whether a session sees snapshots from above in the `.snapshots` of a directory.
    pub(super) fn inherits_snapshots(&self, session: SessionId, directory: InodeId) -> bool {
        let mut listed = self.view().entrance(live(directory)).listed_from(0);
        self.session_kind(session) == Some(SessionKind::Mount)
            && listed.any(|it| it.directory != live(directory).0 && self.shows_entry(session, tagged(it.id, directory)))
    }

    /// Whether a session sees an entry of a `.snapshots`. A credential for a directory reaches no snapshot from above that.
    pub(super) fn shows_entry(&self, session: SessionId, entry: InodeId) -> bool {
        self.view().is_top(entry)
            || (self.session_kind(session) == Some(SessionKind::Mount) && self.access_of(session).reaches(entry))
    }

    /// [`Self::query`] for a session.
    ///
    /// # Errors
    /// As that.
    pub fn query_for(&self, session: SessionId, query: &Query) -> Result<Report, Code> {
        let mut report = self.query(query)?;
        if let Some(Subject::OwnSnapshots(directory)) = query.subject {
            report.snapshots.retain(|it| self.shows_entry(session, tagged(it.id, InodeId(directory))));
        }
        Ok(report)
    }

    /// The file data that only these snapshots keep. It takes as long as merging their history.
    ///
    /// # Errors
    /// `NOT_FOUND` if one of them does not exist.
    pub fn freed_by_deleting(&self, ids: &[u64]) -> Result<u64, Code> {
        let mut copy = self.clone();
        copy.finish_deletions().and_then(|()| copy.merge_all_history()).map_err(|_| Code::TableStopped)?;
        let (before, mut chunks) = (copy.clone(), BTreeSet::new());
        for id in BTreeSet::from_iter(ids.iter().copied()) {
            copy.snapshots.catalog_mut().delete(id, None).map_err(|_| Code::NotFound)?;
            let first = tagged(id, InodeId(0));
            let saved = before.snapshots.past_extents().data_from((first, 0));
            chunks
                .extend(saved.take_while(|((layer, _), _)| tag_of(*layer) == tag_of(first)).map(|(_, run)| run.chunk));
        }
        copy.merge_all_history().map_err(|_| Code::TableStopped)?;
        Ok(chunks.into_iter().map(|id| before.needed_bytes(id).saturating_sub(copy.needed_bytes(id))).sum())
    }

    /// The data of a file that was just deleted or truncated is not in a snapshot's history yet.
    fn finish_deletions(&mut self) -> Outcome<()> {
        let (max_extents, now_ns) = (u32::MAX, self.last_time_ns());
        loop {
            self.scratch = Default::default();
            if let Some(inode) = self.orphans(InodeId(0), 1).pop() {
                self.reap_orphans(&ReapOrphans { inodes: vec![inode.0], max_extents }, now_ns)?;
            } else if let Some(inode) = self.extents.inodes_with_dead(1).pop() {
                self.free_dead(&FreeDead { inodes: vec![inode.0], max_extents }, now_ns)?;
            } else {
                return Ok(());
            }
        }
    }

    fn merge_all_history(&mut self) -> Outcome<()> {
        while self.snapshots.oldest_deleted().is_some() {
            self.scratch = Default::default();
            self.merge_history(self.last_time_ns())?;
        }
        Ok(())
    }

    /// A chunk counts each reference, so this is too high if files share only a part of it.
    fn needed_bytes(&self, id: ChunkId) -> u64 {
        let both = self.chunks.get(&id).zip(self.chunk_record(id));
        both.map_or(0, |(chunk, record)| chunk.live_bytes.min(record.plain_bytes().into()))
    }
}
