//! `holdfast disk ...`: lists, adds, drains, recovers, replaces and removes the disks of datanodes.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use clap::builder::TypedValueParser;
use clap::{Args, Subcommand};
use holdfast_admin::cluster::{disks_of, label_of, name_of};
use holdfast_admin::health::DiskState;
use holdfast_admin::text::{show_size, word};
use holdfast_admin::{Admin, Error, RecoveredDisk};
use holdfast_common::DiskId;
use holdfast_datanode::NODE_KIND;
use holdfast_host::config::{CONFIG_DEFAULT, Config};
use holdfast_host::ownership::give_to_node;
use holdfast_node::NodeSuperblock;
use holdfast_proto::control::{Disk, DrainRequest, LabelDisksRequest, Node, RemoveNodeRequest, TaskState};
use serde_json::{Value, json};

use super::inventory::{disk_json, disks_text, is_measured};
use super::nodes::removal_of;
use super::tasks::{self, DRAIN_HELP, DrainArgs};
use crate::common::admin::{Administer, print};
use crate::common::disks::warn_if_unmounted;
use crate::common::layout::name_or_none;

const DISK_EXAMPLES: &str = "\
Examples:
  holdfast disk list
  holdfast disk label ssd 1 2 3
  holdfast disk add --dir /srv/data --disk /disks/c           # on the datanode's host
  holdfast disk replace 12 --dir /srv/data --disk /disks/c    # disk 12 may be working or failed
  holdfast disk recover 12                                    # after the cause of its failure is fixed
  holdfast disk drain 12 --wait";

#[derive(Args, Debug)]
pub(crate) struct NewDisk {
    /// State directory of the datanode on this host
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// Data directory on the new disk; created if missing
    #[arg(long, value_name = "DIR")]
    pub(crate) disk: PathBuf,
}

const ADD_HELP: &str = "\
To use the disk, add it to the datanode's disks and restart the datanode. Writes go to other datanodes
during the restart. A disk at the path of a former one gets that one's label.";

const REPLACE_HELP: &str = "\
A working disk is drained while it stays in service. The data of a failed disk is rebuilt on other
disks. Afterwards, restart the datanode with the new disk, as the command's output describes. The new
disk gets the old one's label.";

const RECOVER_HELP: &str = "\
Fix the cause of the failure first. The disk's datanode writes and reads a test file, loads the disk,
and verifies a sample of its shards. If that fails, the disk stays failed and the exit status is 1.
Data that was rebuilt elsewhere in the meantime stays there.

Examples:
  holdfast disk recover 12
  holdfast disk recover 12 --json";

#[derive(Debug, Subcommand)]
#[command(after_help = DISK_EXAMPLES)]
pub(crate) enum DiskCommand {
    /// List disks and their IDs
    List,
    /// Show a disk's usage and latency
    Show {
        /// Disk ID
        disk: u64,
    },
    /// Label disks for storage classes
    Label(DiskLabelArgs),
    /// Format a new disk for a datanode on this host
    #[command(after_help = ADD_HELP)]
    Add(NewDisk),
    /// Check a failed disk, and return it to service
    #[command(after_help = RECOVER_HELP)]
    Recover {
        /// Disk ID
        disk: u64,
    },
    /// Format a new disk, and drain or remove the old one
    #[command(after_help = REPLACE_HELP)]
    Replace {
        /// ID of the old disk
        #[arg(value_name = "DISK")]
        old: u64,
        #[command(flatten)]
        new: NewDisk,
    },
    /// Remove a failed disk, and rebuild its data now
    #[command(alias = "delete")]
    Remove {
        /// Disk ID
        disk: u64,
    },
    /// Move all data off a working disk without reducing redundancy
    #[command(after_help = DRAIN_HELP)]
    Drain {
        /// Disk ID
        disk: u64,
        #[command(flatten)]
        drain: DrainArgs,
    },
}

const LABEL_HELP: &str = "\
A disk has one label. Data of a class that needs its previous label is moved to other disks.

Examples:
  holdfast disk label ssd 1 2 3
  holdfast disk label hdd --node 8 --node 9
  holdfast disk label none 3";

#[derive(Args, Debug)]
#[command(after_help = LABEL_HELP)]
pub(crate) struct DiskLabelArgs {
    /// Label, such as ssd or hdd; 'none' removes it
    #[arg(value_parser = disk_labels())]
    pub(crate) label: String,
    /// Disk IDs; see 'holdfast disk list'
    #[arg(value_name = "DISK", required_unless_present = "nodes")]
    pub(crate) disks: Vec<u64>,
    /// All disks that this datanode has now; may be repeated
    #[arg(long = "node", value_name = "NODE")]
    pub(crate) nodes: Vec<u64>,
}

/// A number in the label's place is most likely a disk.
fn disk_labels() -> impl TypedValueParser<Value = String> {
    name_or_none().try_map(|label| match label.parse::<u64>() {
        Ok(_) => Err("a label cannot be a number; give the label first, then the disks"),
        Err(_) => Ok(label),
    })
}

