//! Schedules of backups and their state, as text and as JSON.

use std::time::Duration;

use holdfast_proto::backup::Backups;
use serde_json::{Value, json};

use super::output::{listing, row, show_duration, show_size, show_time_ns};

fn state_of(backups: &Backups, now_s: i64) -> String {
    let running = backups.running.as_ref().and_then(|it| it.manifest.as_ref());
    let states = [
        backups.is_overdue(now_s).then(|| "overdue".to_owned()),
        backups.is_broken().then(|| "latest damaged".to_owned()),
        running.map(|it| format!("unfinished, {} stored", show_size(it.stored_bytes))),
        (running.is_none() && backups.is_due(now_s)).then(|| "due".to_owned()),
    ];
    Some(Vec::from_iter(states.into_iter().flatten()).join(", ")).filter(|it| !it.is_empty()).unwrap_or("ok".into())
}

pub(crate) fn table<'a>(all: impl IntoIterator<Item = (&'a str, &'a Backups)>, now_s: i64) -> String {
    let span = |seconds| show_duration(Duration::from_secs(seconds));
    let row = |(volume, backups): (&str, &Backups)| {
        let (schedule, held) = (backups.schedule.clone().unwrap_or_default(), backups.inventory.unwrap_or_default());
        let good =
            backups.good_age_s(now_s).map(|age_s| format!("{} ({} ago)", show_time_ns(held.good_ns), span(age_s)));
        let kept = format!("{}, {}", held.restorable_count, show_size(held.stored_bytes));
        row![
            volume,
            schedule.store,
            span(schedule.period_s),
            kept,
            good.unwrap_or("none".into()),
            state_of(backups, now_s)
        ]
    };
    listing(["VOLUME", "STORE", "EVERY", "KEPT", "LAST GOOD BACKUP", "STATE"], all.into_iter().map(row))
}

pub(crate) fn json_of(volume: &str, backups: &Backups, now_s: i64) -> Value {
    let (schedule, held) = (backups.schedule.clone().unwrap_or_default(), backups.inventory.unwrap_or_default());
    let running = backups.running.as_ref().and_then(|it| it.manifest.as_ref());
    json!({
        "volume": volume,
        "store": schedule.store,
        "every_s": schedule.period_s,
        "at_s": schedule.offset_s,
        "keep": schedule.keep_count,
        "full_every": schedule.chain_length,
        "check_every_s": schedule.check_period_s,
        "public_key": Some(&schedule.recipient).filter(|it| !it.is_empty()),
        "last_good": backups.good_age_s(now_s).map(|age_s| json!({ "number": held.good_number, "created_ns": held.good_ns, "age_s": age_s })),
        "restorable_count": held.restorable_count,
        "broken_count": held.broken_count,
        "stored_bytes": held.stored_bytes,
        "running": running.map(|it| json!({ "number": it.number, "stored_bytes": it.stored_bytes })),
        "overdue": backups.is_overdue(now_s),
    })
}
