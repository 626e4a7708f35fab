//! The snapshots that a directory's `.snapshots` leads to: its own, and its past in those of the directories above it (decision 42).

use super::View;
use crate::level::ENTRANCES_LEVEL;
use crate::records::{Body, Inode};
use holdfast_common::{AclKind, InodeFlags, InodeId};
use holdfast_proto::snapshots::tagged;
use holdfast_proto::volume::Snapshot;

/// Snapshots from further above are not shown, so that a deep tree cannot stall the table.
const DEPTH_MAX: usize = 64;
const SEARCH_BITS: u32 = 0o111;

/// The `.snapshots` of one live directory.
pub(crate) struct Entrance<'a> {
    view: View<'a>,
    directory: InodeId,
    /// The directory and those above it, the nearest first.
    upward: Vec<InodeId>,
}

impl<'a> View<'a> {
    pub(crate) fn entrance(self, directory: InodeId) -> Entrance<'a> {
        let depth = if self.volume.feature_level() >= ENTRANCES_LEVEL { DEPTH_MAX } else { 0 };
        Entrance {
            view: self,
            directory,
            upward: self.namespace.ancestry().upward(directory).take(depth + 1).collect(),
        }
    }
}

impl<'a> Entrance<'a> {
    /// Of several snapshots with one name, that of the nearest directory.
    pub(crate) fn named(&self, name: &[u8]) -> Option<&'a Snapshot> {
        let snapshots = self.view.snapshots;
        self.upward.iter().find_map(|top| snapshots.named(*top, name).filter(|it| !it.is_temporary() && self.shows(it)))
    }

    /// Ascending by id.
    pub(crate) fn listed_from(self, id: u64) -> impl Iterator<Item = &'a Snapshot> {
        self.view.snapshots.starting_at(id).filter(move |it| {
            self.directory.0 < it.next_inode
                && self.upward.contains(&InodeId(it.directory))
                && self.named(it.name.as_bytes()).is_some_and(|found| found.id == it.id)
        })
    }

    /// Whether the directory is in a snapshot, and whoever reaches it now could also walk to it there.
    fn shows(&self, snapshot: &Snapshot) -> bool {
        let first = tagged(snapshot.id, self.directory);
        let mut at = first;
        for _ in 0..=DEPTH_MAX {
            let Ok(past @ Inode { body: Body::Directory { parent, .. }, .. }) = self.view.inode(at) else { break };
            if at != first && !self.was_as_open(at, &past) {
                break;
            }
            if at == snapshot.root() {
                return true;
            }
            at = parent;
        }
        false
    }

    /// Whether a directory in a snapshot could be searched by all, or by all who pass it today.
    fn was_as_open(&self, id: InodeId, past: &Inode) -> bool {
        if past.mode & SEARCH_BITS == SEARCH_BITS && !past.flags.contains(InodeFlags::ACCESS_ACL) {
            return true;
        }
        let (live, acl) = (tagged(0, id), |inode| self.view.get_xattr(inode, AclKind::Access.xattr()).ok());
        self.upward.contains(&live)
            && self
                .view
                .inode(live)
                .is_ok_and(|now| (now.uid, now.gid) == (past.uid, past.gid) && now.mode & !past.mode & SEARCH_BITS == 0)
            && acl(live) == acl(id)
    }
}
