//! The leader's part in the table's running time: readings for its entries, and entries for an idle table.

#[cfg(test)]
mod tests;

use super::known::Known;
use super::view::View;
use holdfast_proto::clock::Reading;
use holdfast_table::{CLOCK_LEVEL, Present};

const TICK_MS_MIN: u64 = 1_000;
/// The most running time that a change of leader loses.
const TICK_MS_MAX: u64 = 60_000;
/// Ticks are this part of the uptime apart, so a node that restarts often still records most of it.
const TICK_PART: u64 = 4;

pub(super) fn reading(view: &impl View) -> Reading {
    Reading { term: view.term().0, monotonic_ms: view.now_ms(), is_agreed: view.known(Known::is_time_agreed) }
}

/// Without a timeline nothing ages, unless an older replica is known to keep the table from getting one.
pub(super) fn present(view: &impl View) -> Present {
    let level = view.known(|it| it.assignment(view.volume()).filter(|_| it.has_time()).map(|it| it.feature_level));
    let wall_ns = if matches!(level, Some(1..CLOCK_LEVEL)) { view.stamp_ns() } else { i64::MIN };
    Present { wall_ns, reading: Some(reading(view)) }
}

/// Whether something waits for running time or a correction. The table must not sleep then.
pub(super) fn is_waiting(view: &impl View) -> bool {
    let now_ns = view.stamp_ns();
    view.table(|table| {
        table.feature_level() >= CLOCK_LEVEL
            && (table.has_retention()
                || table.chunks().has_overdue_hold(table.volume(), now_ns)
                || table.volume().may_need_correction(now_ns))
    })
}

pub(super) fn is_tick_due(view: &impl View) -> bool {
    let (term, now_ms) = (view.term().0, view.now_ms());
    let interval_ms = (now_ms / TICK_PART).clamp(TICK_MS_MIN, TICK_MS_MAX);
    let last = view.table(|table| table.volume().timeline()?.reading);
    last.is_none_or(|last| last.term != term || now_ms.saturating_sub(last.monotonic_ms) >= interval_ms)
        && is_waiting(view)
}

/// The time by which mounts date their changes: the leader's, unless the table does not follow it.
pub(super) fn time_for_mounts(view: &impl View) -> i64 {
    let now_ns = view.stamp_ns();
    view.table(|table| if table.volume().is_far_ahead_of(now_ns) { table.last_time_ns() } else { now_ns })
}
