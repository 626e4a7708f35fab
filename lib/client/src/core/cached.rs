//! Questions that are answered from the cache, and what of it the kernel may keep.

use super::sabotage::Sabotage;
use super::time::Moment;
use super::{Core, Names};
use crate::kernel::Paging;
use crate::{Error, FileHandle};
use holdfast_common::limits::{LISTED_MAX, NAME_BYTES_MAX};
use holdfast_common::{InodeId, Rights};
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::lease::ByteRange;
use holdfast_proto::meta::{Attr, Code, FileMap, Kind, ReadResponse, mutation, read_request};
use holdfast_proto::snapshots::DIRECTORY_NAME;
use prost::Message;
use smallvec::SmallVec;
use std::time::Duration;

/// A loan with this much left outlasts a program's pass over what it has listed.
const NEW_LOAN_LEFT: Duration = Duration::from_millis(400);

/// Among the changed inodes of a request that may move or remove one which the cache cannot name.
pub(super) const UNKNOWN_INODE: InodeId = InodeId(0);

/// Inodes that a request changes.
pub(super) type Changed = SmallVec<[InodeId; 2]>;

/// Whether this use outdates what the cache holds of an inode.
fn is_cached(how: Use<'_>) -> bool {
    match how {
        Use::Times | Use::Attributes { .. } | Use::Link | Use::Record(_) | Use::Flags(_) | Use::Storage => true,
        Use::Size { .. } | Use::Allocate | Use::Zero(_) | Use::Copy(_) | Use::Commit(_) => true,
        // The leader recalls moved data from the sender too, and a batch's changes are in the cache already.
        Use::Read | Use::Placement | Use::Indirect | Use::Lock => false,
    }
}

impl Core {
    /// The answer that the leader would give, if leases vouch for all of it.
    pub(super) fn cached(&self, question: &read_request::Op) -> Option<Result<ReadResponse, Error>> {
        use read_request::Op;
        let facts = |inode: u64| self.cache.facts(InodeId(inode), self.now);
        let refusal = |code| Some(Err(Error::Refused { code, detail: String::new() }));
        let mut response = ReadResponse::default();
        match question {
            Op::GetAttr(op) => response.attr = Some(facts(op.inode)?.attr),
            // It is in no listing.
            Op::Lookup(op) if op.name == DIRECTORY_NAME => return None,
            Op::Lookup(op) => match facts(op.parent)?.names.as_ref()?.get(&op.name)? {
                InodeId(0) => return refusal(Code::NotFound),
                inode => response.attr = Some(facts(inode.0)?.attr),
            },
            Op::ReadDirectory(op) if !op.with_attributes => {
                let directory = facts(op.inode)?;
                let names = directory.names.as_ref()?;
                (response.entries, response.end_of_directory) = names.page(op.after_cookie, op.max_entries as usize)?;
                if self.cache.lacks_leases(response.entries.iter().map(|entry| entry.inode)) {
                    return None;
                }
                (response.attr, response.next_cookie) = (Some(directory.attr), names.next_cookie);
            }
            Op::GetXattr(op) if (1..=NAME_BYTES_MAX).contains(&op.name.len()) && !facts(op.inode)?.has_xattrs => {
                return refusal(Code::NoData);
            }
            Op::ListXattr(op) if !facts(op.inode)?.has_xattrs => {}
            Op::Open(op) if op.writes && self.is_frozen() => return None,
            Op::Open(op) if !op.writes || self.cache.may_hold_back(InodeId(op.inode)) => {
                // An orphan may be on its way out.
                let file = facts(op.inode).filter(|facts| facts.attr.kind() == Kind::File && facts.attr.nlink > 0)?;
                (response.attr, response.map) =
                    (Some(file.attr), FileMap::decode(&*file.map).ok().filter(|map| map.covered_bytes > 0));
            }
            _ => return None,
        }
        Some(Ok(response))
    }

