//! The minimum protocol level of clients.

use holdfast_common::limits::PROTOCOL_LEVEL;

use super::*;

async fn require(rig: &Rig, level: u32) {
    {
        let mut script = rig.volmgr.0.lock();
        script.minimum_client_level = level;
        script.heartbeats.clear();
    }
    until("the answer is taken in", || rig.volmgr.0.lock().heartbeats.len() >= 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_below_the_minimum_level_can_neither_write_nor_read_nor_reserve() {
    let rig = Rig::new().await;
    let node = rig.start().await;
    require(&rig, PROTOCOL_LEVEL).await;
    assert_eq!(rig.volmgr.0.lock().heartbeats[0].protocol_level, PROTOCOL_LEVEL);
    assert_eq!(status(rig.put(&node, 11, 1, 8 * KIB).await.status), Status::Ok);

    require(&rig, PROTOCOL_LEVEL + 1).await;
    let put = rig.put(&node, 11, 2, 8 * KIB).await;
    assert!(status(put.status) == Status::Forbidden && put.detail.contains("upgrade holdfast"), "{put:?}");
    let (read, body) = rig.read(&node, vec![range(11, 1, 0, 8 * KIB)]).await;
    assert_eq!((status(read.results[0].status), body.len()), (Status::Forbidden, 0));
    let disks = vec![DiskReservation { disk: 11, wanted_bytes: 4096 }];
    let request = ReserveSpaceRequest { session: 1, disks, lease_ms: 1000, volume: 3 };
    let reserved: ReserveSpaceResponse = rig.call(&node, method::DATA_RESERVE, request).await;
    assert_eq!(status(reserved.grants[0].status), Status::Forbidden);
    node.shutdown().await;
}
