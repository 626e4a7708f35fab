//! Screens of clusters with something wrong, as a person reads them, and the exit codes that go with them.

use holdfast_proto::control::{
    ChunkCount, Cluster, Disk, Endpoint, FailureDomain, Healing, Node, Role, Survival, Tolerance, Volume, VolumeState,
};
use holdfast_proto::security::{Mode, Overview};

use super::*;
use crate::maintenance::inventory::disk_json;

const GIB: u64 = 1 << 30;

fn node(id: u64, role: Role) -> Node {
    let disk = Disk { disk: id, healthy: true, available_bytes: 60 * GIB, used_bytes: 3 * GIB, ..Disk::default() };
    let disks = if role == Role::Datanode { vec![disk] } else { vec![] };
    let member_disks = disks.iter().map(|disk| disk.disk).collect();
    let address = format!("10.0.0.{id}:7402");
    Node { node: id, role: role.into(), address, alive: true, disks, member_disks, ..Node::default() }
}

/// Three metanodes (2 to 4), six datanodes (5 to 10) with one disk each, of the same number, and a volume.
fn healthy() -> Status {
    let nodes = (2..=10).map(|id| node(id, if id < 5 { Role::Metanode } else { Role::Datanode })).collect();
    let tolerance = |count| Some(Tolerance { hosts: count, disks: count, ..Tolerance::default() });
    let volume = Volume {
        name: "demo".to_owned(),
        state: VolumeState::Active.into(),
        data_shards: 4,
        parity_shards: 2,
        metanodes: (2..=4).map(|node| Endpoint { node, ..Endpoint::default() }).collect(),
        leader_node: 2,
        used_bytes: 12 * GIB,
        available_bytes: 240 * GIB,
        groups_count: 4,
        survival: Some(Survival { data: tolerance(2), metadata: tolerance(1), ..Survival::default() }),
        ..Volume::default()
    };
    let healing = Some(Healing { grace_ms: 300_000, ..Healing::default() });
    let security = Some(Overview { mode: Mode::Required.into(), ..Overview::default() });
    Status::new(Cluster { nodes, healing, security, ..Cluster::default() }, vec![volume], vec![])
}

/// The healthy cluster after a change, judged anew.
fn after(change: impl FnOnce(&mut Cluster, &mut Volume)) -> Status {
    let Status { mut cluster, mut volumes, .. } = healthy();
    change(&mut cluster, &mut volumes[0]);
    Status::new(cluster, volumes, vec![])
}

#[test]
fn an_unreadable_successor_of_a_removed_disk_is_reported() {
    use holdfast_proto::control::{DiskDetail, disk_detail::Fault};
    for is_reported in [true, false] {
        let detail = DiskDetail {
            location: Some(holdfast_proto::node::DiskLocation { disk: 99, ..Default::default() }),
            fault: Fault::Unusable.into(),
            is_denied: is_reported,
            ..DiskDetail::default()
        };
        let (text, code) = said(&after(|cluster, _| cluster.nodes[3].disk_details.push(detail)));
        assert_eq!((text.contains("chown -R"), code != 0), (is_reported, is_reported), "{text}");
    }
}

fn silence(cluster: &mut Cluster, id: u64, ms: u64) {
    let node = cluster.nodes.iter_mut().find(|node| node.node == id).unwrap();
    (node.alive, node.last_seen_ms_ago, node.lost_in_ms) = (false, ms, 300_000_u64.checked_sub(ms));
    node.lost_disks = if node.lost_in_ms.is_none() { node.member_disks.clone() } else { Vec::new() };
}

/// What is said above the tables, and the exit code.
fn said(status: &Status) -> (String, u8) {
    let text = render(status, false);
    (text.split("\n\n").next().unwrap().to_owned(), exit_code(status.grade()))
}

