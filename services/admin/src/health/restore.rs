//! Problems after a restore of the volume managers, and members that do not follow their group. Pure.

use holdfast_proto::control::Cluster;
use holdfast_proto::recovery::{Findings, Straggler, UnknownVolume};

use super::problem::{Grade, Problem};
use crate::cluster::{member_volmgrs, name_of};
use crate::text::show_ms;

/// How long a restore is mentioned: a day.
const NOTICE_MS: u64 = 24 * 3600 * 1000;

pub(super) fn of_cluster(cluster: &Cluster) -> Vec<Problem> {
    let Some(found) = &cluster.recovery else { return Vec::new() };
    let stragglers = found.stragglers.iter().filter_map(|it| of_straggler(cluster, it));
    let volumes = found.unknown.iter().map(of_unknown).chain(found.unconfirmed.iter().map(|name| of_unconfirmed(name)));
    stragglers
        .chain(volumes)
        .chain(of_members(cluster, found))
        .chain(of_definitions(found))
        .chain(of_restore(found))
        .collect()
}

fn of_straggler(cluster: &Cluster, Straggler { node, reason, unheard_leader }: &Straggler) -> Option<Problem> {
    let name = |node: u64| cluster.nodes.iter().find(|it| it.node == node).map(name_of);
    let advice = match unheard_leader.and_then(name) {
        Some(leader) => format!(
            "check the network between it and {leader}; only if that works and a restart does not help, run 'holdfast volmgr replace {node} --by NEW'"
        ),
        None => format!(
            "if a restart does not help, delete its directory, format it with --join, start it, and run 'holdfast volmgr replace {node} --by NEW'"
        ),
    };
    let text = format!("{} does not follow the leader: {reason}; {advice}", name(*node)?);
    Some(Problem { node: Some(*node), ..Grade::Degraded.of("volmgr_not_following", text) })
}

fn of_unknown(UnknownVolume { volume, name, metanodes }: &UnknownVolume) -> Problem {
    let text = format!(
        "volume '{}' (ID {volume}) exists on metanodes {}, but not in the cluster state, as after a restore; keep it with 'holdfast volume adopt {volume}', or delete it with 'holdfast volume discard {volume}'",
        name.escape_debug(),
        metanodes.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
    );
    Grade::Degraded.of("unknown_volume", text)
}

fn of_unconfirmed(name: &str) -> Problem {
    let text = format!(
        "volume '{name}' is in the restored cluster state, but its metanodes have not reported it; if it was deleted after the backup, run 'holdfast volume delete {name} --force'; otherwise start all metanodes"
    );
    Problem { volume: Some(name.to_owned()), ..Grade::Degraded.of("unconfirmed_volume", text) }
}

fn of_members(cluster: &Cluster, found: &Findings) -> Option<Problem> {
    let former_count = Some(found.former_volmgrs_count).filter(|count| *count > 0)?;
    let (count, member) = (member_volmgrs(cluster).count(), member_volmgrs(cluster).next()?.node);
    let text = format!(
        "a restore has left {count} of {former_count} volume managers; format new ones with --join, start them, and run 'holdfast volmgr add'; to keep only {count}, run 'holdfast volmgr add {member}'"
    );
    Some(Grade::Degraded.of("missing_volmgrs", text))
}

fn of_definitions(found: &Findings) -> Option<Problem> {
    let text = format!(
        "a restore has lost changes of {}, and the keys and roles that depend on them have no access; run 'holdfast iam list', and set or delete each; see 'holdfast iam --help'",
        found.lost_definitions.join(", ")
    );
    (!found.lost_definitions.is_empty()).then(|| Grade::Degraded.of("lost_definitions", text))
}

fn of_restore(found: &Findings) -> Option<Problem> {
    let ago = show_ms(found.restored_ms_ago.filter(|ms| *ms < NOTICE_MS)?);
    let keys = match &found.lost_keys[..] {
        [] => String::new(),
        names => format!(
            "; create these lost S3 keys again with 'holdfast s3 key create NAME --buckets PATTERN': {}",
            names.join(", ").escape_debug()
        ),
    };
    let text = format!(
        "the cluster state was restored {ago} ago; start all nodes to recover later revocations and settings, and run 'holdfast volmgr backup FILE'{keys}"
    );
    Some(Grade::Note.of("restored", text))
}
