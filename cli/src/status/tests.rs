//! Screens of clusters with something wrong, as a person reads them, and the exit codes that go with them.

use holdfast_proto::control::{ChunkCount, Disk, Endpoint, FailureDomain, Healing, Node, Role, VolumeState};

use super::*;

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
        ..Volume::default()
    };
    let healing = Some(Healing { grace_ms: 300_000, ..Healing::default() });
    Status::new(Cluster { nodes, healing, ..Cluster::default() }, vec![volume], vec![])
}

/// The healthy cluster after a change, judged anew.
fn after(change: impl FnOnce(&mut Cluster, &mut Volume)) -> Status {
    let Status { mut cluster, mut volumes, .. } = healthy();
    change(&mut cluster, &mut volumes[0]);
    Status::new(cluster, volumes, vec![])
}

fn silence(cluster: &mut Cluster, id: u64, ms: u64) {
    let node = cluster.nodes.iter_mut().find(|node| node.node == id).unwrap();
    (node.alive, node.last_seen_ms_ago, node.lost_in_ms) = (false, ms, 300_000_u64.checked_sub(ms));
    node.lost_disks = if node.lost_in_ms.is_none() { node.member_disks.clone() } else { Vec::new() };
}

/// What is said above the tables, and the exit code.
fn said(status: &Status) -> (String, u8) {
    let text = status.text(false);
    (text.split("\n\n").next().unwrap().to_owned(), status.grade().exit_code())
}

#[test]
fn a_screen_says_first_how_the_cluster_is_and_then_what_it_consists_of() {
    let screen = "\
The cluster is healthy: 3 metanodes, 6 datanodes and 1 volume.

NODE  ROLE      ADDRESS         STATE  DISKS      USED     FREE    LEVEL
2     metanode  10.0.0.2:7402   alive                              -
3     metanode  10.0.0.3:7402   alive                              -
4     metanode  10.0.0.4:7402   alive                              -
5     datanode  10.0.0.5:7402   alive  1 healthy  3.0 GiB  60 GiB  -
6     datanode  10.0.0.6:7402   alive  1 healthy  3.0 GiB  60 GiB  -
7     datanode  10.0.0.7:7402   alive  1 healthy  3.0 GiB  60 GiB  -
8     datanode  10.0.0.8:7402   alive  1 healthy  3.0 GiB  60 GiB  -
9     datanode  10.0.0.9:7402   alive  1 healthy  3.0 GiB  60 GiB  -
10    datanode  10.0.0.10:7402  alive  1 healthy  3.0 GiB  60 GiB  -

VOLUME  STATE   CODE  USED    AVAILABLE  SURVIVES
demo    active  4+2   12 GiB  240 GiB    the loss of 2 more disks
";
    assert_eq!(healthy().text(false), screen);
    assert_eq!(healthy().grade().exit_code(), 0);
}

#[test]
fn a_silent_datanode_is_waited_for_and_then_its_data_is_rebuilt() {
    let waits = after(|cluster, _| silence(cluster, 7, 42_000));
    let silent =
        "No data is in danger, but not all is as it should be:\n- datanode 7 at 10.0.0.7:7402 has been silent for";
    let text =
        format!("{silent} 42 s; if it is not back within 4 min 18 s, the rebuild of its 3.0 GiB on other disks begins");
    assert_eq!(said(&waits), (text, 3));
    let rebuilt = after(|cluster, volume| {
        silence(cluster, 7, 360_000);
        (volume.open_slots, volume.open_bytes, volume.rebuilt_bytes_per_s) = (4, 3 * GIB, 50 << 20);
    });
    let text = "No data is in danger, but not all is as it should be:
- volume 'demo': about 3.0 GiB that were on disks which are gone are being rebuilt on others, 50 MiB/s, 1 min 1 s more
- datanode 7 at 10.0.0.7:7402 has been silent for 6 min; what it had is to be rebuilt on other disks";
    assert_eq!(said(&rebuilt), (text.to_owned(), 3));
    assert!(rebuilt.text(false).contains("silent for 6 min  1 silent"), "{}", rebuilt.text(false));
}

