//! `holdfast class ...`: the storage classes of a volume.

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use holdfast_admin::classes::{ClassSummary, classes_of};
use holdfast_admin::volume::storage_of;
use holdfast_erasure::CodeMode;
use holdfast_proto::control::{ChangeStorageRequest, ClassChange, FailureDomain, Volume};
use serde_json::{Value, json};

use crate::common::admin::{Administer, cell, nonzero, print};
use crate::common::layout::{LayoutArgs, domains, name_or_none};
use crate::common::lists;
use crate::common::location::{Access, Location, VOLUME, VOLUME_OR_ALL};
use crate::common::output::{listing, parse_duration, row, show_duration, show_size};
use crate::common::values::on_or_off;

const CLASS_HELP: &str = "\
A class is an erasure code on the disks with some label, or an object store. Files use the class
'standard' unless 'holdfast storage set' gives them another. Data is converted in the background.

Examples:
  holdfast class set photos cold --code 8+4 --label hdd
  holdfast class set photos standard --label ssd --move-to cold --after 30d
  holdfast class list photos
  holdfast class set photos standard --move-to none
  holdfast class remove photos cold";

#[derive(Debug, Subcommand)]
#[command(after_help = CLASS_HELP)]
pub(crate) enum ClassCommand {
    /// Create or change a class; a new one starts with the code, label and zones of 'standard'
    Set(SetClassArgs),
    /// List a volume's classes and their usage
    List {
        #[arg(help = VOLUME_OR_ALL)]
        volume: Option<Location>,
    },
    /// Remove a class; its files return to 'standard'
    #[command(alias = "delete")]
    Remove {
        #[arg(help = VOLUME)]
        volume: Location,
        /// Class name
        name: String,
    },
}

#[derive(Args, Debug)]
pub(crate) struct SetClassArgs {
    #[arg(help = VOLUME)]
    volume: Location,
    /// Class name: letters, digits, '.', '_' and '-'
    name: String,
    /// Erasure code: needs K+M disks and tolerates the loss of any M
    #[arg(long, value_name = "K+M")]
    code: Option<CodeMode>,
    #[command(flatten)]
    layout: LayoutArgs,
    /// Put each shard of a chunk in a different domain [default: the widest possible]
    #[arg(long, value_name = "KIND", value_parser = domains())]
    failure_domain: Option<FailureDomain>,
    /// Keep its data in this object store instead of on disks; 'none' moves it back
    #[arg(long, value_parser = name_or_none())]
    store: Option<String>,
    /// Let the store have the data of a volume that is not encrypted
    #[arg(long, requires = "store")]
    allow_plaintext: bool,
    /// Move a file back from the store when it is read [default: off]
    #[arg(long, value_name = "STATE", value_parser = on_or_off())]
    recall_on_read: Option<bool>,
    /// Move the data of unused files to this class; 'none' keeps it in this one
    #[arg(long, value_name = "CLASS", value_parser = name_or_none())]
    move_to: Option<String>,
    /// Time without reads or writes after which a file moves, such as 30d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    after: Option<Duration>,
}

pub(crate) async fn run(args: Administer<ClassCommand>) -> Result<()> {
    let volume = match args.command {
        ClassCommand::List { volume } => {
            return lists::of_volume(&args.admin, volume.as_ref(), async |_, it| Ok((json_of(it), text_of(it)))).await;
        }
        ClassCommand::Set(asked) => {
            let (admin, volume) = asked.volume.connect(&args.admin, Access::Change).await?;
            // A class of that name goes first.
            let is_off = asked.move_to.as_deref() == Some("off")
                && storage_of(&admin.volume(&volume).await?).class_named("off").is_none();
            let set_class = Some(ClassChange {
                move_to: if is_off { Some(String::new()) } else { asked.move_to },
                after_s: asked.after.map(|age| age.as_secs()),
                store: asked.store,
                allows_plaintext: asked.allow_plaintext,
                recalls_on_read: asked.recall_on_read,
                ..change_of(asked.name, asked.code, asked.layout, asked.failure_domain)
            });
            admin.change_storage(ChangeStorageRequest { name: volume, set_class, ..Default::default() }).await?
        }
        ClassCommand::Remove { volume, name } => {
            let (admin, volume) = volume.connect(&args.admin, Access::Change).await?;
            let exists = storage_of(&admin.volume(&volume).await?).class_named(&name).is_some();
            ensure!(exists, "volume '{volume}' has no class '{name}'; see 'holdfast class list {volume}'");
            admin
                .change_storage(ChangeStorageRequest { name: volume, remove_class: Some(name), ..Default::default() })
                .await?
        }
    };
    print(args.admin.json, json_of(&volume), text_of(&volume))
}

pub(crate) fn change_of(
    name: String,
    code: Option<CodeMode>,
    layout: LayoutArgs,
    domain: Option<FailureDomain>,
) -> ClassChange {
    ClassChange {
        name,
        data_shards: code.map(|code| code.k().into()),
        parity_shards: code.map(|code| code.m().into()),
        label: layout.label,
        zones_count: layout.zones,
        failure_domain: domain.unwrap_or_default().into(),
        ..ClassChange::default()
    }
}

/// The classes, then the layouts that still have data although no class uses them.
pub(crate) fn text_of(volume: &Volume) -> String {
    let storage = storage_of(volume);
    let unused = (0..).zip(&storage.layouts).filter(|(number, _)| storage.current_layouts().all(|it| it.0 != *number));
    let previous = unused.map(|(number, layout)| ClassSummary::of(volume, "(previous)", number, layout));
    let transition =
        |(class, age_s): &(String, u64)| format!("{class} after {}", show_duration(Duration::from_secs(*age_s)));
    let row = |class: ClassSummary| {
        row![
            class.name,
            class.store().map_or_else(|| class.code(), |store| format!("store {store}")),
            cell(class.label()),
            nonzero(class.layout.zones_count.into()),
            cell(class.domain()),
            class.counted_in.as_ref().map_or_else(|| show_size(class.usage.plain_bytes), |other| format!("in {other}")),
            cell(class.counted_in.is_none().then(|| show_size(class.usage.stored_bytes))),
            cell(class.layout.is_local().then(|| show_size(class.status.available_bytes))),
            cell(class.transition.as_ref().map(transition))
        ]
    };
    let rows = classes_of(volume).into_iter().chain(previous.filter(|it| it.usage.chunks_count > 0)).map(row);
    listing(["CLASS", "CODE", "LABEL", "ZONES", "DOMAIN", "LOGICAL", "STORED", "AVAILABLE", "MOVES TO"], rows)
}

pub(crate) fn json_of(volume: &Volume) -> Value {
    let of = |class: &ClassSummary| {
        let (move_to, after_s) = class.transition.clone().unzip();
        json!({
            "name": class.name,
            "layout": class.usage.layout,
            "code": class.code(),
            "label": class.label(),
            "store": class.store(),
            "zones": Some(class.layout.zones_count).filter(|count| *count > 0),
            "failure_domain": class.domain(),
            "move_to": move_to,
            "after_s": after_s,
            "counted_in": class.counted_in,
            "logical_bytes": class.usage.plain_bytes,
            "encoded_bytes": class.usage.encoded_bytes,
            "stored_bytes": class.usage.stored_bytes,
            "available_bytes": class.layout.is_local().then_some(class.status.available_bytes),
            "misplaced_slots": class.status.misplaced_slots,
        })
    };
    classes_of(volume).iter().map(of).collect()
}
