//! Hosts, nodes and disks. Pure.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_admin::cluster::{Space, label_of};
use holdfast_admin::health::{DiskState, Health};
use holdfast_admin::stores::{error_of, note_of, state_of, usage_of};
use holdfast_admin::text::word;
use holdfast_proto::control::{Disk, Node, Role};
use holdfast_proto::store::Status as StoreStatus;
use serde_json::{Value, json};

use crate::error::Result;
use crate::listing::{Listing, Query};
use crate::monitor::Observation;

/// The most urgent first.
const URGENCY: [Health; 5] = [Health::Failed, Health::Suspect, Health::Draining, Health::Healthy, Health::Gone];

fn rank(health: Health) -> Option<usize> {
    URGENCY.iter().position(|it| *it == health)
}

pub(super) fn space_json(Space { used_bytes, available_bytes, total_bytes }: Space) -> Value {
    json!({ "used_bytes": used_bytes, "available_bytes": available_bytes, "total_bytes": total_bytes })
}

/// The fraction that is not free.
fn fill(space: Space) -> Option<f64> {
    (space.total_bytes > 0).then(|| 1.0 - space.available_bytes as f64 / space.total_bytes as f64)
}

fn selected<'a>(seen: &'a Observation, query: &Query) -> Vec<&'a Node> {
    seen.status.cluster.nodes.iter().filter(|node| query.host.iter().all(|host| *host == node.host)).collect()
}

fn disks_on<'a>(nodes: &[&'a Node]) -> impl Iterator<Item = (&'a Node, &'a Disk)> {
    nodes.iter().flat_map(|node| node.disks.iter().map(move |disk| (*node, disk)))
}

/// That of its worst node or disk.
fn health_of_host(nodes: &[&Node]) -> Health {
    let of_disks = disks_on(nodes).map(|(node, disk)| Health::of_disk(node, disk));
    nodes.iter().copied().map(Health::of_node).chain(of_disks).min_by_key(|it| rank(*it)).unwrap_or(Health::Gone)
}

fn distinct<'a>(texts: impl Iterator<Item = &'a str>) -> String {
    Vec::from_iter(texts.filter(|text| !text.is_empty()).collect::<BTreeSet<_>>()).join(", ")
}

pub(super) fn hosts(seen: &Observation, query: &Query) -> Result<Value> {
    let mut hosts = BTreeMap::<&str, Vec<&Node>>::new();
    selected(seen, query).into_iter().for_each(|node| hosts.entry(&node.host).or_default().push(node));
    Listing::of(hosts.values().map(Vec::as_slice))
        .searched("host", |nodes| &*nodes[0].host)
        .searched("zone", |nodes| distinct(nodes.iter().map(|it| &*it.zone)))
        .searched("rack", |nodes| distinct(nodes.iter().map(|it| &*it.rack)))
        .searched("roles", |nodes| distinct(nodes.iter().map(|it| it.role().title())))
        .searched("health", |nodes| word(health_of_host(nodes)))
        .field("urgency", |nodes| rank(health_of_host(nodes)))
        .field("maintenance_s", |nodes| nodes.iter().map(|it| it.maintenance_left_ms().div_ceil(1000)).max())
        .field("nodes", <[_]>::len)
        .field("online_nodes", |nodes| nodes.iter().filter(|it| it.alive).count())
        .field("disks", |nodes| disks_on(nodes).count())
        .field("space", |nodes| space_json(Space::of(disks_on(nodes))))
        .field("fill", |nodes| fill(Space::of(disks_on(nodes))))
        .page(query)
}

pub(super) fn nodes(seen: &Observation, query: &Query) -> Result<Value> {
    Listing::of(selected(seen, query))
        .field("id", |it| it.node)
        .searched("name", |it| format!("Node {}", it.node))
        .searched("role", |it| it.role().title())
        .searched("part", |it| (it.role() == Role::Volmgr).then(|| word(it.part())))
        .searched("host", |it| &*it.host)
        .searched("address", |it| &*it.address)
        .searched("health", |it| word(Health::of_node(it)))
        .searched("state", |it| if it.alive { "online" } else { "offline" })
        .field("urgency", |it| rank(Health::of_node(it)))
        .field("silent_s", |it| it.last_seen_ms_ago / 1000)
        .field("protocol_level", |it| it.protocol_level)
        .page(query)
}

pub(super) fn stores(seen: &Observation, query: &Query) -> Result<Value> {
    let usage = |it: &StoreStatus| it.store.as_ref().map_or((0, 0), |store| usage_of(&seen.status.volumes, store.id));
    Listing::of(&seen.status.cluster.stores)
        .searched("name", |it| &*it.name)
        .searched("url", |it| it.store.as_ref().map(|store| &*store.url))
        .searched("state", |it| state_of(it, &seen.status.volumes))
        .searched("remark", |it| error_of(it, &seen.status.volumes).or_else(|| note_of(it).map(str::to_owned)))
        .field("objects", |it| usage(it).0)
        .field("stored_bytes", |it| usage(it).1)
        .page(query)
}

pub(super) fn disks(seen: &Observation, query: &Query) -> Result<Value> {
    let (nodes, rates) = (selected(seen, query), |disk: &Disk| seen.rates.get(&disk.disk).copied());
    Listing::of(disks_on(&nodes))
        .field("id", |(_, disk)| disk.disk)
        .searched("name", |(_, disk)| format!("Disk {}", disk.disk))
        .searched("host", |(node, _)| &*node.host)
        .searched("path", |(node, disk)| node.disk_location(disk.disk)[0])
        .searched("device", |(node, disk)| node.disk_location(disk.disk)[1])
        .searched("serial", |(node, disk)| node.disk_location(disk.disk)[2])
        .searched("label", |(node, disk)| label_of(node, disk.disk))
        .searched("health", |(node, disk)| word(Health::of_disk(node, disk)))
        .searched("state", |(node, disk)| word(DiskState::of(node, disk)))
        .field("urgency", |(node, disk)| rank(Health::of_disk(node, disk)))
        .field("node", |(node, _)| node.node)
        .field("used_bytes", |(_, disk)| disk.used_bytes)
        .field("space", |it| space_json(Space::of([it])))
        .field("fill", |it| fill(Space::of([it])))
        .field("read_bytes_per_s", |(_, disk)| rates(disk).map(|it| it.read.bytes.round()))
        .field("write_bytes_per_s", |(_, disk)| rates(disk).map(|it| it.write.bytes.round()))
        .field("latency_us", |(_, disk)| rates(disk).and_then(|it| it.read.plus(it.write).latency_us()))
        .field("can_drain", |(node, disk)| DiskState::of(node, disk) < DiskState::Draining)
        .page(query)
}
