//! Storage classes: their settings, the level that they need, and the groups that their layouts leave behind.

mod placing;

use holdfast_common::limits::{FEATURE_LEVEL, PROTOCOL_LEVEL};
use holdfast_proto::control::{
    ChangeStorageRequest, ClassChange, ClientLevels, DrainRequest, FailureDomain, Group, LabelDisksRequest,
    LabelNodeRequest, RestoreVolumeRequest, SetReplicasRequest, TableAssignment, VolumeOptions,
};
use holdfast_proto::storage::Compression;

use super::*;

const VOLUME: u64 = 2;
const METANODES_COUNT: u64 = 5;

/// A cluster whose nodes send heartbeats, each on its own host. The first metanode leads the table of "demo".
struct Site {
    rig: Rig,
    beats: Vec<HeartbeatRequest>,
    report: TableReport,
    assignment: TableAssignment,
}

fn node_of(disk: u64) -> u64 {
    1 + METANODES_COUNT + disk
}

fn class(name: &str, data_shards: u32, parity_shards: u32) -> ClassChange {
    ClassChange {
        name: name.into(),
        data_shards: Some(data_shards),
        parity_shards: Some(parity_shards),
        ..Default::default()
    }
}

fn change() -> ChangeStorageRequest {
    ChangeStorageRequest { name: "demo".into(), ..Default::default() }
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(outcome: Result<T, Denial>, reason: &str) {
    assert!(outcome.as_ref().is_err_and(|denial| denial.detail.contains(reason)), "{outcome:?}");
}

impl Site {
    /// Each letter is the zone of a datanode with one disk. Disks are numbered from 1.
    fn new(zones: &str) -> Self {
        let mut rig = Rig::new(Sabotage::None);
        let mut start = |role, port| HeartbeatRequest {
            protocol_level: PROTOCOL_LEVEL,
            feature_level: FEATURE_LEVEL,
            ..heartbeat(&rig.register(role, port, 1, 0).unwrap())
        };
        let mut beats: Vec<_> = (1..=METANODES_COUNT).map(|port| start(Role::Metanode, port)).collect();
        beats.extend((100..).take(zones.len()).map(|port| start(Role::Datanode, port)));
        let report = TableReport {
            volume: VOLUME,
            incarnation: 1,
            leader: true,
            ready: true,
            feature_level: FEATURE_LEVEL,
            clients: Some(ClientLevels::default()),
            ..Default::default()
        };
        let mut site = Self { rig, beats, report, assignment: TableAssignment::default() };
        (1..).zip(zones.chars()).for_each(|(disk, zone)| site.put_in_zone(disk, zone));
        site.pass(500);
        site
    }

    /// Six disks, and a volume without storage settings.
    fn plain(data_shards: u32, parity_shards: u32) -> Self {
        let mut site = Self::new("aaaaaa");
        assert_eq!(site.create(data_shards, parity_shards, VolumeOptions::default()).unwrap().storage, None);
        site
    }

    fn put_in_zone(&mut self, disk: u64, zone: char) {
        let request = LabelNodeRequest { node: node_of(disk), zone: Some(zone.into()), ..Default::default() };
        self.call(VolmgrRequest::LabelNode(request)).unwrap();
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / 500 {
            self.report.storage_version = self.assignment.storage.as_ref().map_or(0, |storage| storage.version);
            self.beats[0].tables = vec![self.report.clone()];
            for beat in &self.beats {
                if let Some(assignment) = self.rig.beat(beat.clone()).unwrap().tables.pop() {
                    self.assignment = assignment;
                }
            }
            self.rig.pass(500);
        }
    }

    /// Waits for the answer, and checks that the state survives a snapshot.
    fn call(&mut self, request: VolmgrRequest) -> Result<VolmgrResponse, Denial> {
        let ticket = self.rig.ask(request);
        while !self.rig.answers.contains_key(&ticket) {
            self.pass(500);
        }
        assert_eq!(&ClusterState::from_snapshot(&self.state().to_snapshot()).unwrap(), self.state());
        self.rig.answers.remove(&ticket).unwrap()
    }

    fn state(&self) -> &ClusterState {
        self.rig.volmgr.cluster_state()
    }

    fn volume(&mut self, request: VolmgrRequest) -> Result<Volume, Denial> {
        let VolmgrResponse::Volume(volume) = self.call(request)? else { panic!("no volume") };
        Ok(volume)
    }

    fn show(&mut self) -> Volume {
        self.volume(VolmgrRequest::ShowVolume(ShowVolumeRequest { volume: VOLUME, ..Default::default() })).unwrap()
    }

    fn create(&mut self, data_shards: u32, parity_shards: u32, options: VolumeOptions) -> Result<Volume, Denial> {
        let request = CreateVolumeRequest {
            name: "demo".into(),
            data_shards,
            parity_shards,
            options: Some(options),
            ..Default::default()
        };
        self.volume(VolmgrRequest::CreateVolume(request))
    }

    fn change(&mut self, request: ChangeStorageRequest) -> Result<Volume, Denial> {
        self.volume(VolmgrRequest::ChangeStorage(request))
    }

    fn set(&mut self, class: ClassChange) -> Result<Volume, Denial> {
        self.change(ChangeStorageRequest { set_class: Some(class), ..change() })
    }

    fn label(&mut self, label: &str, disks: &[u64]) -> Result<VolmgrResponse, Denial> {
        self.call(VolmgrRequest::LabelDisks(LabelDisksRequest {
            label: label.into(),
            disks: disks.into(),
            nodes: vec![],
        }))
    }

    fn drain(&mut self, disk: u64) -> Result<VolmgrResponse, Denial> {
        self.call(VolmgrRequest::Drain(DrainRequest { disk, ..Default::default() }))
    }

    fn allocate(&mut self, layout: u32, first_group: u64, count: u32) -> Result<Vec<Group>, Denial> {
        let request =
            AllocateGroupsRequest { volume: VOLUME, incarnation: 1, count, first_group, layout, open_count: 0 };
        let VolmgrResponse::AllocateGroups(given) = self.call(VolmgrRequest::AllocateGroups(request))? else {
            panic!("no groups")
        };
        Ok(given.groups)
    }
}

#[test]
fn the_first_storage_waits_for_the_feature_level_of_the_table() {
    let mut site = Site::plain(2, 1);
    let required_of_nodes = |site: &Site| site.state().minimum_levels().nodes;
    site.report.feature_level = 17;
    site.pass(500);
    assert_refused(site.change(change()), "has not been upgraded yet");
    site.report.feature_level = FEATURE_LEVEL;
    site.pass(500);
    let same = ChangeStorageRequest {
        compression: Some(Compression::None.into()),
        set_class: Some(class("standard", 2, 1)),
        ..change()
    };
    assert_eq!((site.change(same).unwrap().storage, required_of_nodes(&site)), (None, 0));

    for _ in 0..2 {
        assert_eq!(site.change(change()).unwrap().storage.unwrap().version, 1);
        assert_eq!(site.report.storage_version, 1, "the answer waits for the table");
    }
    site.rig.crash();
    assert_eq!((required_of_nodes(&site), site.state().minimum_levels().clients), (4, 0));
}

#[test]
fn a_code_of_more_than_32_shards_implies_a_storage() {
    let has_storage =
        |parity| Site::new(&"a".repeat(33)).create(20, parity, VolumeOptions::default()).unwrap().storage.is_some();
    assert_eq!([12, 13].map(has_storage), [false, true]);
}

#[test]
fn a_volume_manager_that_is_behind_the_table_changes_nothing() {
    let mut site = Site::plain(2, 1);
    site.beats[0].tables[0].storage_version = 3;
    site.rig.beat(site.beats[0].clone()).unwrap();
    assert_refused(site.set(class("cold", 4, 2)), "restored from a backup");
}

#[test]
fn concurrent_changes_both_take_effect() {
    let mut site = Site::plain(2, 1);
    for (ticket, name) in [(9001, "warm"), (9002, "cold")] {
        let request = ChangeStorageRequest { set_class: Some(class(name, 4, 2)), ..change() };
        site.rig.volmgr.handle(site.rig.now, ticket, VolmgrRequest::ChangeStorage(request));
    }
    site.pass(5000);
    assert!(site.rig.answers[&9001].is_ok() && site.rig.answers[&9002].is_ok());
    let storage = site.show().storage.unwrap();
    assert_eq!((storage.version, storage.classes.len(), storage.layouts.len()), (2, 3, 2));
    assert_eq!(site.assignment.layouts_available_bytes, [240 * GIB; 2]);
}

#[test]
fn impossible_classes_are_refused_with_the_reason_and_change_nothing() {
    let mut site = Site::plain(2, 1);
    let moving = |name, to: &str| ClassChange { move_to: Some(to.into()), after_s: Some(60), ..class(name, 2, 1) };
    let zoned = |k, m, zones| ClassChange { zones_count: Some(zones), ..class("x", k, m) };
    let removal = |name: &str| ChangeStorageRequest { remove_class: Some(name.into()), ..change() };
    site.set(class("STANDARD_IA", 4, 2)).unwrap();
    site.set(moving("standard", "standard_ia")).unwrap();
    let before = site.state().clone();
    for (change, reason) in [
        (class("x", 8, 4), "code 8+4 needs 12 disks, the cluster has 6"),
        (class("x", 0, 1), "at least one data shard"),
        (class("a b", 2, 1), "invalid class name"),
        (class("", 2, 1), "invalid class name"),
        (ClassChange { label: Some("ssd".into()), ..class("x", 2, 1) }, "3 disks labelled 'ssd', the cluster has 0"),
        (zoned(4, 2, 3), "2 disks in each of 3 zones, the cluster has 6 in zone a"),
        (zoned(4, 2, 2), "would not survive the loss of one of 2 zones"),
        (zoned(2, 2, 3), "cannot be divided evenly"),
        (zoned(2, 2, 4), "2 or 3 zones"),
        (moving("x", "y"), "no class 'y'"),
        (moving("x", "x"), "cycle"),
        (moving("standard_ia", "standard"), "cycle"),
        (ClassChange { after_s: None, ..moving("x", "standard") }, "--after"),
    ] {
        assert_refused(site.set(change), reason);
    }
    assert_refused(site.change(removal("standard")), "cannot be removed");
    assert_refused(site.change(removal("standard_ia")), "class 'standard' moves its data");
    assert_refused(site.label("ssd", &[1, 99]), "no disk 99");
    assert_eq!(site.state(), &before);

    site.set(ClassChange { after_s: None, ..moving("standard", "") }).unwrap();
    site.change(removal("standard_ia")).unwrap();
    assert_eq!(
        site.set(class("other", 4, 2)).unwrap().storage.unwrap().class_named("other"),
        Some(2),
        "files may still have number 1"
    );
}

#[test]
fn a_wider_code_narrows_the_failure_domain_only_on_request_and_only_for_its_layout() {
    let mut site = Site::new("aabbcd");
    assert_eq!(site.create(2, 1, VolumeOptions::default()).unwrap().failure_domain(), FailureDomain::Zone);
    assert_refused(site.set(class("standard", 4, 2)), "use --failure-domain host");
    let volume =
        site.set(ClassChange { failure_domain: FailureDomain::Host.into(), ..class("standard", 4, 2) }).unwrap();
    assert_eq!(
        (volume.data_shards, volume.failure_domain(), volume.layouts[0].failure_domain()),
        (4, FailureDomain::Host, FailureDomain::Zone)
    );
    assert_eq!(site.assignment.data_shards, 2, "the table knows the volume by its first code");
}

#[test]
fn no_class_narrows_the_failure_domain_of_another() {
    let mut site = Site::new("aabbcd");
    site.create(2, 1, VolumeOptions::default()).unwrap();
    let scratch = |k, m| ClassChange { failure_domain: FailureDomain::Host.into(), ..class("scratch", k, m) };
    assert_refused(site.set(scratch(2, 1)), "class 'standard' has the same code");
    site.set(scratch(4, 2)).unwrap();
    assert_refused(site.set(class("standard", 4, 2)), "use --failure-domain host");
}

#[test]
fn a_table_of_five_replicas_is_restored_on_three_metanodes() {
    let mut site = Site::new("aaa");
    site.create(2, 1, VolumeOptions { replicas_count: 5, ..VolumeOptions::default() }).unwrap();
    site.beats.drain(1..3);
    site.pass(4000);
    site.call(VolmgrRequest::RestoreVolume(RestoreVolumeRequest {
        volume: VOLUME,
        incarnation: 1,
        only_if_lost: false,
    }))
    .unwrap();
    assert_eq!(site.show().replicas_count, 3);
}

#[test]
fn retired_groups_need_no_disks_until_the_volume_is_restored() {
    let mut site = Site::plain(4, 2);
    let wide = site.allocate(0, 1, 2).unwrap();
    site.set(class("standard", 1, 1)).unwrap();
    assert_eq!(site.allocate(1, 3, 1).unwrap()[0].members.len(), 2);
    assert_refused(site.allocate(2, 4, 1), "no layout 2");
    assert_refused(site.drain(1), "wait until its data has been converted");
    site.report.retired_below = vec![4, 0];
    site.pass(500);
    assert_eq!((site.state().member_disks().len(), site.show().groups_count, site.assignment.groups_count), (2, 1, 3));
    assert_eq!(site.allocate(1, 1, 2).unwrap(), wide, "a retry is answered alike, whichever layout it names");
    site.drain(1).unwrap();

    let restore =
        VolmgrRequest::RestoreVolume(RestoreVolumeRequest { volume: VOLUME, incarnation: 1, only_if_lost: false });
    assert!(matches!(site.call(restore), Ok(VolmgrResponse::RestoreVolume(restored)) if restored.groups[..2] == wide));
    site.pass(500);
    assert_eq!(site.state().member_disks().len(), 6, "the reports of the former table do not count");
    (site.report.incarnation, site.report.ready) = (2, false);
    site.pass(500);
    assert_eq!(site.state().member_disks().len(), 6, "nor do those of an unfinished import");
}

#[test]
fn a_table_has_five_replicas_on_request_and_drops_the_dead_ones_first() {
    let mut site = Site::plain(2, 1);
    let set = |site: &mut Site, replicas_count| {
        site.volume(VolmgrRequest::SetReplicas(SetReplicasRequest { name: "demo".into(), replicas_count }))
    };
    assert_refused(set(&mut site, 4), "3 or 5");
    assert_eq!(set(&mut site, 5).map(|volume| (volume.replicas_count, volume.storage)), Ok((5, None)));
    site.beats.drain(1..3);
    site.pass(4000);
    set(&mut site, 3).unwrap();
    site.pass(500);
    assert_eq!(site.assignment.replicas, [2, 5, 6]);
    assert_refused(set(&mut site, 5), "too few metanodes are online");
}
