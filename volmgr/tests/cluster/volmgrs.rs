//! Several volume managers, each with a server, a log and a directory of its own.

use std::path::PathBuf;
use std::time::Duration;

use holdfast_node::Volmgrs;
use holdfast_proto::control::admin_client::AdminClient;
use holdfast_proto::control::{
    ChangeVolmgrsRequest, Cluster, Node, RemoveNodeRequest, Role, SetHealingRequest, ShowClusterRequest, VolmgrPart,
};
use holdfast_volmgr::{Volmgr, VolmgrConfig};

const TIMEOUT: Duration = Duration::from_secs(10);

struct Rig {
    root: tempfile::TempDir,
    running: Vec<Option<Volmgr>>,
}

impl Rig {
    /// One that begins a cluster, and others that wait to be added.
    async fn new(count: usize) -> Self {
        let mut rig = Self { root: tempfile::tempdir().unwrap(), running: Vec::new() };
        for index in 0..count {
            match index {
                0 => drop(holdfast_volmgr::format(&rig.home(0)).unwrap()),
                _ => holdfast_volmgr::format_to_join(&rig.home(index)).unwrap(),
            }
            rig.running.push(None);
            rig.start(index, 0).await;
        }
        rig
    }

    fn home(&self, index: usize) -> PathBuf {
        self.root.path().join(index.to_string())
    }

    fn address(&self, index: usize) -> String {
        self.running[index].as_ref().unwrap().local_addr().to_string()
    }

    /// Starts one on a port that it never had. It is told of another one.
    async fn start(&mut self, index: usize, other: usize) {
        let others = (index != other).then(|| self.address(other));
        let config = VolmgrConfig {
            directory: self.home(index),
            listen: "127.0.0.1:0".parse().unwrap(),
            others,
            master_key: Default::default(),
        };
        self.running[index] = Some(holdfast_volmgr::start(config).await.unwrap());
    }

    async fn stop(&mut self, index: usize) {
        self.running[index].take().unwrap().shutdown().await;
    }

    /// Asks one of them alone; who is sent to another one's place goes on as commands do.
    async fn ask(&self, index: usize) -> AdminClient<holdfast_node::Patient> {
        let volmgrs: Volmgrs = self.address(index).parse().unwrap();
        AdminClient::new(volmgrs.patient(TIMEOUT).await.unwrap())
    }

    async fn show(&self, index: usize) -> Cluster {
        self.ask(index).await.show_cluster(ShowClusterRequest {}).await.unwrap().into_inner()
    }

    /// Node ids of those that run, by index, once all have registered.
    async fn ids(&self) -> Vec<u64> {
        loop {
            let nodes = volmgrs_of(&self.show(0).await);
            let id = |index| nodes.iter().find(|node| node.address == self.address(index)).map(|node| node.node);
            if let Some(ids) = (0..self.running.len()).map(id).collect() {
                return ids;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn change(&self, index: usize, add: &[u64], remove: &[u64]) -> Result<Cluster, String> {
        let request = ChangeVolmgrsRequest { add: add.to_vec(), remove: remove.to_vec() };
        let changed = self.ask(index).await.change_volmgrs(request).await;
        changed.map(|cluster| cluster.into_inner()).map_err(|status| status.message().to_owned())
    }

    /// Waits until one of these leads; its index.
    async fn leader(&self, ids: &[u64], indices: &[usize]) -> usize {
        loop {
            let nodes = volmgrs_of(&self.show(indices[0]).await);
            let leads = |index: &&usize| {
                nodes.iter().any(|node| node.node == ids[**index] && node.part() == VolmgrPart::Leader)
            };
            if let Some(leader) = indices.iter().find(leads) {
                return *leader;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

fn volmgrs_of(cluster: &Cluster) -> Vec<Node> {
    cluster.nodes.iter().filter(|node| node.role() == Role::Volmgr).cloned().collect()
}

fn members_of(cluster: &Cluster) -> Vec<u64> {
    let members = volmgrs_of(cluster).into_iter().filter(|node| node.part() != VolmgrPart::Waiting);
    members.map(|node| node.node).collect()
}

async fn set_share(admin: &mut AdminClient<holdfast_node::Patient>, percent: u32) {
    let request = SetHealingRequest { share_percent: Some(percent), ..SetHealingRequest::default() };
    assert_eq!(admin.set_healing(request).await.unwrap().into_inner().share_percent, percent);
}

/// Each of them starts again where nobody expects it, and each knows what was acknowledged while it was away.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_becomes_three_any_answers_and_each_may_be_away() {
    let mut rig = Rig::new(3).await;
    let ids = rig.ids().await;
    let refused = rig.change(0, &ids[1..2], &[]).await.unwrap_err();
    assert!(refused.contains("one, three or five volume managers, not 2"), "{refused}");
    assert_eq!(members_of(&rig.change(1, &ids, &[]).await.unwrap()), ids);
    for round in 1..4 {
        let leader = rig.leader(&ids, &[0, 1, 2]).await;
        rig.stop(leader).await;
        let left: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
        for (place, index) in left.iter().enumerate() {
            let percent = 10 * round + u32::try_from(place).unwrap();
            set_share(&mut rig.ask(*index).await, percent).await;
        }
        rig.start(leader, left[0]).await;
        let healing = rig.show(leader).await.healing.unwrap();
        assert_eq!(healing.share_percent, 10 * round + 1);
    }
    // All at once, all elsewhere: two of them are told of the first alone.
    for index in 0..3 {
        rig.stop(index).await;
    }
    rig.start(0, 0).await;
    rig.start(1, 0).await;
    rig.start(2, 0).await;
    set_share(&mut rig.ask(2).await, 77).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_that_is_lost_is_replaced_and_one_that_is_taken_out_stops() {
    let mut rig = Rig::new(4).await;
    let ids = rig.ids().await;
    rig.change(0, &ids[..3], &[]).await.unwrap();
    rig.stop(0).await;
    std::fs::remove_dir_all(rig.home(0)).unwrap();
    let changed = rig.change(3, &ids[3..], &ids[..1]).await.unwrap();
    assert_eq!(members_of(&changed), ids[1..]);
    let leader = rig.leader(&ids, &[1, 2, 3]).await;
    let others: Vec<u64> = (1..4).filter(|index| *index != leader).map(|index| ids[index]).collect();
    let request = RemoveNodeRequest { node: others[0], disk: 0 };
    let refused = rig.ask(leader).await.remove_node(request).await.unwrap_err();
    assert!(refused.message().contains("stop it before removing it"), "{refused}");
    // The one that leads goes: it hands over, and whoever asked is answered by the next.
    let stays = (1..4).find(|index| *index != leader).unwrap();
    let leaving: Vec<u64> = (1..4).filter(|index| *index != stays).map(|index| ids[index]).collect();
    let changed = rig.change(stays, &[], &leaving).await.unwrap();
    assert_eq!(members_of(&changed), [ids[stays]]);
    let why = tokio::time::timeout(TIMEOUT, rig.running[leader].as_ref().unwrap().refused()).await.unwrap();
    assert!(why.contains("was removed from the cluster"), "{why}");
    // Started again it waits, and sends who comes on to the one that is left.
    rig.stop(leader).await;
    rig.start(leader, stays).await;
    assert_eq!(members_of(&rig.show(leader).await), [ids[stays]]);
}
