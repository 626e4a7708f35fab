//! Slots keep their label and their zone.

use holdfast_proto::control::{
    ChunkCount, DiskDetail, GroupMember, RemoveNodeRequest, ReplaceMemberRequest, SetHealingRequest,
};
use holdfast_proto::node::DiskLocation;

use super::*;

impl Site {
    fn zoned(zones: &str, data_shards: u32, parity_shards: u32, zones_count: u32) -> Self {
        let mut site = Self::new(zones);
        site.create(data_shards, parity_shards, VolumeOptions { zones_count, ..Default::default() }).unwrap();
        site
    }

    fn members(&self, group: u64) -> Vec<GroupMember> {
        let members = &self.state().volumes()[&VolumeId(VOLUME)].groups[&holdfast_common::GroupId(group)].members;
        members.iter().map(|it| GroupMember { disk: it.disk.0, node: it.node.0 }).collect()
    }

    /// The zone of each slot.
    fn zones_of(&self, group: u64) -> String {
        self.members(group).iter().map(|it| self.state().nodes()[&NodeId(it.node)].labels.zone.as_str()).collect()
    }

    fn member_disks(&self) -> Vec<u64> {
        self.state().member_disks().iter().map(|disk| disk.0).collect()
    }

    fn silence(&mut self, disks: &[u64]) {
        self.beats.retain(|beat| !beat.disks.iter().any(|disk| disks.contains(&disk.disk)));
        self.pass(4000);
    }

    /// Asks for a disk, and reports that it has the slot.
    fn replace(&mut self, group: u64, slot: u32) -> Result<(), Denial> {
        let mut present = self.members(group);
        let avoid = vec![present.remove(slot as usize).disk];
        let request =
            ReplaceMemberRequest { volume: VOLUME, incarnation: 1, group, slot, present, avoid, ..Default::default() };
        let VolmgrResponse::ReplaceMember(chosen) = self.call(VolmgrRequest::ReplaceMember(request.clone()))? else {
            panic!("no member")
        };
        self.call(VolmgrRequest::ReplaceMember(ReplaceMemberRequest { taken: chosen.member, ..request })).map(drop)
    }

    /// Carries out moves until there are none.
    fn balance(&mut self) {
        for _ in 0..50 {
            self.pass(2500);
            if self.assignment.moves.is_empty() {
                return;
            }
            self.assignment.moves.clone().into_iter().for_each(|step| self.replace(step.group, step.slot).unwrap());
        }
        panic!("the moves do not end");
    }
}

#[test]
fn slots_stay_on_disks_with_their_label_and_follow_it_to_others() {
    let mut site = Site::new("aaaaaa");
    site.label("ssd", &[1, 2, 3]).unwrap();
    assert_eq!(
        site.create(2, 1, VolumeOptions { label: "ssd".into(), ..Default::default() }).unwrap().available_bytes,
        120 * GIB
    );
    site.allocate(0, 1, 8).unwrap();
    site.balance();
    assert_eq!(site.member_disks(), [1, 2, 3]);
    assert_refused(site.replace(1, 0), "one more disk on another host is needed, labelled 'ssd'");
    assert_refused(site.drain(1), "needs 3 disks labelled 'ssd', but only 2");
    assert_refused(
        site.label("hdd", &[1]),
        "class 'standard' of volume 'demo' needs 3 disks labelled 'ssd', but 2 would remain",
    );
    site.label("ssd", &[5, 6]).unwrap();
    site.label("", &[1]).unwrap();
    assert_eq!(site.show().layouts[0].misplaced_slots, 8);
    site.balance();
    assert_eq!(
        Vec::from_iter(site.state().groups_per_disk().into_iter().map(|(disk, count)| (disk.0, count))),
        [2, 3, 5, 6].map(|disk| (disk, 6))
    );
}

#[test]
fn slots_alternate_between_zones_and_are_replaced_and_balanced_within_their_own() {
    let mut site = Site::zoned("aaabbcccx", 4, 2, 3);
    site.allocate(0, 1, 12).unwrap();
    assert_refused(site.replace(1, 1), "is needed, in zone b");
    assert_refused(site.drain(4), "2 disks in each of 3 zones");
    site.replace(1, 0).unwrap();
    site.put_in_zone(9, 'b');
    site.put_in_zone(1, 'c');
    site.balance();
    assert!((1..=12).all(|group| site.zones_of(group) == "abcabc"));
    assert_eq!((site.member_disks().len(), site.show().layouts[0].misplaced_slots), (9, 0));
}

