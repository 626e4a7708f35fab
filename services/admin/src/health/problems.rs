//! Finds the problems of volumes, nodes and disks, and words them. Pure.

use std::collections::BTreeSet;

use holdfast_proto::control::{
    ChunkCount, Cluster, Disk, Healing, Levels, Node, Role, Task, VolmgrPart, Volume, VolumeState,
};

use super::disks::{self, rebuild_outlook};
use super::problem::Grade::{AtRisk, Degraded, Note, Unavailable};
use super::problem::Problem;
use crate::cluster::{disks_of, name_of, successor_of};
use crate::tasks::{progress, sentence};
use crate::text::{counted, rate_and_eta, show_ms, show_size};
use crate::volume::{domain_name, has_replica_on, is_leaderless, rebuild_prospect, spare_shards, state_name};

const START: &str = "check its host's network and run 'systemctl start holdfast' there";

pub(super) fn of_cluster(cluster: &Cluster, volumes: &[Volume], tasks: &[Task]) -> Vec<Problem> {
    let (nodes, healing) = (&cluster.nodes, cluster.healing.clone().unwrap_or_default());
    let unconfirmed: BTreeSet<&String> = cluster.recovery.iter().flat_map(|it| &it.unconfirmed).collect();
    // Probably deleted after a backup. That is reported as `unconfirmed_volume`.
    let is_absent = |volume: &Volume| {
        unconfirmed.contains(&volume.name) && is_electing(volume, nodes) && volume.failed_entry.is_none()
    };
    let mut problems: Vec<Problem> = volumes
        .iter()
        .filter(|volume| !is_absent(volume))
        .flat_map(|volume| of_volume(volume, nodes, &healing))
        .collect();
    problems.extend(super::space::of_cluster(cluster, volumes));
    problems.extend(of_healing(&healing));
    problems.extend(of_single_replicas(volumes));
    problems.extend(cluster.levels.as_ref().and_then(of_levels));
    let blocked = tasks.iter().filter(|task| !task.held_back.is_empty() && !healing.paused);
    problems.extend(blocked.map(|task| {
        Degraded.of(
            "held_back_task",
            format!("{}; see 'holdfast disk add --help', or run 'holdfast task cancel {}'", sentence(task), task.task),
        )
    }));
    let about = |node: &Node, disk, problem| Problem { node: Some(node.node), disk, ..problem };
    let (online, offline): (Vec<&Node>, Vec<&Node>) = nodes.iter().partition(|node| node.alive);
    problems.extend(nodes.iter().flat_map(disks::of_node));
    let prospect = rebuild_prospect(volumes);
    let silent = offline.into_iter().filter(|node| node.faulty_log_disk().is_none());
    problems.extend(silent.map(|node| about(node, None, of_offline_node(node, nodes, volumes, prospect))));
    problems.extend(online.into_iter().filter_map(|node| Some(about(node, None, of_cut_off(node)?))));
    for (node, disk) in disks_of(nodes).filter(|(node, _)| node.alive) {
        let name = disks::disk_name(node, disk.disk);
        let fault = disks::of_outage(&name, node, disk, prospect).or_else(|| of_damage(&name, disk, &healing));
        let found = fault.into_iter().chain(of_slowness(&name, node, disk.disk));
        problems.extend(found.map(|problem| about(node, Some(disk.disk), problem)));
    }
    problems
}

fn of_volume(volume: &Volume, nodes: &[Node], healing: &Healing) -> Vec<Problem> {
    let problems = match volume.state() {
        VolumeState::Active => vec![
            of_failed_entry(volume, nodes)
                .or_else(|| super::replicas::of_lost_quorum(volume))
                .or_else(|| of_leader(volume, nodes))
                .or_else(|| of_replicas(volume)),
            of_unreadable(volume),
            of_unwritable(volume),
            of_redundancy(volume),
            of_rebuild(volume, healing),
            of_damaged_chunks(volume, nodes, healing),
            of_group_placement(volume),
            of_replica_placement(volume),
        ],
        _ => vec![of_restoring(volume)],
    };
    let named = |problem: Problem| Problem {
        text: format!("volume '{}': {}", volume.name, problem.text),
        volume: Some(volume.name.clone()),
        ..problem
    };
    let of_storage = super::storage::of_volume(volume).into_iter().filter(|_| volume.state() == VolumeState::Active);
    let lagging =
        super::replicas::of_volume(volume, nodes).into_iter().filter(|_| volume.state() != VolumeState::Deleting);
    problems.into_iter().flatten().chain(of_storage).chain(lagging).map(named).collect()
}

