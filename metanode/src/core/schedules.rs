//! The leader's part in modes, quotas, trash and snapshots: it passes barriers, follows schedules, and advances background work.

use super::clock;
use super::duties::{RESTART_LEADER, SCHEDULES, refusal_of, report_unfinished};
use super::trash::TrashWatch;
use super::view::View;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::{Code, MutateResponse};
use holdfast_proto::snapshots::tagged;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Schedule, Snapshot};
use holdfast_table::{Present, Table};

/// A scheduled snapshot does not wait longer for a mount that cannot flush.
const BARRIER_WAIT_MS: u64 = 30_000;
const REFUSED_PAUSE_MS: u64 = 10_000;
/// A snapshot that has been due for this long is reported, whatever holds it up.
const OVERDUE_MS: u64 = 4 * BARRIER_WAIT_MS;
/// Snapshots that open files can keep. They must not use up those that rounds and schedules need.
const RETIRED_MAX: usize = 1024;
/// Steps of background work in one round.
const STEPS_MAX: usize = 64;
/// After jumps and downtime, a schedule may exceed its count by that count, or by this if it is more.
const EXTRA_SNAPSHOTS_MIN: usize = 16;
/// Downtime of up to this part of a period delays no deletion of a snapshot.
const DOWNTIME_PART: u64 = 10;

#[derive(Debug, Default)]
pub(super) struct Scheduler {
    /// The rest of this round, the next one last. `None` before the round.
    planned: Option<Vec<Change>>,
    steps: usize,
    trash: TrashWatch,
    /// The barrier that was raised for snapshots, and when.
    awaited: Option<(u64, u64)>,
    snapshots_after_ms: u64,
}

impl Scheduler {
    /// The next entry, or `None` at the end of the round.
    pub(super) fn next(&mut self, view: &mut impl View) -> Option<Change> {
        let mut planned = self.planned.take().unwrap_or_else(|| {
            let mut planned = self.begin_round(view);
            planned.extend(self.trash.plan(view));
            planned.extend(unread(view).into_iter().map(Change::DeleteSnapshot));
            planned.extend(clock::is_tick_due(view).then_some(Change::Tick(true)));
            planned.extend(view.leases(|leases| leases.take_purge()).map(Change::Purge));
            planned
        });
        if planned.is_empty() && self.steps < STEPS_MAX {
            let now = clock::present(view);
            planned.extend(view.table(|table| table.due_maintenance(now)));
            self.steps += planned.len();
        }
        planned.pop().inspect(|_| self.planned = Some(planned))
    }

    /// The last entry has failed. Returns `None` next.
    pub(super) fn end_round(&mut self) {
        (self.planned, self.steps) = (Some(Vec::new()), STEPS_MAX);
    }

    pub(super) fn snapshot_answered(&mut self, name: &str, answer: &MutateResponse, view: &impl View) {
        match answer.code() {
            Code::Unavailable => {}
            // The end of a round has taken it.
            Code::Exists if view.table(|table| table.replica().is_some()) => {}
            // Another schedule has just failed.
            Code::Ok if view.now_ms() < self.snapshots_after_ms => {}
            Code::Ok => view.duties(|log, now_ms| log.succeeded(now_ms, SCHEDULES)),
            code => {
                let reason = refusal_of(answer);
                tracing::warn!(volume = %view.volume(), name, ?code, reason, "cannot take a scheduled snapshot");
                let remedy = "delete some snapshots, or keep fewer: see 'holdfast snapshot list :/VOLUME' and 'holdfast snapshot schedule :/VOLUME'";
                view.duties(|log, now_ms| {
                    log.failed(now_ms, SCHEDULES, format!("cannot take '{name}': {reason}"), remedy)
                });
                self.snapshots_after_ms = view.now_ms() + REFUSED_PAUSE_MS;
            }
        }
    }

    fn begin_round(&mut self, view: &mut impl View) -> Vec<Change> {
        report_unfinished(view);
        let is_paused = view.now_ms() < self.snapshots_after_ms;
        let planned = self.plan(view);
        if self.awaited.is_some() || planned.iter().any(|change| matches!(change, Change::TakeSnapshot(_))) {
            view.duties(|log, now_ms| log.expect(now_ms, SCHEDULES, OVERDUE_MS, RESTART_LEADER));
        } else if !is_paused || view.table(|table| table.snapshots().schedules().next().is_none()) {
            view.duties(|log, _| log.idle(SCHEDULES));
        }
        planned
    }