    /// Cookie behind which the answer to a question is to bring a page of its directory.
    pub(super) fn list_after(&mut self, question: &read_request::Op) -> Option<u64> {
        match question {
            read_request::Op::Lookup(op) => self.cache.page_for_lookup(InodeId(op.parent), &op.name),
            read_request::Op::ReadDirectory(op) => self.watching.is_on.then_some(op.after_cookie),
            _ => None,
        }
    }

    /// Nothing that a mutation may change is believed until it is answered.
    pub(super) fn begin_changes(&mut self, change: &mutation::Op) -> Changed {
        use mutation::Op;
        let named = |parent, name: &[u8]| {
            self.cache.names(InodeId(parent)).and_then(|names| names.get(name)).unwrap_or_default().0
        };
        let mut inodes = SmallVec::<[u64; 4]>::new();
        for effect in change.effects() {
            match effect {
                Effect::Transaction(op) => return op.ops().flat_map(|step| self.begin_changes(&step)).collect(),
                Effect::Inode(inode, how) => inodes.extend(is_cached(how).then_some(inode)),
                Effect::Create(op) => inodes.push(op.parent),
                Effect::Restore(op) => inodes.push(op.parent),
                Effect::AddName(directory, _) | Effect::SnapshotIndex(directory) => inodes.push(directory),
                Effect::RemoveName(parent, name) => inodes.extend([parent, named(parent, name)]),
                Effect::Rename(op) => {
                    inodes.extend([op.parent, op.new_parent]);
                    inodes.extend([named(op.parent, &op.name), named(op.new_parent, &op.new_name)]);
                }
                Effect::Removal(op) => inodes.extend(op.names.iter().flat_map(|it| [it.parent, it.inode])),
                // The leader recalls what these change from the sender too.
                Effect::Purge(_) | Effect::SetPolicy(_) => {}
                Effect::AccessTimes(_) | Effect::UnlistSnapshot(_) | Effect::TakeSnapshot => {}
                Effect::Administer | Effect::Batch => {}
            }
        }
        let mut changed: Changed = inodes.into_iter().filter(|inode| *inode != 0).map(InodeId).collect();
        let is_unknown = |parent: u64, name: &[u8]| {
            let facts = self.cache.facts(InodeId(parent), self.now).filter(|_| self.cache.may_defer(InodeId(parent)));
            facts.and_then(|facts| facts.names.as_ref()?.get(name)).is_none()
        };
        let meets_unknown = match change {
            Op::Unlink(op) => is_unknown(op.parent, &op.name),
            Op::Rename(op) => is_unknown(op.parent, &op.name) || is_unknown(op.new_parent, &op.new_name),
            _ => false,
        };
        changed.extend((meets_unknown && self.deferring.is_on).then_some(UNKNOWN_INODE));
        changed.iter().for_each(|inode| self.cache.begin_change(*inode));
        self.move_loans(change);
        changed
    }

    /// The kernel moves a name together with its validity.
    pub(super) fn move_loans(&mut self, change: &mutation::Op) {
        if let mutation::Op::Rename(op) = change {
            let (old, new) = ((InodeId(op.parent), &op.name), (InodeId(op.new_parent), &op.new_name));
            for (from, to) in [(old, new), (new, old)] {
                if let Some(loan) = self.cache.loans.of_name(from.0, from.1, self.now) {
                    self.cache.loans.extend(to.0, Some(to.1), loan);
                }
            }
        }
    }

    /// Whether the size and map that are known of an open file are the table's. Before leases they count until it is opened anew.
    pub(super) fn knows_content(&self, inode: InodeId) -> bool {
        let is_alone =
            self.cache.rights(inode).contains(Rights::HOLD_BACK) || self.cache.range(inode) == Some(ByteRange::ALL);
        let is_held = is_alone && self.session.lease_left(self.now).is_some();
        !self.watching.is_on || is_held || self.cache.facts(inode, self.now).is_some()
    }

