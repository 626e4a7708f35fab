//! What is not as it should be, in a sentence each: what it is, and what is being done about it or to be done. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_proto::control::{Cluster, Disk, Healing, Node, Role, Task, VolmgrPart, Volume, VolumeState};

use crate::chunks::chunks_missing;
use crate::levels;
use crate::output::{show_duration, show_size};
use crate::progress::outlook;
use crate::tasks::{progress, sentence};
use crate::volume::{domain_name, is_headless, state_name};

/// Weight of a problem; the heavier ones are greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Grade {
    /// Nothing depends on it.
    Note,
    /// It is being mended, or somebody has to; no data is in danger.
    Mending,
    /// The next failure may lose data.
    Danger,
    /// Data cannot be read or written now.
    OutOfReach,
}

impl Grade {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Note => "healthy",
            Self::Mending => "mending",
            Self::Danger => "danger",
            Self::OutOfReach => "out_of_reach",
        }
    }

    pub(super) fn exit_code(self) -> u8 {
        match self {
            Self::Note => 0,
            Self::Mending => 3,
            Self::Danger | Self::OutOfReach => 4,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) grade: Grade,
    /// Name for programs.
    pub(super) kind: &'static str,
    pub(super) text: String,
}

fn problem(grade: Grade, kind: &'static str, text: String) -> Problem {
    Problem { grade, kind, text }
}

/// All problems of a cluster, the worst first.
pub(super) fn problems_of(cluster: &Cluster, volumes: &[Volume], tasks: &[Task]) -> Vec<Problem> {
    let healing = cluster.healing.clone().unwrap_or_default();
    let silent = |node: &&Node| !node.alive;
    let of_volume = |volume| of_volume(volume, &cluster.nodes, &healing);
    let mut problems: Vec<Problem> = volumes.iter().flat_map(of_volume).collect();
    problems.extend(of_healing(&healing));
    problems.extend(of_lone(volumes));
    let older = cluster.levels.as_ref().and_then(levels::note_of);
    problems.extend(older.map(|text| problem(Grade::Note, "older_builds", text)));
    let held_back = tasks.iter().filter(|task| !task.held_back.is_empty() && !healing.paused);
    problems.extend(held_back.map(|task| problem(Grade::Mending, "held_back_task", sentence(task))));
    problems.extend(cluster.nodes.iter().filter(silent).map(|node| of_silent_node(node, volumes)));
    let heard = cluster.nodes.iter().filter(|node| node.alive);
    problems.extend(heard.clone().filter_map(of_cut_off));
    for (node, disk) in heard.flat_map(|node| node.disks.iter().map(move |disk| (node, disk))) {
        problems.extend(of_disk(node, disk).or_else(|| of_damage(node, disk, &healing)));
        problems.extend(of_slowness(node, disk));
    }
    problems.sort_by_key(|problem| std::cmp::Reverse(problem.grade));
    problems
}

fn of_volume(volume: &Volume, nodes: &[Node], healing: &Healing) -> Vec<Problem> {
    if volume.state() != VolumeState::Active {
        return of_restoring(volume).into_iter().collect();
    }
    let of_disks = [of_unreadable(volume), of_unwritable(volume), of_bare(volume), of_open(volume, healing)];
    [of_leader(volume, nodes).or_else(|| of_replicas(volume)), of_room(volume).filter(|_| !volume.unwritable)]
        .into_iter()
        .chain(of_disks)
        .chain([of_damaged_chunks(volume, nodes, healing), of_crowded(volume), of_crowded_replicas(volume)])
        .flatten()
        .collect()
}

fn of_restoring(volume: &Volume) -> Option<Problem> {
    let text = format!(
        "volume '{}' is being restored; if that was interrupted, run 'holdfast volume import-metadata' with the same file",
        volume.name
    );
    (state_name(volume) == "restoring").then(|| problem(Grade::OutOfReach, "restoring", text))
}

fn of_replicas(volume: &Volume) -> Option<Problem> {
    let name = &volume.name;
    if volume.replicas_differ {
        let text = format!(
            "volume '{name}': its metanodes have different metadata; the wrong copy is replaced as soon as all of them run, and two agree"
        );
        return Some(problem(Grade::Danger, "replicas_differ", text));
    }
    let text =
        format!("volume '{name}': a metanode is getting its metadata; stop none of the others until that is done");
    volume.replicas_change.then(|| problem(Grade::Mending, "replicas_change", text))
}

