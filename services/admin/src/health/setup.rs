//! Problems that come from an incomplete or mistaken setup of the volume managers. Pure.

use std::net::SocketAddr;

use holdfast_proto::control::{Cluster, Node, Role};

use super::problem::{Grade, Problem};
use crate::cluster::{member_volmgrs, name_of, spare_volmgrs, volmgr_list};
use crate::survey::{REJOIN, Survey, foreign_volmgr, two_clusters};

pub(super) fn of_cluster(cluster: &Cluster) -> impl Iterator<Item = Problem> {
    of_waiting(cluster).into_iter().chain(of_empty(cluster))
}

/// Volume managers that run but were never added. They look like redundancy, and provide none.
fn of_waiting(cluster: &Cluster) -> Option<Problem> {
    let (members, spares): (Vec<&Node>, Vec<&Node>) =
        (member_volmgrs(cluster).collect(), spare_volmgrs(cluster).collect());
    let ids: Vec<String> = spares.iter().map(|node| node.node.to_string()).collect();
    let grade = if members.len() == 1 && spares.len() > 1 { Grade::Degraded } else { Grade::Note };
    let text = match (&members[..], &spares[..]) {
        (_, []) => return None,
        ([only], [_, _, ..]) => format!(
            "the cluster state is only on {}: the others were never added; run 'holdfast volmgr add {}'",
            name_of(only),
            ids[..2].join(" ")
        ),
        ([_], [spare]) => format!(
            "{} has no replica of the cluster state; start a third one, then run 'holdfast volmgr add' (for both at once, see 'holdfast setup server --help')",
            name_of(spare)
        ),
        _ => format!(
            "spare volume managers, without a replica of the cluster state: {}; see 'holdfast volmgr add --help'",
            ids.join(", ")
        ),
    };
    Some(grade.of("waiting_volume_managers", text))
}

fn of_empty(cluster: &Cluster) -> Option<Problem> {
    let text = format!(
        "no metanode or datanode has joined this cluster, so it cannot store data. If its volume manager was meant to join another cluster: stop its service, delete its directory, {REJOIN}"
    );
    let is_empty = cluster.volumes_count == 0 && cluster.nodes.iter().all(|node| node.role() == Role::Volmgr);
    is_empty.then(|| Grade::Note.of("no_nodes", text))
}

/// Problems of the list of volume managers that the caller was given.
pub(super) fn of_list(cluster: &Cluster, survey: &Survey) -> Vec<Problem> {
    let (members, unknown) = (volmgr_list(cluster), survey.unknown.join(","));
    let of_other = |(address, other): &(String, Cluster)| {
        Grade::Degraded.of("second_cluster", two_clusters((&members, cluster), (address, other)))
    };
    let update = "update 'volmgrs', $HOLDFAST_VOLMGR and fstab";
    let advice = if member_volmgrs(cluster).count() == 1 {
        format!("the only member so far is {members}: set up the other hosts or, if none is to join, {update}")
    } else if survey.unknown.iter().all(|entry| entry.parse::<SocketAddr>().is_err()) {
        format!("DNS can lag behind a restart; if this lasts, check that each listed name resolves to one of {members}")
    } else {
        format!("the current ones are {members}: {update}")
    };
    let text = format!("the list of volume managers includes {unknown}, where none of this cluster responds; {advice}");
    let outdated = (!unknown.is_empty()).then(|| Grade::Note.of("outdated_list", text));
    let denying = survey.denying.iter().map(|address| Grade::Degraded.of("second_cluster", foreign_volmgr(address)));
    survey.others.iter().map(of_other).chain(denying).chain(outdated).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::control::VolmgrPart::{self, Leader, Member, Waiting};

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
        assert_eq!(forgotten.grade, Grade::Degraded);
        assert!(forgotten.text.ends_with("run 'holdfast volmgr add 2 3'"), "{}", forgotten.text);
    }

    #[test]
    fn an_unfinished_setup_or_a_late_dns_record_is_no_reason_to_change_the_list() {
        let advice = |parts: &[VolmgrPart], entry: &str| {
            of_list(&cluster(parts), &Survey { unknown: vec![entry.to_owned()], ..Survey::default() }).remove(0).text
        };
        assert!(advice(&[Leader, Waiting], "10.0.0.3:7400").contains("set up the other hosts"));
        let named = advice(&[Leader, Member, Member], "server-0.svc:7400");
        assert!(named.contains("DNS can lag") && !named.contains("update"), "{named}");
    }

    #[test]
    fn an_outdated_list_is_answered_with_the_current_members() {
        let survey = Survey { unknown: vec!["10.0.0.9:7400".to_owned()], ..Survey::default() };
        let problems = of_list(&cluster(&[Leader, Member, Member, Waiting]), &survey);
        assert!(
            problems[0].text.contains("includes 10.0.0.9:7400,")
                && problems[0].text.contains("are 10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400:")
        );
        assert_eq!(of_list(&cluster(&[Leader]), &Survey::default()), []);
    }
}
