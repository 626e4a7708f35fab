//! The mount option `asyncdirs`: a change of inodes that this mount has to itself returns from memory (decision 23).
//!
//! Its result is predicted and entered into the cache, and the change is appended to a journal, which is sent in batches.

mod batches;
mod commit_points;
pub(crate) mod journal;
mod lost_changes;
mod prediction;

use super::namespace::lookups::UNKNOWN_INODE;
use super::{Asker, Cache, Core, Key, Moment, MutateResult, OpId, Response, State};
use crate::Error;
use bytes::Bytes;
use commit_points::CommitPoints;
use holdfast_common::limits::RESERVED_INODES_MAX;
use holdfast_common::{InodeId, OrderedMap};
use holdfast_proto::lease::{Acquire, Place};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Deferred, MutateResponse, Mutation, ReserveInodes, read_request};
use journal::{Entry, Journal};
use lost_changes::LostChanges;
use prediction::{Obstacle, Prediction, predict};
use std::ops::Range;
use std::time::Duration;

/// Pause before a right or a reservation is requested again, after it was refused or recalled.
const PAUSE: Duration = Duration::from_secs(1);
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(crate) struct AsyncDirs {
    /// The mount wants it, and the table takes batches.
    is_on: bool,
    /// Reserved inode numbers. Nothing is deferred without one.
    inodes: Range<u64>,
    commit_points: CommitPoints,
    is_reserving: bool,
    reserve_at: Moment,
    /// Inodes that are not acquired before then.
    paused: OrderedMap<InodeId, Moment>,
    sweep_at: Moment,
    pub(super) journal: Journal,
    pub(crate) lost: LostChanges,
}

impl AsyncDirs {
    pub(super) fn pause(&mut self, inode: InodeId, now: Moment) {
        self.paused.insert(inode, now + PAUSE);
    }

    pub(super) fn is_on(&self) -> bool {
        self.is_on
    }

    pub(super) fn enable_if(&mut self, is_possible: bool) {
        self.is_on |= is_possible;
    }

    /// An fsync of the file has begun.
    pub(super) fn note_sync(&mut self, inode: InodeId) {
        self.journal.hurry_all();
        if self.is_on {
            self.commit_points.synced.note(inode);
        }
    }

    /// A handle that allowed writing was closed.
    pub(super) fn note_close(&mut self, inode: InodeId) {
        if self.is_on {
            self.commit_points.closed.note(inode);
        }
    }

    /// Releases unused rights. It follows each watch.
    pub(super) fn sweep(&mut self, cache: &mut Cache, now: Moment) {
        if now >= self.sweep_at {
            self.sweep_at = now + SWEEP_INTERVAL;
            self.paused.retain(|_, until| now < *until);
            cache.yield_unused(now);
        }
    }
}

/// The places whose leases a change needs.
fn places(change: &Op) -> Vec<Place> {
    let place = |inode, name: &Bytes| Place { inode, name: name.clone() };
    match change {
        Op::Create(op) => vec![place(op.parent, &op.name)],
        Op::Unlink(op) => vec![place(op.parent, &op.name)],
        Op::Rename(op) => vec![place(op.parent, &op.name), place(op.new_parent, &op.new_name)],
        Op::SetAttr(op) => vec![place(op.inode, &Bytes::new())],
        Op::SetAcl(op) => vec![place(op.inode, &Bytes::new())],
        _ => Vec::new(),
    }
}

impl Core {
    /// Makes a caller's change: from memory if possible, after one attempt to acquire the rights, or else by a request.
    pub(super) fn submit(&mut self, op: OpId, change: Op, asker: Asker) {
        if !self.asyncdirs.is_on {
            return self.send_now(op, change, asker);
        }
        let places = places(&change);
        if self.asyncdirs.lost.refuses(op, places.iter().map(|place| InodeId(place.inode))) {
            return self.deliver(asker, Err(Error::SessionLost));
        }
        let is_paused = |place: &Place| self.asyncdirs.paused.contains_key(&InodeId(place.inode));
        match self.predict(&change) {
            Ok(prediction) if !self.cache.is_changing(UNKNOWN_INODE) => self.defer(change, prediction, asker),
            Err(Obstacle::Unleased) if !places.iter().any(is_paused) => {
                let question = read_request::Op::Acquire(Acquire { places });
                self.ask(question, Asker::Acquire(op, Box::new((change, asker))));
            }
            _ => self.send_now(op, change, asker),
        }
    }