fn of_restoring(volume: &Volume) -> Option<Problem> {
    let text = format!(
        "restore in progress; if it was interrupted, run 'holdfast volume import-metadata {} FILE' with the same file",
        volume.name
    );
    (state_name(volume) == "restoring").then(|| Unavailable.of("restoring", text))
}

fn of_replicas(volume: &Volume) -> Option<Problem> {
    if volume.replicas_differ {
        let text = "metadata replicas are inconsistent; the bad one is replaced once all are online and two agree: see 'holdfast metanode list'";
        return Some(AtRisk.of("replicas_differ", text));
    }
    let text = format!(
        "a metadata replica is being copied; keep the other metanodes running until it is complete: see 'holdfast volume show {}'",
        volume.name
    );
    volume.replicas_change.then(|| Degraded.of("replicas_change", text))
}

fn of_single_replicas(volumes: &[Volume]) -> Option<Problem> {
    let is_single = |volume: &&Volume| volume.state() == VolumeState::Active && volume.metanodes.len() == 1;
    let subject = match volumes.iter().filter(is_single).collect::<Vec<_>>()[..] {
        [] => return None,
        [volume] => format!("volume '{}'", volume.name),
        ref several => format!("{} volumes", several.len()),
    };
    let text = format!("{subject}: metadata has only one replica; it is replicated once three metanodes are online");
    Some(Note.of("lone_replica", text))
}

fn of_unreadable(Volume { groups_count, unreadable_groups, .. }: &Volume) -> Option<Problem> {
    let text = format!(
        "{unreadable_groups} of {groups_count} block groups are unreadable; bring the offline datanodes or disks back: see 'holdfast disk list'"
    );
    (*unreadable_groups > 0).then(|| Unavailable.of("unreadable_groups", text))
}

fn of_unwritable(volume: &Volume) -> Option<Problem> {
    let (groups, disks) = (volume.groups_count, volume.parity_shards + 1);
    let text = match volume.storage {
        None => format!("not writable: none of its {groups} block groups has the required {disks} disks online"),
        Some(_) => "not writable: a storage class has no block group with enough disks online".to_owned(),
    };
    volume.unwritable.then(|| Unavailable.of("unwritable", format!("{text}; see 'holdfast disk list'")))
}

fn of_redundancy(volume: &Volume) -> Option<Problem> {
    let (bare, all) = (volume.bare_groups.saturating_sub(volume.unreadable_groups), volume.groups_count);
    let text = format!(
        "{bare} of {all} block groups have no redundancy left; another disk failure may lose data: see 'holdfast disk list'"
    );
    (bare > 0).then(|| AtRisk.of("bare_groups", text))
}

fn chunks_count(counts: &[ChunkCount], matches: impl Fn(&ChunkCount) -> bool) -> u64 {
    counts.iter().filter(|count| matches(count)).map(|count| count.chunks_count).sum()
}