fn of_lone(volumes: &[Volume]) -> Option<Problem> {
    let is_lone = |volume: &&Volume| volume.state() == VolumeState::Active && volume.metanodes.len() == 1;
    let subject = match volumes.iter().filter(is_lone).collect::<Vec<_>>()[..] {
        [] => return None,
        [volume] => format!("volume '{}'", volume.name),
        ref lone => format!("{} volumes", lone.len()),
    };
    let text = format!("the metadata of {subject} is on one metanode only; it is copied as soon as three run");
    Some(problem(Grade::Note, "lone_replica", text))
}

fn of_leader(volume: &Volume, nodes: &[Node]) -> Option<Problem> {
    let text = || format!("volume '{}' cannot be used: {}", volume.name, without_leader(volume, nodes));
    (volume.leader_node == 0).then(|| problem(Grade::OutOfReach, "no_leader", text()))
}

fn of_unreadable(volume: &Volume) -> Option<Problem> {
    let Volume { name, groups_count, unreadable_groups, .. } = volume;
    let text = format!(
        "volume '{name}': data in {unreadable_groups} of its {groups_count} block groups (sets of disks) is out of reach until missing datanodes or disks are back"
    );
    (*unreadable_groups > 0).then(|| problem(Grade::OutOfReach, "unreadable_groups", text))
}

fn of_unwritable(volume: &Volume) -> Option<Problem> {
    let shards = volume.parity_shards + 1;
    let text = format!(
        "volume '{}' takes no new data: none of its {} block groups has the {shards} disks in service that this needs",
        volume.name, volume.groups_count
    );
    volume.unwritable.then(|| problem(Grade::OutOfReach, "unwritable", text))
}

fn of_bare(volume: &Volume) -> Option<Problem> {
    let bare = volume.bare_groups.saturating_sub(volume.unreadable_groups);
    let text = format!(
        "volume '{}': the next disk that fails may take data with it, in {bare} of its {} block groups (sets of disks)",
        volume.name, volume.groups_count
    );
    (bare > 0).then(|| problem(Grade::Danger, "bare_groups", text))
}

/// Shards that are wanting on disks which serve. They add to those of disks that are away, of which block groups tell.
fn of_damaged_chunks(volume: &Volume, nodes: &[Node], healing: &Healing) -> Option<Problem> {
    let Volume { name, parity_shards, damaged, .. } = volume;
    let broken = chunks_missing(damaged, |missing| missing > *parity_shards);
    let bare = chunks_missing(damaged, |missing| missing == *parity_shards);
    let fate = if healing.paused { "wait to be rebuilt" } else { "are being rebuilt" };
    let (grade, kind, count, what) = match chunks_missing(damaged, |_| true) {
        0 => return None,
        _ if broken > 0 => (Grade::OutOfReach, "unreadable_chunks", broken, fate_of_broken(nodes).to_owned()),
        _ if bare > 0 => {
            (Grade::Danger, "bare_chunks", bare, format!("they can lose no further shard; the damaged ones {fate}"))
        }
        count => (Grade::Mending, "damaged_chunks", count, format!("their shards {fate}")),
    };
    let all = chunks_missing(&volume.chunks, |_| true);
    let text = format!(
        "volume '{name}': damage in {count} of its {all} chunks: {what}; 'holdfast fsck {name}' names the files"
    );
    Some(problem(grade, kind, text))
}

/// Fate of chunks with too few whole shards.
fn fate_of_broken(nodes: &[Node]) -> &'static str {
    let is_out = |node: &Node, disk: &Disk| (!node.alive || !disk.healthy) && node.member_disks.contains(&disk.disk);
    if nodes.iter().any(|node| node.disks.iter().any(|disk| is_out(node, disk))) {
        "too few whole shards are in reach, and reads may fail; this may heal if the disks that are out of service come back, and not without them"
    } else {
        "too few whole shards are left, and reads may fail; this does not heal: save what can be read, or restore from a backup"
    }
}

fn of_crowded(volume: &Volume) -> Option<Problem> {
    let Volume { name, crowded_groups, groups_count, .. } = volume;
    let domain = domain_name(volume).filter(|_| *crowded_groups > 0)?;
    let text = format!(
        "volume '{name}': {crowded_groups} of its {groups_count} block groups have several disks in one {domain}, whose loss would take as many shards of a chunk; 'holdfast blockgroup list {name}' has their disks"
    );
    Some(problem(Grade::Note, "crowded_groups", text))
}

