//! Problems that come from an incomplete or mistaken setup of the volume managers. Pure.

use holdfast_proto::control::{Cluster, Node, Role, VolmgrPart};

use super::problems::{Grade, Problem};
use crate::admin::survey::{REJOIN, Survey, members_of, two_clusters};

pub(super) fn of_cluster(cluster: &Cluster) -> impl Iterator<Item = Problem> {
    of_waiting(cluster).into_iter().chain(of_empty(cluster))
}

/// Volume managers that run and were never added. They look like redundancy, and are none.
fn of_waiting(cluster: &Cluster) -> Option<Problem> {
    let volmgrs = cluster.nodes.iter().filter(|node| node.role() == Role::Volmgr);
    let (mut waiting, members): (Vec<&Node>, Vec<&Node>) = volmgrs.partition(|node| node.part() == VolmgrPart::Waiting);
    waiting.retain(|node| node.alive);
    let (grade, text) = match (&members[..], &waiting[..]) {
        (_, []) => return None,
        ([only], [first, second, ..]) => (
            Grade::Mending,
            format!(
                "the cluster's state is only on volume manager {} at {}: the others were never added; run 'holdfast volmgr add {} {}'",
                only.node, only.address, first.node, second.node
            ),
        ),
        ([_], [first]) => (
            Grade::Note,
            format!(
                "volume manager {} at {} has no copy of the cluster's state; start a third one, then run 'holdfast volmgr add'",
                first.node, first.address
            ),
        ),
        (_, spares) => {
            let ids: Vec<String> = spares.iter().map(|node| node.node.to_string()).collect();
            let text = format!(
                "spare volume managers, without a copy of the cluster's state: {}; see 'holdfast volmgr add --help'",
                ids.join(", ")
            );
            (Grade::Note, text)
        }
    };
    Some(Problem { grade, kind: "waiting_volume_managers", text })
}

fn of_empty(cluster: &Cluster) -> Option<Problem> {
    let text = format!(
        "no metanode or datanode has joined this cluster, so it can store nothing. If its volume manager was meant to join another cluster: stop its service, delete its directory, {REJOIN}"
    );
    let is_empty = cluster.volumes_count == 0 && cluster.nodes.iter().all(|node| node.role() == Role::Volmgr);
    is_empty.then_some(Problem { grade: Grade::Note, kind: "no_nodes", text })
}

/// Problems of the list of volume managers that the command was given.
pub(super) fn of_list(cluster: &Cluster, survey: &Survey) -> Vec<Problem> {
    let members = members_of(cluster);
    let of_other = |(address, other): &(String, Cluster)| {
        let text = two_clusters((&members, cluster), (address, other));
        Problem { grade: Grade::Mending, kind: "second_cluster", text }
    };
    let text = format!(
        "this command's list of volume managers has {}, where none of this cluster answers; the current ones are {members}: update 'volmgrs', $HOLDFAST_VOLMGR and fstab",
        survey.unknown.join(",")
    );
    let outdated = (!survey.unknown.is_empty()).then_some(Problem { grade: Grade::Note, kind: "outdated_list", text });
    survey.others.iter().map(of_other).chain(outdated).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use VolmgrPart::{Leader, Member, Waiting};

    fn cluster(parts: &[VolmgrPart]) -> Cluster {
        let node = |(id, part): (u64, &VolmgrPart)| {
            let (role, part, address) = (Role::Volmgr.into(), (*part).into(), format!("10.0.0.{id}:7400"));
            Node { node: id, role, part, address, alive: true, ..Node::default() }
        };
        Cluster { nodes: (1..).zip(parts).map(node).collect(), ..Cluster::default() }
    }

    #[test]
    fn volume_managers_that_were_never_added_are_a_problem_and_a_spare_is_not() {
        let grade = |parts: &[VolmgrPart]| of_waiting(&cluster(parts)).map(|problem| problem.grade);
        assert_eq!([grade(&[Leader]), grade(&[Leader, Member, Member])], [None, None]);
        assert_eq!([grade(&[Leader, Waiting]), grade(&[Leader, Member, Member, Waiting])], [Some(Grade::Note); 2]);
        let forgotten = of_waiting(&cluster(&[Leader, Waiting, Waiting, Waiting])).unwrap();
        assert_eq!(forgotten.grade, Grade::Mending);
        assert!(forgotten.text.ends_with("run 'holdfast volmgr add 2 3'"), "{}", forgotten.text);
    }

    #[test]
    fn an_outdated_list_is_answered_with_the_current_members() {
        let survey = Survey { unknown: vec!["10.0.0.9:7400".to_owned()], ..Survey::default() };
        let problems = of_list(&cluster(&[Leader, Waiting]), &survey);
        assert!(problems[0].text.contains("has 10.0.0.9:7400,") && problems[0].text.contains("are 10.0.0.1:7400:"));
        assert_eq!(of_list(&cluster(&[Leader]), &Survey::default()), []);
    }
}
