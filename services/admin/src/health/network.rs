//! Broken network paths, by host. Pure.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_proto::control::{Cluster, Node, Volume};

use super::problem::{Grade, Problem};
use crate::text::counted;

/// Most origins that a problem names.
const NAMED_MAX: usize = 4;

/// A broken path between two hosts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BrokenLink {
    /// The host that is not reached.
    pub to: String,
    /// Small messages pass.
    pub loses_only_large: bool,
    /// A host, or the description of a client.
    pub from: String,
    /// Whether `from` is a client.
    pub is_from_client: bool,
}

/// The broken paths, each with the addresses that it makes unreachable.
pub fn broken_links(cluster: &Cluster) -> BTreeMap<BrokenLink, BTreeSet<&str>> {
    let mut links: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (node, path) in cluster.nodes.iter().flat_map(|node| node.broken_paths.iter().map(move |path| (node, path))) {
        let server: Option<&Node> = cluster.nodes.iter().find(|it| it.node == path.from_node);
        let from = server.map_or_else(|| path.from_client.replace(char::is_control, " "), |it| it.host.clone());
        let (to, loses_only_large) = (node.host.clone(), path.loses_only_large);
        let link = BrokenLink { to, loses_only_large, from, is_from_client: server.is_none() };
        links.entry(link).or_default().insert(node.address.as_str());
    }
    links
}

/// One problem for each host and cause.
pub(super) fn of_cluster(cluster: &Cluster) -> impl Iterator<Item = Problem> {
    let mut targets: BTreeMap<_, (Vec<String>, BTreeSet<&str>)> = BTreeMap::new();
    for (BrokenLink { to, loses_only_large, from, is_from_client }, addresses) in broken_links(cluster) {
        let (origins, all) = targets.entry((to, loses_only_large)).or_default();
        origins.push(if is_from_client { format!("client '{from}'") } else { format!("host {from}") });
        all.extend(addresses);
    }
    targets.into_iter().map(|((host, loses_only_large), (mut origins, addresses))| {
        if origins.len() > NAMED_MAX {
            let others = counted(origins.split_off(NAMED_MAX).len() as u64, "other");
            origins.push(others);
        }
        let (origins, addresses) = (origins.join(", "), Vec::from_iter(addresses).join(", "));
        let text = if loses_only_large {
            format!("large packets are lost between host {host} ({addresses}) and {origins}; give their interfaces and the switches between them the same MTU")
        } else {
            format!("host {host} ({addresses}) is online but unreachable from {origins}; check the firewalls, routes and links between them")
        };
        Grade::Degraded.of("broken_path", format!("{text}; 'holdfast ping' tests the network from a host"))
    })
}

pub(super) fn of_volume(volume: &Volume) -> Option<Problem> {
    let Volume { name, suspended_count, .. } = volume;
    let sessions = counted(*suspended_count, "suspended session");
    let text = format!(
        "volume '{name}': {sessions}, of clients that are cut off or have crashed; see 'holdfast client list {name}'"
    );
    (*suspended_count > 0).then(|| Problem { volume: Some(name.clone()), ..Grade::Note.of("suspended_sessions", text) })
}

#[cfg(test)]
mod tests {
    use holdfast_proto::network::BrokenPath;

    use super::*;

    #[test]
    fn a_problem_names_both_ends_and_the_cause_once_for_each_host() {
        let from = |from_node, client: &str, loses_only_large| BrokenPath {
            from_node,
            from_client: client.into(),
            loses_only_large,
            to_node: 0,
        };
        let node = |node, host: &str, broken_paths| Node {
            node,
            host: host.into(),
            address: format!("{host}:{node}"),
            broken_paths,
            ..Node::default()
        };
        let clients = (0..6).map(|number| from(0, &format!("c{number}\x1b"), true)).collect();
        let cut = vec![from(1, "", false), from(2, "", false)];
        let nodes = vec![node(1, "a", clients), node(2, "a", vec![]), node(3, "b", cut.clone()), node(4, "b", cut)];
        let texts = Vec::from_iter(of_cluster(&Cluster { nodes, ..Cluster::default() }).map(|it| it.text));
        assert_eq!(texts.len(), 2);
        assert!(texts[0].contains("between host a (a:1) and client 'c0 ', client 'c1 '"), "{}", texts[0]);
        assert!(texts[0].contains("2 others") && texts[0].contains("MTU"), "{}", texts[0]);
        assert!(texts[1].starts_with("host b (b:3, b:4) is online but unreachable from host a; "), "{}", texts[1]);
    }
}
