//! Operators, who change the metanodes of tables and the volume managers while everybody else works.

use holdfast_proto::control::{ChangeVolmgrsRequest, Role, VolmgrPart};

use super::{Ask, Desk};
use crate::machines::{METANODES, SPARE, VOLMGRS};
use crate::packet::{Request, Response};

/// Longest pause between two changes: some come before the last one is over.
const REST_MS_MAX: u64 = 6_000;
/// Latest moment at which the third metanode comes.
const ADMISSION_MS_MAX: u64 = 20_000;

/// Lets a third metanode take tables, so that those of one replica grow.
pub(crate) async fn admit_third_metanode(mut desk: Desk, ask: Ask) {
    desk.pause(ADMISSION_MS_MAX).await;
    while ask(Request::AdmitMetanode(METANODES[2])).await.is_err() {
        desk.pause(REST_MS_MAX).await;
    }
}

/// Has metanodes give their tables to others until the programs are to stop. What is under way then goes on.
pub(crate) async fn work_on_tables(mut desk: Desk, ask: Ask) {
    let all = [&METANODES[..], &[SPARE]].concat();
    while desk.goes_on() {
        let node = all[desk.random.index(all.len())];
        if ask(Request::ReplaceMetanode(node)).await.is_ok() {
            desk.truth().moves += 1;
        }
        desk.pause(REST_MS_MAX).await;
    }
}

/// Has one volume manager keep the state, or all, until the programs are to stop.
pub(crate) async fn work_on_volmgrs(mut desk: Desk, ask: Ask) {
    while desk.goes_on() {
        let one = VOLMGRS[desk.random.index(VOLMGRS.len())].0;
        let wanted: Vec<u64> = if desk.random.chance(70) { VOLMGRS.map(|node| node.0).to_vec() } else { vec![one] };
        if let Ok(Response::Cluster(cluster)) = ask(Request::ShowCluster).await {
            let all = cluster.nodes.iter().filter(|node| node.role() == Role::Volmgr);
            let members: Vec<u64> = all.filter(|node| node.part() != VolmgrPart::Waiting).map(|n| n.node).collect();
            let remove = members.iter().copied().filter(|node| !wanted.contains(node)).collect();
            let request = ChangeVolmgrsRequest { add: wanted, remove };
            if ask(Request::ChangeVolmgrs(request)).await.is_ok() {
                desk.truth().volmgr_changes += 1;
            }
        }
        desk.pause(REST_MS_MAX).await;
    }
}
