//! Reserves space on the disks before a write is accepted.
//!
//! A session has one reservation per disk, and layouts may share disks. So there is one cover for all layouts in use: the least that
//! any of them could store alone. Every mix of that many bytes then fits too.

use super::admission::{Cover, Granted, OVERHEAD_DIVISOR, SPACE_LEASE, SPACE_TIMEOUT, SPACE_TIMEOUT_OF_DEAD};
use super::demand::Rate;
use super::effects::{OpId, Reserve};
use super::pending::{PendingWrite, Space};
use super::writing::Step;
use super::{Asker, Core};
use crate::Error;
use holdfast_proto::data::{DiskGrant, DiskReservation};
use holdfast_proto::meta::{ReadResponse, StatFs, read_request};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Time for the disks to reclaim the space of shards that they have deleted.
const RECLAIMING: Duration = Duration::from_secs(3);

/// The reservations on the disks. The sets of layouts are by number.
#[derive(Debug, Default)]
pub(super) struct Reserving {
    /// Those of the pending request, with their disks.
    asked: BTreeMap<u32, BTreeSet<u64>>,
    /// The slack of that request.
    slack_bytes: u64,
    /// Those of the request that gave the cover, and whether enough of their disks answered.
    answered: BTreeMap<u32, Granted>,
    /// Those that were written to since there was last no unflushed data.
    pub(super) in_use: BTreeSet<u32>,
    pub(super) rate: Rate,
    /// The disks that recall reservations. They are asked for slack only at this mount's rate.
    recalling: BTreeSet<u64>,
    /// While some do: the least that a layout could store in each data shard if nothing were reserved.
    unreserved_bytes: u64,
}

impl Reserving {
    fn applies_to(&self, layout: u32) -> bool {
        self.answered.get(&layout) == Some(&Granted::Known)
            && self.in_use.iter().all(|other| self.answered.contains_key(other))
    }
}

impl Core {
    pub(super) fn find_space(&mut self, op: OpId, write: &mut PendingWrite) -> Step {
        let (layout, needed) = (write.target.layout, (self.memory.used_bytes() + write.data.len()) as u64);
        if self.memory.used_bytes() == 0 {
            self.reserving.in_use.retain(|other| *other == layout);
        }
        let applies = self.reserving.applies_to(layout);
        if applies && self.cover.covers(needed, self.now) {
            return Step::Admitted;
        }
        match write.space {
            Space::Fresh => {
                // A program that syncs files of several classes in turn must not wait for a request each time.
                let keeps_others = !applies && self.cover.is_ample() && self.cover.is_fresh(self.now);
                let others = self.reserving.answered.keys().copied().filter(|_| keeps_others);
                self.ask_space(needed, others.chain([layout]).collect());
                write.space = Space::Asked;
                Step::Waits
            }
            Space::Asked | Space::AskedAgain if !self.reserving.asked.is_empty() => Step::Waits,
            // The answer was for other layouts, or grew too old while the write waited for something else.
            Space::Asked | Space::AskedAgain if !applies || !self.cover.is_fresh(self.now) => {
                self.ask_space(needed, [layout].into());
                Step::Waits
            }
            Space::Asked => {
                self.reserving.rate = Rate::default();
                self.freeze_everything();
                write.space = Space::Flushing;
                self.find_space(op, write)
            }
            Space::Flushing if self.memory.used_bytes() > 0 => Step::Waits,
            Space::Flushing => {
                self.ask(read_request::Op::StatFs(StatFs { inode: 0, with_freeing: true }), Asker::Freeing(op));
                write.space = Space::AskedLeader;
                Step::Waits
            }
            Space::AskedLeader => Step::Waits,
            Space::AskedAgain
                if self.now < write.freeing_until || self.modest_bytes(needed) <= self.reserving.unreserved_bytes =>
            {
                write.space = Space::Flushing;
                if write.pause(self.now) { Step::Waits } else { Step::Fails(Error::NoSpace) }
            }
            Space::AskedAgain => Step::Fails(Error::NoSpace),
            Space::Unknown => Step::Admitted,
        }
    }

    pub(super) fn freeing_answered(&mut self, op: OpId, answer: Result<ReadResponse, Error>) {
        let freeing_bytes = answer.ok().and_then(|it| it.stat).map_or(0, |it| it.freeing_bytes);
        let (covered_bytes, now) = (self.cover.bytes, self.now);
        let Some(write) = self.pending(op).filter(|it| it.space == Space::AskedLeader) else { return };
        let (layout, needed) = (write.target.layout, write.data.len() as u64);
        if freeing_bytes > 0 && freeing_bytes.saturating_add(covered_bytes) >= needed {
            write.freeing_until = now + RECLAIMING;
        }
        write.space = Space::AskedAgain;
        // No other layout is in use now, so a full class fails only its own writes.
        self.ask_space(needed, [layout].into());
    }

