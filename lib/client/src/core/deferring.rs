//! Asynchronous directory operations: a change of inodes that this mount has to itself returns from memory (decision 23).

use super::cached::UNKNOWN_INODE;
use super::commit_points::CommitPoints;
use super::effects::{OpId, Response};
use super::journal::Entry;
use super::operations::State;
use super::prediction::{Obstacle, Prediction, predict};
use super::records::Key;
use super::time::Moment;
use super::{Asker, Core};
use crate::Error;
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_common::limits::RESERVED_INODES_MAX;
use holdfast_proto::lease::{Acquire, Place};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Deferred, MutateResponse, Mutation, ReserveInodes, read_request};
use holdfast_proto::timeline::CORRECTION_NS_MIN;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// Pause before a right or a reservation is requested again, after it was refused or recalled.
const PAUSE: Duration = Duration::from_secs(1);
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// Furthest that this host's clock is followed ahead of the leader's.
const AHEAD_NS_MAX: i64 = 500_000_000;

#[derive(Debug, Default)]
pub(super) struct Deferring {
    /// The mount wants it, and the table takes batches.
    pub(super) is_on: bool,
    /// Reserved inode numbers. Nothing is deferred without one.
    pub(super) inodes: Range<u64>,
    pub(super) commit_points: CommitPoints,
    is_reserving: bool,
    reserve_at: Moment,
    /// Inodes that are not acquired before then.
    paused: BTreeMap<InodeId, Moment>,
    sweep_at: Moment,
    /// The last readings of the leader's clock, with the time of its arrival, and of this host's.
    leader_clock: (i64, Moment),
    wall_ns: i64,
}

impl Deferring {
    pub(super) fn leader_ns(&self, now: Moment) -> i64 {
        let elapsed_ns = i64::try_from(now.since(self.leader_clock.1).as_nanos()).unwrap_or(i64::MAX);
        self.leader_clock.0.saturating_add(elapsed_ns)
    }

    /// The time of a write: this host's, or the leader's if they are far apart.
    pub(super) fn write_time_ns(&self, wall_ns: i64, now: Moment) -> i64 {
        let leader_ns = self.leader_ns(now);
        let is_wrong = self.leader_clock.0 != 0 && wall_ns.abs_diff(leader_ns) > CORRECTION_NS_MIN.unsigned_abs();
        if is_wrong { leader_ns } else { wall_ns }
    }

    /// This host's time, which also dates its writes, as far as it agrees with the leader's.
    fn time_ns(&self, now: Moment) -> i64 {
        let leader_ns = self.leader_ns(now);
        self.wall_ns.clamp(leader_ns, leader_ns.saturating_add(AHEAD_NS_MAX))
    }

    pub(super) fn pause(&mut self, inode: InodeId, now: Moment) {
        self.paused.insert(inode, now + PAUSE);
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
    /// Tells the time of the change that begins next.
    pub(crate) fn set_wall_clock(&mut self, wall_ns: i64) {
        self.deferring.wall_ns = wall_ns;
    }

    /// Follows each watch: takes the leader's time, and releases unused rights.
    pub(super) fn tend_deferring(&mut self, leader_ns: i64) {
        self.deferring.leader_clock = (leader_ns, self.now);
        if self.now >= self.deferring.sweep_at {
            self.deferring.sweep_at = self.now + SWEEP_INTERVAL;
            self.deferring.paused.retain(|_, until| self.now < *until);
            self.cache.yield_unused(self.now);
        }
    }

    /// Makes a caller's change: from memory if possible, after one attempt to acquire the rights, or else by a request.
    pub(super) fn submit(&mut self, op: OpId, change: Op, asker: Asker) {
        if !self.deferring.is_on {
            return self.send_now(op, change, asker);
        }
        let places = places(&change);
        if self.lost_changes.refuses(op, places.iter().map(|place| InodeId(place.inode))) {
            return self.deliver(asker, Err(Error::SessionLost));
        }
        let is_paused = |place: &Place| self.deferring.paused.contains_key(&InodeId(place.inode));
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
        if !self.operations.contains(&op) {
            return self.deliver(asker, Err(Error::TimedOut("the call was abandoned".to_owned())));
        }
        if self.predict(&change).is_err_and(|obstacle| obstacle == Obstacle::Unleased) {
            places(&change).iter().for_each(|place| self.deferring.pause(InodeId(place.inode), self.now));
        }
        self.submit(op, change, asker);
    }

    fn send_now(&mut self, op: OpId, change: Op, asker: Asker) {
        let Deferring { is_on, ref inodes, is_reserving, reserve_at, .. } = self.deferring;
        if is_on && inodes.is_empty() && !is_reserving && self.now >= reserve_at && !places(&change).is_empty() {
            self.deferring.is_reserving = true;
            self.mutate(Op::ReserveInodes(ReserveInodes { count: RESERVED_INODES_MAX }), Asker::Inodes);
        }
        let is_plain = matches!(asker, Asker::Op(_));
        let id = self.mutate(change, asker);
        if is_plain {
            self.set(op, State::Asked(Some(id), None));
        }
    }

    pub(super) fn inodes_reserved(&mut self, answer: Result<MutateResponse, Error>) {
        self.deferring.is_reserving = false;
        match answer.map(|response| response.first_inode) {
            Ok(first) => self.deferring.inodes = first..first.saturating_add(RESERVED_INODES_MAX.into()),
            Err(_) => self.deferring.reserve_at = self.now + PAUSE,
        }
    }

    fn predict(&self, change: &Op) -> Result<Prediction, Obstacle> {
        if self.deferring.inodes.is_empty() || self.journal.is_full() || !self.heeding.may_defer(change) {
            return Err(Obstacle::Unsuitable);
        }
        let prediction =
            predict(&self.cache, change, self.deferring.inodes.start, self.now, self.deferring.time_ns(self.now))?;
        let inode = InodeId(prediction.attrs.last().map_or(0, |attr| attr.inode));
        let is_commit = self.deferring.commit_points.include(change, inode, self.files.has_writer(inode));
        // A batch is atomic, so a name that comes and goes within one is never left behind.
        if is_commit && !self.journal.joins_creation_of(inode) { Err(Obstacle::Unsuitable) } else { Ok(prediction) }
    }

    fn defer(&mut self, mut change: Op, prediction: Prediction, asker: Asker) {
        let Prediction { attrs, names, created, time_ns } = prediction;
        let (attr, mut new_inode) = (attrs.last().copied(), 0);
        if let (Op::Create(create), Some(attr), Some((rights, parent))) = (&mut change, attr, created) {
            (create.exclusive, new_inode) = (true, attr.inode);
            self.deferring.inodes.start += 1;
            self.cache.create_ahead(attr, rights, parent);
        }
        self.move_loans(&change);
        let change = Deferred { mutation: Some(Mutation { op: Some(change) }), time_ns, new_inode };
        let inodes = attrs.iter().map(|attr| InodeId(attr.inode)).collect();
        self.journal.push(Entry { change, inodes, made: self.now });
        for attr in attrs {
            self.cache.set_ahead(attr, self.journal.end());
            self.files.touched.push(Key::Inode(InodeId(attr.inode)));
            self.files.see(attr);
        }
        names.iter().for_each(|(directory, entry)| self.cache.set_name_ahead(*directory, entry));
        self.deliver(asker, Ok(Response::Mutate(Box::new(MutateResponse { attr, ..MutateResponse::default() }))));
    }
}
