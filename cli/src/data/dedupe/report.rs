//! Runs and schedules as text and as JSON.

use std::time::Duration;

use anyhow::Result;
use holdfast_proto::dedupe::{Phase, Progress, State};
use holdfast_security::now_s;
use serde_json::{Value, json};

use crate::common::admin::{cell, print};
use crate::common::output::{listing_or, show_duration, show_size, show_time_ns};

fn percent(part: u64, whole: u64) -> u128 {
    u128::from(part) * 100 / u128::from(whole.max(1))
}

/// The totals of a run that has succeeded.
pub(super) fn summary(totals: &Progress) -> String {
    let Progress { duplicate_bytes, scanned_bytes, .. } = *totals;
    let mut text = format!(
        "{} of duplicates in {} ({}%)",
        show_size(duplicate_bytes),
        show_size(scanned_bytes),
        percent(duplicate_bytes, scanned_bytes)
    );
    let omitted = [
        (totals.skipped_bytes, "changed or moved meanwhile"),
        (totals.unreadable_bytes, "is degraded or unreadable (see 'holdfast status')"),
    ];
    for (bytes, reason) in omitted.into_iter().filter(|(bytes, _)| *bytes > 0) {
        text += &format!("; skipped {} that {reason}", show_size(bytes));
    }
    if !totals.hashes_error.is_empty() {
        let error = totals.hashes_error.replace(char::is_control, "?");
        text += &format!("; the hashes were not kept ({error}), see $HOLDFAST_DEDUPE_DIR");
    }
    text + if totals.is_partial { "; stopped at the limit of new extents, and the next run continues" } else { "" }
}

pub(super) fn activity(progress: &Progress) -> String {
    let done = percent(progress.done_blocks, progress.total_blocks);
    match progress.phase() {
        Phase::Listing => format!("listing: {} blocks", progress.done_blocks),
        Phase::Hashing => {
            format!("hashing: {done}%, {} read", show_size(progress.scanned_bytes.saturating_sub(progress.known_bytes)))
        }
        Phase::Comparing => format!("comparing: {done}%, {} of duplicates", show_size(progress.duplicate_bytes)),
        Phase::Done => format!("done: {}", summary(progress)),
        Phase::Failed => format!("failed: {}", progress.error.replace(char::is_control, "?")),
    }
}

fn totals_json(totals: &Progress) -> Value {
    json!({
        "scanned_bytes": totals.scanned_bytes,
        "known_bytes": totals.known_bytes,
        "hashes_error": Some(&totals.hashes_error).filter(|error| !error.is_empty()),
        "duplicate_bytes": totals.duplicate_bytes,
        "skipped_bytes": totals.skipped_bytes,
        "unreadable_bytes": totals.unreadable_bytes,
        "added_extents": totals.added_extents,
        "partial": totals.is_partial,
    })
}

pub(super) fn print_result(json: bool, volume: &str, is_dry_run: bool, totals: &Progress) -> Result<()> {
    let mut value = totals_json(totals);
    (value["volume"], value["dry_run"]) = (volume.into(), is_dry_run.into());
    let outlook = match totals.duplicate_bytes {
        0 => String::new(),
        bytes if is_dry_run => {
            format!("a run would save {}, before compression and parity; nothing was changed", show_size(bytes))
        }
        _ if totals.skipped_bytes > 0 => "space returns in the background; run it again for the rest".to_owned(),
        _ => "they are shared now, and their space returns in the background".to_owned(),
    };
    print(json, value, format!("volume '{volume}': found {}\n{outlook}", summary(totals)))
}

fn next_ns(state: &State) -> Option<i64> {
    state.next_s().map(|next_s| next_s.saturating_mul(1_000_000_000))
}

fn rate_of(state: &State) -> Option<u64> {
    Some(state.schedule?.bytes_per_s).filter(|rate| *rate > 0)
}

pub(super) fn json_of((volume, state): &(String, State)) -> Value {
    let run = state.run.as_ref().map(|run| {
        let progress = run.progress.clone().unwrap_or_default();
        json!({
            "state": run.phase().as_str_name().to_lowercase(),
            "scheduled": run.is_scheduled,
            "client": run.session,
            "begun_ns": run.begun_ns,
            "updated_ns": run.updated_ns,
            "done_blocks": progress.done_blocks,
            "total_blocks": progress.total_blocks,
            "totals": totals_json(&progress),
            "error": Some(&progress.error).filter(|error| !error.is_empty()),
        })
    });
    json!({
        "volume": volume,
        "interval_s": state.schedule.map(|it| it.interval_s),
        "bytes_per_s": rate_of(state),
        "next_ns": next_ns(state),
        "overdue": state.is_overdue(now_s()),
        "run": run,
    })
}

pub(super) fn text_of(states: &[(String, State)]) -> String {
    let rows = states.iter().map(|(volume, state)| {
        let cells = [
            Some(volume.clone()),
            state.schedule.map(|it| show_duration(Duration::from_secs(it.interval_s))),
            rate_of(state).map(|rate| show_size(rate) + "/s"),
            next_ns(state).map(|next| show_time_ns(next) + if state.is_overdue(now_s()) { " (overdue)" } else { "" }),
            state.run.as_ref().map(|run| show_time_ns(run.begun_ns)),
            state.run.as_ref().map(|run| activity(&run.progress.clone().unwrap_or_default())),
        ];
        cells.map(cell).to_vec()
    });
    let head = ["VOLUME", "EVERY", "RATE", "NEXT RUN", "LAST RUN", "STATE"];
    listing_or(head, rows, "no volume has a deduplication run or schedule")
}