    fn plan(&mut self, view: &mut impl View) -> Vec<Change> {
        let (term, now_ms, now_ns) = (view.term(), view.now_ms(), view.stamp_ns());
        self.steps = 0;
        if let Some(notice) = view.known(|known| known.outage_of(view.volume()))
            && view.leases(|leases| leases.lead(term) && leases.follow_outage(notice))
        {
            return vec![Change::RaiseBarrier(true)];
        }
        if !view.table(Table::has_maintenance) {
            self.awaited = None;
            return Vec::new();
        }
        let now = clock::present(view);
        view.leases(|leases| {
            let table = leases.table;
            let mut has_passed = |number| number <= table.barrier() && leases.lead(term) && leases.has_passed(number);
            let schedules = || table.snapshots().schedules();
            let may_take = now_ms >= self.snapshots_after_ms && table.volume().follows_schedules();
            let due: Vec<_> = schedules().filter(|it| may_take && table.is_due(it, now_ns)).collect();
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
                planned.extend(expired(table, schedule, now).take(STEPS_MAX).map(Change::DeleteSnapshot));
            }
            planned.extend(
                table.volume().unsettled_barrier().filter(|number| has_passed(*number)).map(Change::PassBarrier),
            );
            planned
        })
    }
}

/// The retired snapshots in which no file is open, and the oldest ones beyond their limit.
fn unread(view: &mut impl View) -> Vec<u64> {
    let (term, mut retired) = (view.term(), view.table(|table| Vec::from_iter(table.retired_snapshots())));
    let kept_max =
        if view.table(|table| table.snapshots().has_headroom(table.feature_level())) { RETIRED_MAX } else { 0 };
    let newer = retired.split_off(retired.len().saturating_sub(kept_max).min(1));
    let is_unread = |id: &u64| {
        let (first, last) = (tagged(*id, InodeId(0)), tagged(*id, InodeId(u64::MAX)));
        !view.fresh_attendance(|attendance| attendance.may_have_open(first..=last))
            && view.leases(|leases| leases.lead(term) && leases.are_unused(first, last))
    };
    retired.extend(newer.into_iter().filter(is_unread).take(STEPS_MAX));
    retired
}

/// Oldest first.
fn taken<'a>(table: &'a Table, schedule: &Schedule) -> impl Iterator<Item = &'a Snapshot> {
    let origin = schedule.origin();
    table.snapshots().in_directory(InodeId(schedule.directory)).filter(move |it| it.origin == origin)
}

/// The snapshots beyond the schedule's count, unless they are held.
/// Each jump of the clock adds a snapshot, which must not displace an older one early.
fn expired<'a>(table: &'a Table, schedule: &'a Schedule, now: Present) -> impl Iterator<Item = u64> + 'a {
    let (keep_count, period_s) = (schedule.keep_count as usize, schedule.period_s);
    let excess = table.snapshots().count_of(schedule).saturating_sub(keep_count);
    let extra_max =
        if table.snapshots().has_headroom(table.feature_level()) { keep_count.max(EXTRA_SNAPSHOTS_MIN) } else { 0 };
    let is_old = move |snapshot: &Snapshot| {
        let seconds = |time_ns: i64| (time_ns / 1_000_000_000).unsigned_abs();
        let lifetime_s =
            period_s.saturating_mul(keep_count as u64).saturating_sub(seconds(snapshot.created_ns) % period_s);
        table.volume().timeline().is_none_or(|it| it.is_steady_since(snapshot.created_ns))
            || seconds(table.volume().age_ns(snapshot.created_ns, now))
                >= lifetime_s.saturating_sub(period_s / DOWNTIME_PART)
    };
    let beyond = taken(table, schedule).take(excess).zip((0..excess).rev());
    beyond
        .take_while(move |(it, later_count)| *later_count >= extra_max || is_old(it))
        .map(|(it, _)| it.id)
        .filter(move |id| !table.volume().is_snapshot_held(*id, SessionId(0)))
}