#[test]
fn a_lost_datanode_on_which_nothing_depends_any_more_is_mentioned_and_no_problem() {
    let healed = after(|cluster, _| {
        silence(cluster, 7, 7_200_000);
        cluster.nodes[5].member_disks.clear();
    });
    let text = "The cluster is healthy: 3 metanodes, 5 datanodes and 1 volume.
- datanode 7 at 10.0.0.7:7402 has been silent for 2 h; nothing depends on it";
    assert_eq!(said(&healed), (text.to_owned(), 0));
}

#[test]
fn metadata_without_a_copy_is_mentioned() {
    let text = "The cluster is healthy: 3 metanodes, 6 datanodes and 1 volume.
- the metadata of volume 'demo' is on one metanode only; it is copied as soon as three run";
    assert_eq!(said(&after(|_, volume| volume.metanodes.truncate(1))), (text.to_owned(), 0));
}

#[test]
fn what_keeps_healing_back_is_said_with_what_to_do() {
    let no_disk = after(|_, volume| {
        volume.open_slots = 1;
        volume.held_back = "no replacement disk is available: one more disk on another host is needed".to_owned();
    });
    let text = "No data is in danger, but not all is as it should be:
- volume 'demo': empty parts of disks which are gone wait to be rebuilt: no replacement disk is available: one more disk on another host is needed";
    assert_eq!(said(&no_disk), (text.to_owned(), 3));
    let paused = after(|cluster, _| {
        cluster.healing =
            Some(Healing { paused: true, held_back: "healing is paused".to_owned(), ..Healing::default() });
    });
    let text = "No data is in danger, but not all is as it should be:
- healing is paused, nothing is rebuilt; 'holdfast resume-healing' ends that";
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
    let text = "No data is in danger, but not all is as it should be:
- disk 5 of datanode 5 at 10.0.0.5:7402 failed; what it had is to be rebuilt on other disks
- disk 6 of datanode 6 at 10.0.0.6:7402 is away (is its file system mounted?); if it is not back within 4 min, the rebuild of its 3.0 GiB on other disks begins";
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
    let text = "No data is in danger, but not all is as it should be:
- disk 5 of datanode 5 at 10.0.0.5:7402 has 2 damaged shards; each is rebuilt if enough other shards of its chunk are whole";
    assert_eq!(said(&damaged(2, false)), (text.to_owned(), 3));
    assert!(said(&damaged(1, true)).0.ends_with("has 1 damaged shard"));
    assert_eq!(said(&damaged(0, false)).1, 0);
}

#[test]
fn data_in_danger_and_out_of_reach_come_first_and_have_an_exit_code_of_their_own() {
    let bare = after(|_, volume| volume.bare_groups = 3);
    let text = "DATA IS IN DANGER, and all of it can still be read:
- volume 'demo': the next disk that fails may take data with it, in 3 of its 4 block groups (sets of disks)";
    assert_eq!(said(&bare), (text.to_owned(), 4));
    let unreadable = after(|cluster, volume| {
        (volume.bare_groups, volume.unreadable_groups) = (4, 1);
        cluster.healing = Some(Healing { held_back: "3 of 6 are silent".to_owned(), ..Healing::default() });
    });
    let text = "SOME DATA CANNOT BE READ OR WRITTEN:
- volume 'demo': data in 1 of its 4 block groups (sets of disks) is out of reach until missing datanodes or disks are back
- volume 'demo': the next disk that fails may take data with it, in 3 of its 4 block groups (sets of disks)
- 3 of 6 are silent. Start them again; until some answer, nothing is replaced for silence. 'holdfast node remove' gives up one that will not come back";
    assert_eq!(said(&unreadable), (text.to_owned(), 4));
}

