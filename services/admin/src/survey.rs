//! Compares a list of volume managers with a cluster. A client uses the first address that answers, so nothing else notices an address
//! that is out of date, or belongs to a second cluster.

use std::cmp::Reverse;
use std::time::Duration;

use holdfast_control::Volmgrs;
use holdfast_proto::control::admin_client::AdminClient;
use holdfast_proto::control::{Cluster, Role, ShowClusterRequest};
use holdfast_security::Keyring;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

/// Entries of a list that are not volume managers of a cluster.
#[derive(Debug, Default)]
pub struct Survey {
    /// Other clusters, each with an address at which it answered.
    pub others: Vec<(String, Cluster)>,
    /// Addresses of volume managers that do not accept the credential, or the lack of one.
    pub denying: Vec<String>,
    /// Entries at which no volume manager answered.
    pub unknown: Vec<String>,
}

/// Asks the addresses of `list` that `cluster` does not know, all at once and for at most `limit`.
pub async fn survey(list: &str, keyring: &Keyring, cluster: &Cluster, limit: Duration) -> Survey {
    let deadline = Instant::now() + limit;
    let is_known =
        |address: &str| cluster.nodes.iter().any(|node| node.role() == Role::Volmgr && node.address == address);
    let entries = list.parse::<Volmgrs>().map(|volmgrs| volmgrs.all()).unwrap_or_default();
    let resolving: JoinSet<_> = entries.into_iter().map(|entry| resolve(entry, deadline)).collect();
    let (mut survey, mut asking) = (Survey::default(), JoinSet::new());
    for (entry, addresses) in resolving.join_all().await.into_iter().flatten() {
        if !addresses.iter().any(|address| is_known(address)) {
            survey.unknown.push(entry.clone());
        }
        for address in addresses.into_iter().filter(|address| !is_known(address)) {
            let (entry, keyring) = (entry.clone(), keyring.clone());
            asking.spawn(async move {
                let answer = timeout_at(deadline, ask(&address, &keyring, limit)).await.ok()?;
                answer
                    .as_ref()
                    .err()
                    .is_none_or(|status| status.code() == Code::Unauthenticated)
                    .then_some((entry, address, answer))
            });
        }
    }
    for (entry, address, answer) in asking.join_all().await.into_iter().flatten() {
        survey.unknown.retain(|unknown| *unknown != entry);
        let Ok(answer) = answer else {
            survey.denying.push(address);
            continue;
        };
        if answer.cluster != cluster.cluster && survey.others.iter().all(|(_, other)| other.cluster != answer.cluster) {
            survey.others.push((address, answer));
        }
    }
    survey.others.sort_by(|a, b| a.0.cmp(&b.0));
    survey.unknown.sort();
    survey.denying.sort();
    survey
}

/// An entry with its IP addresses; `None` if the lookup takes too long to tell.
async fn resolve(entry: String, deadline: Instant) -> Option<(String, Vec<String>)> {
    let found = timeout_at(deadline, holdfast_control::look_up(entry.clone())).await.ok()?;
    Some((entry, found.into_iter().flatten().map(|address| address.to_string()).collect()))
}

async fn ask(address: &str, keyring: &Keyring, limit: Duration) -> Result<Cluster, Status> {
    let volmgr = address.parse::<Volmgrs>().map_err(|error| Status::invalid_argument(error.to_string()))?;
    let channel = volmgr.with_keyring(keyring).connect(limit).await?;
    Ok(AdminClient::new(channel).show_cluster(ShowClusterRequest {}).await?.into_inner())
}

/// Describes an address of [`Survey::denying`].
pub fn foreign_volmgr(address: &str) -> String {
    format!(
        "the list of volume managers includes {address}, which does not share this cluster's CA; was that host formatted without the join line?"
    )
}

/// How a volume manager that was formatted without `--join` gets into the intended cluster.
pub(crate) const REJOIN: &str = "run 'holdfast format --join', start the service, and run 'holdfast volmgr add'";

/// Says that two addresses belong to different clusters, and what to do. It never advises to delete a cluster that has a volume.
pub fn two_clusters(first: (&str, &Cluster), second: (&str, &Cluster)) -> String {
    let nodes_count = |cluster: &Cluster| cluster.nodes.iter().filter(|node| node.role() != Role::Volmgr).count();
    let mut both = [first, second];
    both.sort_by_key(|(address, cluster)| (Reverse((cluster.volumes_count, nodes_count(cluster))), *address));
    let [(main, _), (address, stray)] = both;
    let fact = format!("the volume managers at {main} and {address} belong to different clusters");
    if stray.volumes_count > 0 {
        return format!("{fact}, and both have volumes; list the addresses of one cluster only");
    }
    let nodes = match nodes_count(stray) {
        0 => String::new(),
        _ => format!(
            " and the contents of the directories and disks of its nodes ('holdfast node list --volmgr {address}')"
        ),
    };
    format!(
        "{fact}; the one at {address} has no volumes. If it was formatted without --join: stop its service, delete the volume manager's directory{nodes}, {REJOIN}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::control::Node;

    fn cluster(volumes_count: u32, nodes_count: usize) -> Cluster {
        let nodes = vec![Node { role: Role::Datanode.into(), ..Node::default() }; nodes_count];
        Cluster { volumes_count, nodes, ..Cluster::default() }
    }

    #[test]
    fn only_a_cluster_without_volumes_is_ever_to_be_deleted() {
        let (used, empty, with_nodes) = (cluster(1, 1), cluster(0, 0), cluster(0, 3));
        let advice = two_clusters(("a", &empty), ("b", &used));
        assert_eq!(advice, two_clusters(("b", &used), ("a", &empty)));
        assert!(advice.contains("the one at a has no volumes") && !advice.contains("its nodes"), "{advice}");
        assert!(two_clusters(("a", &with_nodes), ("b", &used)).contains("'holdfast node list --volmgr a'"));
        assert!(two_clusters(("b", &empty), ("a", &empty)).contains("the one at b has no volumes"));
        assert!(!two_clusters(("a", &used), ("b", &used)).contains("delete"));
    }
}
