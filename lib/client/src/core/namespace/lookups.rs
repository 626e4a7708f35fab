//! Answers lookups and other reads from the cache, and lends the results to the kernel.

use super::{Cache, Names};
use crate::core::{Answer, Asker, Core, Moment, Name, OpId, ReadResult, Response, Sabotage, State};
use crate::kernel::Paging;
use crate::{Error, FileHandle};
use bytes::Bytes;
use holdfast_common::limits::{LISTED_MAX, NAME_BYTES_MAX};
use holdfast_common::{InodeId, Rights};
use holdfast_proto::Wire;
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::lease::ByteRange;
use holdfast_proto::meta::{Attr, Code, FileMap, Kind, ReadResponse, mutation, read_request};
use holdfast_proto::snapshots::DIRECTORY_NAME;
use smallvec::SmallVec;
use std::time::Duration;

/// Among the changed inodes of a request that may move or remove one which the cache cannot name.
pub(crate) const UNKNOWN_INODE: InodeId = InodeId(0);

/// Inodes that a request changes.
pub(crate) type Changed = SmallVec<[InodeId; 2]>;

/// Whether this use outdates what the cache holds of an inode.
fn is_cached(how: Use<'_>) -> bool {
    match how {
        Use::Times | Use::Attributes { .. } | Use::Link | Use::Record(_) | Use::Flags(_) | Use::Storage => true,
        Use::Size { .. } | Use::Allocate | Use::Zero(_) | Use::Copy(_) | Use::Commit(_) => true,
        // The leader recalls moved data from the sender too, and a batch's changes are in the cache already.
        Use::Read | Use::Placement | Use::Indirect | Use::Lock => false,
    }
}

impl Cache {
    /// The reply that the leader would give, if leases cover all of it.
    pub(crate) fn answer(&self, question: &read_request::Op, is_frozen: bool, now: Moment) -> Option<ReadResult> {
        use read_request::Op;
        let facts = |inode: u64| self.facts(InodeId(inode), now);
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
                if self.lacks_leases(response.entries.iter().map(|entry| entry.inode)) {
                    return None;
                }
                (response.attr, response.next_cookie) = (Some(directory.attr), names.next_cookie);
            }
            Op::GetXattr(op) if (1..=NAME_BYTES_MAX).contains(&op.name.len()) => {
                let Some(value) = facts(op.inode)?.xattr(&op.name)? else { return refusal(Code::NoData) };
                response.value = value.clone();
            }
            Op::ListXattr(op) => {
                response.names = facts(op.inode)?.xattrs.as_ref()?.iter().map(|it| it.name.clone()).collect();
            }
            Op::ReadLink(op) => {
                let link = facts(op.inode).filter(|it| it.attr.kind() == Kind::Symlink && !it.map.is_empty())?;
                response.value = Bytes::copy_from_slice(&link.map);
            }
            Op::Open(op) if op.writes && is_frozen => return None,
            Op::Open(op) if !op.writes || self.may_hold_back(InodeId(op.inode)) => {
                // An orphan may be on its way out.
                let file = facts(op.inode).filter(|facts| facts.attr.kind() == Kind::File && facts.attr.nlink > 0)?;
                (response.attr, response.map) =
                    (Some(file.attr), FileMap::decode(&file.map).ok().filter(|map| map.covered_bytes > 0));
            }
            _ => return None,
        }
        Some(Ok(response))
    }

    /// Marks the inodes that a mutation may change. Their cached state is not used until it is answered.
    pub(crate) fn begin_changes(&mut self, change: &mutation::Op, defers: bool, now: Moment) -> Changed {
        use mutation::Op;
        let named =
            |parent, name: &[u8]| self.names(InodeId(parent)).and_then(|names| names.get(name)).unwrap_or_default().0;
        let mut inodes = SmallVec::<[u64; 4]>::new();
        for effect in change.effects() {
            match effect {
                Effect::Transaction(op) => {
                    return op.ops().flat_map(|step| self.begin_changes(&step, defers, now)).collect();
                }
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
                Effect::Copies(op) => inodes.push(op.to),
                // The leader recalls what these change from the sender too.
                Effect::Purge(_) | Effect::SetPolicy(_) => {}
                Effect::AccessTimes(_) | Effect::UnlistSnapshot(_) | Effect::TakeSnapshot => {}
                Effect::Administer | Effect::Batch => {}
            }
        }
        let mut changed: Changed = inodes.into_iter().filter(|inode| *inode != 0).map(InodeId).collect();
        let is_unknown = |parent: u64, name: &[u8]| {
            let facts = self.facts(InodeId(parent), now).filter(|_| self.may_defer(InodeId(parent)));
            facts.and_then(|facts| facts.names.as_ref()?.get(name)).is_none()
        };
        let meets_unknown = match change {
            Op::Unlink(op) => is_unknown(op.parent, &op.name),
            _ => change
                .rename()
                .is_some_and(|op| is_unknown(op.parent, &op.name) || is_unknown(op.new_parent, &op.new_name)),
        };
        changed.extend((meets_unknown && defers).then_some(UNKNOWN_INODE));
        changed.iter().for_each(|inode| *self.changing.entry(*inode).or_default() += 1);
        self.loans.follow_rename(change, now);
        changed
    }

    /// Attributes and names of a directory, if all of them are cached and valid.
    pub(crate) fn whole_directory(&self, inode: InodeId, now: Moment) -> Option<(&Attr, &Names)> {
        let facts = self.facts(inode, now)?;
        Some((&facts.attr, facts.names.as_deref().filter(|names| names.is_complete())?))
    }

    pub(crate) fn lacks_page(&self, directory: InodeId, after_cookie: u64) -> bool {
        self.names(directory).is_some_and(|names| {
            let page = names.behind(after_cookie).take(LISTED_MAX).map(|(_, listed)| listed.inode);
            names.ends_at(after_cookie) || self.lacks_leases(page)
        })
    }
}

