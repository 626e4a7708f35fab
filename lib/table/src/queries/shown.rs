//! A replica as its readers see it ([decision 29](../../../../docs/internals/decisions/0029-replication.md)).
//!
//! Directories have their live numbers, and the contents of the shown snapshot. Other inodes have that snapshot's numbers.

use crate::Table;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::{Attr, DirectoryEntry, Grant, Kind};
use holdfast_proto::snapshots::{INDEX_TAG, live, tag_of, tagged};

/// An inode as one session sees it.
#[derive(Clone, Copy, Debug)]
pub struct Shown {
    /// The inode to read.
    pub inode: InodeId,
    /// Whether the session has named it by its live number.
    pub is_redirected: bool,
}

impl Shown {
    fn number(self, inode: u64, kind: Kind) -> u64 {
        let is_stable = self.is_redirected && kind == Kind::Directory && tag_of(InodeId(inode)) == tag_of(self.inode);
        if is_stable { live(InodeId(inode)).0 } else { inode }
    }

    /// Gives attributes that were read through this inode the number that the session knows.
    pub fn attr(self, attr: Attr) -> Attr {
        Attr { inode: self.number(attr.inode, attr.kind()), ..attr }
    }

    /// The same for one of its entries.
    pub fn entry(self, entry: DirectoryEntry) -> DirectoryEntry {
        let (inode, attr) = (self.number(entry.inode, entry.kind()), entry.attr.map(|it| self.attr(it)));
        DirectoryEntry { inode, attr, ..entry }
    }

    /// The same for its [facts](Table::facts).
    pub fn facts(self, facts: Grant) -> Grant {
        let parent = if self.is_redirected { live(InodeId(facts.parent)).0 } else { facts.parent };
        Grant { attr: facts.attr.map(|it| self.attr(it)), parent, ..facts }
    }
}

impl Table {
    /// Redirects the live number of a directory that the session's snapshot has.
    pub fn shown(&self, session: SessionId, inode: InodeId) -> Shown {
        let past = self.policy().shown_to(session.0).filter(|_| tag_of(inode) == 0).map(|id| tagged(id, inode));
        let past = past.filter(|it| self.view().directory(*it).is_ok());
        Shown { inode: past.unwrap_or(inode), is_redirected: past.is_some() }
    }

    /// `.snapshots` changes without a recall, and the live tree of a replica may be half received.
    pub fn is_leasable(&self, session: SessionId, shown: Shown) -> bool {
        match tag_of(shown.inode) {
            0 => !self.volume.is_replica_for(session) && !self.receives_versions(shown.inode),
            tag => tag != INDEX_TAG,
        }
    }
}
