//! Claims about shards that are rebuilt on one node from what others have, over real connections.

use holdfast_common::DiskId;
use holdfast_common::proof::ShardName;
use holdfast_proto::data::{self, LostShard, RebuildShardsRequest, RebuildShardsResponse, ShardSource, SourceNode};
use holdfast_transport::{Refusal, RpcError};

use super::*;
use crate::rebuild::tests::Chunk;

const ASSIGNED: u64 = 7;
/// Disks of every node here.
const DISKS: [u64; 2] = [11, 12];

/// Node and disk of a shard: 0 is on the first disk of the first node, 1 on its second, and so on.
fn place(shard: u8) -> (usize, u64) {
    (usize::from(shard / 2), DISKS[usize::from(shard % 2)])
}

/// Puts all shards of a chunk but one.
async fn put_without(chunk: &Chunk, nodes: &[(Rig, Datanode)], lost: u8) {
    for shard in (0..u8::try_from(chunk.shards.len()).unwrap()).filter(|shard| *shard != lost) {
        let (node, disk) = place(shard);
        let (request, payload) = chunk.put(shard, disk);
        let (rig, node) = &nodes[node];
        let answer = rig.client.call(node.local_addr(), method::DATA_PUT, &request, vec![payload], TIMEOUT).await;
        assert_eq!(status(answer.unwrap().message::<PutShardResponse>().unwrap().status), Status::Ok);
    }
}

/// A shard of a chunk as lost, with the places of all of them as sources.
fn lost(chunk: &Chunk, nodes: &[(Rig, Datanode)], shard: u8) -> LostShard {
    let source = |shard: u8| {
        let (node, disk) = place(shard);
        ShardSource { shard: shard.into(), disk, node: nodes[node].1.node().0 }
    };
    chunk.lost(shard, (0..u8::try_from(chunk.shards.len()).unwrap()).map(source).collect())
}

async fn start_nodes(count: u64) -> Vec<(Rig, Datanode)> {
    let mut nodes = Vec::new();
    for node in 1..=count {
        let rig = Rig::of_node(node).await;
        let node = rig.start().await;
        nodes.push((rig, node));
    }
    nodes
}

/// The request to the first disk of a node, with its proof.
fn request(nodes: &[(Rig, Datanode)], chunks: &[&Chunk], shard: u8) -> RebuildShardsRequest {
    let names: Vec<ShardName> = chunks.iter().map(|chunk| chunk.name(shard)).collect();
    let claim = Claim::RebuildShards { disk: DiskId(DISKS[0]), assigned: ASSIGNED, shards: &names };
    let address = |(_, node): &(Rig, Datanode)| SourceNode {
        node: node.node().0,
        address: node.local_addr().to_string(),
        is_remote: false,
    };
    RebuildShardsRequest {
        disk: DISKS[0],
        volume: 3,
        incarnation: 1,
        assigned: ASSIGNED,
        proof: proof(claim),
        shards: chunks.iter().map(|chunk| lost(chunk, nodes, shard)).collect(),
        nodes: nodes.iter().map(address).collect(),
        urgent: false,
    }
}

/// Answer of a node as a whole and for each shard.
async fn rebuild((rig, node): &(Rig, Datanode), request: RebuildShardsRequest) -> (Status, Vec<Status>) {
    let answer: RebuildShardsResponse = rig.call(node, method::DATA_REBUILD, request).await;
    (status(answer.status), answer.results.into_iter().map(status).collect())
}

/// What a node serves of a shard on its first disk.
async fn served((rig, node): &(Rig, Datanode), chunk: &Chunk, shard: u8) -> (Status, Bytes) {
    let (response, body) = rig.read(node, vec![chunk.range(shard, DISKS[0])]).await;
    (status(response.results[0].status), body)
}

async fn delete_orphan((rig, node): &(Rig, Datanode), name: ShardName, looked_up: u64) -> Status {
    let request = DeleteShardsRequest {
        disk: DISKS[0],
        volume: 3,
        incarnation: 1,
        shards: vec![data::ShardName { chunk: name.chunk.0, shard: name.shard.into(), nonce: name.nonce.0 }],
        looked_up,
        proof: proof(Claim::DeleteOrphans(looked_up, &[name])),
        ..DeleteShardsRequest::default()
    };
    let answer: DeleteShardsResponse = rig.call(node, method::DATA_DELETE, request).await;
    status(answer.status)
}