pub(crate) async fn run(args: Administer<DiskCommand>) -> Result<()> {
    // Not awaited for `add`, which works without a cluster.
    let (admin, json) = (args.admin.connect(), args.admin.json);
    match args.command {
        DiskCommand::List => {
            let nodes = admin.await?.cluster().await?.nodes;
            print(json, disks_of(&nodes).map(disk_json).collect::<Value>(), disks_text(&nodes))
        }
        DiskCommand::Show { disk } => {
            let (node, disk) = find(&admin.await?, disk).await?;
            print(json, disk_json((&node, &disk)), text_of(&node, &disk))
        }
        DiskCommand::Label(asked) => label(&admin.await?, asked, json).await,
        DiskCommand::Add(new) => {
            add(&new, DiskId(0)).await?;
            let node = NodeSuperblock::read(&new.dir, NODE_KIND)?.node.0;
            print(
                json,
                json!({ "node": node, "path": new.disk }),
                formatted(node, &new, "in addition to its other disks"),
            )
        }
        DiskCommand::Drain { disk, drain } => {
            tasks::drain(&admin.await?, DrainRequest { disk, ..Default::default() }, drain.wait, json).await
        }
        DiskCommand::Recover { disk } => recover(&admin.await?, disk, json).await,
        DiskCommand::Replace { old, new } => replace(&admin.await?, old, &new, json).await,
        DiskCommand::Remove { disk } => {
            let (held_data, text) = remove(&admin.await?, disk).await?;
            print(json, json!({ "disk": disk, "held_data": held_data }), text)
        }
    }
}

async fn add(new: &NewDisk, replaces: DiskId) -> Result<()> {
    let unmounted = holdfast_datanode::unmounted_disk(&new.dir, &new.disk);
    let created = new.disk.ancestors().take_while(|it| it.file_name().is_some() && !it.exists()).last();
    holdfast_datanode::add_disk(&new.dir, &new.disk, replaces).await?;
    give_to_node(created.unwrap_or(&new.disk), &new.dir)?;
    if let Some(last) = unmounted {
        eprintln!(
            "holdfast: warning: no drive is mounted at {}, where disk {} was on {}; the new disk is on the system's drive. \
             If that is a mistake, drain it with 'holdfast disk drain' before you mount a drive there",
            last.path, last.disk, last.device
        );
    } else {
        // The datanode's other disks may hang, so they are not compared.
        warn_if_unmounted(&new.disk, std::slice::from_ref(&new.dir))?;
    }
    Ok(())
}

/// Labels disks, and lists them.
async fn label(admin: &Admin, DiskLabelArgs { label, disks, nodes }: DiskLabelArgs, json: bool) -> Result<()> {
    let mut shown =
        admin.label_disks(LabelDisksRequest { disks: disks.clone(), nodes: nodes.clone(), label }).await?.nodes;
    for node in shown.iter_mut().filter(|node| !nodes.contains(&node.node)) {
        node.disks.retain(|disk| disks.contains(&disk.disk));
    }
    print(json, disks_of(&shown).map(disk_json).collect::<Value>(), disks_text(&shown))
}

async fn find(admin: &Admin, id: u64) -> Result<(Node, Disk)> {
    let nodes = admin.cluster().await?.nodes;
    let found = disks_of(&nodes).find(|(_, disk)| disk.disk == id).map(|(node, disk)| (node.clone(), *disk));
    Ok(found.ok_or(Error::NoSuchDisk(id))?)
}

fn text_of(node: &Node, disk: &Disk) -> String {
    let Disk { disk: id, shards_count, damaged_shards, scrub_passes, .. } = disk;
    let usage = if node.member_disks.contains(id) { "holds data" } else { "no data depends on it" };
    let [used, free, total, scrubbed] =
        [disk.used_bytes, disk.available_bytes, disk.total_bytes, disk.scrubbed_bytes].map(show_size);
    let label = label_of(node, *id).map(|label| format!(", label {label}")).unwrap_or_default();
    let location = node.disk_detail(*id).and_then(|it| it.location.as_ref());
    let location = location.map(|it| format!("\nlocation: host {}, {it}", node.host)).unwrap_or_default();
    let latency = match disk.latency_us {
        0 => "no recent I/O".to_owned(),
        us => format!("{:.1} ms", f64::from(us) / 1000.0),
    };
    let space = if is_measured(disk) { format!("{used} used, {free} free of {total}") } else { "unknown".to_owned() };
    format!(
        "disk {id} of {}: {}, {usage}{label}\n\
         space: {space}\n\
         shards: {shards_count}, {damaged_shards} damaged\n\
         scrub: {scrub_passes} full passes, {scrubbed} of the current one\n\
         latency: {latency}{location}",
        name_of(node),
        word(DiskState::of(node, disk)),
    )
}

/// Says how to put a newly formatted disk into service. `node` is 0 if the datanode has never started.
fn formatted(node: u64, new: &NewDisk, how: &str) -> String {
    let start = if node == 0 { "start the datanode".to_owned() } else { format!("restart datanode {node}") };
    let unless = if node == 0 { "" } else { " (no restart is needed if it already runs with that path)" };
    let path = std::path::absolute(&new.disk).unwrap_or_else(|_| new.disk.clone());
    if is_configured(&new.dir) {
        return format!(
            "formatted {0}; the cluster does not list or use it until you put \"{0}\" into the datanode's 'disks' in {CONFIG_DEFAULT}, {how}, and run 'systemctl restart holdfast'{unless}",
            path.display()
        );
    }
    format!("formatted {0}; {start} with '--disk {0}' {how}{unless}", new.disk.display())
}

