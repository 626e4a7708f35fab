//! Answers to a metanode with more tables than one answer takes.

use std::collections::BTreeSet;

use holdfast_common::limits::HEARTBEAT_TABLES_MAX;

use super::*;

const VOLUMES: usize = HEARTBEAT_TABLES_MAX + 10;

fn volumes_of(answer: &HeartbeatResponse) -> BTreeSet<u64> {
    answer.tables.iter().map(|table| table.volume).collect()
}

#[test]
fn assignments_come_in_pages_without_waiting_and_all_arrive_even_if_answers_are_lost() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    for number in 0..VOLUMES {
        let name = format!("v{number}");
        let request = CreateVolumeRequest { name, data_shards: 4, parity_shards: 2, ..Default::default() };
        rig.volmgr.handle(rig.now, u64::MAX - number as u64, VolmgrRequest::CreateVolume(request));
        if number % 100 == 0 {
            rig.settle();
        }
    }
    rig.settle();
    rig.crash();
    let after = |heard| HeartbeatRequest { heard, wait_ms: 500, ..heartbeat(&nodes[0]) };
    let first = rig.beat(after(0)).unwrap();
    let second = rig.beat(after(first.number)).unwrap();
    assert_eq!([first.tables.len(), second.tables.len()], [HEARTBEAT_TABLES_MAX, 10]);
    assert_eq!((&volumes_of(&first) | &volumes_of(&second)).len(), VOLUMES);
    let waiting = rig.ask(VolmgrRequest::Heartbeat(after(second.number)));
    assert!(!rig.answers.contains_key(&waiting), "nothing is left to tell");
    let quota = SetVolumeRequest { name: "v7".into(), quota_bytes: Some(GIB), ..Default::default() };
    rig.call(VolmgrRequest::SetVolume(quota)).unwrap();
    let Some(Ok(VolmgrResponse::Heartbeat(news))) = rig.answers.remove(&waiting) else { panic!("no answer") };
    assert_eq!(Vec::from_iter(news.tables.iter().map(|table| table.quota_bytes)), [GIB]);

    let mut list = |from, limit, only_with_jobs| {
        let request = holdfast_proto::control::ListVolumesRequest { from, limit, only_with_jobs, without: Vec::new() };
        let Ok(VolmgrResponse::ListVolumes(page)) = rig.call(VolmgrRequest::ListVolumes(request)) else { panic!() };
        (page.volumes.len(), page.next)
    };
    let (count, next) = list(0, 1_000, false);
    assert_eq!((count, list(next, 1_000, false)), (1_000, (VOLUMES - 1_000, 0)));
    assert_eq!([list(0, 0, false), list(0, 0, true)], [(VOLUMES, 0), (0, 0)]);

    let [first, second] = [(); 2].map(|()| volumes_of(&rig.beat(after(0)).unwrap()));
    assert_eq!((&first | &second).len(), VOLUMES);
}