#[test]
fn groups_use_all_of_more_zones_than_they_need_and_avoid_one_that_is_away() {
    let mut site = Site::zoned("aabbccdd", 4, 2, 3);
    site.allocate(0, 1, 8).unwrap();
    assert_eq!(Vec::from_iter(site.state().groups_per_disk().into_values()), [6; 8]);
    site.silence(&[1, 2]);
    site.allocate(0, 9, 4).unwrap();
    assert!((9..=12).all(|group| site.zones_of(group) == "bcdbcd"));
}

#[test]
fn slots_wait_for_a_zone_that_is_away_and_go_to_another_when_it_is_removed() {
    let mut site = Site::zoned("aaabbbbxyz", 2, 4, 2);
    site.allocate(0, 1, 1).unwrap();
    site.silence(&[1, 2, 3]);
    site.allocate(0, 2, 1).unwrap();
    let volume = site.show();
    assert_eq!((site.zones_of(2).as_str(), volume.unwritable, volume.available_bytes > 0), ("ababab", false, true));
    (8..=10).for_each(|disk| site.put_in_zone(disk, 'c'));
    assert_refused(site.replace(1, 0), "is needed, in zone a");

    site.put_in_zone(8, 'x');
    for disk in 1..=3 {
        site.call(VolmgrRequest::RemoveNode(RemoveNodeRequest { node: node_of(disk), disk: 0 })).unwrap();
    }
    assert_refused(site.replace(1, 0), "in a further zone, which needs 3");
    assert_refused(site.allocate(0, 3, 1), "3 disks in each of 2 zones");
    assert_eq!(site.allocate(0, 2, 5).unwrap().len(), 1, "a lost answer is repeated all the same");
    site.put_in_zone(8, 'c');
    [0, 2, 4].into_iter().for_each(|slot| site.replace(1, slot).unwrap());
    assert_eq!(site.zones_of(1), "cbcbcb");
}

#[test]
fn a_zone_of_one_node_gets_slots_of_new_groups_after_its_grace_period() {
    let mut site = Site::zoned("abc", 2, 1, 3);
    site.allocate(0, 1, 1).unwrap();
    site.call(VolmgrRequest::SetHealing(SetHealingRequest { grace_ms: Some(0), ..Default::default() })).unwrap();
    site.silence(&[3]);
    site.allocate(0, 2, 1).unwrap();
    assert_eq!(site.zones_of(2), "abc");
}

impl Site {
    /// Each letter is the host of a datanode with one disk.
    fn put_on_hosts(&mut self, hosts: &str) {
        for (disk, host) in (1..).zip(hosts.chars()) {
            let request = LabelNodeRequest { node: node_of(disk), host: Some(host.into()), ..Default::default() };
            self.call(VolmgrRequest::LabelNode(request)).unwrap();
        }
    }

    fn with_default_volume(hosts: &str) -> Self {
        let mut site = Self::new(&"a".repeat(hosts.len()));
        site.put_on_hosts(hosts);
        let request = CreateVolumeRequest { name: "demo".into(), ..CreateVolumeRequest::with_code(None) };
        site.volume(VolmgrRequest::CreateVolume(request)).unwrap();
        site.allocate(0, 1, 8).unwrap();
        site
    }
}

#[test]
fn a_default_volume_stays_readable_and_writable_without_each_host() {
    let cases = [("aaaabbbbcccc", (4, 2)), ("aaaaaabbc", (3, 2)), ("aaaabc", (2, 1)), ("abcd", (2, 1))];
    for (hosts, code) in cases {
        let mut site = Site::with_default_volume(hosts);
        let (all, volume) = (site.beats.clone(), site.show());
        assert_eq!((volume.data_shards, volume.parity_shards), code, "{hosts}");
        for down in ['a', 'b', 'c'] {
            site.beats.clone_from(&all);
            site.silence(&Vec::from_iter((1..).zip(hosts.chars()).filter(|it| it.1 == down).map(|it| it.0)));
            let volume = site.show();
            assert!(volume.unreadable_groups == 0 && !volume.unwritable, "{hosts} without {down}");
            assert!(volume.bare_groups > 0 || down != 'a', "the largest host has as many slots as there is parity");
        }
    }
}