#[test]
fn a_screen_says_first_how_the_cluster_is_and_then_what_it_consists_of() {
    let screen = "\
HEALTHY: 3 metanodes, 6 datanodes, 1 volume

NODE  ROLE      ADDRESS         STATE   DISKS      USED     FREE    LEVEL  VERSION
2     metanode  10.0.0.2:7402   online                              -      -
3     metanode  10.0.0.3:7402   online                              -      -
4     metanode  10.0.0.4:7402   online                              -      -
5     datanode  10.0.0.5:7402   online  1 healthy  3.0 GiB  60 GiB  -      -
6     datanode  10.0.0.6:7402   online  1 healthy  3.0 GiB  60 GiB  -      -
7     datanode  10.0.0.7:7402   online  1 healthy  3.0 GiB  60 GiB  -      -
8     datanode  10.0.0.8:7402   online  1 healthy  3.0 GiB  60 GiB  -      -
9     datanode  10.0.0.9:7402   online  1 healthy  3.0 GiB  60 GiB  -      -
10    datanode  10.0.0.10:7402  online  1 healthy  3.0 GiB  60 GiB  -      -

VOLUME  STATE   CODE  USED    AVAILABLE  FAULT TOLERANCE
demo    active  4+2   12 GiB  240 GiB    1 host, 1 disk
";
    assert_eq!(render(&healthy(), false), screen);
    assert_eq!(exit_code(healthy().grade()), 0);
}

#[test]
fn a_silent_datanode_is_waited_for_and_then_its_data_is_rebuilt() {
    let waits = after(|cluster, _| silence(cluster, 7, 42_000));
    let silent = "DEGRADED: no data at risk\n- datanode 7 at 10.0.0.7:7402 has been offline for";
    let text = format!(
        "{silent} 42 s; unless it returns within 4 min 18 s, its 3.0 GiB will be rebuilt on other disks; check its host's network and run 'systemctl start holdfast' there, or 'holdfast node remove 7' if it is lost"
    );
    assert_eq!(said(&waits), (text, 3));
    let rebuilt = after(|cluster, volume| {
        silence(cluster, 7, 360_000);
        (volume.open_slots, volume.open_bytes, volume.rebuilt_bytes_per_s) = (4, 3 * GIB, 50 << 20);
    });
    let text = "DEGRADED: no data at risk
- volume 'demo': rebuilding about 3.0 GiB from lost disks, 50 MiB/s, ETA 1 min 1 s
- datanode 7 at 10.0.0.7:7402 has been offline for 6 min; its data will be rebuilt on other disks; check its host's network and run 'systemctl start holdfast' there, or 'holdfast node remove 7' if it is lost";
    assert_eq!(said(&rebuilt), (text.to_owned(), 3));
    assert!(render(&rebuilt, false).contains("offline for 6 min  1 offline"), "{}", render(&rebuilt, false));
}

#[test]
fn a_lost_datanode_on_which_nothing_depends_any_more_is_mentioned_and_no_problem() {
    let healed = after(|cluster, _| {
        silence(cluster, 7, 7_200_000);
        cluster.nodes[5].member_disks.clear();
    });
    let text = "HEALTHY: 3 metanodes, 5 datanodes, 1 volume
- datanode 7 at 10.0.0.7:7402 has been offline for 2 h; no data depends on it";
    assert_eq!(said(&healed), (text.to_owned(), 0));
}

#[test]
fn metadata_without_a_copy_is_mentioned() {
    let text = "HEALTHY: 3 metanodes, 6 datanodes, 1 volume
- volume 'demo': metadata has only one replica; it is replicated once three metanodes are online";
    assert_eq!(said(&after(|_, volume| volume.metanodes.truncate(1))), (text.to_owned(), 0));
}

#[test]
fn what_keeps_healing_back_is_said_with_what_to_do() {
    let no_disk = after(|_, volume| {
        volume.open_slots = 1;
        volume.held_back = "no replacement disk is available: one more disk on another host is needed".to_owned();
    });
    let text = "DEGRADED: no data at risk
- volume 'demo': rebuild of empty slots of lost disks is blocked: no replacement disk is available: one more disk on another host is needed; see 'holdfast disk add --help'";
    assert_eq!(said(&no_disk), (text.to_owned(), 3));
    let paused = after(|cluster, _| {
        cluster.healing =
            Some(Healing { paused: true, held_back: "healing is paused".to_owned(), ..Healing::default() });
    });
    let text = "DEGRADED: no data at risk
- healing is paused, so nothing is rebuilt; run 'holdfast resume-healing'";
    assert_eq!(said(&paused), (text.to_owned(), 3));
}