fn of_crowded_replicas(volume: &Volume) -> Option<Problem> {
    let domain = domain_name(volume).filter(|_| volume.crowded_replicas)?;
    let text = format!(
        "volume '{}': several replicas of its metadata are in one {domain}, whose loss would stop the volume; they move apart once metanodes run in three {domain}s",
        volume.name
    );
    Some(problem(Grade::Note, "crowded_replicas", text))
}

fn of_open(volume: &Volume, healing: &Healing) -> Option<Problem> {
    let Volume { name, open_slots, open_bytes, held_back, .. } = volume;
    let fate = match held_back.as_str() {
        _ if healing.paused => "wait to be rebuilt".to_owned(),
        "" => format!("are being rebuilt on others{}", outlook(*open_bytes, volume.rebuilt_bytes_per_s)),
        reason => format!("wait to be rebuilt: {reason}"),
    };
    let what = match open_bytes {
        0 => "empty parts of".to_owned(),
        bytes => format!("about {} that were on", show_size(*bytes)),
    };
    let text = format!("volume '{name}': {what} disks which are gone {fate}");
    (*open_slots > 0).then(|| problem(Grade::Mending, "open_slots", text))
}

fn of_room(volume: &Volume) -> Option<Problem> {
    let has_quota_left = volume.quota_bytes == 0 || volume.used_bytes < volume.quota_bytes;
    let text = format!("volume '{}': the disks have no room for new data; delete files, or add datanodes", volume.name);
    (volume.available_bytes == 0 && has_quota_left).then(|| problem(Grade::OutOfReach, "no_room", text))
}

/// Whether a volume has no leader though enough of its metanodes run.
pub(super) fn is_electing(cluster: &Cluster, volumes: &[Volume]) -> bool {
    volumes.iter().any(|volume| is_headless(volume) && may_elect(volume, &silent_metanodes(volume, &cluster.nodes)))
}

fn may_elect(volume: &Volume, silent: &[String]) -> bool {
    silent.len() * 2 < volume.metanodes.len().max(1)
}

fn silent_metanodes(volume: &Volume, nodes: &[Node]) -> Vec<String> {
    let replicas: BTreeSet<u64> = volume.metanodes.iter().map(|replica| replica.node).collect();
    nodes.iter().filter(|node| replicas.contains(&node.node) && !node.alive).map(name_of).collect()
}

fn without_leader(volume: &Volume, nodes: &[Node]) -> String {
    const RECOVER: &str = "see 'holdfast volume recover --help'";
    let silent = silent_metanodes(volume, nodes);
    let start = format!("start {}, or {RECOVER}", silent.join(" and "));
    if !may_elect(volume, &silent) {
        format!("a majority of its metanodes must run; {start}")
    } else if !volume.replicas_change {
        "its metanodes are electing a leader".to_owned()
    } else if silent.is_empty() {
        format!("its metanodes elect no leader; if most of them lost their log, {RECOVER}")
    } else {
        // Those that are still getting the metadata do not vote.
        format!("its metanodes elect no leader; {start}")
    }
}

fn of_healing(healing: &Healing) -> Option<Problem> {
    let text = match healing.held_back.as_str() {
        _ if healing.paused => "healing is paused, nothing is rebuilt; 'holdfast resume-healing' ends that".to_owned(),
        "" if healing.balancing => {
            let how_far = healing.balance.as_ref().map(|task| format!(": {}", progress(task))).unwrap_or_default();
            let text = format!(
                "data is moving to disks that have less than their part{how_far}; nothing is missing meanwhile"
            );
            return Some(problem(Grade::Note, "balancing", text));
        }
        "" if healing.balance_off => {
            let text = "the balance is cancelled, disks that are added get new data only; 'holdfast cluster set --balance on' ends that";
            return Some(problem(Grade::Note, "balance_off", text.to_owned()));
        }
        "" => return None,
        reason => format!(
            "{reason}. Start them again; until some answer, nothing is replaced for silence. 'holdfast node remove' gives up one that will not come back"
        ),
    };
    Some(problem(Grade::Mending, "held_back", text))
}

fn name_of(node: &Node) -> String {
    format!("{} {} at {}", node.role().title(), node.node, node.address)
}