#[test]
fn a_volume_that_gains_hosts_is_spread_over_them() {
    let mut site = Site::with_default_volume("aaaaaaaaaa");
    let faults = |site: &mut Site| site.show().layouts.pop().map(|it| (it.crowded_slots > 0, it.fitting_code)).unwrap();
    assert_eq!(faults(&mut site), (false, String::new()));
    site.put_on_hosts("aaaaaaaabc");
    assert_eq!(faults(&mut site), (false, "2+1".to_owned()));
    site.put_on_hosts("aaaaaabbcc");
    assert_eq!(faults(&mut site), (true, String::new()));
    site.balance();
    assert_eq!(faults(&mut site), (false, String::new()));
    site.silence(&[1, 2, 3, 4, 5, 6]);
    assert_eq!(site.show().unreadable_groups, 0);
}

#[test]
fn a_default_code_follows_the_hosts_only_if_that_is_safe() {
    let code_after = |hosts: &str, is_chosen, prepare: fn(&mut Site)| {
        let mut site = if is_chosen { Site::plain(4, 2) } else { Site::with_default_volume("aaaaaa") };
        site.put_on_hosts(hosts);
        prepare(&mut site);
        site.pass(30_000);
        assert_eq!(site.show().data_shards, 4, "more disks may be about to join");
        site.pass(40_000);
        site.show().data_shards
    };
    let fill =
        |site: &mut Site| site.beats.iter_mut().flat_map(|it| &mut it.disks).for_each(|it| it.used_bytes = 40 * GIB);
    assert_eq!(code_after("aaabbc", false, |_| ()), 3);
    assert_eq!(code_after("aaabbc", true, |_| ()), 4);
    assert_eq!(code_after("aaaabc", false, |_| ()), 4, "2+1 has less parity");
    assert_eq!(code_after("aaabbc", false, fill), 4);
    assert_eq!(code_after("aaabbc", false, |site| site.silence(&[1])), 4);
    assert_eq!(code_after("aaabbc", false, |site| site.beats[1].protocol_level = 7), 4);
}

#[test]
fn a_code_that_was_changed_back_stays() {
    let mut site = Site::with_default_volume("aaaaaa");
    site.put_on_hosts("aaabbc");
    site.pass(70_000);
    assert_eq!(site.show().data_shards, 3);
    site.set(class("standard", 4, 2)).unwrap();
    site.pass(70_000);
    assert_eq!(site.show().data_shards, 4);
}

#[test]
fn a_volume_gets_block_groups_after_one_of_its_three_hosts_is_given_up() {
    let mut site = Site::with_default_volume("abc");
    site.call(VolmgrRequest::SetHealing(SetHealingRequest { grace_ms: Some(1000), ..Default::default() })).unwrap();
    site.silence(&[3]);
    site.pass(5000);
    assert!(site.rig.beat(site.beats[1].clone()).unwrap().nodes.iter().any(|node| node.lost_disks == [3]));
    assert_eq!(site.allocate(0, 9, 2).unwrap().len(), 2);
}

/// The hosts and disks that its data and its metadata survive.
fn survived(site: &mut Site) -> [(u32, u32); 2] {
    let survival = site.show().survival.unwrap();
    [survival.data, survival.metadata].map(|part| part.map(|it| (it.hosts, it.disks)).unwrap())
}

#[test]
fn the_reported_tolerance_counts_hosts_offline_nodes_and_the_worst_chunk() {
    let mut site = Site::with_default_volume("aabbcc");
    assert_eq!(survived(&mut site), [(1, 2), (1, 1)]);
    for (present_shards, disks, is_exceeded) in [(5, 1, false), (4, 0, false), (3, 0, true)] {
        site.report.chunks = vec![ChunkCount { wanted_shards: 6, present_shards, parity_shards: 2, chunks_count: 1 }];
        site.pass(500);
        assert_eq!((survived(&mut site)[0], site.show().survival.unwrap().is_exceeded), ((0, disks), is_exceeded));
    }
    site.report.chunks.clear();
    site.beats.remove(1);
    site.silence(&[1]);
    assert_eq!(survived(&mut site), [(0, 1), (0, 0)]);
}