#[test]
fn disks_that_failed_or_are_away_are_named_with_their_node() {
    let out = after(|cluster, _| {
        cluster.nodes[3].disks[0].healthy = false;
        cluster.nodes[3].lost_disks = vec![5];
        cluster.nodes[4].disks[0] = Disk { healthy: false, away: true, ..cluster.nodes[4].disks[0] };
        cluster.nodes[4].lost_in_ms = Some(240_000);
    });
    let text = "DEGRADED: no data at risk
- disk 5 of datanode 5 at 10.0.0.5:7402 has failed; its data will be rebuilt on other disks; if the cause is fixed, return it to service with 'holdfast disk recover 5'; otherwise replace it with 'holdfast disk replace 5 --dir DATANODE_DIR --disk NEW_DISK', or give it up with 'holdfast disk remove 5'
- disk 6 of datanode 6 at 10.0.0.6:7402 is missing (is its file system mounted and writable?); unless it returns within 4 min, its 3.0 GiB will be rebuilt on other disks; if it is dead, replace it with 'holdfast disk replace 6 --dir DATANODE_DIR --disk NEW_DISK', or give it up with 'holdfast disk remove 6'";
    assert_eq!(said(&out), (text.to_owned(), 3));
}

#[test]
fn a_disk_with_damaged_shards_is_named_until_they_are_restored() {
    let damaged = |shards, paused| {
        after(|cluster, _| {
            cluster.nodes[3].disks[0].damaged_shards = shards;
            cluster.healing = Some(Healing { paused, ..Healing::default() });
        })
    };
    let text = "DEGRADED: no data at risk
- disk 5 of datanode 5 at 10.0.0.5:7402 has 2 damaged shards; each is rebuilt if its chunk has enough intact shards; see 'holdfast scrub status'";
    assert_eq!(said(&damaged(2, false)), (text.to_owned(), 3));
    assert!(said(&damaged(1, true)).0.ends_with("has 1 damaged shard; see 'holdfast scrub status'"));
    assert_eq!(said(&damaged(0, false)).1, 0);
}

#[test]
fn data_in_danger_and_out_of_reach_come_first_and_have_an_exit_code_of_their_own() {
    let bare = after(|_, volume| volume.bare_groups = 3);
    let text = "AT RISK: all data is readable, but another failure may lose data
- volume 'demo': 3 of 4 block groups have no redundancy left; another disk failure may lose data: see 'holdfast disk list'";
    assert_eq!(said(&bare), (text.to_owned(), 4));
    let unreadable = after(|cluster, volume| {
        (volume.bare_groups, volume.unreadable_groups) = (4, 1);
        cluster.healing = Some(Healing { held_back: "3 of 6 are offline".to_owned(), ..Healing::default() });
    });
    let text = "UNAVAILABLE: some data cannot be read or written
- volume 'demo': 1 of 4 block groups are unreadable; bring the offline datanodes or disks back: see 'holdfast disk list'
- volume 'demo': 3 of 4 block groups have no redundancy left; another disk failure may lose data: see 'holdfast disk list'
- 3 of 6 are offline. Offline nodes are not replaced until some return: restart them, or run 'holdfast node remove NODE' for any that is lost";
    assert_eq!(said(&unreadable), (text.to_owned(), 4));
}

#[test]
fn a_removed_datanode_is_a_problem_until_what_it_had_is_elsewhere_and_none_at_all_stops_writing() {
    let removed = after(|cluster, volume| {
        silence(cluster, 7, 5_000);
        cluster.nodes[5].removed = true;
        (volume.parity_shards, volume.unwritable) = (2, true);
    });
    let text = "UNAVAILABLE: some data cannot be read or written
- volume 'demo': not writable: none of its 4 block groups has the required 3 disks online; see 'holdfast disk list'
- datanode 7 at 10.0.0.7:7402 was removed; its data will be rebuilt on other disks: see 'holdfast task show rebuild'";
    assert_eq!(said(&removed), (text.to_owned(), 4));
}

#[test]
fn no_rebuild_of_unreadable_data_is_promised() {
    let (text, _) = said(&after(|cluster, volume| {
        silence(cluster, 6, 5_000);
        silence(cluster, 7, 360_000);
        (cluster.nodes[3].disks[0].healthy, cluster.nodes[3].lost_disks) = (false, vec![5]);
        (volume.unreadable_groups, volume.open_slots, volume.held_back) = (1, 1, "no disk".to_owned());
    }));
    assert_eq!(text.matches("do not erase it").count(), 3, "{text}");
    assert!(!text.contains("rebuilt on other disks") && !text.contains("disk add"), "{text}");
}

