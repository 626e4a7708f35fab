//! Replicas and tables that begin anew, and leaders that are spread.

use holdfast_proto::control::{RenewRequest, RestoreVolumeRequest, TableDigest};

use super::*;

/// Three metanodes with one volume, which the first leads.
struct Table {
    rig: Rig,
    nodes: Vec<RegisterResponse>,
    volume: u64,
}

impl Table {
    fn new() -> Self {
        let mut rig = Rig::new(Sabotage::None);
        let nodes = rig.populate();
        let volume = rig.active(&nodes).volume;
        Self { rig, nodes, volume }
    }

    /// Five seconds in which the first metanodes say this, and the others nothing.
    fn hear(&mut self, reports: &[TableReport]) {
        let own = self.rig.register(Role::Volmgr, 99, 1, 1).unwrap();
        for _ in 0..10 {
            self.rig.pass(500);
            for (node, report) in self.nodes.iter().zip(reports) {
                let report =
                    TableReport { volume: self.volume, incarnation: 1, term: 3, replica: node.node, ..report.clone() };
                self.rig
                    .beat(HeartbeatRequest {
                        tables: vec![report],
                        feature_level: holdfast_common::limits::FEATURE_LEVEL,
                        ..heartbeat(node)
                    })
                    .unwrap();
            }
            self.rig.beat(heartbeat(&own)).unwrap();
        }
    }

    /// How often the replica of each metanode has begun anew.
    fn renewals(&self) -> Vec<u64> {
        let replicas = &self.rig.volmgr.cluster_state().volumes()[&VolumeId(self.volume)].replicas;
        replicas.wanted().iter().map(|node| replicas.on(*node).unwrap().earlier_count().into()).collect()
    }

    fn renew_third(&mut self) -> Result<VolmgrResponse, Denial> {
        let request =
            RenewRequest { cluster: CLUSTER.to_string(), node: self.nodes[2].node, generation: 2, force: false };
        self.rig.call(VolmgrRequest::Renew(request))
    }

    fn recover(&mut self) -> Result<VolmgrResponse, Denial> {
        self.rig.call(VolmgrRequest::RestoreVolume(RestoreVolumeRequest {
            volume: self.volume,
            incarnation: 1,
            only_if_lost: true,
        }))
    }
}

fn follows(digest: u64) -> TableReport {
    TableReport { digests: vec![TableDigest { index: 9, digest }], ..TableReport::default() }
}

fn leads(digest: u64) -> TableReport {
    TableReport { leader: true, ready: true, ..follows(digest) }
}

fn stopped(broken_at: u64) -> TableReport {
    TableReport { sits_out: true, broken_at, ..TableReport::default() }
}

#[test]
fn a_log_is_given_up_only_when_its_table_goes_on_without_it() {
    let mut table = Table::new();
    for others in [vec![leads(1)], vec![leads(1), stopped(0)], vec![follows(1), follows(1)]] {
        table.hear(&others);
        assert!(table.renew_third().unwrap_err().to_string().contains("has no quorum without this log"));
    }
    table.hear(&[leads(1), follows(1), follows(1)]);
    assert!(table.renew_third().unwrap_err().to_string().contains("another instance may still be running"));
    assert_eq!(table.renewals(), [0, 0, 0]);
    table.hear(&[leads(1), follows(1)]);
    table.renew_third().unwrap();
    table.rig.crash();
    assert_eq!(table.renewals(), [0, 0, 1]);
}

#[test]
fn a_replica_is_replaced_if_a_majority_is_against_it() {
    let cases = [
        (vec![leads(1), follows(1), follows(1)], [0, 0, 0]),
        (vec![leads(1), follows(2), follows(1)], [0, 1, 0]),
        (vec![leads(2), follows(1), follows(1)], [1, 0, 0]),
        (vec![leads(1), follows(2), follows(3)], [0, 0, 0]),
        (vec![leads(1), follows(2)], [0, 0, 0]),
        (vec![leads(1), follows(1), stopped(9)], [0, 0, 1]),
        (vec![leads(1), follows(1), stopped(10)], [0, 0, 0]),
    ];
    for (reports, renewals) in cases {
        let mut table = Table::new();
        table.hear(&reports);
        assert_eq!(table.renewals(), renewals, "{reports:?}");
    }
}