/// Shards that are damaged or missing on online disks. Those of offline disks are reported by block group.
fn of_damaged_chunks(volume: &Volume, nodes: &[Node], healing: &Healing) -> Option<Problem> {
    let (name, damaged) =
        (&volume.name, &Vec::from_iter(volume.damaged.iter().copied().filter(|it| it.wanted_shards != 1)));
    let broken = chunks_count(damaged, |count| spare_shards(volume, count).is_none());
    let bare = chunks_count(damaged, |count| spare_shards(volume, count) == Some(0));
    let rebuild = if healing.paused { "rebuild paused" } else { "rebuilding" };
    let (grade, kind, count, state) = match chunks_count(damaged, |_| true) {
        0 => return None,
        _ if broken > 0 => (Unavailable, "unreadable_chunks", broken, outlook_of_broken(nodes).to_owned()),
        _ if bare > 0 => (AtRisk, "bare_chunks", bare, format!("no redundancy left, {rebuild}")),
        count => (Degraded, "damaged_chunks", count, rebuild.to_owned()),
    };
    let all = chunks_count(&volume.chunks, |_| true);
    Some(
        grade.of(kind, format!("{count} of {all} chunks are damaged: {state}; 'holdfast fsck {name}' lists the files")),
    )
}

fn outlook_of_broken(nodes: &[Node]) -> &'static str {
    if disks_of(nodes).any(|(node, disk)| (!node.alive || !disk.healthy) && node.member_disks.contains(&disk.disk)) {
        "too few intact shards are available and reads may fail; they may be rebuilt only if the offline disks return"
    } else {
        "too few intact shards are left and reads may fail; they cannot be rebuilt: restore the lost files from a backup or delete them, and accept the loss of those in snapshots"
    }
}

fn of_group_placement(volume: &Volume) -> Option<Problem> {
    let Volume { name, crowded_groups, groups_count, .. } = volume;
    let is_uniform = volume.layouts.iter().all(|layout| layout.failure_domain == volume.failure_domain);
    let domain = if is_uniform { domain_name(volume)? } else { "failure domain".to_owned() };
    let text = format!(
        "{crowded_groups} of {groups_count} block groups have several disks in one {domain}, so its failure would lose several shards of a chunk; see 'holdfast blockgroup list {name}'"
    );
    (*crowded_groups > 0).then(|| Note.of("crowded_groups", text))
}

fn of_replica_placement(volume: &Volume) -> Option<Problem> {
    let has_zones = volume.storage.iter().flat_map(|it| it.current_layouts()).any(|(_, layout)| layout.zones_count > 0);
    let domain = if has_zones { "zone".to_owned() } else { domain_name(volume)? };
    let text = format!(
        "several metadata replicas are in one {domain}, so its failure would make the volume unavailable; run metanodes in three {domain}s to spread them"
    );
    volume.crowded_replicas.then(|| Note.of("crowded_replicas", text))
}

fn of_rebuild(volume: &Volume, healing: &Healing) -> Option<Problem> {
    let what = match volume.open_bytes {
        0 => "empty slots of lost disks".to_owned(),
        bytes => format!("about {} from lost disks", show_size(bytes)),
    };
    let text = match volume.held_back.as_str() {
        _ if healing.paused => format!("rebuild of {what} is paused"),
        "" => format!("rebuilding {what}{}", rate_and_eta(volume.open_bytes, volume.rebuilt_bytes_per_s)),
        reason if volume.unreadable_groups > 0 => {
            format!("rebuild of {what} is blocked: {reason}; new disks cannot restore the unreadable block groups")
        }
        reason => format!("rebuild of {what} is blocked: {reason}; see 'holdfast disk add --help'"),
    };
    (volume.open_slots > 0).then(|| Degraded.of("open_slots", text))
}

pub(super) fn is_electing(volume: &Volume, nodes: &[Node]) -> bool {
    is_leaderless(volume) && offline_metanodes(volume, nodes).len() * 2 < volume.metanodes.len().max(1)
}

fn offline_metanodes(volume: &Volume, nodes: &[Node]) -> Vec<String> {
    nodes.iter().filter(|node| !node.alive && has_replica_on(volume, node.node)).map(name_of).collect()
}

fn of_failed_entry(volume: &Volume, nodes: &[Node]) -> Option<Problem> {
    let failed = volume.failed_entry.filter(|_| is_electing(volume, nodes))?;
    let text = format!(
        "unavailable: its metadata replicas cannot apply log entry {}; see the metanodes' logs, and run 'holdfast volume recover {} --from {}'",
        failed.index, volume.name, failed.node
    );
    Some(Unavailable.of("failed_entry", text))
}