#[test]
fn the_replacement_of_a_metanode_is_announced_only_with_a_spare() {
    for has_spare in [false, true] {
        let (text, _) = said(&after(|cluster, _| {
            silence(cluster, 3, 5_000);
            cluster.nodes.push(Node { alive: has_spare, ..node(11, Role::Metanode) });
        }));
        assert_eq!(text.contains("will be replaced in"), has_spare, "{text}");
    }
}

#[test]
fn a_volume_without_a_leader_names_the_metanodes_to_start() {
    let headless = after(|cluster, volume| {
        volume.leader_node = 0;
        silence(cluster, 3, 5_000);
        silence(cluster, 4, 5_000);
    });
    let (text, code) = said(&headless);
    let first = "- volume 'demo': unavailable: its metanodes have no quorum; start metanode 3 at 10.0.0.3:7402 and metanode 4 at 10.0.0.4:7402, or see 'holdfast volume recover --help'";
    assert_eq!((text.lines().nth(1), code), (Some(first), 4));
    let electing = after(|cluster, volume| {
        volume.leader_node = 0;
        silence(cluster, 3, 5_000);
    });
    assert!(said(&electing).0.contains("its metanodes are electing a leader"));
    let growing = after(|cluster, volume| {
        (volume.leader_node, volume.replicas_change) = (0, true);
        silence(cluster, 3, 5_000);
    });
    let both = "cannot elect a leader; start metanode 3 at 10.0.0.3:7402, or see 'holdfast volume recover --help'\n";
    assert!(said(&growing).0.contains(both));
    assert_eq!([&headless, &electing, &healthy()].map(Status::is_electing), [false, true, false]);
}

#[test]
fn of_very_many_problems_only_some_are_listed() {
    let many = after(|cluster, _| {
        cluster.nodes = (5..105).map(|id| node(id, Role::Datanode)).collect();
        (5..105).for_each(|id| silence(cluster, id, 5_000));
    });
    let (text, _) = said(&many);
    assert!(text.lines().count() == 14 && text.ends_with("- and 88 more; --json lists all"), "{text}");
}

