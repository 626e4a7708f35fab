//! Keeps the former version of an object that a client changes as a file
//! ([decision 30](../../../../docs/internals/decisions/0030-s3-gateway.md#versions-of-files)).
//!
//! Operations call this after their last check, and before their first change. The file keeps its inode; the version is a copy that
//! shares its chunks.

mod copies;
mod histories;
mod ids;
mod permissions;
mod places;

use crate::queries::bucket::Store;
use crate::records::Link;
use crate::state::PATH_BYTES_MAX;
use crate::{Denial, Outcome, Table};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_common::limits::LINKS_MAX;
use holdfast_proto::meta::{Code, FileCommit, Kind};
use holdfast_proto::object::{Record, Versioning};
use std::collections::BTreeMap;
use std::ops::Bound::Included;

/// The names that the rename of a directory visits.
const VISITED_MAX: usize = 16_384;
/// The versions that one change keeps.
const KEPT_MAX: usize = 1024;

/// A change's effect on the object under a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Harm {
    /// Changes it behind its end, or continues an edit whose first overwrite has kept it.
    Continues,
    /// Replaces or removes a part of what it held when its writer opened it.
    Overwrites,
    /// Takes its name.
    Removes,
}

/// A name that is about to lose its inode.
pub(super) struct Leaving {
    pub(super) parent: InodeId,
    pub(super) name: Bytes,
    /// A file takes the name, so the key needs no delete marker.
    pub(super) is_replaced: bool,
    /// The directory and the name to which the inode moves.
    pub(super) to: Option<(InodeId, Bytes)>,
}

/// The files that a change of names concerns, each with a key.
#[derive(Default)]
struct Moves {
    /// They need a version there. True if a file takes their name.
    kept: Vec<(InodeId, String, bool)>,
    arriving: Vec<(InodeId, String)>,
}

/// The places that need a file's content before it changes.
#[derive(Default)]
struct Plan {
    keys: Vec<String>,
    /// Its names in `.s3`.
    stored: Vec<(InodeId, Bytes)>,
}

impl Table {
    /// The harm of a change of content from this offset on. Only the client knows where an edit begins.
    pub(super) fn harm_from(&self, id: InodeId, offset: u64, is_first_overwrite: bool) -> Harm {
        let is_within = || self.view().inode(id).is_ok_and(|it| offset < it.size_bytes);
        if is_first_overwrite && is_within() { Harm::Overwrites } else { Harm::Continues }
    }

    pub(super) fn harm_of_commit(&self, file: &FileCommit) -> Harm {
        let first = file.extents.first().filter(|_| !file.appends);
        self.harm_from(InodeId(file.inode), first.map_or(u64::MAX, |it| it.file_offset), file.is_first_overwrite)
    }

    fn is_worth_keeping(&self, store: Store, id: InodeId, has_history: bool, harm: Harm) -> bool {
        let (Ok(entry), Ok(inode)) = (self.view().key_entry(id), self.view().inode(id)) else { return false };
        let written_ns = inode.mtime_ns.max(inode.btime_ns);
        let is_versioned = match store.versioning {
            Versioning::Unversioned => false,
            Versioning::Enabled => true,
            // Data written since the settings last changed is like a null version.
            Versioning::Suspended if entry.is_modified => {
                self.view().inode(store.directory).is_ok_and(|it| written_ns <= it.ctime_ns)
            }
            Versioning::Suspended => !Record::read(entry.record).version.is_empty(),
        };
        is_versioned
            && match harm {
                _ if !entry.is_modified => true,
                Harm::Continues => false,
                Harm::Overwrites => true,
                Harm::Removes => has_history || inode.size_bytes > 0,
            }
    }

    /// The key of a file's name, if that needs a version.
    fn key_to_keep(&self, store: Store, id: InodeId, at: (InodeId, &[u8]), harm: Harm) -> Option<String> {
        let key = self.key_at(at.0, at.1)?;
        self.is_worth_keeping(store, id, self.history(store, &key).is_some(), harm).then_some(key)
    }

    /// Refuses a change of content that would need more versions than an entry may keep.
    pub(super) fn may_keep_content(&self, id: InodeId, harm: Harm) -> Result<(), Denial> {
        let is_beyond = self.scratch.store.is_some_and(|store| {
            self.view().inode(id).is_ok_and(|it| it.kind == Kind::File && it.nlink as usize > KEPT_MAX)
                && self.is_worth_keeping(store, id, false, harm)
        });
        let is_bounded = self.scratch.batch_ns.is_none();
        Denial::unless(
            !(is_beyond && is_bounded),
            Code::TooManyLinks,
            "the file has too many names to keep their versions",
        )
    }

    fn entries_of(&self, id: InodeId) -> impl Iterator<Item = (InodeId, Bytes)> {
        let name = |link: Link| Some((link.0, Bytes::copy_from_slice(self.namespace.cookies().get(&link)?.name())));
        self.namespace.ancestry().links(id, Link::default()).filter_map(name)
    }

    fn plan_edit(&self, id: InodeId, harm: Harm) -> Option<(Store, Plan)> {
        self.may_keep_content(id, harm).ok()?;
        let store = self.scratch.store.filter(|_| self.kind_of(id) == Some(Kind::File))?;
        // Spares most commits the search for their keys.
        let may_keep = self.is_worth_keeping(store, id, false, harm);
        let mut plan = Plan::default();
        for (parent, name) in self.entries_of(id) {
            if self.namespace.ancestry().is_within(parent, store.directory) {
                plan.stored.push((parent, name));
            } else if may_keep {
                plan.keys.extend(self.key_to_keep(store, id, (parent, &name), harm));
            }
        }
        // A key can be both a path and escaped, but needs one version.
        plan.keys.sort();
        plan.keys.dedup();
        (plan.keys.len() + plan.stored.len() > 0).then_some((store, plan))
    }