#[test]
fn disks_on_one_device_count_as_one() {
    let mut site = Site::with_default_volume("aaaaaa");
    for (sharers_count, disks) in [(1, 2), (2, 1), (6, 0)] {
        site.beats.iter_mut().flat_map(|beat| &mut beat.disks).take(sharers_count).for_each(|it| it.file_system = 7);
        site.pass(500);
        assert_eq!((survived(&mut site)[0], site.show().survival.unwrap().shares_devices), ((0, disks), disks < 2));
    }
}

impl Site {
    /// Has the datanode of each disk report where it is.
    fn locate(&mut self, location: impl Fn(u64) -> DiskLocation) {
        for beat in &mut self.beats {
            let detail = |it: &Disk| DiskDetail {
                location: Some(DiskLocation { disk: it.disk, ..location(it.disk) }),
                ..Default::default()
            };
            beat.disk_details = beat.disks.iter().map(detail).collect();
        }
        self.pass(500);
    }
}

#[test]
fn partitions_of_a_drive_and_pods_of_a_machine_fail_together() {
    let mut site = Site::with_default_volume("aabbcc");
    let on = |disk, drive: &str| DiskLocation {
        device: format!("/dev/{disk}"),
        drives: vec![drive.into()],
        ..Default::default()
    };
    site.locate(|disk| on(disk, &format!("sd{disk}")));
    assert_eq!(survived(&mut site)[0], (1, 2));
    site.locate(|disk| on(disk, "sda"));
    assert_eq!(survived(&mut site)[0], (1, 1));
    site.locate(|disk| DiskLocation { machine: "one".into(), ..on(disk, &format!("sd{disk}")) });
    assert_eq!(survived(&mut site)[0], (0, 2));
}

#[test]
fn three_copies_take_writes_without_a_host_only_if_there_is_a_fourth() {
    for (zones, hosts) in [("aaa", 0), ("aaaa", 1)] {
        let mut site = Site::zoned(zones, 1, 2, 0);
        site.allocate(0, 1, 8).unwrap();
        assert_eq!((survived(&mut site)[0].0, site.show().survival.unwrap().writes.unwrap().hosts), (2, hosts));
    }
}

#[test]
fn a_new_disk_inherits_the_label_of_the_one_that_it_replaces_once() {
    for (path, replaces, label) in [("/new", 1, Some("ssd")), ("/old", 0, Some("ssd")), ("/new", 0, None)] {
        let mut site = Site::new("a");
        site.label("ssd", &[1]).unwrap();
        site.locate(|_| DiskLocation { path: "/old".into(), ..Default::default() });
        let (address, beat) = (site.state().nodes()[&NodeId(node_of(1))].address.clone(), site.beats.pop().unwrap());
        let request = RegisterRequest {
            cluster: beat.cluster.clone(),
            node: beat.node,
            role: Role::Datanode.into(),
            address,
            generation: 2,
            disks: vec![Disk { disk: 0, ..beat.disks[0] }],
            protocol_level: PROTOCOL_LEVEL,
            ..Default::default()
        };
        site.call(VolmgrRequest::Register(request)).unwrap();
        site.beats.push(HeartbeatRequest { generation: 2, disks: vec![Disk { disk: 2, ..beat.disks[0] }], ..beat });
        site.locate(|_| DiskLocation { path: path.into(), replaces, ..Default::default() });
        let label_of = |site: &Site| site.state().disk_labels().get(&holdfast_common::DiskId(2)).cloned();
        assert_eq!(label_of(&site).as_deref(), label);
        site.label("", &[2]).unwrap();
        site.pass(1000);
        assert_eq!(label_of(&site), None);
    }
}

#[test]
fn a_zone_is_survived_only_with_a_majority_of_replicas_outside_each() {
    let mut site = Site::zoned("aabbcc", 4, 2, 3);
    site.allocate(0, 1, 2).unwrap();
    for (zones, count) in [("aab", 0), ("abc", 1)] {
        for (replica, zone) in site.show().metanodes.into_iter().zip(zones.chars()) {
            let request = LabelNodeRequest { node: replica.node, zone: Some(zone.into()), ..Default::default() };
            site.call(VolmgrRequest::LabelNode(request)).unwrap();
        }
        let survival = site.show().survival.unwrap();
        assert_eq!([survival.data, survival.metadata].map(|it| it.unwrap().zones), [1, count]);
    }
}
