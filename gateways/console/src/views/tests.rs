//! The views of a synthetic cluster with 10,000 volumes and 1,000 disks, in which a lost host has degraded every volume.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_proto::control::{ChunkCount, Cluster, Disk, Endpoint, Node, Role, Volume, VolumeState};
use holdfast_proto::meta::SessionInfo;

use super::*;
use crate::clients::{Clients, ROUND_TABLES_MAX};
use crate::listing::PAGE_ROWS_MAX;

const VOLUMES: u64 = 10_000;

fn datanode(node: u64) -> Node {
    let member_disks: Vec<u64> = (node * 10 - 9..=node * 10).collect();
    let disk = |&disk: &u64| {
        let (total_bytes, used_bytes) = (16 << 40, disk << 33);
        Disk {
            disk,
            healthy: true,
            total_bytes,
            used_bytes,
            available_bytes: total_bytes - used_bytes,
            ..Disk::default()
        }
    };
    let (host, address, disks) =
        (format!("store-{node:03}"), format!("10.0.0.{node}:7402"), member_disks.iter().map(disk).collect());
    Node { node, role: Role::Datanode.into(), alive: node != 42, host, address, disks, member_disks, ..Node::default() }
}

fn volume(volume: u64) -> Volume {
    let count =
        |present_shards, chunks_count| ChunkCount { wanted_shards: 6, present_shards, chunks_count, parity_shards: 2 };
    Volume {
        volume,
        name: format!("pvc-{volume:08}-0000-4000-8000-000000000000"),
        state: VolumeState::Active.into(),
        data_shards: 4,
        parity_shards: 2,
        metanodes: vec![Endpoint::default(); 3],
        leader_node: 101,
        used_bytes: volume << 22,
        available_bytes: 1 << 40,
        chunks: vec![count(6, 3), count(5, 1)],
        open_slots: 1,
        asleep: volume.is_multiple_of(2),
        ..Volume::default()
    }
}

fn large() -> Observation {
    let cluster = Cluster { nodes: (1..=100).map(datanode).collect(), ..Cluster::default() };
    Observation::new(cluster, (1..=VOLUMES).map(volume).collect(), Vec::new(), 0)
}

fn get(seen: &Observation, name: &str, query: &str) -> Value {
    render(name, seen, &Query::parse(query).unwrap()).unwrap()
}

#[test]
fn every_view_of_a_large_cluster_is_small() {
    let seen = large();
    assert_eq!((seen.pause(), &health(&seen)["problems"]), (Duration::from_secs(10), &json!(VOLUMES + 1)));
    for name in ["overview", "problems", "redundancy", "hosts", "nodes", "disks", "volumes", "tasks", "duties"] {
        let [usual, largest] = ["", "size=1000000"].map(|query| get(&seen, name, query).to_string().len());
        println!("{name}: {usual} bytes, at most {largest}");
        assert!(usual < 10_000 && largest < 40_000, "{name}");
    }
}

#[test]
fn searching_and_sorting_cover_all_rows_and_not_only_a_page() {
    let seen = large();
    let first = |name, query, field: &str| get(&seen, name, query)["rows"][0][field].clone();
    assert_eq!(first("volumes", "sort=-used_bytes", "id"), VOLUMES);
    assert_eq!(first("volumes", "search=PVC-000099+asleep&sort=-name", "id"), 9998);
    assert_eq!(get(&seen, "volumes", "search=PVC-000099+asleep")["matching"], 50);
    assert_eq!(first("volumes", "page=18446744073709551615", "id"), 9976);
    assert_eq!(first("disks", "sort=-fill", "id"), 1000);
    assert_eq!(first("disks", "host=store-007", "id"), 61);
    assert_eq!([first("hosts", "sort=urgency", "host"), first("problems", "", "host")], ["store-042"; 2]);
    assert!(render("disks", &seen, &Query::parse("sort=color").unwrap()).is_err());
}

#[test]
fn an_offline_node_precedes_the_graver_problems_of_volumes() {
    let cluster = Cluster { nodes: (41..=43).map(datanode).collect(), ..Cluster::default() };
    let volumes = (1..=9).map(|id| Volume { unreadable_groups: 1, ..volume(id) }).collect();
    let rows = get(&Observation::new(cluster, volumes, Vec::new(), 0), "problems", "size=5")["rows"].clone();
    assert_eq!([&rows[0]["host"], &rows[1]["grade"]], ["store-042", "out_of_reach"]);
}

#[test]
fn the_pages_have_every_row_once_even_if_the_sort_keys_are_equal() {
    let (seen, mut ids) = (large(), BTreeSet::new());
    for page in 0..1000 / PAGE_ROWS_MAX {
        let page = get(&seen, "disks", &format!("sort=-state&size={PAGE_ROWS_MAX}&page={page}"));
        ids.extend(page["rows"].as_array().unwrap().iter().map(|row| row["id"].as_u64().unwrap()));
    }
    assert_eq!(ids, (1..=1000).collect());
}

#[test]
fn the_matrix_shows_unreadable_data_and_omits_volumes_without_a_leader() {
    let mut volumes = [volume(1), volume(1), Volume { leader_node: 0, ..volume(1) }];
    volumes[1].chunks[1].present_shards = 3;
    let cell = |spare: Option<u32>, chunks: u32| json!({ "parity": 2, "spare": spare, "chunks": chunks, "bytes": f64::from(chunks << 20) });
    let cells = [cell(None, 1), cell(Some(1), 1), cell(Some(2), 6)];
    assert_eq!(redundancy::matrix(volumes.iter()), json!({ "cells": cells, "unknown_volumes": 1 }));
}

#[test]
fn clients_are_collected_in_bounded_rounds_and_never_from_sleeping_tables() {
    let (seen, clients) = (large(), Clients::default());
    assert!(clients.next_round(&seen).is_empty(), "nobody looks");
    assert_eq!(clients.page(&seen, &Query::default()).unwrap()["note"], "Waiting for the clients of 5000 volumes.");
    for _ in 0..5 {
        let due = clients.next_round(&seen);
        assert!(due.len() == ROUND_TABLES_MAX && due.iter().all(|volume| !volume.asleep));
        due.into_iter().for_each(|volume| clients.note(volume, Some(vec![SessionInfo::default()]), Vec::new()));
    }
    let page = clients.page(&seen, &Query::default()).unwrap();
    assert_eq!((&page["total"], &page["note"]), (&json!(5000), &Value::Null));
    assert!((0..20).any(|_| clients.next_round(&seen).is_empty()), "nobody looks any more");
}
