//! `holdfast blockgroup ...`: the block groups of a volume, and the disks in their slots.

use anyhow::{Context as _, Result};
use clap::Subcommand;
use holdfast_admin::text::show_size;
use holdfast_admin::{Admin, Table};
use holdfast_proto::control::Volume;
use holdfast_proto::meta::{BlockGroup, GroupSlot, GroupState};
use serde_json::{Value, json};

use crate::common::admin::{Administer, print};
use crate::common::lists::{self, List};
use crate::common::location::{Access, Location, VOLUME, VOLUME_OR_ALL};
use crate::common::output::{listing, row};

const GROUP_EXAMPLES: &str = "\
A block group is a set of K+M disks. Each holds one shard of every chunk in the group.

Examples:
  holdfast blockgroup list photos
  holdfast blockgroup show photos 3";

#[derive(Debug, Subcommand)]
#[command(after_help = GROUP_EXAMPLES)]
pub(crate) enum GroupCommand {
    /// List a volume's block groups and their disks
    List {
        #[arg(help = VOLUME_OR_ALL)]
        volume: Option<Location>,
    },
    /// Show the current, former and incoming disk of each slot in a group
    Show {
        #[arg(help = VOLUME)]
        volume: Location,
        /// Block group ID
        group: u64,
    },
}

pub(crate) async fn run(args: Administer<GroupCommand>) -> Result<()> {
    let (volume, group) = match args.command {
        GroupCommand::List { volume } => return lists::of_volume(&args.admin, volume.as_ref(), list).await,
        GroupCommand::Show { volume, group } => (volume, group),
    };
    let (admin, volume) = volume.connect(&args.admin, Access::Inspect).await?;
    let mut table = Table::of(&admin, &admin.volume(&volume).await?)?;
    let groups = table.groups().await?;
    let unknown = || format!("volume '{volume}' has no block group {group}; see 'holdfast blockgroup list {volume}'");
    let found = groups.get(&group).with_context(unknown)?;
    print(args.admin.json, json_of(found), text_of(found))
}

async fn list(admin: &Admin, volume: &Volume) -> Result<List> {
    let mut table = Table::of(admin, volume)?;
    let groups = table.groups().await?;
    Ok((groups.values().map(json_of).collect(), list_of(groups.values())))
}

fn state_name(group: &BlockGroup) -> &'static str {
    match GroupState::try_from(group.state) {
        Ok(GroupState::GroupOpen) => "open",
        Ok(GroupState::GroupFull) => "full",
        Ok(GroupState::GroupRetired) => "retired",
        Err(_) => "unknown",
    }
}

fn list_of<'a>(groups: impl Iterator<Item = &'a BlockGroup>) -> String {
    let disk = |slot: &GroupSlot| match *slot {
        GroupSlot { disk: 0, next_disk: 0, .. } => "-".to_owned(),
        GroupSlot { disk: 0, next_disk, .. } => format!("->{next_disk}"),
        GroupSlot { disk, .. } => disk.to_string(),
    };
    let row = |group: &BlockGroup| {
        let disks: Vec<String> = group.slots.iter().map(disk).collect();
        row![group.group, state_name(group), show_size(group.used_bytes), disks.join(" ")]
    };
    listing(["BLOCK GROUP", "STATE", "DATA", "DISKS"], groups.map(row))
}

fn text_of(group: &BlockGroup) -> String {
    let (used, capacity) = (show_size(group.used_bytes), show_size(group.capacity_bytes));
    let head =
        format!("block group {}: {}, {used} of {capacity}, epoch {}\n\n", group.group, state_name(group), group.epoch);
    let place = |disk: u64, node: u64| if disk == 0 { "-".to_owned() } else { format!("{disk} of datanode {node}") };
    let row = |(index, slot): (usize, &GroupSlot)| {
        row![
            index,
            place(slot.disk, slot.node),
            place(slot.former_disk, slot.former_node),
            place(slot.next_disk, slot.next_node)
        ]
    };
    head + &listing(["SLOT", "DISK", "PREVIOUS", "MOVING TO"], group.slots.iter().enumerate().map(row))
}

fn json_of(group: &BlockGroup) -> Value {
    let place = |disk: u64, node: u64| if disk == 0 { Value::Null } else { json!({ "disk": disk, "node": node }) };
    let slot = |slot: &GroupSlot| {
        json!({
            "member": place(slot.disk, slot.node),
            "former": place(slot.former_disk, slot.former_node),
            "next": place(slot.next_disk, slot.next_node),
        })
    };
    json!({
        "id": group.group,
        "state": state_name(group),
        "epoch": group.epoch,
        "layout": group.layout,
        "used_bytes": group.used_bytes,
        "capacity_bytes": group.capacity_bytes,
        "slots": group.slots.iter().map(slot).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_say_which_disk_has_them_or_is_to_have_them() {
        let slots = vec![
            GroupSlot { disk: 4, node: 14, ..GroupSlot::default() },
            GroupSlot { former_disk: 5, former_node: 15, next_disk: 6, next_node: 16, ..GroupSlot::default() },
            GroupSlot { former_disk: 7, former_node: 17, ..GroupSlot::default() },
        ];
        let group = BlockGroup {
            group: 2,
            epoch: 3,
            slots,
            used_bytes: 5 << 20,
            capacity_bytes: 32 << 30,
            ..BlockGroup::default()
        };
        assert_eq!(
            list_of([&group].into_iter()),
            "BLOCK GROUP  STATE  DATA     DISKS\n2            open   5.0 MiB  4 ->6 -\n"
        );
        assert!(
            text_of(&group).contains("\n1     -                 5 of datanode 15  6 of datanode 16\n"),
            "{}",
            text_of(&group)
        );
        assert_eq!(json_of(&group)["slots"][1]["next"], json!({ "disk": 6, "node": 16 }));
    }
}