impl Core {
    /// Whether the cached size and map of an open file are valid. With a table that gives no leases, they are until the next open.
    pub(in crate::core) fn knows_content(&self, inode: InodeId) -> bool {
        let is_alone =
            self.cache.rights(inode).contains(Rights::HOLD_BACK) || self.cache.range(inode) == Some(ByteRange::ALL);
        let is_held = is_alone && self.session.lease_left(self.now).is_some();
        !self.recalls.has_leases() || is_held || self.cache.facts(inode, self.now).is_some()
    }

    /// Attributes that the kernel may cache, and for how long. With unflushed data, the commit must leave them as they are shown: the
    /// file is leased exclusively, so its times stay, and it has no holes, so the estimate of its blocks is probably right.
    pub(crate) fn lend_attributes(&mut self, inode: InodeId, now: Moment) -> Option<(Attr, Duration)> {
        let mut attr = self.cache.facts(inode, now)?.attr;
        if self.files.get(inode).is_some_and(|state| !state.is_clean()) {
            let shown = self.files.see(attr);
            let is_dense = [attr, shown].iter().all(|attr| attr.mapped_bytes >= attr.size_bytes);
            attr = (is_dense && self.cache.may_hold_back(inode)).then_some(shown)?;
        }
        Some((attr, self.cache.lend(inode, None, now)))
    }

    /// Time for which the kernel may cache that a name leads to this inode; 0 stands for none.
    pub(crate) fn lend_name(&mut self, directory: InodeId, name: &[u8], inode: InodeId, now: Moment) -> Duration {
        let is_new = self.cache.is_changed_elsewhere(inode, self.clock.leader_ns(now));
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

    pub(crate) fn paging(&mut self, handle: FileHandle) -> Paging {
        let is_live = self.session.lease_left(self.now).is_some();
        match self.files.file(handle).ok().and_then(|file| self.cache.lease(file.inode)) {
            Some(lease) if lease.is_shared => Paging::Bypass,
            Some(lease) if lease.has_right_pages && is_live => Paging::Keep,
            _ => Paging::Drop,
        }
    }

    pub(crate) fn is_only_writer(&mut self, handle: FileHandle) -> bool {
        let lease = self.files.file(handle).ok().and_then(|file| self.cache.lease(file.inode));
        lease.is_some_and(|lease| lease.is_only_writer)
    }

    /// Whether the table may lack data of any closed file, because it is still buffered or was lost.
    pub(crate) fn holds_back(&self) -> bool {
        (self.recalls.has_leases() && self.admission.unflushed_bytes() > 0) || self.files.may_have_losses()
    }

    pub(in crate::core) fn begin_question(&mut self, op: OpId, question: read_request::Op) {
        let name = match &question {
            read_request::Op::Lookup(it) => Some(Name { parent: InodeId(it.parent), name: it.name.clone() }),
            _ => None,
        };
        let cached = self.cache.answer(&question, self.rules.is_frozen(), self.now);
        match (&question, &cached) {
            (read_request::Op::Lookup(it), Some(Ok(_))) => self.cache.note_names_used(InodeId(it.parent), 1, self.now),
            (read_request::Op::ReadDirectory(it), Some(_)) => {
                self.cache.note_names_used(InodeId(it.inode), usize::MAX, self.now);
            }
            _ => {}
        }
        let id = cached.is_none().then(|| self.ask(question, Asker::Op(op)));
        self.operations.set(op, State::Asked(id, name));
        if let Some(answer) = cached {
            self.deliver(Asker::Op(op), answer.map(|response| Response::Read(Box::new(response))));
        }
    }

    /// The outcome for a reply, with attributes as this mount must show them.
    pub(in crate::core) fn outcome_of(&mut self, op: OpId, answer: Result<Response, Error>) -> Result<Answer, Error> {
        answer.map(|response| match response {
            Response::Read(mut response) => {
                self.cache.show_deferred(&mut response);
                self.files.see_read(&mut response);
                if let Some(attr) = response.attr.filter(|attr| attr.kind() == Kind::File)
                    && let Some(State::Asked(_, name)) = self.operations.state_mut(op)
                    && let Some(name) = name.take()
                {
                    self.files.looked_up.add(InodeId(attr.inode), name);
                }
                Answer::Read(response)
            }
            Response::Mutate(mut response) => {
                self.files.see_mutated(&mut response);
                Answer::Mutated(response)
            }
        })
    }
}
