//! Replicas of tables in failure domains.

use holdfast_proto::control::{FailureDomain, LabelNodeRequest, ReplaceMetanodeRequest};

use super::*;

/// A volume manager, metanodes 2 to 7 on hosts of their own, and six datanodes in six racks.
struct Racks {
    rig: Rig,
    metanodes: Vec<RegisterResponse>,
    own: RegisterResponse,
}

impl Racks {
    fn new() -> Self {
        let mut rig = Rig::new(Sabotage::None);
        let metanodes = (1..=6).map(|port| rig.register(Role::Metanode, port, 1, 0).unwrap()).collect();
        let own = rig.register(Role::Volmgr, 99, 1, 1).unwrap();
        let mut racks = Self { rig, metanodes, own };
        for port in 10..16 {
            let node = racks.rig.register(Role::Datanode, port, 1, 0).unwrap().node;
            racks.label(node, &port.to_string());
        }
        racks
    }

    fn label(&mut self, node: u64, rack: &str) {
        let request = LabelNodeRequest { node, rack: Some(rack.to_owned()), ..Default::default() };
        self.rig.call(VolmgrRequest::LabelNode(request)).unwrap();
    }

    fn label_metanodes(&mut self, racks: [&str; 6]) {
        (2..).zip(racks).for_each(|(node, rack)| self.label(node, rack));
    }

    fn create(&mut self, name: &str) {
        let failure_domain = FailureDomain::Rack.into();
        let request = CreateVolumeRequest {
            name: name.into(),
            data_shards: 4,
            parity_shards: 2,
            failure_domain,
            ..Default::default()
        };
        self.rig.ask(VolmgrRequest::CreateVolume(request));
    }

    /// Lets ten seconds pass, in which the metanodes carry out every plan.
    fn settle(&mut self) {
        for _ in 0..20 {
            self.rig.pass(500);
            for node in &self.metanodes {
                let volumes = self.rig.volmgr.cluster_state().volumes();
                let reports = volumes.iter().map(|(id, info)| TableReport {
                    volume: id.0,
                    incarnation: 1,
                    plan: info.replicas.plan_number(),
                    ready: true,
                    leader: true,
                    ..TableReport::default()
                });
                let request = HeartbeatRequest { tables: reports.collect(), ..heartbeat(node) };
                let drops = self.rig.beat(request).unwrap().drops.into_iter();
                let dropped =
                    drops.map(|drop| DroppedVolume { volume: drop.volume, incarnation: 1, replica: drop.replica });
                self.rig.beat(HeartbeatRequest { dropped: dropped.collect(), ..heartbeat(node) }).unwrap();
            }
            self.rig.beat(heartbeat(&self.own)).unwrap();
        }
    }

    /// The metanodes of each volume, and whether it is shown as crowded.
    fn tables(&mut self) -> Vec<(Vec<u64>, bool)> {
        let Ok(VolmgrResponse::ListVolumes(listed)) = self.rig.call(VolmgrRequest::ListVolumes(Default::default()))
        else {
            panic!()
        };
        let table = |volume: Volume| {
            let mut nodes: Vec<u64> = volume.metanodes.iter().map(|replica| replica.node).collect();
            nodes.sort_unstable();
            (nodes, volume.crowded_replicas)
        };
        listed.volumes.into_iter().map(table).collect()
    }
}

#[test]
fn a_new_table_spans_three_racks_and_still_does_when_a_metanode_is_replaced() {
    let mut racks = Racks::new();
    racks.label_metanodes(["a", "a", "a", "b", "c", "c"]);
    racks.create("demo");
    assert_eq!(racks.tables(), [(vec![2, 5, 6], false)]);
    racks.settle();
    racks.rig.call(VolmgrRequest::ReplaceMetanode(ReplaceMetanodeRequest { node: 6, ..Default::default() })).unwrap();
    racks.settle();
    assert_eq!(racks.tables(), [(vec![2, 5, 7], false)]);
}

#[test]
fn a_table_in_one_rack_is_named_and_moves_apart_when_other_racks_have_metanodes() {
    let mut racks = Racks::new();
    racks.label_metanodes(["a"; 6]);
    racks.create("demo");
    racks.settle();
    assert_eq!(racks.tables(), [(vec![2, 3, 4], true)]);
    racks.label_metanodes(["a", "a", "a", "a", "b", "c"]);
    racks.settle();
    assert_eq!(racks.tables(), [(vec![4, 6, 7], false)]);
}

#[test]
fn balancing_keeps_racks_apart_and_evens_out_the_metanodes_of_a_rack() {
    let mut racks = Racks::new();
    racks.label_metanodes(["a", "b", "c", "c", "c", "c"]);
    let set_leaving = |racks: &mut Racks, leaving| {
        for node in 5..=7 {
            let request = LabelNodeRequest { node, leaving: Some(leaving), ..Default::default() };
            racks.rig.call(VolmgrRequest::LabelNode(request)).unwrap();
        }
    };
    set_leaving(&mut racks, true);
    for name in ["a", "b", "c", "d"] {
        racks.create(name);
    }
    set_leaving(&mut racks, false);
    racks.settle();
    let mut tables = racks.tables();
    tables.sort();
    assert_eq!(tables, [4, 5, 6, 7].map(|third| (vec![2, 3, third], false)));
}
