//! Volumes with their replications and backups, as the volume managers know them. Pure.

use holdfast_admin::classes::classes_of;
use holdfast_admin::survival::{self, Survival};
use holdfast_admin::volume::{compression_name, domain_name, is_served, missing_shards, state_name, storage_of};
use holdfast_proto::control::Volume;
use serde_json::Value;

use crate::error::Result;
use crate::listing::{Listing, Query};
use crate::monitor::Observation;

pub(super) fn listing(seen: &Observation) -> Listing<'_, &Volume> {
    let now_s = seen.status.now_s();
    Listing::of(&seen.status.volumes)
        .searched("name", |it| &*it.name)
        .searched("state", state_of)
        .searched("code", |it| format!("{}+{}", it.data_shards, it.parity_shards))
        .field("id", |it| it.volume)
        .field("used_bytes", |it| it.used_bytes)
        .field("available_bytes", |it| it.available_bytes)
        .field("quota_bytes", |it| it.quota_bytes)
        .field("quota_fill", |it| (it.quota_bytes > 0).then(|| it.used_bytes as f64 / it.quota_bytes as f64))
        .field("inodes", |it| it.inodes_count)
        .field("tolerance", survival::summary)
        .field("spare", |it| Survival::of(it).map(|it| it.overall().disks_count()))
        .field("is_degraded", |it| it.chunks.iter().any(|count| missing_shards(count) > 0))
        .field("lag_s", move |it| it.replications.iter().map(|it| it.lag_s(now_s)).max())
        .field("is_late", move |it| it.replications.iter().any(|it| it.is_late(now_s)))
}

fn state_of(volume: &Volume) -> &'static str {
    match state_name(volume) {
        "active" if !is_served(volume) => "unavailable",
        "active" if volume.asleep => "asleep",
        name => name,
    }
}

pub(super) fn details(seen: &Observation, query: &Query) -> Result<Value> {
    let fields = listing(seen)
        .field("created_ms", |it| it.created_ns / 1_000_000)
        .field("failure_domain", domain_name)
        .field("is_limited_by_metadata", |it| Survival::of(it).is_some_and(|it| it.overall() != it.data))
        .field("compression", |it| compression_name(storage_of(it).compression()))
        .field("is_encrypted", |it| storage_of(it).is_encrypted)
        .field("classes", |it| storage_of(it).live_classes().count())
        .field("metanodes", |it| it.metanodes.iter().map(|it| it.node).collect::<Value>())
        .field("has_backups", |it| it.backups.is_some())
        .field("applied", |it| it.applied)
        .field("leader", |it| it.leader_node);
    Ok(fields.render(seen.volume(query.volume.as_deref().unwrap_or_default())?))
}

pub(super) fn classes(seen: &Observation, query: &Query) -> Result<Value> {
    Listing::of(&classes_of(seen.volume(query.volume.as_deref().unwrap_or_default())?))
        .searched("name", |it| &*it.name)
        .searched("store", |it| it.store())
        .searched("label", |it| it.label())
        .field("code", |it| it.code())
        .field("counted_in", |it| it.counted_in.as_deref())
        .field("logical_bytes", |it| it.usage.plain_bytes)
        .field("stored_bytes", |it| it.usage.stored_bytes)
        .field("move_to", |it| it.transition.as_ref().map(|(class, _)| &**class))
        .field("after_s", |it| it.transition.as_ref().map_or(0, |(_, age_s)| *age_s))
        .page(query)
}

pub(super) fn replications(seen: &Observation, query: &Query) -> Result<Value> {
    let now_s = seen.status.now_s();
    Listing::of(seen.status.replications().filter(|(volume, _)| query.covers_volume(volume)))
        .searched("peer", |(_, it)| &*it.peer)
        .field("is_incoming", |(_, it)| it.is_incoming)
        .field("synced_ms", |(_, it)| it.freshness.unwrap_or_default().synced_ns / 1_000_000)
        .field("max_lag_s", |(_, it)| it.freshness.unwrap_or_default().max_lag_s)
        .field("lag_s", |(_, it)| it.lag_s(now_s))
        .field("is_late", |(_, it)| it.is_late(now_s))
        .page(query)
}

pub(super) fn backups(seen: &Observation, query: &Query) -> Result<Value> {
    let now_s = seen.status.now_s();
    Listing::of(seen.status.backups().filter(|(volume, _)| query.covers_volume(volume)))
        .searched("volume", |(volume, _)| volume)
        .searched("store", |(_, it)| it.schedule.as_ref().map(|it| &*it.store))
        .searched("state", |(_, it)| match it.running {
            _ if it.is_broken() => "damaged",
            _ if it.is_overdue(now_s) => "overdue",
            Some(_) => "running",
            None => "ok",
        })
        .field("period_s", |(_, it)| it.schedule.as_ref().map_or(0, |it| it.period_s))
        .field("age_s", |(_, it)| it.good_age_s(now_s))
        .field("kept", |(_, it)| it.inventory.unwrap_or_default().restorable_count)
        .field("stored_bytes", |(_, it)| it.inventory.unwrap_or_default().stored_bytes)
        .page(query)
}