#[test]
fn a_removed_datanode_is_a_problem_until_what_it_had_is_elsewhere_and_none_at_all_stops_writing() {
    let removed = after(|cluster, volume| {
        silence(cluster, 7, 5_000);
        cluster.nodes[5].removed = true;
        (volume.parity_shards, volume.unwritable) = (2, true);
    });
    let text = "SOME DATA CANNOT BE READ OR WRITTEN:
- volume 'demo' takes no new data: none of its 4 block groups has the 3 disks in service that this needs
- datanode 7 at 10.0.0.7:7402 was removed; what it had is to be rebuilt on other disks";
    assert_eq!(said(&removed), (text.to_owned(), 4));
}

#[test]
fn a_volume_without_a_leader_names_the_metanodes_to_start() {
    let headless = after(|cluster, volume| {
        volume.leader_node = 0;
        silence(cluster, 3, 5_000);
        silence(cluster, 4, 5_000);
    });
    let (text, code) = said(&headless);
    let first = "- volume 'demo' cannot be used: a majority of its metanodes must run; start metanode 3 at 10.0.0.3:7402 and metanode 4 at 10.0.0.4:7402, or see 'holdfast volume recover --help'";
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
    let both = "elect no leader; start metanode 3 at 10.0.0.3:7402, or see 'holdfast volume recover --help'\n";
    assert!(said(&growing).0.contains(both));
    let is_worth_a_wait = |status: &Status| problems::is_electing(&status.cluster, &status.volumes);
    assert_eq!([&headless, &electing, &healthy()].map(is_worth_a_wait), [false, true, false]);
}

#[test]
fn of_very_many_problems_only_some_are_listed() {
    let many = after(|cluster, _| {
        cluster.nodes = (5..105).map(|id| node(id, Role::Datanode)).collect();
        (5..105).for_each(|id| silence(cluster, id, 5_000));
    });
    let (text, _) = said(&many);
    assert!(text.lines().count() == 14 && text.ends_with("- and 88 more, which --json lists"), "{text}");
}

#[test]
fn programs_find_state_problems_and_every_disk() {
    let out = after(|cluster, volume| {
        cluster.nodes[3].disks[0].healthy = false;
        volume.open_slots = 2;
    });
    let json: serde_json::Value = serde_json::from_str(&out.text(true)).unwrap();
    assert_eq!((json["state"].as_str(), json["problems"][0]["kind"].as_str()), (Some("mending"), Some("open_slots")));
    let disk = &json["nodes"][3]["disks"][0];
    assert_eq!((disk["state"].as_str(), disk["holds_data"].as_bool()), (Some("failed"), Some(true)));
    assert_eq!((&json["volumes"][0]["open_slots"], &json["healing"]["grace_ms"]), (&2.into(), &300_000.into()));
}

#[test]
fn a_watched_screen_stands_in_place_of_the_last_one() {
    assert_eq!(over_the_last("a\nb\n"), "\x1b[Ha\x1b[K\nb\x1b[K\n\x1b[J");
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
        "No data is in danger, but not all is as it should be:\n\
         - 2 clients do not reach datanode 7 at 10.0.0.7:7402, which lives; look at the network between them. They read and write without it\n\
         - disk 6 of datanode 6 at 10.0.0.6:7402 is far slower than the others, as many are that soon fail; clients do without it where they can, 'holdfast disk drain 6' empties it"
    );
    assert_eq!(code, 3);
    assert!(status.text(false).contains("1 slow"));
    let leaving = after(|cluster, _| {
        (cluster.nodes[4].slow_disks, cluster.nodes[4].leaving_disks) = (vec![6], vec![6]);
    });
    assert_eq!(said(&leaving).1, 0);
}