#[test]
fn programs_find_state_problems_and_every_disk() {
    let out = after(|cluster, volume| {
        cluster.nodes[3].disks[0].healthy = false;
        volume.open_slots = 2;
    });
    let json: serde_json::Value = serde_json::from_str(&render(&out, true)).unwrap();
    assert_eq!((json["state"].as_str(), json["problems"][0]["kind"].as_str()), (Some("mending"), Some("open_slots")));
    let subject = |at: usize| serde_json::json!(["volume", "node", "disk"].map(|key| &json["problems"][at][key]));
    assert_eq!([subject(0).to_string(), subject(1).to_string()], [r#"["demo",null,null]"#, "[null,5,5]"]);
    let disk = &json["nodes"][3]["disks"][0];
    assert_eq!((disk["state"].as_str(), disk["holds_data"].as_bool()), (Some("failed"), Some(true)));
    assert_eq!((&json["volumes"][0]["open_slots"], &json["healing"]["grace_ms"]), (&2.into(), &300_000.into()));
}

#[test]
fn a_watched_screen_stands_in_place_of_the_last_one() {
    assert_eq!(redrawn("a\nb\n"), "\x1b[Ha\x1b[K\nb\x1b[K\n\x1b[J");
}

#[test]
fn slow_disks_and_datanodes_that_clients_do_not_reach_are_named() {
    let status = after(|cluster, _| {
        cluster.nodes[4].slow_disks = vec![6];
        cluster.nodes[5].cut_off_clients_count = 2;
    });
    let (text, code) = said(&status);
    assert_eq!(
        text,
        "DEGRADED: no data at risk\n\
         - datanode 7 at 10.0.0.7:7402 is online but unreachable from 2 clients; clients avoid it; run 'holdfast ping' on their hosts\n\
         - disk 6 of datanode 6 at 10.0.0.6:7402 is far slower than the others and may be failing; clients avoid it where possible; consider 'holdfast disk drain 6'"
    );
    assert_eq!(code, 3);
    assert!(render(&status, false).contains("1 slow"));
    let leaving = after(|cluster, _| {
        (cluster.nodes[4].slow_disks, cluster.nodes[4].leaving_disks) = (vec![6], vec![6]);
    });
    assert_eq!(said(&leaving).1, 0);
}

/// A volume with chunks by their wanted shards, those that are there, and their count. The first `damaged_count` kinds are damaged.
fn with_chunks(counts: &[(u32, u32, u64)], damaged_count: usize) -> Status {
    let counted = |&(wanted_shards, present_shards, chunks_count): &_| ChunkCount {
        wanted_shards,
        present_shards,
        chunks_count,
        parity_shards: 0,
    };
    after(|_, volume| {
        volume.chunks = counts.iter().map(counted).collect();
        volume.damaged = volume.chunks[..damaged_count].to_vec();
    })
}

#[test]
fn chunks_are_shown_by_the_shards_that_they_want_and_have() {
    let screen =
        render(&with_chunks(&[(3, 2, 4), (3, 3, 20), (6, 1, 1), (6, 3, 2), (6, 4, 7), (6, 6, 3000)], 5), false);
    let matrix = "
VOLUME  SHARDS PER CHUNK  HEALTHY CHUNKS  1 MISSING  2 MISSING  UNREADABLE
demo    6                 3000            -          7          3
demo    3                 20              4          -          -
";
    assert!(screen.ends_with(matrix), "{screen}");
}

#[test]
fn damage_weighs_by_the_shards_that_a_chunk_has_left() {
    let with = |present| {
        let (text, code) = said(&with_chunks(&[(6, present, 2), (6, 4, 8), (6, 6, 90)], 1));
        let text = text.split_once("volume 'demo': 2 of 100 chunks are damaged: ").unwrap().1;
        (text.strip_suffix("; 'holdfast fsck demo' lists the files").unwrap().to_owned(), code)
    };
    assert_eq!(with(5), ("rebuilding".to_owned(), 3));
    assert_eq!(with(4), ("no redundancy left, rebuilding".to_owned(), 4));
    let lost = "too few intact shards are left and reads may fail; they cannot be rebuilt: restore the lost files from a backup or delete them, and accept the loss of those in snapshots";
    assert_eq!(with(3), (lost.to_owned(), 4));
    let Status { mut cluster, volumes, .. } = with_chunks(&[(6, 3, 2)], 1);
    silence(&mut cluster, 7, 5_000);
    assert!(said(&Status::new(cluster, volumes, vec![])).0.contains("rebuilt only if the offline disks return"));
}

#[test]
fn the_verdict_says_when_data_depends_on_one_host() {
    let crowded =
        holdfast_proto::control::LayoutStatus { crowded_slots: 1, available_bytes: GIB, ..Default::default() };
    let (text, code) = said(&after(|_, volume| volume.layouts = vec![crowded]));
    assert!(text.starts_with("DEGRADED: all data is readable, but some would not survive") && code == 3, "{text}");
}

#[test]
fn block_groups_that_break_their_failure_domain_are_mentioned() {
    let (text, code) =
        said(&after(|_, volume| (volume.failure_domain, volume.crowded_groups) = (FailureDomain::Rack.into(), 3)));
    assert!(text.contains("3 of 4 block groups have several disks in one rack") && code == 0, "{text}");
}

#[test]
fn the_time_of_a_silent_datanode_counts_from_the_start_of_the_volume_manager() {
    let started = after(|cluster, _| {
        silence(cluster, 7, 42_000);
        cluster.nodes[5].unheard = true;
    });
    let (text, _) = said(&started);
    assert!(text.contains("offline for at least 42 s; unless it returns within 4 min"), "{text}");
}

#[test]
fn older_builds_and_replicas_in_one_rack_are_mentioned() {
    let (text, code) = said(&after(|cluster, volume| {
        cluster.levels = Some(holdfast_proto::control::Levels { current: 1, datanodes: Some(0), ..Default::default() });
        (volume.failure_domain, volume.crowded_replicas) = (FailureDomain::Rack.into(), true);
    }));
    assert!(text.contains("metadata replicas are in one rack") && text.contains("lowest: datanodes 0"), "{text}");
    assert_eq!(code, 0);
}

#[test]
fn json_keeps_the_released_names_of_disk_states_and_health() {
    let names = |change: fn(&mut Node)| {
        let mut node = node(5, Role::Datanode);
        change(&mut node);
        let json = disk_json((&node, &node.disks[0]));
        format!("{} {}", json["state"].as_str().unwrap(), json["health"].as_str().unwrap())
    };
    assert_eq!(names(|_| {}), "healthy healthy");
    assert_eq!(names(|node| node.disks[0].available_bytes = 0), "full healthy");
    assert_eq!(names(|node| node.disks[0].damaged_shards = 1), "damaged suspect");
    assert_eq!(names(|node| node.slow_disks = vec![5]), "slow suspect");
    assert_eq!(names(|node| node.leaving_disks = vec![5]), "draining draining");
    assert_eq!(names(|node| (node.leaving_disks, node.member_disks) = (vec![5], vec![])), "drained gone");
    assert_eq!(names(|node| (node.disks[0].healthy, node.disks[0].away) = (false, true)), "away suspect");
    assert_eq!(names(|node| node.disks[0].healthy = false), "failed failed");
    assert_eq!(names(|node| node.alive = false), "silent suspect");
}

#[test]
fn an_open_cluster_is_mentioned_unless_it_is_on_loopback() {
    let (text, code) = said(&after(|cluster, _| cluster.security = None));
    assert!(text.contains("this cluster is open: anyone who can reach 10.0.0.2") && code == 0, "{text}");
    let local = after(|cluster, _| {
        cluster.security = None;
        cluster.nodes.iter_mut().for_each(|node| node.address = format!("127.0.0.1:{}", node.node));
    });
    assert_eq!(said(&local), said(&healthy()));
}

#[test]
fn a_deduplication_schedule_that_nobody_executes_is_a_problem() {
    use holdfast_proto::dedupe::{Schedule, State};
    let screen = |now_s| {
        let status = after(|cluster, volume| {
            cluster.security.as_mut().unwrap().now_s = now_s;
            let schedule = Some(Schedule { interval_s: 86_400, bytes_per_s: 0 });
            volume.dedupe = Some(Box::new(State { schedule, ..State::default() }));
        });
        said(&status).0
    };
    assert!(screen(3600).starts_with("HEALTHY"));
    assert!(screen(3601).contains("deduplication of volume 'demo' is overdue"));
}

#[test]
fn full_disks_name_the_trash_and_a_full_quota_is_no_problem() {
    let free = |available_bytes| vec![holdfast_proto::control::LayoutStatus { available_bytes, ..Default::default() }];
    let with = |free_bytes, quota_bytes| {
        said(&after(|_, it| {
            (it.layouts, it.quota_bytes, it.trash_count) = (free(free_bytes), quota_bytes, 46);
            it.available_bytes = if quota_bytes == 0 { free_bytes } else { quota_bytes - it.used_bytes };
        }))
    };
    assert_eq!([with(9 << 20, 0).1, with(20 << 20, 0).1, with(GIB, 0).1, with(GIB, 12 * GIB + 9).1], [4, 3, 0, 0]);
    assert!(with(20 << 20, 0).0.contains("keeps 46 deleted files: run 'holdfast trash empty demo'"));
    let sized = after(|_, it| (it.layouts, it.trash_count, it.trash_bytes) = (free(0), 46, 300 << 20));
    assert!(said(&sized).0.contains("keeps 300 MiB in 46 deleted files"));
}

#[test]
fn a_duty_is_a_problem_once_its_failures_outlast_the_tolerance() {
    use holdfast_proto::duties::{Duty, DutyLog};
    let mut log = DutyLog::default();
    log.failed(0, Duty::new("scrub", "scrubbing").tolerating_ms(5_000).on_disk(7), "timed out", "replace it");
    let at = |now_ms| {
        healthy().with_duties(vec![holdfast_proto::duty::Reporter {
            node: 7,
            reports: log.reports(now_ms),
            ..Default::default()
        }])
    };
    assert_eq!(said(&at(4_999)), said(&healthy()));
    assert!(duties::text_of(&at(4_999)).contains("retrying"));
    let text = "DEGRADED: no data at risk
- datanode 7 at 10.0.0.7:7402, disk 7: scrubbing has been failing for 5 s: timed out; replace it";
    assert_eq!(said(&at(5_000)), (text.to_owned(), 3));
    assert_eq!(screen::json_of(&at(5_000))["duties"][0]["last_error"]["age_ms"], 5_000);
}
