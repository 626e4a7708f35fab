//! Every rule by which a disk is lost or not.

use super::*;
use crate::state::HealingSettings;

/// The default grace period and the deadline of liveness.
const PATIENCE_MS: u64 = 303_000;

/// A datanode that serves and holds data, with one disk of the same number.
fn datanode(disk: u64, host: &str) -> Datanode<'_> {
    let known = KnownDisk { disk: DiskId(disk), health: Health::Serving, missed_ms: 0 };
    Datanode {
        place: Place { host, ..Place::default() },
        is_silent: false,
        is_excused: false,
        absent_ms: 0,
        holds_data: true,
        disks: vec![known],
    }
}

/// Nine on hosts of their own; the first of them are silent for so long.
fn nine(silent: usize, silent_ms: u64) -> Vec<Datanode<'static>> {
    let hosts = ["a", "b", "c", "d", "e", "f", "g", "h", "i"];
    let mut nodes: Vec<_> = (1..).zip(hosts).map(|(disk, host)| datanode(disk, host)).collect();
    nodes[..silent].iter_mut().for_each(|node| fall_silent(node, silent_ms));
    nodes
}

fn fall_silent(node: &mut Datanode<'_>, silent_ms: u64) {
    (node.is_silent, node.absent_ms) = (true, silent_ms);
    node.disks[0].missed_ms = silent_ms;
}

