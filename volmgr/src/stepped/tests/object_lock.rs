//! No request discards a table that has Object Locks, or may have them.

use holdfast_proto::cluster::SavedVolume;
use holdfast_proto::control::{LabelNodeRequest, RestoreVolumeRequest};
use holdfast_proto::recovery::{AdoptRequest, TableCopy, Witness};

use super::recovery::current;
use super::*;

const RETAINED: &str = "protected by Object Lock";
const UNKNOWN: &str = "cannot tell whether Object Lock";

fn delete(volume: u64) -> VolmgrRequest {
    VolmgrRequest::DeleteVolume(DeleteVolumeRequest { name: "demo".into(), volume })
}

fn import(volume: u64) -> VolmgrRequest {
    VolmgrRequest::RestoreVolume(RestoreVolumeRequest { volume, incarnation: 1, only_if_lost: false })
}

fn discard(volume: u64) -> VolmgrRequest {
    VolmgrRequest::AdoptVolume(AdoptRequest { volume, discard: true, ..Default::default() })
}

impl Rig {
    #[track_caller]
    fn assert_refused(&mut self, request: VolmgrRequest, words: &str) {
        let detail = self.call(request).unwrap_err().detail;
        assert!(detail.contains(words), "{detail}");
    }

    fn report_locks(&mut self, node: &RegisterResponse, volume: u64, leader: bool, count: u64) {
        let locked_count = Some(count);
        let report = TableReport { volume, incarnation: 1, leader, term: 3, locked_count, ..Default::default() };
        self.beat(HeartbeatRequest { tables: vec![report], ..current(node, &Witness::default()) }).unwrap();
    }

    fn send_copy(&mut self, node: &RegisterResponse, volume: u64, saved: Option<SavedVolume>) {
        let copies = vec![TableCopy { volume, saved, ..Default::default() }];
        self.beat(HeartbeatRequest { copies, ..current(node, &Witness::default()) }).unwrap();
    }

    /// A volume that was created after the backup. The first metanode has sent its record.
    fn with_unknown_volume(locked_count: u64) -> (Self, Vec<RegisterResponse>, u64) {
        let (mut rig, nodes) = Self::with_history();
        let (backup, volume) = (rig.copy(), rig.active(&nodes).volume);
        rig.report_locks(&nodes[0], volume, true, locked_count);
        let saved = rig.beat(heartbeat(&nodes[0])).unwrap().tables.remove(0).saved.map(|it| *it);
        rig.copy_back(&backup);
        rig.send_copy(&nodes[0], volume, saved);
        (rig, nodes, volume)
    }

    /// A volume that has got locks after the backup, and a witness of that. No node has reported since the restore.
    fn with_outdated_volume() -> (Self, Vec<RegisterResponse>, u64, Witness) {
        let (mut rig, nodes) = Self::with_history();
        let (volume, backup) = (rig.active(&nodes).volume, rig.copy());
        rig.report_locks(&nodes[0], volume, true, 1);
        let witness = rig.witness(&nodes[3]);
        rig.copy_back(&backup);
        (rig, nodes, volume, witness)
    }

    fn is_deleted(&self, volume: u64) -> bool {
        self.volmgr.cluster_state().volumes().get(&VolumeId(volume)).is_some_and(|it| it.state == VolumeState::Deleting)
    }
}

#[test]
fn a_volume_with_locks_stays_even_if_its_table_has_not_reported_since_a_restart() {
    let (mut rig, nodes) = Rig::with_history();
    let volume = rig.active(&nodes).volume;
    rig.report_locks(&nodes[0], volume, true, 1);
    rig.assert_refused(import(volume), RETAINED);
    rig.crash();
    rig.assert_refused(delete(volume), RETAINED);
    rig.report_locks(&nodes[0], volume, true, 0);
    rig.call(delete(volume)).unwrap();
}

#[test]
fn an_unknown_volume_is_not_discarded_if_its_record_has_locks() {
    let (mut rig, _, volume) = Rig::with_unknown_volume(1);
    rig.assert_refused(discard(volume), RETAINED);
    assert!(rig.volmgr.cluster_state().volumes().is_empty());
}

#[test]
fn an_unknown_volume_is_discarded_only_while_its_leader_reports_no_locks() {
    let (mut rig, nodes, volume) = Rig::with_unknown_volume(0);
    rig.assert_refused(discard(volume), UNKNOWN);
    rig.report_locks(&nodes[0], volume, true, 1);
    rig.assert_refused(discard(volume), RETAINED);
    rig.report_locks(&nodes[0], volume, true, 0);
    rig.report_locks(&nodes[0], volume, false, 0);
    rig.assert_refused(discard(volume), UNKNOWN);
    rig.report_locks(&nodes[1], volume, true, 0);
    rig.pass(4_000);
    rig.assert_refused(discard(volume), UNKNOWN);
    rig.report_locks(&nodes[1], volume, true, 0);
    rig.ask(discard(volume));
    assert!(rig.is_deleted(volume));
}

#[test]
fn the_replica_that_missed_a_deletion_is_discarded_once_the_others_have_answered() {
    let (mut rig, nodes, volume) = Rig::with_unknown_volume(0);
    for node in &nodes[1..3] {
        rig.assert_refused(discard(volume), UNKNOWN);
        assert_eq!(rig.beat(current(node, &Witness::default())).unwrap().wanted_copies, [volume]);
        rig.send_copy(node, volume, None);
    }
    rig.ask(discard(volume));
    assert!(rig.is_deleted(volume));
}

#[test]
fn a_restored_record_is_not_trusted_until_the_metanodes_have_answered() {
    let (mut rig, nodes, volume, witness) = Rig::with_outdated_volume();
    rig.assert_refused(delete(volume), UNKNOWN);
    rig.beat(current(&nodes[3], &witness)).unwrap();
    for node in &nodes[..2] {
        rig.assert_refused(delete(volume), UNKNOWN);
        rig.assert_refused(import(volume), UNKNOWN);
        rig.send_copy(node, volume, None);
    }
    rig.call(delete(volume)).unwrap();
}

#[test]
fn offline_metanodes_prevent_a_deletion_after_a_restore_until_they_are_declared_lost() {
    let (mut rig, nodes, volume, witness) = Rig::with_outdated_volume();
    rig.beat(current(&nodes[3], &witness)).unwrap();
    rig.pass(4_000);
    for RegisterResponse { node, .. } in &nodes[..2] {
        rig.assert_refused(delete(volume), UNKNOWN);
        let lost = LabelNodeRequest { node: *node, leaving: Some(true), ..Default::default() };
        rig.call(VolmgrRequest::LabelNode(lost)).unwrap();
    }
    rig.call(delete(volume)).unwrap();
}