    /// The space to request from a recalling disk. It is not divided, because full disks may leave a stripe only one data shard.
    fn modest_bytes(&self, needed: u64) -> u64 {
        needed + self.reserving.rate.slack_bytes(0, self.now)
    }

    /// Asks for reservations on every disk in the open groups of these layouts, and of those in use.
    pub(super) fn ask_space(&mut self, needed: u64, mut layouts: BTreeSet<u32>) {
        if !self.reserving.asked.is_empty() {
            return;
        }
        let mut disks: BTreeMap<SocketAddr, BTreeMap<u64, u64>> = BTreeMap::new();
        let mut alive = BTreeSet::new();
        layouts.extend(&self.reserving.in_use);
        let modest_bytes = self.modest_bytes(needed);
        self.reserving.slack_bytes = self.memory.space_slack_bytes();
        // Writes are accepted before the answer, and must not rely on what this request gives up.
        self.cover.bytes = self.cover.bytes.min(needed + self.reserving.slack_bytes);
        if !self.reserving.recalling.is_empty() {
            self.cover.bytes = self.cover.bytes.min(modest_bytes);
        }
        for layout in layouts {
            let share = (needed + self.reserving.slack_bytes) / u64::from(self.mode_of(layout).k());
            let asked = self.reserving.asked.entry(layout).or_default();
            let groups = self.members.open_groups(layout).iter().filter_map(|id| self.members.group(*id));
            for member in groups.flat_map(|group| self.members.all(group)) {
                let share =
                    if self.reserving.recalling.contains(&member.disk.0) { share.min(modest_bytes) } else { share };
                let wanted_bytes = disks.entry(member.address).or_default().entry(member.disk.0).or_default();
                *wanted_bytes = (share + share / OVERHEAD_DIVISOR).max(*wanted_bytes);
                alive.extend(member.alive.then_some(member.address));
                asked.insert(member.disk.0);
            }
        }
        let dead = disks.keys().filter(|address| self.cover.is_ample() && !alive.contains(*address)).copied().collect();
        let disks = disks.into_iter().map(|(address, disks)| {
            (address, disks.into_iter().map(|(disk, wanted_bytes)| DiskReservation { disk, wanted_bytes }).collect())
        });
        self.out.reserve = Some(Reserve {
            session: self.session_id(),
            disks: disks.collect(),
            lease: SPACE_LEASE,
            timeout: SPACE_TIMEOUT,
            dead,
            dead_timeout: SPACE_TIMEOUT_OF_DEAD,
        });
    }

    pub(super) fn granted(&mut self, grants: &[(IpAddr, DiskGrant)]) {
        let (mut answered, mut covers) = (BTreeMap::new(), Vec::new());
        let recalling: BTreeSet<u64> = grants.iter().filter(|(_, it)| it.is_recalling).map(|(_, it)| it.disk).collect();
        let has_new_recall = !recalling.is_subset(&self.reserving.recalling);
        self.reserving.unreserved_bytes = if recalling.is_empty() { 0 } else { u64::MAX };
        self.reserving.recalling = recalling;
        for (layout, disks) in std::mem::take(&mut self.reserving.asked) {
            let own: Vec<_> = grants.iter().filter(|(_, grant)| disks.contains(&grant.disk)).copied().collect();
            let mut cover = Cover::with_slack(self.reserving.slack_bytes);
            let known = cover.granted(&own, self.mode_of(layout), self.now);
            covers.extend((known == Granted::Known).then_some(cover));
            answered.insert(layout, known);
            self.reserving.unreserved_bytes = self.reserving.unreserved_bytes.min(self.unreserved_bytes(layout, own));
        }
        // Only the first writer asks.
        if let Some(write) = self.writers.front().copied().and_then(|op| self.pending(op))
            && answered.get(&write.target.layout) == Some(&Granted::Unknown)
        {
            write.space = Space::Unknown;
        }
        if let Some(least) = covers.into_iter().min_by_key(|cover| cover.bytes) {
            (self.cover, self.reserving.answered) = (least, answered);
        }
        if has_new_recall && !self.reserving.answered.is_empty() {
            let waiting = self.writers.front().copied().and_then(|op| self.pending(op)).map_or(0, |it| it.data.len());
            self.ask_space(
                (self.memory.used_bytes() + waiting) as u64,
                self.reserving.answered.keys().copied().collect(),
            );
        }
    }

    /// The bytes that a layout could store in each data shard if its disks granted all their free space.
    fn unreserved_bytes(&self, layout: u32, mut grants: Vec<(IpAddr, DiskGrant)>) -> u64 {
        grants.iter_mut().for_each(|(_, grant)| grant.granted_bytes = grant.file_system_free_bytes);
        let (mut cover, code) = (Cover::default(), self.mode_of(layout));
        cover.granted(&grants, code, self.now);
        cover.bytes / u64::from(code.k())
    }
}
