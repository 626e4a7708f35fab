//! Keeps the former version of an object that a client changes as a file
//! ([decision 30](../../../../docs/internals/decisions/0030-s3-gateway.md#versions-of-files)).
//!
//! Operations call this after their last check, and before their first change. The file keeps its inode; the version is a copy that
//! shares its chunks.

mod copies;
mod histories;

use crate::queries::bucket::Store;
use crate::records::Link;
use crate::{Denial, Outcome, Table};
use bytes::Bytes;
use holdfast_common::limits::LINKS_MAX;
use holdfast_common::{InodeId, Order as _};
use holdfast_proto::meta::{FileCommit, Kind};
use holdfast_proto::object::{Record, Versioning};
use std::ops::Bound::Included;

/// Content that a client has written counts as finished after this long. The table does not learn of closes.
const SETTLED_NS: i64 = 3_600_000_000_000;
/// The names of a changed file that get a version.
const NAMES_MAX: usize = 256;
/// The names that the rename of a directory visits, and the versions that it keeps.
const VISITED_MAX: usize = 16_384;
const KEPT_MAX: usize = 1024;

/// What a change does to the object under a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Harm {
    /// Changes it behind its end.
    Extends,
    /// Replaces or removes a part of it.
    Overwrites,
    /// Truncates it to nothing.
    Empties,
    /// Takes it to another key.
    Moves,
    /// Takes its name.
    Removes,
}

/// A name that is about to lose its inode.
pub(super) struct Leaving {
    pub(super) parent: InodeId,
    pub(super) name: Bytes,
    pub(super) harm: Harm,
    /// A file takes the name, so the key needs no delete marker.
    pub(super) is_replaced: bool,
}

/// The places that need a file's content before it changes.
#[derive(Default)]
struct Plan {
    keys: Vec<String>,
    /// Its names in `.s3`.
    stored: Vec<(InodeId, Bytes)>,
}

impl Table {
    /// The harm of a change of content from this offset on.
    pub(super) fn harm_from(&self, id: InodeId, offset: u64) -> Harm {
        let is_within = self.scratch.store.is_some() && self.view().inode(id).is_ok_and(|it| offset < it.size_bytes);
        if is_within { Harm::Overwrites } else { Harm::Extends }
    }

    pub(super) fn harm_of_commit(&self, file: &FileCommit) -> Harm {
        let first = file.extents.first().filter(|_| !file.appends);
        self.harm_from(InodeId(file.inode), first.map_or(u64::MAX, |it| it.file_offset))
    }

    /// `history` is the directory of the key's older versions.
    fn is_worth_keeping(&self, store: Store, id: InodeId, history: Option<InodeId>, harm: Harm, now_ns: i64) -> bool {
        let (Ok(entry), Ok(inode)) = (self.view().key_entry(id), self.view().inode(id)) else { return false };
        let written_ns = inode.mtime_ns.max(inode.btime_ns);
        let is_versioned = match store.versioning {
            Versioning::Unversioned => false,
            Versioning::Enabled => true,
            // What was written since the settings last changed is like a null version.
            Versioning::Suspended if entry.is_modified => {
                self.view().inode(store.directory).is_ok_and(|it| written_ns <= it.ctime_ns)
            }
            Versioning::Suspended => !Record::read(entry.record).version.is_empty(),
        };
        // A client may set the file's time back between its writes.
        let kept_ns = history.and_then(|it| self.view().inode(it).ok()).map_or(i64::MIN, |it| it.mtime_ns);
        let (is_settled, has_data) =
            (now_ns.saturating_sub(written_ns.max(kept_ns)) >= SETTLED_NS, inode.size_bytes > 0);
        is_versioned
            && match harm {
                _ if !entry.is_modified => true,
                Harm::Extends => false,
                Harm::Overwrites => is_settled,
                Harm::Empties => has_data,
                // A temporary name gets no history.
                Harm::Moves => history.is_some() || (has_data && is_settled),
                Harm::Removes => history.is_some() || has_data,
            }
    }

    /// The key of a file's name, if that needs a version.
    fn key_to_keep(&self, store: Store, id: InodeId, at: (InodeId, &[u8]), harm: Harm, now_ns: i64) -> Option<String> {
        let key = self.key_at(at.0, at.1)?;
        self.is_worth_keeping(store, id, self.history(store, &key), harm, now_ns).then_some(key)
    }

    fn plan_edit(&self, id: InodeId, harm: Harm, now_ns: i64) -> Option<(Store, Plan)> {
        let store = self.scratch.store.filter(|_| self.kind_of(id) == Some(Kind::File))?;
        // Spares most commits the search for their keys.
        let may_keep = self.is_worth_keeping(store, id, None, harm, now_ns);
        let (ancestry, mut plan) = (self.namespace.ancestry(), Plan::default());
        for link in ancestry.links(id, Link::default()).take(NAMES_MAX) {
            let name = Bytes::copy_from_slice(self.namespace.cookies().get(&link)?.name());
            if ancestry.is_within(link.0, store.directory) {
                plan.stored.push((link.0, name));
            } else if may_keep {
                plan.keys.extend(self.key_to_keep(store, id, (link.0, &name), harm, now_ns));
            }
        }
        // A key can be both a path and escaped, but needs one version.
        plan.keys.order();
        plan.keys.dedup();
        (plan.keys.len() + plan.stored.len() > 0).then_some((store, plan))
    }