    /// Answers `UNAVAILABLE` until [`Self::keep_content`] has little left to do. A batch cannot be repeated, and does all at once.
    pub(super) fn prepare_content(&mut self, id: InodeId, harm: Harm, now_ns: i64) -> Outcome<()> {
        match self.plan_edit(id, harm).filter(|_| self.scratch.batch_ns.is_none()) {
            Some((store, _)) => self.beyond_quotas(|table| table.stage_copy(store, id, now_ns)),
            None => Ok(()),
        }
    }

    /// All three steps, for an operation on one file.
    pub(super) fn before_edit(&mut self, id: InodeId, harm: Harm, now_ns: i64) -> Outcome<()> {
        self.may_keep_content(id, harm)?;
        self.prepare_content(id, harm, now_ns)?;
        self.keep_content(id, harm, now_ns)
    }

    /// Must precede a change of a file's content.
    pub(super) fn keep_content(&mut self, id: InodeId, harm: Harm, now_ns: i64) -> Outcome<()> {
        if let Some((store, plan)) = self.plan_edit(id, harm) {
            self.leave_copy(store, id, plan, now_ns)?;
        }
        // A descriptor can outlast the file's last name outside `.s3`, and must not write for free.
        if self.scratch.store.is_some() {
            self.mark_older(id, false)?;
        }
        Ok(())
    }

    fn leave_copy(&mut self, store: Store, id: InodeId, Plan { keys, stored }: Plan, now_ns: i64) -> Outcome<()> {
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
        let Moves { kept, arriving } = self.plan_names(store, names())?;
        let left: BTreeMap<_, _> = kept.iter().map(|(id, key, _)| (&key[..], *id)).collect();
        let clashing = self.prepare_arrivals(store, &arriving, &left, now_ns)?;
        for (id, key, is_replaced) in &kept {
            let may_copy = !clashing.contains(id);
            self.beyond_quotas(|table| table.retire(store, (*id, may_copy), key, *is_replaced, now_ns))?;
        }
        clashing.into_iter().try_for_each(|id| self.part_from_versions(store, id, now_ns))
    }

    fn plan_names(&self, store: Store, names: Vec<Leaving>) -> Outcome<Moves> {
        // Only a mount that began to defer before versioning was enabled sends such a batch, and it cannot be refused.
        let (visited_max, kept_max) =
            if self.scratch.batch_ns.is_some() { (usize::MAX, usize::MAX) } else { (VISITED_MAX, KEPT_MAX) };
        let (Moves { mut kept, mut arriving }, mut visited_count) = (Moves::default(), 0);
        let path = |(parent, name): (InodeId, Bytes)| self.view().recorded_path_in(parent.0, &name);
        let mut names =
            Vec::from_iter(names.into_iter().map(|it| (it.parent, it.name, it.is_replaced, it.to.and_then(path))));
        while let Some((parent, name, is_replaced, to)) = names.pop() {
            let Some(dentry) = self.view().dentry(parent, &name) else { continue };
            let id = dentry.inode;
            if dentry.kind == Kind::File {
                kept.extend(
                    self.key_to_keep(store, id, (parent, &name), Harm::Removes).map(|it| (id, it, is_replaced)),
                );
                arriving.extend(to.and_then(|path| histories::key_of(&path)).map(|key| (id, key)));
            } else if dentry.kind == Kind::Directory {
                let to = to.filter(|path| path.len() <= PATH_BYTES_MAX);
                let (first, last) = ((id, 0), (id, u64::MAX));
                for (_, key) in self.namespace.cookies().range(Included(&first), Included(&last)).take(visited_max) {
                    let below = to.as_ref().map(|path| [&path[..], b"/", key.name()].concat().into());
                    names.push((id, Bytes::copy_from_slice(key.name()), false, below));
                    visited_count += 1;
                }
            }
            if visited_count >= visited_max || kept.len() > kept_max {
                // After `EXDEV`, mv(1) would copy the files without these.
                let is_plain = |id| {
                    let Record { headers, tags, .. } = self.view().stored_record(id);
                    headers.is_empty() && tags.is_empty()
                };
                let text = "the directory has too many objects to keep their versions; move them in parts";
                Denial::unless(kept.iter().all(|(id, ..)| is_plain(*id)), Code::TooManyLinks, text)?;
                return Err(Denial::crossing("the directory has too many objects to keep their versions").into());
            }
        }
        Ok(Moves { kept, arriving })
    }

    /// Adds the file to the history of a key that it is leaving.
    fn retire(
        &mut self,
        store: Store,
        (id, may_copy): (InodeId, bool),
        key: &str,
        is_replaced: bool,
        now_ns: i64,
    ) -> Outcome<()> {
        let (slot, nlink) = (self.next_slot(store, key, now_ns)?, self.namespace.known(id)?.nlink);
        // Beyond the entry's budget the file itself becomes the version, and is copied if it changes later.
        let version = if (may_copy && self.charge_copy(id)) || nlink >= LINKS_MAX {
            self.take_copy(store, id, now_ns)?
        } else {
            id
        };
        self.describe_version(id, version, std::slice::from_ref(&slot), now_ns)?;
        self.give_name(version, slot.0, slot.1.as_bytes(), now_ns)?;
        if version != id && nlink == 1 {
            self.renew_version(id, now_ns)?;
        } else if version != id {
            // Its other names keep the ID. Only a file with a valid record is compared when it returns.
            self.describe_version(id, id, &[], now_ns)?;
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
