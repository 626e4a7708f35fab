//! Answers queries about the policy, quotas, trash and snapshots, in pages.

use crate::Table;
use crate::records::Item;
use bytes::Bytes;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::Wire;
use holdfast_proto::meta::Code;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Query, Report, Summary};

const PAGE_ITEMS_MAX: usize = 2048;
/// A frame's header holds 1 MiB.
const PAGE_BYTES_MAX: usize = 256 << 10;

/// The first items, and the key of the next one.
fn page<K: AsRef<[u8]>, T: Wire>(all: impl Iterator<Item = (K, T)>) -> (Vec<T>, Option<Bytes>) {
    let (mut items, mut bytes) = (Vec::new(), 0);
    for (key, item) in all {
        if items.len() == PAGE_ITEMS_MAX || bytes > PAGE_BYTES_MAX {
            return (items, Some(Bytes::copy_from_slice(key.as_ref())));
        }
        bytes += items.push_mut(item).encoded_len();
    }
    (items, None)
}

impl Table {
    /// One page of the answer.
    ///
    /// # Errors
    /// `NOT_SUPPORTED` below feature level 17, `STALE` for an inode or snapshot that is gone, and what `volume.proto` names.
    pub fn query(&self, query: &Query) -> Result<Report, Code> {
        let Query { cursor, subject, requester, .. } = query;
        let (mut report, from) = (Report::default(), Item::number(cursor, 0));
        match subject.filter(|_| self.has_rules()).ok_or(Code::NotSupported)? {
            personal @ (Subject::OwnSummary(_)
            | Subject::OwnTrash(_)
            | Subject::OwnQuotas(_)
            | Subject::Inspect(_)
            | Subject::OwnSnapshots(_)) => {
                return self.personal_query(requester.as_ref().ok_or(Code::Invalid)?, personal, from);
            }
            Subject::TreeNames(_) | Subject::TreeUsage(_) | Subject::TreeSearch(_) | Subject::TreeGroups(_) => {
                report = self.list_tree(SessionId(0), query)?.0
            }
            Subject::Summary(_) => report.summary = Some(self.summary()),
            Subject::Quotas(_) => {
                (report.quotas, report.next) =
                    page(self.quotas.accounts_from(from).map(|(key, it)| (key.to_be_bytes(), it)))
            }
            Subject::Snapshots(_) => {
                (report.snapshots, report.next) =
                    page(self.snapshots.starting_at(from).map(|it| (it.id.to_be_bytes(), it.clone())))
            }
            Subject::SnapshotHolds(_) if !self.volume.has_snapshot_holds() => return Err(Code::NotSupported),
            Subject::SnapshotHolds(_) => report.snapshot_holds.clone_from(&self.volume.snapshot_holds),
            Subject::SourceSettings(_) => {
                let later = self.volume.source_settings()?.filter(|it| u64::from(it.index) >= from);
                (report.source_settings, report.next) =
                    page(later.map(|it| (u64::from(it.index).to_be_bytes(), it.clone())));
            }
            Subject::Lenders(diff) => return self.view().lenders(&diff, cursor),
            Subject::Schedules(_) => report.schedules = self.snapshots.schedules().cloned().collect(),
            Subject::Trash(_) => {
                (report.trash, report.next) = page(
                    self.trash
                        .entries_from(from)
                        .filter_map(|it| Some((it.id.to_be_bytes(), self.view().trash_entry(it)?))),
                );
            }
            Subject::Paths(inode) if self.view().is_top(InodeId(inode)) => report.paths.push(Bytes::new()),
            Subject::Paths(inode) => {
                // An inode that an existing snapshot lacks has no paths.
                self.view().inode(self.snapshots.snapshot_of(InodeId(inode)).map_or(InodeId(inode), |it| it.root()))?;
                let links = self.view().links_from(InodeId(inode), (InodeId(from), Item::number(cursor, 1)));
                (report.paths, report.next) =
                    page(links.filter_map(|link| Some((Item::link_key(link), self.view().path_through(link)?))));
            }
            Subject::Extents(_) => return self.extents_page(cursor),
            Subject::Diff(diff) => return self.view().diff(&diff, cursor),
        }
        if report.encoded_len() > 3 * PAGE_BYTES_MAX { Err(Code::TooBig) } else { Ok(report) }
    }

    fn summary(&self) -> Summary {
        Summary {
            policy: Some(self.policy().clone()),
            incarnation: self.configuration().map_or(0, |it| it.incarnation.0),
            last_event: self.events.last_event(),
            next_inode: self.next_inode().0,
            volume_quota: Some(self.volume.volume_quota()),
            trash_count: self.trash.count(),
            trash_bytes: self.trash.size_bytes(),
            snapshots_count: self.snapshots.count(),
            locked_count: self.locked_count(),
            memory_bytes: self.memory_bytes(),
            memory_room_bytes: None,
            unshareable_bytes: self.chunks.inline_bytes().saturating_sub(self.chunks.inline_room_bytes()),
            purged_ns: self.volume.purged_ns,
            dedupe: self.dedupe_state(),
            purge_rules: self.purge_rules().collect(),
            timeline: self.volume.timeline().cloned(),
        }
    }
}