fn of_silent_node(node: &Node, volumes: &[Volume]) -> Problem {
    if node.removed {
        let text = format!("{} was removed; what it had is to be rebuilt on other disks", name_of(node));
        return problem(Grade::Mending, "removed_datanode", text);
    }
    let silent = match node.unheard {
        true => format!("{} has been silent since the volume manager started, {} ago", name_of(node), silence_of(node)),
        false => format!("{} has been silent for {}", name_of(node), silence_of(node)),
    };
    let serves = |volume: &Volume| volume.metanodes.iter().any(|replica| replica.node == node.node);
    if node.role() == Role::Metanode && volumes.iter().any(serves) {
        let fate = match node.lost_in_ms {
            None => String::new(),
            Some(0) => " or until another one can take its place: start one more".to_owned(),
            Some(left) => format!("; if it is not back within {}, others take its place", show_ms(left)),
        };
        let text = format!("{silent}; start it again, its volumes have one metanode less until then{fate}");
        return problem(Grade::Mending, "silent_metanode", text);
    }
    if node.role() == Role::Volmgr && node.part() != VolmgrPart::Waiting {
        let text =
            format!("{silent}; start it again, or have another one take its place with 'holdfast volmgr replace'");
        return problem(Grade::Mending, "silent_volume_manager", text);
    }
    if node.member_disks.is_empty() {
        return problem(Grade::Note, "silent_idle_node", format!("{silent}; nothing depends on it"));
    }
    let used_bytes = node.disks.iter().map(|disk| disk.used_bytes).sum();
    let is_lost = node.member_disks.iter().all(|disk| node.lost_disks.contains(disk));
    problem(Grade::Mending, "silent_datanode", format!("{silent}{}", fate_of(node, used_bytes, is_lost)))
}

/// Fate of what is on a node's disks that are away.
fn fate_of(node: &Node, used_bytes: u64, is_lost: bool) -> String {
    let what = if used_bytes == 0 { "what it had".to_owned() } else { format!("its {}", show_size(used_bytes)) };
    match node.lost_in_ms {
        _ if is_lost => "; what it had is to be rebuilt on other disks".to_owned(),
        None => String::new(),
        Some(left) => {
            format!("; if it is not back within {}, the rebuild of {what} on other disks begins", show_ms(left))
        }
    }
}

fn show_ms(ms: u64) -> String {
    show_duration(Duration::from_millis(ms))
}

/// Time since a node was heard.
pub(crate) fn silence_of(node: &Node) -> String {
    show_ms(node.last_seen_ms_ago)
}

fn of_damage(node: &Node, disk: &Disk, healing: &Healing) -> Option<Problem> {
    let shards = if disk.damaged_shards == 1 {
        "1 damaged shard".to_owned()
    } else {
        format!("{} damaged shards", disk.damaged_shards)
    };
    let fate = if healing.paused { "" } else { "; each is rebuilt if enough other shards of its chunk are whole" };
    let text = format!("disk {} of {} has {shards}{fate}", disk.disk, name_of(node));
    (disk.damaged_shards > 0).then(|| problem(Grade::Mending, "damaged_shards", text))
}

/// A datanode that lives, and that clients do not reach.
fn of_cut_off(node: &Node) -> Option<Problem> {
    let count = node.cut_off_clients_count;
    let clients = if count == 1 { "1 client does".to_owned() } else { format!("{count} clients do") };
    let text = format!(
        "{clients} not reach {}, which lives; look at the network between them. They read and write without it",
        name_of(node)
    );
    (count > 0).then(|| problem(Grade::Mending, "cut_off_datanode", text))
}

fn of_slowness(node: &Node, disk: &Disk) -> Option<Problem> {
    let text = format!(
        "disk {0} of {1} is far slower than the others, as many are that soon fail; clients do without it where they can, 'holdfast disk drain {0}' empties it",
        disk.disk,
        name_of(node)
    );
    let is_staying = !node.leaving_disks.contains(&disk.disk);
    (is_staying && node.slow_disks.contains(&disk.disk)).then(|| problem(Grade::Mending, "slow_disk", text))
}

/// Problem of a disk whose node is heard.
fn of_disk(node: &Node, disk: &Disk) -> Option<Problem> {
    let named = format!("disk {} of {}", disk.disk, name_of(node));
    let (kind, state) = match (disk.healthy, disk.away) {
        (true, _) => return None,
        (false, true) => ("away_disk", "is away"),
        (false, false) => ("failed_disk", "failed"),
    };
    if !node.member_disks.contains(&disk.disk) {
        return Some(problem(Grade::Note, kind, format!("{named} {state}; nothing depends on it")));
    }
    let asked = if disk.away { " (is its file system mounted?)" } else { "" };
    let fate = fate_of(node, disk.used_bytes, node.lost_disks.contains(&disk.disk));
    Some(problem(Grade::Mending, kind, format!("{named} {state}{asked}{fate}")))
}