fn of_leader(volume: &Volume, nodes: &[Node]) -> Option<Problem> {
    const RECOVER: &str = "see 'holdfast volume recover --help'";
    let offline = is_leaderless(volume).then(|| offline_metanodes(volume, nodes))?;
    let start = format!("start {}, or {RECOVER}", offline.join(" and "));
    let has_lost_log = |node: &Node| node.has_lost_log && has_replica_on(volume, node.node);
    let is_stopped = |node: &Node| !node.alive && !node.has_lost_log && has_replica_on(volume, node.node);
    let reason = if nodes.iter().any(has_lost_log) && !nodes.iter().any(is_stopped) && !is_electing(volume, nodes) {
        format!("have no quorum, because {} lost their log; {RECOVER}", offline.join(" and "))
    } else if !is_electing(volume, nodes) {
        format!("have no quorum; {start}")
    } else if !volume.replicas_change && !volume.lagging_replicas.iter().any(|it| it.is_damaged) {
        "are electing a leader".to_owned()
    } else if offline.is_empty() {
        format!("cannot elect a leader; if a majority lost their log, {RECOVER}")
    } else {
        // Replicas that are still being copied do not vote.
        format!("cannot elect a leader; {start}")
    };
    Some(Unavailable.of("no_leader", format!("unavailable: its metanodes {reason}")))
}

fn of_healing(healing: &Healing) -> Option<Problem> {
    let text = match healing.held_back.as_str() {
        _ if healing.shutdown => {
            let text = "the cluster is prepared for a shutdown, so nothing is rebuilt; power off all hosts, or run 'holdfast cluster shutdown --cancel'";
            return Some(Degraded.of("shutdown", text));
        }
        _ if healing.paused => "healing is paused, so nothing is rebuilt; run 'holdfast resume-healing'".to_owned(),
        "" if healing.balancing => {
            let progress = healing.balance.as_ref().map(|task| format!(": {}", progress(task))).unwrap_or_default();
            return Some(Note.of("balancing", format!("rebalancing{progress}; redundancy is not affected")));
        }
        "" if healing.balance_off => {
            let text = "rebalancing is off, so added disks receive only new data; enable it with 'holdfast cluster set --balance on'";
            return Some(Note.of("balance_off", text));
        }
        "" => return None,
        reason => format!(
            "{reason}. Offline nodes are not replaced until some return: restart them, or run 'holdfast node remove NODE' for any that is lost"
        ),
    };
    Some(Degraded.of("held_back", text))
}

fn of_levels(levels: &Levels) -> Option<Problem> {
    let Levels { current, volmgrs, metanodes, datanodes, clients, .. } = *levels;
    let roles =
        [("volume managers", volmgrs), ("metanodes", metanodes), ("datanodes", datanodes), ("clients", clients)];
    let older = |(role, lowest): (&str, Option<u32>)| Some(format!("{role} {}", lowest.filter(|it| *it < current)?));
    let older = roles.into_iter().filter_map(older).collect::<Vec<_>>().join(", ");
    let text = format!(
        "older versions are running (current protocol level: {current}; lowest: {older}); see 'holdfast cluster levels'"
    );
    (!older.is_empty()).then(|| Note.of("older_builds", text))
}

fn of_offline_node(node: &Node, nodes: &[Node], volumes: &[Volume], prospect: &str) -> Problem {
    let (name, time) = (name_of(node), show_ms(node.last_seen_ms_ago));
    if node.removed {
        return Degraded.of(
            "removed_datanode",
            format!("{name} was removed; its data {prospect}: see 'holdfast task show rebuild'"),
        );
    }
    if node.has_lost_log {
        let text = format!(
            "{name} is running, but its log is missing or damaged; it gets a new one once all its volumes have a quorum without it: see its log, and 'holdfast metanode recover --help'"
        );
        return Degraded.of("silent_metanode", text);
    }
    let offline = match node.unheard {
        true => format!("{name} has been offline for at least {time}"),
        false => format!("{name} has been offline for {time}"),
    };
    let silent = of_silence(&offline, node, nodes, volumes, prospect);
    let Some(successor) = successor_of(node, nodes) else { return silent };
    let text = format!(
        "{offline}, and node {} now has its address; if the host was reinstalled, remove its former nodes with 'holdfast host remove {}'",
        successor.node, node.host
    );
    Problem { text, ..silent }
}