    pub(super) fn acquired(&mut self, op: OpId, change: Op, asker: Asker) {
        if !self.operations.contains(op) {
            return self.deliver(asker, Err(Error::TimedOut("the call was abandoned".to_owned())));
        }
        if self.predict(&change).is_err_and(|obstacle| obstacle == Obstacle::Unleased) {
            places(&change).iter().for_each(|place| self.asyncdirs.pause(InodeId(place.inode), self.now));
        }
        self.submit(op, change, asker);
    }

    fn send_now(&mut self, op: OpId, change: Op, asker: Asker) {
        let AsyncDirs { is_on, ref inodes, is_reserving, reserve_at, .. } = self.asyncdirs;
        if is_on && inodes.is_empty() && !is_reserving && self.now >= reserve_at && !places(&change).is_empty() {
            self.asyncdirs.is_reserving = true;
            self.mutate(Op::ReserveInodes(ReserveInodes { count: RESERVED_INODES_MAX }), Asker::Inodes);
        }
        let is_plain = matches!(asker, Asker::Op(_));
        let id = self.mutate(change, asker);
        if is_plain {
            self.operations.set(op, State::Asked(Some(id), None));
        }
    }

    pub(super) fn inodes_reserved(&mut self, answer: MutateResult) {
        self.asyncdirs.is_reserving = false;
        match answer.map(|response| response.first_inode) {
            Ok(first) => self.asyncdirs.inodes = first..first.saturating_add(RESERVED_INODES_MAX.into()),
            Err(_) => self.asyncdirs.reserve_at = self.now + PAUSE,
        }
    }

    fn predict(&self, change: &Op) -> Result<Prediction, Obstacle> {
        if self.asyncdirs.inodes.is_empty() || self.asyncdirs.journal.is_full() || !self.rules.may_defer(change) {
            return Err(Obstacle::Unsuitable);
        }
        let prediction =
            predict(&self.cache, change, self.asyncdirs.inodes.start, self.now, self.clock.change_time_ns(self.now))?;
        let inode = InodeId(prediction.attrs.last().map_or(0, |attr| attr.inode));
        let is_commit = self.asyncdirs.commit_points.include(change, inode, self.files.has_writer(inode));
        // A batch is atomic, so a name that comes and goes within one is never left behind.
        let is_safe = !is_commit || self.asyncdirs.journal.joins_creation_of(inode);
        is_safe.then_some(prediction).ok_or(Obstacle::Unsuitable)
    }

    fn defer(&mut self, mut change: Op, prediction: Prediction, asker: Asker) {
        let Prediction { attrs, names, created, time_ns } = prediction;
        let (attr, mut new_inode) = (attrs.last().copied(), 0);
        if let (Op::Create(create), Some(attr), Some((rights, parent))) = (&mut change, attr, created) {
            (create.exclusive, new_inode) = (true, attr.inode);
            self.asyncdirs.inodes.start += 1;
            self.cache.create_ahead(attr, rights, parent);
        }
        self.cache.loans.follow_rename(&change, self.now);
        let change = Deferred { mutation: Some(Mutation { op: Some(change) }), time_ns, new_inode };
        let inodes = attrs.iter().map(|attr| InodeId(attr.inode)).collect();
        self.asyncdirs.journal.push(Entry { change, inodes, made: self.now });
        for attr in attrs {
            self.cache.set_ahead(attr, self.asyncdirs.journal.end());
            self.files.touched.push(Key::Inode(InodeId(attr.inode)));
            self.files.see(attr);
        }
        names.iter().for_each(|(directory, entry)| self.cache.set_name_ahead(*directory, entry));
        self.deliver(asker, Ok(Response::Mutate(Box::new(MutateResponse { attr, ..MutateResponse::default() }))));
    }
}

#[cfg(test)]
pub(crate) mod tests;