/// Whether the service's configuration has the node in this directory.
fn is_configured(dir: &Path) -> bool {
    let roles =
        Config::read(Path::new(CONFIG_DEFAULT)).and_then(|config| config.roles(None, None, false)).unwrap_or_default();
    std::path::absolute(dir).is_ok_and(|dir| roles.iter().any(|role| role.dir == dir))
}

async fn recover(admin: &Admin, disk: u64, json: bool) -> Result<()> {
    let RecoveredDisk { node, was_checked, sampled_shards, damaged_shards } = admin.recover_disk(disk).await?;
    let value = json!({
        "disk": disk, "node": node, "checked": was_checked, "sampled_shards": sampled_shards, "damaged_shards": damaged_shards,
    });
    let text = match was_checked {
        true => format!(
            "disk {disk} of datanode {node} passed its check and is back in service\n\
             sampled shards: {sampled_shards}, {damaged_shards} damaged; 'holdfast scrub start' verifies all"
        ),
        false => format!("disk {disk} of datanode {node} is already in service"),
    };
    print(json, value, text)
}

/// Returns whether the disk held data, and a message.
async fn remove(admin: &Admin, disk: u64) -> Result<(bool, String)> {
    let held_data = admin.remove_node(RemoveNodeRequest { node: 0, disk }).await?.member_disks.contains(&disk);
    Ok((held_data, removal_of(admin, &format!("disk {disk}"), held_data).await))
}

/// Formats the new disk, and drains the old one, or removes it if it is out of service.
async fn replace(admin: &Admin, disk: u64, new: &NewDisk, json: bool) -> Result<()> {
    let (owner, old) = find(admin, disk).await?;
    let node = NodeSuperblock::read(&new.dir, NODE_KIND)?.node.0;
    ensure!(
        node == owner.node,
        "disk {disk} belongs to datanode {}, but {} is datanode {node}",
        owner.node,
        new.dir.display()
    );
    ensure!(owner.alive, "datanode {node} is offline; start it first, so that the data on disk {disk} can be used");
    if !old.healthy
        && owner.member_disks.contains(&disk)
        && !owner.removed_disks.contains(&disk)
        && let Some(volume) = admin.volumes().await?.iter().find(|it| it.unreadable_groups > 0)
    {
        bail!(
            "volume '{}' has unreadable data, and may need disk {disk}; nothing was changed. Bring back the disks that 'holdfast status' names, or give this one up with 'holdfast disk remove {disk}'",
            volume.name
        );
    }
    add(new, DiskId(disk)).await?;
    let formatted = |how| formatted(node, new, how);
    if !old.healthy {
        let (held_data, removed) = remove(admin, disk).await?;
        let value = json!({ "node": node, "path": new.disk, "disk": disk, "held_data": held_data });
        return print(json, value, format!("{removed}\n{}", formatted("instead of the old disk")));
    }
    let task = match admin.drain(DrainRequest { disk, ..Default::default() }).await {
        // There may be no space for the old disk's data until the new one is in service.
        Err(Error::Volmgr(tonic::Code::FailedPrecondition, reason)) => Err(reason),
        task => Ok(task?),
    };
    let next = match &task {
        Ok(task) if task.state() == TaskState::Done => format!("disk {disk} is already empty and can be left out"),
        Ok(task) => {
            format!("draining disk {disk}; when 'holdfast task show {} --wait' returns, restart without it", task.task)
        }
        Err(reason) => format!("then run 'holdfast disk drain {disk} --wait'; it cannot be drained yet: {reason}"),
    };
    let (task, held_back) = (task.as_ref().ok().map(tasks::json_of), task.as_ref().err());
    let value = json!({ "node": node, "path": new.disk, "disk": disk, "task": task, "held_back": held_back });
    print(json, value, format!("{}\n{next}", formatted("in addition to the old disk")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_shown_with_what_it_holds_and_how_fast_it_is() {
        let disk = Disk {
            disk: 12,
            healthy: true,
            total_bytes: 100 << 30,
            available_bytes: 60 << 30,
            used_bytes: 3 << 30,
            shards_count: 700,
            latency_us: 3450,
            ..Disk::default()
        };
        let address = "10.0.0.9:7402".to_owned();
        let node = Node {
            node: 9,
            role: holdfast_proto::control::Role::Datanode.into(),
            address,
            alive: true,
            disks: vec![disk],
            member_disks: vec![12],
            ..Node::default()
        };
        let shown = "\
disk 12 of datanode 9 at 10.0.0.9:7402: healthy, holds data
space: 3.0 GiB used, 60 GiB free of 100 GiB
shards: 700, 0 damaged
scrub: 0 full passes, 0 B of the current one
latency: 3.5 ms";
        assert_eq!(text_of(&node, &disk), shown);
    }
}