/// The consequences of an offline node, and the remedy.
fn of_silence(offline: &str, node: &Node, nodes: &[Node], volumes: &[Volume], prospect: &str) -> Problem {
    if node.role() == Role::Metanode && volumes.iter().any(|volume| has_replica_on(volume, node.node)) {
        let outlook = match node.lost_in_ms {
            None => String::new(),
            Some(left) if left > 0 && is_replaceable(node, nodes, volumes) => {
                format!(", or it will be replaced in {}", show_ms(left))
            }
            Some(_) => ", or start another metanode to replace it".to_owned(),
        };
        let text = format!("{offline}; its volumes are missing a metadata replica: {START}{outlook}");
        return Degraded.of("silent_metanode", text);
    }
    if node.role() == Role::Volmgr && node.part() != VolmgrPart::Waiting {
        let text = format!(
            "{offline}; {START}, or read its log if it is running; replace a lost or damaged one with 'holdfast volmgr replace NODE --by NEW'"
        );
        return Degraded.of("silent_volume_manager", text);
    }
    if node.member_disks.is_empty() {
        return Note.of("silent_idle_node", format!("{offline}; no data depends on it"));
    }
    let used_bytes = node.disks.iter().map(|disk| disk.used_bytes).sum();
    let is_lost = node.member_disks.iter().all(|disk| node.lost_disks.contains(disk));
    let (outlook, id) = (rebuild_outlook(node, used_bytes, is_lost, prospect), node.node);
    Degraded.of("silent_datanode", format!("{offline}{outlook}; {START}, or 'holdfast node remove {id}' if it is lost"))
}

/// Whether each volume of a metanode has an online metanode to move to.
fn is_replaceable(metanode: &Node, nodes: &[Node], volumes: &[Volume]) -> bool {
    let online: Vec<&Node> = nodes.iter().filter(|node| node.alive && node.role() == Role::Metanode).collect();
    let has_spare = |volume: &Volume| online.iter().any(|node| !has_replica_on(volume, node.node));
    volumes.iter().filter(|volume| has_replica_on(volume, metanode.node)).all(has_spare)
}

fn of_cut_off(node: &Node) -> Option<Problem> {
    let (name, clients) = (name_of(node), counted(node.cut_off_clients_count.into(), "client"));
    let text = format!(
        "{name} is online but unreachable from {clients}; clients avoid it; run 'holdfast ping' on their hosts"
    );
    (node.cut_off_clients_count > 0).then(|| Degraded.of("cut_off_datanode", text))
}

fn of_damage(name: &str, disk: &Disk, healing: &Healing) -> Option<Problem> {
    let outlook = if healing.paused { "" } else { "; each is rebuilt if its chunk has enough intact shards" };
    let text =
        format!("{name} has {}{outlook}; see 'holdfast scrub status'", counted(disk.damaged_shards, "damaged shard"));
    (disk.damaged_shards > 0).then(|| Degraded.of("damaged_shards", text))
}

fn of_slowness(name: &str, node: &Node, disk: u64) -> Option<Problem> {
    let text = format!(
        "{name} is far slower than the others and may be failing; clients avoid it where possible; consider 'holdfast disk drain {disk}'"
    );
    (node.slow_disks.contains(&disk) && !node.leaving_disks.contains(&disk)).then(|| Degraded.of("slow_disk", text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_versions_are_reported_by_role() {
        let current = Levels { current: 1, volmgrs: Some(1), metanodes: Some(1), ..Levels::default() };
        assert_eq!(of_levels(&current), None);
        let mixed = of_levels(&Levels { clients: Some(0), ..current }).unwrap();
        assert!(mixed.text.contains("(current protocol level: 1; lowest: clients 0)"), "{}", mixed.text);
    }
}
