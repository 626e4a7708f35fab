//! The leader's part in modes, quotas, trash and snapshots: it passes barriers, follows schedules, and advances background work.

use super::view::View;
use crate::table::Table;
use holdfast_common::InodeId;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Schedule, Snapshot};

/// A scheduled snapshot does not wait longer for a mount that cannot flush.
const BARRIER_WAIT_MS: u64 = 30_000;
const REFUSED_PAUSE_MS: u64 = 10_000;
/// Steps of background work in one round.
const STEPS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Chores {
    /// The rest of this round, the next one last. `None` before the round.
    planned: Option<Vec<Change>>,
    steps: usize,
    /// The barrier that was raised for snapshots, and when.
    awaited: Option<(u64, u64)>,
    snapshots_after_ms: u64,
}

impl Chores {
    /// The next entry, or `None` at the end of the round.
    pub(super) fn next(&mut self, view: &mut impl View) -> Option<Change> {
        let (mut planned, now_ns) = (self.planned.take().unwrap_or_else(|| self.plan(view)), view.stamp_ns());
        if planned.is_empty() && self.steps < STEPS_MAX {
            planned.extend(view.table(|table| table.chores(now_ns)));
            self.steps += planned.len();
        }
        planned.pop().inspect(|_| self.planned = Some(planned))
    }

    /// The last entry has failed. Returns `None` next.
    pub(super) fn end_round(&mut self) {
        (self.planned, self.steps) = (Some(Vec::new()), STEPS_MAX);
    }

    pub(super) fn pause_snapshots(&mut self, now_ms: u64) {
        self.snapshots_after_ms = now_ms + REFUSED_PAUSE_MS;
    }

    fn plan(&mut self, view: &mut impl View) -> Vec<Change> {
        let (term, now_ms, now_ns) = (view.term(), view.now_ms(), view.stamp_ns());
        self.steps = 0;
        if !view.table(Table::has_chores) {
            self.awaited = None;
            return Vec::new();
        }
        view.leases(|leases| {
            let table = leases.table;
            let mut has_passed = |number| number <= table.barrier() && leases.lead(term) && leases.has_passed(number);
            let schedules = || table.schedules().filter(|_| table.replica().is_none());
            let due: Vec<_> =
                schedules().filter(|it| now_ms >= self.snapshots_after_ms && is_due(table, it, now_ns)).collect();
            let mut planned = Vec::new();
            match self.awaited.take() {
                _ if due.is_empty() => {}
                Some((number, since_ms)) if has_passed(number) || now_ms >= since_ms + BARRIER_WAIT_MS => {
                    planned.extend(due.into_iter().map(|it| Change::TakeSnapshot(it.snapshot_at(now_ns))));
                }
                Some(awaited) if awaited.0 <= table.barrier() => self.awaited = Some(awaited),
                _ => {
                    self.awaited = Some((table.barrier().saturating_add(1), now_ms));
                    planned.push(Change::RaiseBarrier(true));
                }
            }
            for schedule in schedules() {
                let excess = taken(table, schedule).count().saturating_sub(schedule.keep_count as usize);
                planned
                    .extend(taken(table, schedule).take(excess.min(STEPS_MAX)).map(|it| Change::DeleteSnapshot(it.id)));
            }
            planned.extend(table.unsettled_barrier().filter(|number| has_passed(*number)).map(Change::PassBarrier));
            planned
        })
    }
}

/// Oldest first.
fn taken<'a>(table: &'a Table, schedule: &Schedule) -> impl Iterator<Item = &'a Snapshot> {
    let origin = schedule.origin();
    table.snapshots_in(InodeId(schedule.directory)).filter(move |it| it.origin == origin)
}

fn is_due(table: &Table, schedule: &Schedule, now_ns: i64) -> bool {
    let period = |time_ns: i64| (time_ns / 1_000_000_000).unsigned_abs() / schedule.period_s;
    taken(table, schedule).last().is_none_or(|last| period(last.created_ns) < period(now_ns))
}