async fn stop(nodes: Vec<(Rig, Datanode)>) {
    for (_, node) in nodes {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_shard_is_rebuilt_on_another_node_and_no_older_deletion_takes_it() {
    let nodes = start_nodes(4).await;
    let (wide, narrow) = (Chunk::new(1, "4+2", 1 << 20), Chunk::new(2, "2+1", 100_000));
    let (lost, target) = (1, &nodes[3]);
    for chunk in [&wide, &narrow] {
        put_without(chunk, &nodes, lost).await;
    }
    // The new disk's node knows a floor above both already.
    let floor =
        SetFloorRequest { store: 0, volume: 3, incarnation: 1, floor: 50, proof: proof(Claim::SetFloor(ChunkId(50))) };
    let set: SetFloorResponse = target.0.call(&target.1, method::DATA_SET_FLOOR, floor).await;
    assert_eq!(status(set.status), Status::Ok);

    let honest = request(&nodes, &[&wide, &narrow], lost);
    for forged in [
        RebuildShardsRequest { proof: None, ..honest.clone() },
        RebuildShardsRequest { assigned: ASSIGNED + 1, ..honest.clone() },
        RebuildShardsRequest { disk: DISKS[1], ..honest.clone() },
        RebuildShardsRequest { shards: honest.shards[..1].to_vec(), ..honest.clone() },
    ] {
        assert_eq!(rebuild(target, forged).await, (Status::Forbidden, vec![]));
    }
    assert_eq!(served(target, &wide, lost).await.0, Status::NotFound);

    for _ in 0..2 {
        assert_eq!(rebuild(target, honest.clone()).await, (Status::Ok, vec![Status::Ok; 2]), "twice is fine");
    }
    for chunk in [&wide, &narrow] {
        assert_eq!(served(target, chunk, lost).await, (Status::Ok, chunk.shards[usize::from(lost)].clone()));
    }
    assert_eq!(delete_orphan(target, wide.name(lost), ASSIGNED - 1).await, Status::Outdated);
    assert_eq!(served(target, &wide, lost).await.0, Status::Ok);
    assert_eq!(delete_orphan(target, wide.name(lost), ASSIGNED).await, Status::Ok);
    assert_eq!(served(target, &wide, lost).await.0, Status::NotFound);
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rebuild_tells_shards_that_are_gone_from_those_whose_nodes_are_silent() {
    let mut nodes = start_nodes(4).await;
    let (wide, narrow) = (Chunk::new(1, "4+2", 1 << 20), Chunk::new(2, "2+1", 100_000));
    put_without(&wide, &nodes, 1).await;
    let asked = request(&nodes, &[&wide, &narrow], 1);
    assert_eq!(rebuild(&nodes[3], asked.clone()).await, (Status::Ok, vec![Status::Ok, Status::NotFound]));
    let mut late = request(&nodes, &[&wide], 5);
    late.shards[0].sources.retain(|source| source.shard != 5);
    let (_, silent) = nodes.remove(0);
    silent.shutdown().await;
    let target = nodes.last().unwrap();
    assert_eq!(rebuild(target, late).await, (Status::Ok, vec![Status::Busy]), "2 to 4 are left");
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rebuild_whose_sources_hang_answers_before_its_caller_gives_up() {
    let nodes = start_nodes(1).await;
    // It takes connections, and says nothing.
    let hanging = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let chunk = Chunk::new(1, "1+1", 5000);
    let mut asked = request(&nodes, &[&chunk], 0);
    asked.shards[0].sources.iter_mut().for_each(|source| source.node = 9);
    asked.nodes = vec![SourceNode { node: 9, address: hanging.local_addr().unwrap().to_string(), is_remote: false }];
    let (rig, node) = &nodes[0];
    let answer = rig.client.unary(node.local_addr(), method::DATA_REBUILD, &asked, Duration::from_millis(1500)).await;
    let answer: RebuildShardsResponse = answer.unwrap();
    assert_eq!(answer.results, [i32::from(Status::Busy)]);
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rebuild_of_too_many_shards_is_refused_as_a_whole() {
    let nodes = start_nodes(1).await;
    let (rig, node) = &nodes[0];
    let many = RebuildShardsRequest { shards: vec![LostShard::default(); 1025], ..RebuildShardsRequest::default() };
    let answer: Result<RebuildShardsResponse, _> =
        rig.client.unary(node.local_addr(), method::DATA_REBUILD, &many, TIMEOUT).await;
    assert!(matches!(answer, Err(RpcError::Refused(Refusal::Malformed(_)))), "{answer:?}");
    stop(nodes).await;
}