fn lost(datanodes: &[Datanode<'_>]) -> Vec<u64> {
    judge(datanodes, &HealingSettings::default(), |_| true).lost.into_iter().map(|disk| disk.0).collect()
}

fn why(datanodes: &[Datanode<'_>]) -> String {
    let held_back = judge(datanodes, &HealingSettings::default(), |_| true).held_back;
    held_back.map(|why| why.to_string()).unwrap_or_default()
}

#[test]
fn an_excused_datanode_is_lost_only_when_its_excuse_ends() {
    let mut nodes = nine(1, 100 * PATIENCE_MS);
    nodes[0].is_excused = true;
    assert_eq!(lost(&nodes), [0; 0]);
    nodes[0].is_excused = false;
    assert_eq!(lost(&nodes), [1]);
}

#[test]
fn a_failed_disk_is_lost_at_once_and_one_that_is_away_after_the_grace_period() {
    let mut nodes = nine(0, 0);
    nodes[0].disks[0].health = Health::Failed;
    nodes[1].disks[0] = KnownDisk { health: Health::Away, missed_ms: PATIENCE_MS, ..nodes[1].disks[0] };
    assert_eq!(lost(&nodes), [1]);
    nodes[1].disks[0].missed_ms += 1;
    assert_eq!(lost(&nodes), [1, 2]);
}

#[test]
fn the_disks_of_a_silent_node_are_lost_after_the_grace_period() {
    assert_eq!(lost(&nine(3, PATIENCE_MS)), [0_u64; 0]);
    assert_eq!(lost(&nine(3, PATIENCE_MS + 1)), [1, 2, 3]);
}

#[test]
fn while_more_than_a_third_of_those_with_data_are_silent_none_is_lost_for_silence() {
    let mut nodes = nine(4, PATIENCE_MS + 1);
    nodes[8].disks[0].health = Health::Failed;
    assert_eq!(lost(&nodes), [9]);
    let said = "4 of 9 datanodes with data are offline, more than a third: a network partition is more likely than a permanent failure";
    assert_eq!(why(&nodes), said);
    nodes[..2].iter_mut().for_each(|node| node.holds_data = false);
    assert_eq!((why(&nodes).as_str(), lost(&nodes)), ("", vec![1, 2, 3, 4, 9]), "two of seven");
}

#[test]
fn while_healing_is_paused_not_even_a_failed_disk_is_lost() {
    let mut nodes = nine(1, PATIENCE_MS + 1);
    nodes[8].disks[0].health = Health::Failed;
    let paused = HealingSettings { paused: true, ..HealingSettings::default() };
    assert_eq!(judge(&nodes, &paused, |_| true), Losses { held_back: Some(HeldBack::Paused), ..Losses::default() });
    assert_eq!(lost(&nodes), [1, 9]);
}

#[test]
fn without_a_grace_period_a_silent_node_is_lost_as_soon_as_it_counts_as_dead() {
    let at_once = HealingSettings { grace_ms: Some(0), ..HealingSettings::default() };
    assert_eq!(judge(&nine(1, LIVENESS_DEADLINE_MS), &at_once, |_| true).lost, [].into());
    assert_eq!(judge(&nine(1, LIVENESS_DEADLINE_MS + 1), &at_once, |_| true).lost, [DiskId(1)].into());
}

#[test]
fn without_a_host_grace_period_none_is_lost_for_silence_while_a_host_is_silent() {
    let mut nodes = nine(2, PATIENCE_MS + 1);
    nodes[1].place.host = "a";
    assert_eq!(lost(&nodes), [0_u64; 0]);
    assert_eq!(
        why(&nodes),
        "all 2 datanodes of host a are offline: a temporary outage of the host is more likely than a permanent failure"
    );
    nodes[2].place.host = "a";
    assert_eq!(lost(&nodes), [1, 2], "one of the host answers");
    nodes.iter_mut().for_each(|node| node.place.host = "a");
    assert_eq!(lost(&nodes), [1, 2], "there is no other host");
}

#[test]
fn a_host_with_a_single_datanode_that_holds_data_is_lost_like_any_other() {
    let mut nodes = nine(2, PATIENCE_MS + 1);
    nodes[1] = Datanode { place: nodes[0].place, holds_data: false, ..nodes[1].clone() };
    assert_eq!(lost(&nodes), [1, 2]);
}

#[test]
fn while_a_whole_rack_or_zone_is_silent_none_is_lost_for_silence() {
    let mut nodes = nine(2, PATIENCE_MS + 1);
    nodes[2..].iter_mut().for_each(|node| (node.place.zone, node.place.rack) = ("east", "r1"));
    assert_eq!(lost(&nodes), [1, 2], "those without labels are in no rack");
    nodes[..2].iter_mut().for_each(|node| (node.place.zone, node.place.rack) = ("east", "r2"));
    assert_eq!(lost(&nodes), [0_u64; 0]);
    assert_eq!(
        why(&nodes),
        "all 2 datanodes of rack r2 are offline: a temporary outage of the rack is more likely than a permanent failure"
    );
    nodes[..2].iter_mut().for_each(|node| (node.place.zone, node.place.rack) = ("west", "r1"));
    assert!(why(&nodes).starts_with("all 2 datanodes of zone west are offline"));
    nodes[2].place.zone = "west";
    assert_eq!(lost(&nodes), [1, 2], "one of the rack answers");
}

#[test]
fn a_host_grace_period_is_at_least_the_grace_period_and_leaves_the_wider_guards() {
    let lost_count = |silent, silent_ms, zone: &'static str, rack: &'static str| {
        let mut nodes = nine(silent, silent_ms);
        nodes[..2].iter_mut().for_each(|node| node.place = Place { zone, rack, host: "a" });
        judge(&nodes, &HealingSettings { host_grace_ms: Some(1), ..HealingSettings::default() }, |_| true).lost.len()
    };
    assert_eq!([PATIENCE_MS - 1, PATIENCE_MS].map(|ms| lost_count(2, ms, "", "")), [0, 2]);
    for (silent, zone, rack) in [(4, "", ""), (2, "east", ""), (2, "", "r1")] {
        assert_eq!(lost_count(silent, u64::MAX, zone, rack), 0);
    }
}

#[test]
fn space_that_suffices_at_the_start_of_a_rebuild_does_so_until_its_end() {
    let after = |moved: u128, displaced: u128| Space {
        free_bytes: 305 - 10 * moved,
        used_bytes: 700 + 10 * moved,
        slots_count: 70 + moved,
        displaced_count: displaced - moved,
    };
    assert!((0..=20).all(|moved| after(moved, 20).suffices(0) && !after(moved, 21).suffices(0)));
    let empty = Space { free_bytes: 100, displaced_count: 2, ..Space::default() };
    assert!(empty.suffices(40) && !empty.suffices(50));
}

#[test]
fn a_label_without_a_remaining_disk_is_judged_by_the_space_of_its_zone() {
    let disks =
        |used_bytes: u128| Space { free_bytes: 100 - used_bytes, used_bytes, slots_count: 10, displaced_count: 0 };
    let fits = |own: Space, other: Space| {
        let own = Space { displaced_count: 5, ..own };
        own.or_zone([own, other].into_iter()).suffices(1)
    };
    assert!(fits(Space::default(), disks(10)));
    assert!(!fits(Space::default(), disks(80)));
    assert!(!fits(Space::default(), Space::default()));
    assert!(!fits(disks(80), disks(10)));
}
