//! Situations in which rebalancing must go on.

use holdfast_common::DiskId;
use holdfast_common::limits::FEATURE_LEVEL;
use holdfast_proto::control::{GroupMember, LabelNodeRequest, ReplaceMemberRequest, RestoreVolumeRequest, SlotMove};

use super::*;

const GROUPS_COUNT: u32 = 16;

/// Three metanodes and some datanodes, of which one may report a failed disk.
struct Cluster {
    rig: Rig,
    nodes: Vec<RegisterResponse>,
    failed: Option<u64>,
}

impl Cluster {
    fn new() -> Self {
        let mut rig = Rig::new(Sabotage::None);
        let nodes = rig.populate();
        Self { rig, nodes, failed: None }
    }

    fn add_datanode(&mut self, port: u64) -> RegisterResponse {
        let node = self.rig.register(Role::Datanode, port, 1, 0).unwrap();
        self.nodes.push(node.clone());
        node
    }

    /// Creates an active volume with block groups.
    fn create(&mut self, name: &str) -> u64 {
        let request = CreateVolumeRequest { name: name.into(), data_shards: 4, parity_shards: 2, ..Default::default() };
        self.rig.ask(VolmgrRequest::CreateVolume(request));
        let volume = self.rig.volmgr.cluster_state().volumes().keys().next_back().unwrap().0;
        self.moves(volume);
        let wanted = AllocateGroupsRequest {
            volume,
            incarnation: 1,
            count: GROUPS_COUNT,
            first_group: 1,
            layout: 0,
            open_count: 0,
        };
        self.rig.call(VolmgrRequest::AllocateGroups(wanted)).unwrap();
        volume
    }

    /// The moves of a volume after three seconds in which all nodes send heartbeats and only its table has a leader.
    fn moves(&mut self, volume: u64) -> Vec<SlotMove> {
        let mut moves = Vec::new();
        for _ in 0..6 {
            self.rig.pass(500);
            for node in &self.nodes {
                let mut beat = HeartbeatRequest { feature_level: FEATURE_LEVEL, ..heartbeat(node) };
                beat.disks.iter_mut().for_each(|disk| disk.healthy = Some(disk.disk) != self.failed);
                self.rig.beat(beat).unwrap();
            }
            let mut report = self.rig.report_of(&self.nodes, true);
            report.feature_level = FEATURE_LEVEL;
            report.tables.retain(|table| table.volume == volume);
            (report.tables[0].groups_count, report.tables[0].feature_level) = (GROUPS_COUNT.into(), FEATURE_LEVEL);
            let tables = self.rig.beat(report).unwrap().tables;
            moves = tables.into_iter().find(|table| table.volume == volume).unwrap().moves;
        }
        moves
    }
}

#[test]
fn a_volume_that_cannot_heal_holds_up_no_balance_of_others() {
    let mut cluster = Cluster::new();
    let restored = cluster.create("restored");
    let request = RestoreVolumeRequest { volume: restored, incarnation: 1, ..Default::default() };
    cluster.rig.call(VolmgrRequest::RestoreVolume(request)).unwrap();
    let failed = cluster.nodes[8].disks[0];
    cluster.failed = Some(failed);
    cluster.add_datanode(10);
    let volume = cluster.create("other");
    cluster.add_datanode(11);
    let moves = cluster.moves(volume);
    let state = cluster.rig.volmgr.cluster_state();
    assert_eq!(state.volumes()[&VolumeId(restored)].state, VolumeState::Creating, "the restore is unfinished");
    assert!(state.member_disks().contains(&DiskId(failed)));
    let endpoints = cluster.rig.beat(heartbeat(&cluster.nodes[0])).unwrap().nodes;
    assert!(endpoints.iter().any(|endpoint| endpoint.lost_disks == [failed]));
    assert!(!moves.is_empty());
}

#[test]
fn a_move_that_has_become_impossible_holds_up_no_balance() {
    let mut cluster = Cluster::new();
    let volume = cluster.create("demo");
    cluster.add_datanode(10);
    let planned = cluster.moves(volume)[0];
    let twin = cluster.add_datanode(11);
    let label = LabelNodeRequest { node: twin.node, host: Some("host10".into()), ..Default::default() };
    cluster.rig.call(VolmgrRequest::LabelNode(label)).unwrap();
    assert!(cluster.moves(volume).contains(&planned));
    // Another slot of the group is rebuilt on the host to which this one was to move.
    let (group, slot) = (planned.group, (planned.slot + 1) % 6);
    let taken = Some(GroupMember { disk: twin.disks[0], node: twin.node });
    let request = ReplaceMemberRequest { volume, incarnation: 1, group, epoch: 3, slot, taken, ..Default::default() };
    cluster.rig.call(VolmgrRequest::ReplaceMember(request)).unwrap();
    let moves = cluster.moves(volume);
    assert!(!moves.is_empty() && moves.iter().all(|step| step.group != group), "{moves:?}");
}