/// A volume with chunks by their wanted shards, those that are there, and their count. The first `damaged_count` kinds are damaged.
fn with_chunks(counts: &[(u32, u32, u64)], damaged_count: usize) -> Status {
    let counted =
        |&(wanted_shards, present_shards, chunks_count): &_| ChunkCount { wanted_shards, present_shards, chunks_count };
    after(|_, volume| {
        volume.chunks = counts.iter().map(counted).collect();
        volume.damaged = volume.chunks[..damaged_count].to_vec();
    })
}

#[test]
fn chunks_are_shown_by_the_shards_that_they_want_and_have() {
    let screen = with_chunks(&[(3, 2, 4), (3, 3, 20), (6, 1, 1), (6, 3, 2), (6, 4, 7), (6, 6, 3000)], 5).text(false);
    let matrix = "
VOLUME  SHARDS PER CHUNK  WHOLE CHUNKS  1 MISSING  2 MISSING  TOO FEW LEFT
demo    6                 3000          -          7          3
demo    3                 20            4          -          -
";
    assert!(screen.ends_with(matrix), "{screen}");
}

#[test]
fn damage_weighs_by_the_shards_that_a_chunk_has_left() {
    let with = |present| {
        let (text, code) = said(&with_chunks(&[(6, present, 2), (6, 4, 8), (6, 6, 90)], 1));
        let text = text.split_once("volume 'demo': damage in 2 of its 100 chunks: ").unwrap().1;
        (text.strip_suffix("; 'holdfast fsck demo' names the files").unwrap().to_owned(), code)
    };
    assert_eq!(with(5), ("their shards are being rebuilt".to_owned(), 3));
    assert_eq!(with(4), ("they can lose no further shard; the damaged ones are being rebuilt".to_owned(), 4));
    let lost = "too few whole shards are left, and reads may fail; this does not heal: save what can be read, or restore from a backup";
    assert_eq!(with(3), (lost.to_owned(), 4));
    let Status { mut cluster, volumes, .. } = with_chunks(&[(6, 3, 2)], 1);
    silence(&mut cluster, 7, 5_000);
    assert!(said(&Status::new(cluster, volumes, vec![])).0.contains("may heal if the disks that are out of service"));
}

#[test]
fn a_volume_survives_what_its_worst_chunk_does() {
    for (present, margin) in [(5, "the loss of 1 more disk"), (4, "no further failure"), (3, "too much has failed")] {
        let screen = with_chunks(&[(6, present, 1), (6, 6, 90)], 0).text(false);
        assert!(screen.contains(&format!("240 GiB    {margin}\n")), "{screen}");
    }
    assert!(after(|_, volume| volume.leader_node = 0).text(false).ends_with("240 GiB    -\n"), "nobody has counted");
}

#[test]
fn block_groups_that_break_their_failure_domain_are_mentioned() {
    let (text, code) =
        said(&after(|_, volume| (volume.failure_domain, volume.crowded_groups) = (FailureDomain::Rack.into(), 3)));
    assert!(text.contains("3 of its 4 block groups have several disks in one rack") && code == 0, "{text}");
}

#[test]
fn the_time_of_a_silent_datanode_counts_from_the_start_of_the_volume_manager() {
    let started = after(|cluster, _| {
        silence(cluster, 7, 42_000);
        cluster.nodes[5].unheard = true;
    });
    let (text, _) = said(&started);
    assert!(
        text.contains("silent since the volume manager started, 42 s ago; if it is not back within 4 min"),
        "{text}"
    );
}

#[test]
fn older_builds_and_replicas_in_one_rack_are_mentioned() {
    let (text, code) = said(&after(|cluster, volume| {
        cluster.levels = Some(holdfast_proto::control::Levels { current: 1, datanodes: Some(0), ..Default::default() });
        (volume.failure_domain, volume.crowded_replicas) = (FailureDomain::Rack.into(), true);
    }));
    assert!(
        text.contains("replicas of its metadata are in one rack") && text.contains("lowest: datanodes 0"),
        "{text}"
    );
    assert_eq!(code, 0);
}
