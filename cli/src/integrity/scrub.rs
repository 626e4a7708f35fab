//! `holdfast scrub ...`: starts a scrub of the whole cluster, and shows its progress.

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use holdfast_admin::cluster::disks_of;
use holdfast_admin::text::{counted, rate_and_eta, show_size};
use holdfast_admin::{Admin, Poller};
use holdfast_proto::control::{Cluster, Disk, FileScrub, Healing, Node, Role, SetHealingRequest};
use serde_json::{Value, json};

use crate::common::admin::{Administer, nonzero, print};
use crate::common::output::{listing, row};
use crate::common::progress::{Pace, Progress, bar};
use crate::maintenance::cluster::scrub_period_of;

const SCRUB_EXAMPLES: &str = "\
A scrub reads every shard and verifies its checksums.

Examples:
  holdfast scrub start --wait
  holdfast scrub status";

#[derive(Debug, Subcommand)]
#[command(after_help = SCRUB_EXAMPLES)]
pub(crate) enum ScrubCommand {
    /// Scrub all disks now, as fast as client load allows
    Start(ScrubWait),
    /// Show the scrub progress of each disk
    Status(ScrubWait),
}

#[derive(Args, Debug)]
pub(crate) struct ScrubWait {
    /// Wait until the scrub ends; fail if some data was unavailable
    #[arg(long)]
    pub(crate) wait: bool,
}

pub(crate) async fn run(args: Administer<ScrubCommand>) -> Result<()> {
    let (admin, json) = (args.admin.connect().await?, args.admin.json);
    let (ScrubCommand::Start(ScrubWait { wait }) | ScrubCommand::Status(ScrubWait { wait })) = args.command;
    if matches!(args.command, ScrubCommand::Start(_)) {
        let round = admin.set_healing(SetHealingRequest { scrub_now: true, ..Default::default() }).await?.scrub_round;
        if !wait {
            return print(json, json!({ "round": round }), "scrub started; 'holdfast scrub status' shows the progress");
        }
    }
    let cluster = if wait { after_round(&admin, json).await? } else { admin.cluster().await? };
    print(json, json_of(&cluster), text_of(&cluster))?;
    let unverified = unverified_count(&cluster);
    ensure!(!wait || unverified == 0, "scrub incomplete: {unverified} of the disks and nodes above are offline");
    if wait && !json {
        let damaged: u64 = disks_of(&cluster.nodes).map(|(_, disk)| disk.damaged_shards).sum();
        println!("\nscrub complete; damaged shards awaiting rebuild: {damaged}");
        if !cluster.stores.is_empty() {
            println!(
                "object stores are compared in the background; 'holdfast status' reports missing objects in a few minutes"
            );
        }
    }
    Ok(())
}

/// Waits until everything that is online has been scrubbed, with a progress bar on a terminal.
async fn after_round(admin: &Admin, json: bool) -> Result<Cluster> {
    let (mut line, mut pace, mut poller) = (Progress::begin(json), Pace::default(), Poller::default());
    loop {
        let cluster = poller.next(|| admin.cluster()).await?;
        let Some((done, total)) = verified_bytes(&cluster) else { return Ok(cluster) };
        line.show(|now| {
            let outlook = match total - done {
                0 => ", waiting for logs and snapshots".to_owned(),
                left => rate_and_eta(left, pace.measure(now, left)),
            };
            format!("{} {} of {} verified{outlook}", bar(done, total), show_size(done), show_size(total))
        });
    }
}

/// Bytes that are verified in this round, and all, of the disks in reach. `None` when nobody in reach has anything left.
fn verified_bytes(cluster: &Cluster) -> Option<(u64, u64)> {
    let round = healing_of(cluster).scrub_round;
    let in_reach = disks_of(&cluster.nodes).filter(|(node, disk)| is_online(node, disk)).map(|(_, disk)| disk);
    let is_behind = |disk: &Disk| disk.scrub_round < round;
    let done = |disk: &Disk| if is_behind(disk) { disk.scrubbed_bytes.min(disk.used_bytes) } else { disk.used_bytes };
    let runs = in_reach.clone().any(is_behind) || roles(cluster).any(|(_, alive, files)| alive && files.round < round);
    runs.then(|| (in_reach.clone().map(done).sum(), in_reach.map(|disk| disk.used_bytes).sum()))
}

