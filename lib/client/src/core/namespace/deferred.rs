//! Inodes whose changes may be deferred, and those that have some (decision 23). Pure.
//!
//! An inode with deferred changes is *ahead* of the table. It keeps the right DEFER, and grants tell nothing about it.

use super::{Cache, Facts, Names};
use crate::core::Moment;
use bytes::Bytes;
use holdfast_common::{InodeId, Rights};
use holdfast_proto::meta::{Attr, DirectoryEntry, Kind, QuotaScope, ReadResponse, Xattr};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

/// The right DEFER is released when it was not used for this long: others wait for the session if this mount dies with it.
const UNUSED_MAX: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy, Debug)]
pub(super) struct Ahead {
    /// Position in the journal after its last change.
    position: u64,
    /// Kept here too, because facts do not outlast recalls and terms.
    attr: Attr,
}

impl Cache {
    pub(crate) fn may_defer(&self, inode: InodeId) -> bool {
        self.deferrable.contains_key(&inode)
    }

    /// Stops deferring changes of an inode. The right stays until those in the journal are applied.
    pub(crate) fn yield_deferring(&mut self, inode: InodeId, stamp: u64) {
        self.keep(inode, !Rights::DEFER, stamp);
    }

    /// Another mount that looks at a directory will probably look at its entries too.
    pub(crate) fn yield_entries(&mut self, directory: InodeId) {
        let entries = self.names(directory).into_iter().flat_map(|names| names.behind(0));
        let entries = entries.map(|(_, listed)| InodeId(listed.inode)).filter(|inode| self.may_defer(*inode));
        entries.collect::<Vec<_>>().into_iter().for_each(|inode| self.yield_deferring(inode, 0));
    }

    /// Up to so many cached files without the right DEFER whose numbers are next to this one.
    pub(crate) fn files_near(&self, inode: InodeId, count_max: usize) -> impl Iterator<Item = InodeId> {
        let before = self.leases.range(..inode).rev().take(count_max / 2);
        let near = before.chain(self.leases.range((Excluded(inode), Unbounded)).take(count_max / 2));
        let files = near.filter(|(_, lease)| lease.facts.as_ref().is_some_and(|it| it.attr.kind() == Kind::File));
        files.map(|(id, _)| *id).filter(|id| !self.may_defer(*id) && !self.is_ahead(*id))
    }

    pub(crate) fn yield_unused(&mut self, now: Moment) {
        let unused = self
            .deferrable
            .iter_mut()
            .filter_map(|(inode, since)| (*since.get_or_insert(now) + UNUSED_MAX <= now).then_some(*inode));
        unused.collect::<Vec<_>>().into_iter().for_each(|inode| self.yield_deferring(inode, 0));
    }

    pub(crate) fn create_ahead(&mut self, attr: Attr, rights: Rights, parent: InodeId) {
        let names = (attr.kind() == Kind::Directory).then(|| Box::new(Names::empty(parent)));
        let scope = self.scope_of(parent).cloned().map(Box::new);
        let facts = Facts { attr, xattrs: Some(Box::default()), scope, map: Box::default(), names };
        self.change(InodeId(attr.inode), |lease| (lease.rights, lease.facts) = (rights, Some(Box::new(facts))));
    }

    pub(crate) fn set_ahead(&mut self, attr: Attr, position: u64) {
        let inode = InodeId(attr.inode);
        self.change(inode, |lease| {
            if let Some(facts) = &mut lease.facts {
                if facts.attr.data_version != attr.data_version {
                    facts.map = Box::default();
                }
                facts.attr = attr;
            }
            lease.is_changed_here = true;
        });
        self.deferrable.insert(inode, None);
        self.ahead.insert(inode, Ahead { position, attr });
    }

    pub(crate) fn set_xattrs_ahead(&mut self, inode: InodeId, xattrs: Vec<Xattr>) {
        self.change(inode, |lease| _ = lease.facts.as_mut().map(|facts| facts.xattrs = Some(xattrs.into())));
    }

    /// The quotas above an inode, as of the barrier that this names.
    fn scope_of(&self, inode: InodeId) -> Option<&QuotaScope> {
        self.leases.get(&inode)?.facts.as_ref()?.scope.as_deref()
    }

    /// The payer of new files in a directory, if its lease names one under this barrier.
    pub(crate) fn payer_below(&self, directory: InodeId, barrier: u64) -> Option<&Bytes> {
        self.scope_of(directory).filter(|scope| scope.barrier >= barrier)?.payer.as_ref()
    }

    pub(crate) fn set_name_ahead(&mut self, directory: InodeId, entry: &DirectoryEntry) {
        self.change(directory, |lease| {
            lease.facts.iter_mut().flat_map(|facts| &mut facts.names).for_each(|names| names.change(entry));
        });
    }

    /// Position in the journal after an inode's last change; 0 if the table has all of them.
    pub(crate) fn position_of(&self, inode: u64) -> u64 {
        self.ahead.get(&InodeId(inode)).map_or(0, |ahead| ahead.position)
    }

    /// A lookup or listing may lead to inodes that are ahead of the table.
    pub(super) fn show_deferred(&self, response: &mut ReadResponse) {
        let entries = response.entries.iter_mut().filter_map(|entry| entry.attr.as_mut());
        for attr in response.attr.iter_mut().chain(entries) {
            *attr = self.ahead.get(&InodeId(attr.inode)).map_or(*attr, |ahead| ahead.attr);
        }
    }

    pub(crate) fn is_ahead(&self, inode: InodeId) -> bool {
        self.ahead.contains_key(&inode)
    }

    pub(crate) fn inodes_ahead(&self) -> impl Iterator<Item = InodeId> {
        self.ahead.keys().copied()
    }

    /// The inode has no deferred changes any more. Returns the attributes that they had given it.
    pub(crate) fn take_ahead(&mut self, inode: InodeId) -> Option<Attr> {
        Some(self.ahead.remove(&inode)?.attr)
    }
}