#[test]
fn a_damaged_or_cramped_replica_is_replaced_only_if_its_table_goes_on_without_it() {
    let damaged = || TableReport { is_damaged: true, ..stopped(0) };
    let cramped = || TableReport { is_cramped: true, ..follows(1) };
    let cases = [
        (vec![leads(1), follows(1), damaged()], [0, 0, 1]),
        (vec![leads(1), cramped(), follows(1)], [0, 1, 0]),
        (vec![leads(1), damaged()], [0, 0, 0]),
        (vec![follows(1), follows(1), damaged()], [0, 0, 0]),
        (vec![leads(1), damaged(), damaged()], [0, 0, 0]),
        (vec![leads(1), cramped(), cramped()], [0, 0, 0]),
        (vec![damaged(), damaged(), damaged()], [0, 0, 0]),
    ];
    for (reports, renewals) in cases {
        let mut table = Table::new();
        table.hear(&reports);
        assert_eq!(table.renewals(), renewals, "{reports:?}");
    }
}

#[test]
fn a_damaged_replica_is_kept_if_the_others_have_just_stopped() {
    let mut table = Table::new();
    table.hear(&[follows(1), leads(1), follows(1)]);
    table.hear(&[TableReport { is_damaged: true, ..stopped(0) }]);
    assert_eq!(table.renewals(), [0, 0, 0]);
}

#[test]
fn a_metanode_that_waits_for_a_new_log_is_told_from_one_that_is_offline() {
    let mut table = Table::new();
    let waiting_count = |table: &mut Table| {
        let Ok(VolmgrResponse::ShowCluster(cluster)) = table.rig.call(VolmgrRequest::ShowCluster) else { panic!() };
        cluster.nodes.iter().filter(|node| node.has_lost_log).count()
    };
    table.hear(&[leads(1)]);
    assert_eq!(waiting_count(&mut table), 0);
    table.renew_third().unwrap_err();
    assert_eq!(waiting_count(&mut table), 1);
    (0..4).for_each(|_| table.hear(&[leads(1)]));
    assert_eq!(waiting_count(&mut table), 0, "it has stopped asking");
}

#[test]
fn a_volume_is_not_recovered_while_it_may_have_a_majority() {
    let mut table = Table::new();
    table.hear(&[follows(1), follows(1), stopped(0)]);
    assert!(table.recover().unwrap_err().to_string().contains("still has a quorum"), "it elects");
    table.rig.crash();
    assert!(table.recover().unwrap_err().to_string().contains("still has a quorum"), "nobody was heard yet");
    table.hear(&[follows(1)]);
    assert!(table.recover().unwrap_err().to_string().contains("needs 3 online metanodes"));
    table.hear(&[follows(1), stopped(0), stopped(0)]);
    let Ok(VolmgrResponse::RestoreVolume(told)) = table.recover() else { panic!("it is refused") };
    assert_eq!(told.volume.map(|volume| (volume.incarnation, volume.state())), Some((2, VolumeState::Creating)));
    assert!(table.recover().is_err(), "that incarnation is over");
}

#[test]
fn a_metanode_that_leads_all_tables_hands_two_thirds_over() {
    let Table { mut rig, nodes, .. } = Table::new();
    for name in ["a", "b"] {
        let request = CreateVolumeRequest { name: name.into(), data_shards: 4, parity_shards: 2, ..Default::default() };
        rig.ask(VolmgrRequest::CreateVolume(request));
    }
    rig.pass(11_000);
    nodes[1..3].iter().for_each(|node| drop(rig.beat(heartbeat(node)).unwrap()));
    let report = rig.report_of(&nodes, true);
    let heirs: Vec<u64> = rig.beat(report).unwrap().hand_overs.iter().map(|order| order.to).collect();
    assert_eq!(heirs, [nodes[1].node, nodes[2].node]);
}

#[test]
fn a_metanode_with_a_full_disk_hands_over_only_to_a_majority_with_space() {
    let mut log = holdfast_proto::duties::DutyLog::default();
    log.failed(0, holdfast_proto::duties::RAFT_LOG, "full", "free space");
    for (is_full, orders_count) in [([false, true, false], 0), ([true, false, false], 1), ([true, true, false], 0)] {
        let Table { mut rig, nodes, .. } = Table::new();
        let duties = |index: usize| if is_full[index] { log.reports(0) } else { Vec::new() };
        rig.pass(11_000);
        for (node, index) in nodes[1..3].iter().zip(1..) {
            rig.beat(HeartbeatRequest { duties: duties(index), ..heartbeat(node) }).unwrap();
        }
        let report = HeartbeatRequest { duties: duties(0), ..rig.report_of(&nodes, true) };
        assert_eq!(rig.beat(report).unwrap().hand_overs.len(), orders_count, "{is_full:?}");
    }
}
