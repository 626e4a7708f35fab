//! `holdfast scrub ...`: has all data verified now, and says how far that is.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_proto::control::{Cluster, Disk, FileScrub, Healing, Node, Role, SetHealingRequest};
use serde_json::{Value, json};

use crate::admin::{Admin, Looks, cluster_of, connect, refused};
use crate::args::{ScrubArgs, ScrubCommand, ScrubWait, volmgr_address};
use crate::output::{show_duration, show_size, table};
use crate::progress::{Pace, Progress, bar, outlook};

const BEGUN: &str = "all disks, metanodes and the volume manager verify what they keep now; 'holdfast scrub status' says how far they are";

/// Runs the command.
pub(crate) async fn run(args: ScrubArgs) -> Result<()> {
    let mut admin = connect(&volmgr_address(args.admin.volmgr)).await?;
    let json = args.admin.json;
    let wait = match args.command {
        ScrubCommand::Start(ScrubWait { wait }) => {
            let request = SetHealingRequest { scrub_now: true, ..SetHealingRequest::default() };
            let healing = admin.set_healing(request).await.map_err(|status| refused(&status))?.into_inner();
            if !wait {
                println!(
                    "{}",
                    if json { json!({ "round": healing.scrub_round }).to_string() } else { BEGUN.to_owned() }
                );
                return Ok(());
            }
            true
        }
        ScrubCommand::Status(ScrubWait { wait }) => wait,
    };
    let cluster = if wait { after_round(&mut admin, json).await? } else { cluster_of(&mut admin).await? };
    print!("{}", if json { format!("{}\n", json_of(&cluster)) } else { text_of(&cluster) });
    if wait {
        let unverified = unverified_count(&cluster);
        ensure!(unverified == 0, "not all is verified: {unverified} of the disks and nodes above are out of reach");
        if !json {
            let damaged: u64 = disks(&cluster).map(|(_, disk)| disk.damaged_shards).sum();
            println!("\nall is verified; damaged shards that are not rebuilt yet: {damaged}");
        }
    }
    Ok(())
}

/// The cluster once all that is in reach has been verified, with a bar on a terminal meanwhile.
async fn after_round(admin: &mut Admin, json: bool) -> Result<Cluster> {
    let (mut line, mut pace) = (Progress::begin(json), Pace::default());
    let mut looks = Looks::default();
    loop {
        let cluster = looks.next(async || cluster_of(admin).await).await?;
        let Some((done, total)) = verified_bytes(&cluster) else { return Ok(cluster) };
        line.show(|now| {
            let outlook = match total - done {
                0 => ", waiting for logs and snapshots".to_owned(),
                left => outlook(left, pace.measure(now, left)),
            };
            format!("{} {} of {} verified{outlook}", bar(done, total), show_size(done), show_size(total))
        });
    }
}

/// Bytes that are verified in this round, and all, of the disks in reach. `None` when nobody in reach has anything left.
fn verified_bytes(cluster: &Cluster) -> Option<(u64, u64)> {
    let round = healing_of(cluster).scrub_round;
    let in_reach = disks(cluster).filter(|(node, disk)| is_in_reach(node, disk)).map(|(_, disk)| disk);
    let is_behind = |disk: &Disk| disk.scrub_round < round;
    let done = |disk: &Disk| if is_behind(disk) { disk.scrubbed_bytes.min(disk.used_bytes) } else { disk.used_bytes };
    let runs = in_reach.clone().any(is_behind) || roles(cluster).any(|(_, alive, files)| alive && files.round < round);
    runs.then(|| (in_reach.clone().map(done).sum(), in_reach.map(|disk| disk.used_bytes).sum()))
}

/// Disks with data, and roles, that have not done this round.
fn unverified_count(cluster: &Cluster) -> usize {
    let round = healing_of(cluster).scrub_round;
    let is_left = |(node, disk): &(&Node, &Disk)| node.member_disks.contains(&disk.disk) && disk.scrub_round < round;
    disks(cluster).filter(is_left).count() + roles(cluster).filter(|(.., files)| files.round < round).count()
}

fn is_in_reach(node: &Node, disk: &Disk) -> bool {
    node.alive && disk.healthy
}

fn disks(cluster: &Cluster) -> impl Iterator<Item = (&Node, &Disk)> + Clone {
    cluster.nodes.iter().flat_map(|node| node.disks.iter().map(move |disk| (node, disk)))
}

fn healing_of(cluster: &Cluster) -> Healing {
    cluster.healing.clone().unwrap_or_default()
}

/// Roles that keep a log and snapshots, with how far their scrub is.
fn roles(cluster: &Cluster) -> impl Iterator<Item = (String, bool, FileScrub)> {
    let roles = cluster.nodes.iter().filter(|node| matches!(node.role(), Role::Metanode | Role::Volmgr));
    roles.map(|node| (format!("{} {}", node.role().title(), node.node), node.alive, node.files.unwrap_or_default()))
}