/// Disks with data, and roles, that have not done this round.
fn unverified_count(cluster: &Cluster) -> usize {
    let round = healing_of(cluster).scrub_round;
    let is_left = |(node, disk): &(&Node, &Disk)| node.member_disks.contains(&disk.disk) && disk.scrub_round < round;
    disks_of(&cluster.nodes).filter(is_left).count() + roles(cluster).filter(|(.., files)| files.round < round).count()
}

fn is_online(node: &Node, disk: &Disk) -> bool {
    node.alive && disk.healthy
}

fn healing_of(cluster: &Cluster) -> Healing {
    cluster.healing.clone().unwrap_or_default()
}

/// Roles that keep a log and snapshots, with how far their scrub is.
fn roles(cluster: &Cluster) -> impl Iterator<Item = (String, bool, FileScrub)> {
    let roles = cluster.nodes.iter().filter(|node| matches!(node.role(), Role::Metanode | Role::Volmgr));
    roles.map(|node| (format!("{} {}", node.role().title(), node.node), node.alive, node.files.unwrap_or_default()))
}

fn text_of(cluster: &Cluster) -> String {
    let healing = healing_of(cluster);
    let state = |online: bool, round: u64| match (online, round < healing.scrub_round) {
        (false, _) => "offline".to_owned(),
        (true, true) => "running".to_owned(),
        (true, false) => "background".to_owned(),
    };
    let disk = |(node, disk): (&Node, &Disk)| {
        let done = format!("{}%", (disk.scrubbed_bytes * 100 / disk.used_bytes.max(1)).min(100));
        let state = state(is_online(node, disk), disk.scrub_round);
        row![
            disk.disk,
            node.node,
            show_size(disk.used_bytes),
            state,
            done,
            disk.scrub_passes,
            nonzero(disk.damaged_shards)
        ]
    };
    let role = |(name, alive, files): (_, _, FileScrub)| row![name, state(alive, files.round), files.damaged_count];
    let is_running = |(node, disk): &(&Node, &Disk)| is_online(node, disk) && disk.scrub_round < healing.scrub_round;
    let running = match disks_of(&cluster.nodes).filter(is_running).count() {
        0 => String::new(),
        count => format!("scrubbing {} now\n", counted(count as u64, "disk")),
    };
    let disks = listing(
        ["DISK", "DATANODE", "USED", "SCRUB", "DONE", "PASSES", "DAMAGED SHARDS"],
        disks_of(&cluster.nodes).map(disk),
    );
    let roles = listing(["LOG AND SNAPSHOTS", "SCRUB", "FILES REPAIRED SINCE START"], roles(cluster).map(role));
    format!("{running}{}\n\n{disks}\n{roles}", scrub_period_of(&healing))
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
        "disks": disks_of(&cluster.nodes).map(disk).collect::<Vec<_>>(),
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
        assert!(text.starts_with("scrubbing 1 disk now\nscrub period: 7 d\n"), "{text}");
        assert!(text.contains("\n2     9         400 B  running     25%   0       -\n"), "{text}");
        assert!(text.contains("\nmetanode 4         offline  3\n"), "{text}");
        assert_eq!(verified_bytes(&cluster), Some((500, 800)));
        let mut silent = cluster.clone();
        silent.nodes[0].alive = false;
        assert_eq!((verified_bytes(&silent), unverified_count(&silent)), (None, 1), "it is not waited for");
        let json = json_of(&cluster);
        assert_eq!((&json["disks"][1]["round_done"], &json["roles"][0]["round_done"]), (&false.into(), &true.into()));
    }
}
