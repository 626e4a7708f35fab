//! The views of an observation, as JSON. Their types are declared in `web/types.d.ts`. Pure: no view contacts the cluster.

mod devices;
mod redundancy;
mod volumes;

use holdfast_admin::cluster::{Space, disks_of};
use holdfast_admin::health::{DutyStatus, Grade, Health};
use holdfast_admin::tasks::{kind_of, moved, name_of, progress, source_of, state_names};
use holdfast_admin::text::word;
use holdfast_proto::control::TaskState;
use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::listing::{Listing, Query};
use crate::monitor::Observation;

pub(crate) fn render(name: &str, seen: &Observation, query: &Query) -> Result<Value> {
    match name {
        "overview" => Ok(overview(seen)),
        "problems" => problems(seen, query),
        "redundancy" => Ok(redundancy::matrix(seen.status.volumes.iter().filter(|it| query.covers_volume(&it.name)))),
        "hosts" => devices::hosts(seen, query),
        "nodes" => devices::nodes(seen, query),
        "disks" => devices::disks(seen, query),
        "stores" => devices::stores(seen, query),
        "classes" => volumes::classes(seen, query),
        "volumes" => volumes::listing(seen).page(query),
        "volume" => volumes::details(seen, query),
        "replications" => volumes::replications(seen, query),
        "backups" => volumes::backups(seen, query),
        "tasks" => tasks(seen, query),
        "duties" => duties(seen, query),
        _ => Err(Error::NotFound),
    }
}

/// The health summary on every page.
pub(crate) fn health(seen: &Observation) -> Value {
    let (status, (title, meaning)) = (&seen.status, seen.status.verdict());
    json!({
        "cluster": status.cluster.cluster,
        "security": word(seen.security_mode()),
        "time_ms": seen.time_ms,
        "grade": status.grade().name(),
        "title": title,
        "meaning": meaning,
        "problems": status.problems.iter().filter(|it| it.grade > Grade::Note).count(),
        "tasks": seen.tasks.iter().filter(|it| it.state() == TaskState::Running).count(),
    })
}

fn overview(seen: &Observation) -> Value {
    let (nodes, volumes) = (&seen.status.cluster.nodes, &seen.status.volumes);
    let disks = |is_counted: fn(Health) -> bool| {
        disks_of(nodes).filter(move |(node, disk)| is_counted(Health::of_disk(node, disk)))
    };
    json!({
        "space": devices::space_json(Space::of(disks(|it| !matches!(it, Health::Failed | Health::Gone)))),
        "nodes": nodes.len(),
        "online_nodes": nodes.iter().filter(|it| it.alive).count(),
        "disks": disks(|it| it != Health::Gone).count(),
        "healthy_disks": disks(|it| it == Health::Healthy).count(),
        "volumes": volumes.len(),
        "data_bytes": volumes.iter().map(|it| it.used_bytes as f64).sum::<f64>(),
        "inodes": volumes.iter().map(|it| it.inodes_count).sum::<u64>(),
    })
}

/// Offline nodes come first, and within a grade all nodes and disks: one of them can cause a graver problem in every volume.
fn problems(seen: &Observation, query: &Query) -> Result<Value> {
    let all = seen.status.problems.iter();
    let mut problems: Vec<_> = all.filter(|it| query.covers_volume(it.volume.as_deref().unwrap_or_default())).collect();
    let node_of = |id| seen.status.cluster.nodes.iter().find(|node| node.node == id);
    problems.sort_by_cached_key(|it| {
        let is_offline = it.grade > Grade::Note && it.node.and_then(node_of).is_some_and(|node| !node.alive);
        (!is_offline, std::cmp::Reverse(it.grade), it.volume.is_some())
    });
    let host_of = |id| node_of(id).map(|node| &*node.host);
    Listing::of(problems)
        .searched("text", |it| &*it.text)
        .field("grade", |it| it.grade.name())
        .field("volume", |it| it.volume.as_deref())
        .field("host", |it| it.node.and_then(host_of))
        .page(query)
}

/// Those that have been failing longest come first.
fn duties(seen: &Observation, query: &Query) -> Result<Value> {
    let mut duties: Vec<_> = seen.status.duties.iter().collect();
    duties.sort_by_key(|it| std::cmp::Reverse(it.report.failing_ms()));
    Listing::of(duties)
        .searched("duty", |it| &*it.report.duty)
        .searched("scope", DutyStatus::scope)
        .searched("state", DutyStatus::state)
        .field("success_age_s", |it| it.report.success_age_ms.map(|age_ms| age_ms / 1000))
        .searched("error", |it| it.report.failure.as_ref().map(|failure| &*failure.error))
        .field("error_age_s", |it| it.report.failure.as_ref().map(|failure| failure.age_ms / 1000))
        .page(query)
}

/// Running tasks first, then the newest.
fn tasks(seen: &Observation, query: &Query) -> Result<Value> {
    let mut tasks: Vec<_> = seen.tasks.iter().rev().collect();
    tasks.sort_by_key(|it| it.state() != TaskState::Running);
    Listing::of(tasks)
        .searched("name", name_of)
        .searched("kind", kind_of)
        .searched("source", source_of)
        .searched("state", |it| state_names(it).0)
        .field("progress", |it| if it.places_count == 0 { it.held_back.clone() } else { progress(it) })
        .field("moved", moved)
        .field("slots", |it| it.places_count)
        .field("begun_ms", |it| it.begun_ns / 1_000_000)
        .field("ended_ms", |it| it.ended_ns / 1_000_000)
        .page(query)
}

#[cfg(test)]
mod tests;