fn percent(disk: &Disk) -> u64 {
    (disk.scrubbed_bytes * 100 / disk.used_bytes.max(1)).min(100)
}

fn text_of(cluster: &Cluster) -> String {
    let Healing { scrub_round: round, scrub_period_ms, .. } = healing_of(cluster);
    let behind = disks(cluster).filter(|(node, disk)| is_in_reach(node, disk) && disk.scrub_round < round).count();
    let role = |(name, alive, files): (String, bool, FileScrub)| {
        let state = match (alive, files.round < round) {
            (false, _) => "out of reach",
            (true, true) => "now",
            (true, false) => "in the background",
        };
        vec![name, state.to_owned(), files.damaged_count.to_string()]
    };
    let rule = match scrub_period_ms {
        0 => "data is verified only when somebody reads it, or asks for it".to_owned(),
        ms => format!("all data is verified once in {}", show_duration(Duration::from_millis(ms))),
    };
    let head = match behind {
        0 => format!("{rule}\n\n"),
        1 => format!("1 disk verifies all that it holds now; else {rule}\n\n"),
        count => format!("{count} disks verify all that they hold now; else {rule}\n\n"),
    };
    let row = |(node, disk): (&Node, &Disk)| {
        let state = if !is_in_reach(node, disk) {
            "out of reach"
        } else if disk.scrub_round < round {
            "now"
        } else {
            "in the background"
        };
        let done = format!("{}%", percent(disk));
        let damaged = if disk.damaged_shards == 0 { "-".to_owned() } else { disk.damaged_shards.to_string() };
        vec![
            disk.disk.to_string(),
            node.node.to_string(),
            show_size(disk.used_bytes),
            state.to_owned(),
            done,
            disk.scrub_passes.to_string(),
            damaged,
        ]
    };
    let columns =
        ["DISK", "DATANODE", "HOLDS", "VERIFIED", "DONE", "TIMES BEFORE", "DAMAGED SHARDS"].map(str::to_owned).to_vec();
    let of_disks = table(&std::iter::once(columns).chain(disks(cluster).map(row)).collect::<Vec<_>>());
    let columns = ["LOG AND SNAPSHOTS OF", "VERIFIED", "FILES REPLACED SINCE ITS START"].map(str::to_owned).to_vec();
    let of_roles = table(&std::iter::once(columns).chain(roles(cluster).map(role)).collect::<Vec<_>>());
    format!("{head}{of_disks}\n{of_roles}")
}

fn json_of(cluster: &Cluster) -> Value {
    let round = healing_of(cluster).scrub_round;
    let disk = |(node, disk): (&Node, &Disk)| {
        json!({
            "disk": disk.disk,
            "node": node.node,
            "healthy": disk.healthy,
            "used_bytes": disk.used_bytes,
            "scrubbed_bytes": disk.scrubbed_bytes,
            "passes": disk.scrub_passes,
            "round_done": disk.scrub_round >= round,
            "damaged_shards": disk.damaged_shards,
        })
    };
    let role = |(name, alive, files): (String, bool, FileScrub)| {
        json!({
            "role": name,
            "alive": alive,
            "round_done": files.round >= round,
            "files_replaced": files.damaged_count,
        })
    };
    json!({
        "round": round,
        "disks": disks(cluster).map(disk).collect::<Vec<_>>(),
        "roles": roles(cluster).map(role).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_that_are_behind_a_round_verify_now() {
        let disk = |disk, scrub_round| Disk {
            disk,
            healthy: true,
            used_bytes: 400,
            scrubbed_bytes: 100,
            scrub_round,
            ..Disk::default()
        };
        let metanode = Node {
            node: 4,
            role: Role::Metanode.into(),
            files: Some(FileScrub { round: 2, damaged_count: 3 }),
            ..Node::default()
        };
        let nodes = vec![
            Node {
                node: 9,
                alive: true,
                member_disks: vec![1, 2],
                disks: vec![disk(1, 2), disk(2, 1)],
                ..Node::default()
            },
            metanode,
        ];
        let healing = Some(Healing { scrub_round: 2, scrub_period_ms: 604_800_000, ..Healing::default() });
        let cluster = Cluster { nodes, healing, ..Cluster::default() };
        let text = text_of(&cluster);
        assert!(
            text.starts_with("1 disk verifies all that it holds now; else all data is verified once in 7 d\n"),
            "{text}"
        );
        assert!(text.contains("\n2     9         400 B  now                25%   0             -\n"), "{text}");
        assert!(text.contains("\nmetanode 4            out of reach  3\n"), "{text}");
        assert_eq!(verified_bytes(&cluster), Some((500, 800)));
        let mut silent = cluster.clone();
        silent.nodes[0].alive = false;
        assert_eq!((verified_bytes(&silent), unverified_count(&silent)), (None, 1), "it is not waited for");
        let json = json_of(&cluster);
        assert_eq!((&json["disks"][1]["round_done"], &json["roles"][0]["round_done"]), (&false.into(), &true.into()));
    }
}