    /// Answers `UNAVAILABLE` until [`Self::keep_content`] has little left to do. A batch cannot be repeated, and does all at once.
    pub(super) fn prepare_content(&mut self, id: InodeId, harm: Harm, now_ns: i64) -> Outcome<()> {
        match self.plan_edit(id, harm, now_ns).filter(|_| self.scratch.batch_ns.is_none()) {
            Some((store, _)) => self.beyond_quotas(|table| table.stage_copy(store, id, now_ns)),
            None => Ok(()),
        }
    }

    /// Both steps, for an operation on one file.
    pub(super) fn before_edit(&mut self, id: InodeId, harm: Harm, now_ns: i64) -> Outcome<()> {
        self.prepare_content(id, harm, now_ns)?;
        self.keep_content(id, harm, now_ns)
    }

    /// Must precede a change of a file's content.
    pub(super) fn keep_content(&mut self, id: InodeId, harm: Harm, now_ns: i64) -> Outcome<()> {
        let Some((store, Plan { keys, stored })) = self.plan_edit(id, harm, now_ns) else { return Ok(()) };
        self.beyond_quotas(|table| {
            let slots = keys.iter().map(|key| table.next_slot(store, key, now_ns)).collect::<Outcome<Vec<_>>>()?;
            let copy = table.take_copy(store, id, now_ns)?;
            if stored.is_empty() {
                table.describe_version(id, copy, &slots, now_ns)?;
            } else {
                table.copy_record(id, copy)?;
            }
            for (parent, name) in &stored {
                table.take_name(*parent, name, now_ns)?;
                table.give_name(copy, *parent, name, now_ns)?;
                table.drop_link(id, *parent, now_ns)?;
            }
            slots.iter().try_for_each(|(history, name)| table.give_name(copy, *history, name.as_bytes(), now_ns))
        })
    }

    /// Must precede the removal or change of names. A directory stands for all files below it.
    pub(super) fn keep_names(&mut self, names: impl FnOnce() -> Vec<Leaving>, now_ns: i64) -> Outcome<()> {
        let Some(store) = self.scratch.store.filter(|it| it.versioning != Versioning::Unversioned) else {
            return Ok(());
        };
        for (id, key, is_replaced) in self.plan_names(store, names(), now_ns)? {
            self.beyond_quotas(|table| table.retire(store, id, &key, is_replaced, now_ns))?;
        }
        Ok(())
    }

    fn plan_names(&self, store: Store, mut names: Vec<Leaving>, now_ns: i64) -> Outcome<Vec<(InodeId, String, bool)>> {
        // Only a mount that began to defer before versioning was enabled sends such a batch, and it cannot be refused.
        let (visited_max, kept_max) =
            if self.scratch.batch_ns.is_some() { (usize::MAX, usize::MAX) } else { (VISITED_MAX, KEPT_MAX) };
        let (mut kept, mut visited_count) = (Vec::new(), 0);
        while let Some(Leaving { parent, name, harm, is_replaced }) = names.pop() {
            let Some(dentry) = self.view().dentry(parent, &name) else { continue };
            let id = dentry.inode;
            if dentry.kind == Kind::File {
                kept.extend(self.key_to_keep(store, id, (parent, &name), harm, now_ns).map(|it| (id, it, is_replaced)));
            } else if dentry.kind == Kind::Directory {
                let (first, last) = ((id, 0), (id, u64::MAX));
                for (_, key) in self.namespace.cookies().range(Included(&first), Included(&last)).take(visited_max) {
                    names.push(Leaving {
                        parent: id,
                        name: Bytes::copy_from_slice(key.name()),
                        harm,
                        is_replaced: false,
                    });
                    visited_count += 1;
                }
            }
            if visited_count >= visited_max || kept.len() > kept_max {
                return Err(Denial::crossing("the directory has too many objects to keep their versions").into());
            }
        }
        Ok(kept)
    }

    /// Adds the file to the history of a key that it is leaving.
    fn retire(&mut self, store: Store, id: InodeId, key: &str, is_replaced: bool, now_ns: i64) -> Outcome<()> {
        let (slot, nlink) = (self.next_slot(store, key, now_ns)?, self.namespace.known(id)?.nlink);
        // Beyond the entry's budget the file itself becomes the version, and is copied if it changes later.
        let version = if self.charge_copy(id) || nlink >= LINKS_MAX { self.take_copy(store, id, now_ns)? } else { id };
        self.describe_version(id, version, std::slice::from_ref(&slot), now_ns)?;
        self.give_name(version, slot.0, slot.1.as_bytes(), now_ns)?;
        if version != id && nlink == 1 {
            self.renew_version(id, now_ns)?;
        }
        if is_replaced { Ok(()) } else { self.add_marker(store, key, now_ns) }
    }

    /// Charges new inodes to their quotas even beyond the limits: the change may have returned to its caller, and takes no disk space.
    fn beyond_quotas(&mut self, change: impl FnOnce(&mut Self) -> Outcome<()>) -> Outcome<()> {
        let first = self.next_inode();
        let outcome = change(self);
        let created = self.scratch.footprints.split_off(&first);
        self.book(created)?;
        outcome
    }
}