    /// Attributes that the kernel may believe, and for how long. With data under way only if its commit will leave them as they are shown: the
    /// file is held here, so that the times stay, and it seems to have no holes, so that the estimate of its blocks is likely right.
    pub(crate) fn lend_attributes(&mut self, inode: InodeId, now: Moment) -> Option<(Attr, Duration)> {
        let mut attr = self.cache.facts(inode, now)?.attr;
        if self.is_unflushed(inode) {
            let shown = self.files.see(attr);
            let is_dense = [attr, shown].iter().all(|attr| attr.mapped_bytes >= attr.size_bytes);
            attr = (is_dense && self.cache.may_hold_back(inode)).then_some(shown)?;
        }
        Some((attr, self.cache.lend(inode, None, now)))
    }

    /// Attributes and names of a directory, if all of them may be believed.
    pub(crate) fn whole_directory(&self, inode: InodeId, now: Moment) -> Option<(&Attr, &Names)> {
        let facts = self.cache.facts(inode, now)?;
        Some((&facts.attr, facts.names.as_deref().filter(|names| names.is_complete())?))
    }

    pub(crate) fn lacks_page(&self, directory: InodeId, after_cookie: u64) -> bool {
        self.cache.names(directory).is_some_and(|names| {
            let page = names.behind(after_cookie).take(LISTED_MAX).map(|(_, listed)| listed.inode);
            names.ends_at(after_cookie) || self.cache.lacks_leases(page)
        })
    }

    pub(crate) fn is_lent(&self, inode: InodeId, now: Moment) -> bool {
        self.cache.loans.of_inode(inode, now).is_some()
    }

    pub(crate) fn is_newly_lent(&self, inode: InodeId, now: Moment) -> bool {
        self.cache.loans.of_inode(inode, now).is_some_and(|loan| loan.ends.since(now) >= NEW_LOAN_LEFT)
    }

    /// Time for which the kernel may believe that a name leads to this inode; 0 stands for none.
    pub(crate) fn lend_name(&mut self, directory: InodeId, name: &[u8], inode: InodeId, now: Moment) -> Duration {
        let is_new = self.cache.is_changed_elsewhere(inode, self.deferring.leader_ns(now));
        if !self.cache.admit_name(directory, name, is_new, now) && self.settings.sabotage != Sabotage::ContentionIgnored
        {
            return Duration::ZERO;
        }
        let names = self.cache.facts(directory, now).and_then(|facts| facts.names.as_ref());
        let is_lent = names.is_some_and(|names| names.get(name) == Some(inode) && !names.is_withheld(name, now))
            && name != DIRECTORY_NAME
            && self.cache.loans.admit(directory, name, inode != InodeId(0), now);
        if is_lent { self.cache.lend(directory, Some(name), now) } else { Duration::ZERO }
    }

    pub(crate) fn lends_entries(&mut self, directory: InodeId, now: Moment) -> bool {
        self.cache.loans.contention.admit_listing(directory, now)
    }

    pub(crate) fn paging(&mut self, handle: FileHandle) -> Paging {
        match self.files.file(handle).ok().and_then(|file| self.cache.lease(file.inode)) {
            Some(lease) if lease.is_shared => Paging::Bypass,
            Some(lease) if lease.has_right_pages => Paging::Keep,
            _ => Paging::Drop,
        }
    }

    pub(crate) fn is_only_writer(&mut self, handle: FileHandle) -> bool {
        let lease = self.files.file(handle).ok().and_then(|file| self.cache.lease(file.inode));
        lease.is_some_and(|lease| lease.is_only_writer)
    }

    /// A handle is used: so its open has ended, and has dropped what pages had to go.
    pub(super) fn note_use(&mut self, inode: InodeId) {
        self.cache.lease(inode).into_iter().for_each(|lease| lease.has_right_pages = true);
    }

    pub(super) fn is_unflushed(&self, inode: InodeId) -> bool {
        self.files.get(inode).is_some_and(|state| !state.is_clean())
    }

    /// Whether the table lacks something that was written to a file: it is held back, or lost.
    pub(crate) fn is_insecure(&self, inode: InodeId) -> bool {
        self.files.get(inode).is_some_and(|state| !state.is_clean() || state.loss.is_some())
    }

    /// Whether that may be so of any file that is closed.
    pub(crate) fn holds_back(&self) -> bool {
        (self.watching.is_on && self.memory.used_bytes() > 0) || self.files.may_have_losses()
    }
}
