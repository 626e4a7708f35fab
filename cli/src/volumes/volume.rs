//! `holdfast volume ...`: asks a volume manager, and prints its answer.

pub(crate) mod args;
pub(crate) mod chunks;
mod policy;
pub(crate) mod restore;
mod settings;
mod storage;
pub(crate) mod unknown;

use anyhow::{Context as _, Result, bail};
use holdfast_admin::restore::{Export, Import, salvage};
use holdfast_admin::survival;
use holdfast_admin::text::counted;
use holdfast_admin::volume::{domain_name, is_served, state_name};
use holdfast_admin::{Admin, Table};
use holdfast_control::{Address, ShortForm};
use holdfast_proto::classes::STANDARD;
use holdfast_proto::control::{
    ChangeStorageRequest, CreateVolumeRequest, DeleteVolumeRequest, SetReplicasRequest, SetVolumeRequest, Volume,
    VolumeOptions,
};
use holdfast_proto::volume::Summary;
use serde_json::{Value, json};

use self::args::{CreateVolumeArgs, SetVolumeArgs, VolumeCommand};
use crate::common::admin::{AdminArgs, Administer, cell, connect, observer, print, print_all};
use crate::common::location::{Access, Location};
use crate::common::output::{listing_or, row, show_size, table};
use crate::common::progress::waiting_for_mounts;
use crate::common::{confirm, lists};
use crate::data::class;

/// Runs a volume command.
pub(crate) async fn run(Administer { command, admin: args }: Administer<VolumeCommand>) -> Result<()> {
    let open = async |at: &Location, access| {
        let (admin, name) = at.connect(&args, access).await?;
        anyhow::Ok((admin.volume(&name).await?, admin))
    };
    match command {
        VolumeCommand::Create(asked) => Box::pin(create(&args, &asked)).await,
        VolumeCommand::List => print_list(&args.connect().await?.volumes().await?, args.json),
        VolumeCommand::Show { name } => {
            let (volume, admin) = open(&name, Access::Inspect).await?;
            show(&admin, &volume, args.json).await
        }
        VolumeCommand::Set(asked) => Box::pin(set(&args, asked)).await,
        VolumeCommand::ExportMetadata { name, file, hold } => {
            let (volume, admin) = open(&name, Access::Change).await?;
            restore::export(&admin, &volume, &file, hold, args.json).await
        }
        VolumeCommand::Holds { name } => lists::of_volume(&args, name.as_ref(), restore::list_holds).await,
        VolumeCommand::ReleaseHold { name, hold, all: _ } => {
            let (volume, admin) = open(&name, Access::Change).await?;
            restore::release_holds(&admin, &volume, hold.as_deref(), args.json).await
        }
        VolumeCommand::ImportMetadata(asked) => {
            let (volume, admin) = open(&asked.name, Access::Change).await?;
            let (only_if_lost, discards_unchanged) =
                (!asked.force && !is_served(&volume), asked.discard_unchanged_files);
            let import = Import { admin: &admin, volume: &volume, only_if_lost, discards_unchanged };
            if asked.dry_run {
                return restore::dry_run(&import, &Export::read(&asked.file, &volume)?, args.json).await;
            }
            if !asked.force && is_served(&volume) {
                check_unused(&admin, &volume.name).await?;
            }
            Box::pin(restore::import(&import, Export::read(&asked.file, &volume)?, asked.yes, args.json)).await
        }
        VolumeCommand::Recover { name, from, keep, yes } => {
            let (volume, admin) = open(&name, Access::Change).await?;
            let file = keep.unwrap_or_else(|| format!("{}.recovered", volume.name).into());
            let export = salvage(&admin, &volume, from, &file, &mut observer(args.json)).await?;
            let import = Import { admin: &admin, volume: &volume, only_if_lost: true, discards_unchanged: false };
            Box::pin(restore::import(&import, export, yes, args.json)).await
        }
        VolumeCommand::Adopt { id, name } => unknown::adopt(&args.connect().await?, id, name, args.json).await,
        VolumeCommand::Discard { id, yes } => unknown::discard(&args.connect().await?, id, yes, args.json).await,
        VolumeCommand::Delete { name, yes, force, lost_metanodes } => {
            let (admin, name) = name.connect(&args, Access::Change).await?;
            if !force {
                check_unused(&admin, &name).await?;
            }
            if !yes && !confirm::is_typed(&deletion_question(&admin, &name).await?, &name)? {
                bail!("cancelled; nothing was deleted");
            }
            if !force && !yes {
                // The answer took its time.
                check_unused(&admin, &name).await?;
            }
            unknown::declare_lost(&admin, &lost_metanodes).await?;
            admin.delete_volume(DeleteVolumeRequest { name: name.clone(), volume: 0 }).await?;
            unknown::print_deleted(args.json, json!({ "deleted": name }), &name)
        }
    }
}

async fn show(admin: &Admin, volume: &Volume, json: bool) -> Result<()> {
    print_volume(volume, Table::try_summary(admin, volume).await, json)
}

async fn create(args: &AdminArgs, asked: &CreateVolumeArgs) -> Result<()> {
    let (name, async_dirs) = asked.name_and_asyncdirs()?;
    let (volmgr, name) = match Address::parse(name, ShortForm::LocalPath)? {
        Address::Volume(it) if it.path.as_os_str().is_empty() => (it.volmgr, it.volume),
        _ => (None, name.to_owned()),
    };
    let volmgr = volmgr.unwrap_or_else(|| args.volmgr());
    policy::check_creator(&asked.policy)?;
    let admin = connect(&volmgr).await?;
    let volume = admin.create_volume(creation(name.clone(), async_dirs, asked)).await?;
    let unset = || {
        format!(
            "volume '{name}' was created without --mode, --trash, --change-feed and rate limits; see 'holdfast volume set'"
        )
    };
    let summary = policy::set(&volmgr, &name, &asked.policy, false).await.with_context(unset)?;
    print_volume(&volume, Some(summary.unwrap_or_default()), args.json)
}

fn creation(name: String, async_dirs: bool, asked: &CreateVolumeArgs) -> CreateVolumeRequest {
    let options = VolumeOptions {
        label: asked.layout.label.clone().unwrap_or_default(),
        zones_count: asked.layout.zones.unwrap_or(0),
        compression: asked.compression.unwrap_or_default().into(),
        encrypt: asked.encrypt,
        replicas_count: asked.replicas.unwrap_or(0),
    };
    CreateVolumeRequest {
        name,
        quota_bytes: asked.quota.unwrap_or(0),
        async_dirs,
        failure_domain: asked.failure_domain.unwrap_or_default().into(),
        options: Some(options),
        ..CreateVolumeRequest::with_code(asked.code.map(|code| (code.k().into(), code.m().into())))
    }
}

/// Applies the settings in several requests. The name changes last, so that a command that failed can be repeated.
async fn set(args: &AdminArgs, asked: SetVolumeArgs) -> Result<()> {
    let SetVolumeArgs { rename, quota, failure_domain, asyncdirs, code, layout, compression, replicas, .. } = asked;
    let source = asked.name.volume(&args.volmgr(), Access::Change).await?;
    let (admin, name) = (connect(&source.volmgr).await?, source.volume);
    policy::set(&source.volmgr, &name, &asked.policy, asked.yes).await?;
    if let Some(replicas_count) = replicas {
        admin.set_replicas(SetReplicasRequest { name: name.clone(), replicas_count }).await?;
    }
    if code.is_some() || layout.label.is_some() || layout.zones.is_some() || compression.is_some() {
        let set_class = Some(class::change_of(STANDARD.to_owned(), code, layout, failure_domain));
        let compression = compression.map(Into::into);
        admin
            .change_storage(ChangeStorageRequest { name: name.clone(), compression, set_class, remove_class: None })
            .await?;
    }
    if rename.is_none() && quota.is_none() && failure_domain.is_none() && asyncdirs.is_none() {
        return show(&admin, &admin.volume(&name).await?, args.json).await;
    }
    let failure_domain = failure_domain.map(Into::into);
    let request = SetVolumeRequest {
        name,
        new_name: rename,
        quota_bytes: quota,
        failure_domain,
        async_dirs: asyncdirs,
        volume: 0,
    };
    let changing = admin.set_volume(request);
    let volume = if quota.is_some() { waiting_for_mounts(changing).await? } else { changing.await? };
    show(&admin, &volume, args.json).await
}

async fn deletion_question(admin: &Admin, name: &str) -> Result<String> {
    Ok(match Table::try_summary(admin, &admin.volume(name).await?).await.map_or(0, |it| it.snapshots_count) {
        0 => format!("Delete volume '{name}' and all its data?"),
        count => format!("Delete volume '{name}' and all its data, including {}?", counted(count, "snapshot")),
    })
}

/// Refuses a volume that somebody has mounted.
async fn check_unused(admin: &Admin, name: &str) -> Result<()> {
    let volume = admin.volume(name).await?;
    let clients = Table::of(admin, &volume)?
        .sessions()
        .await
        .context("cannot check whether the volume is mounted (--force skips the check)")?;
    let mounts: Vec<&str> = clients.iter().filter(|it| !it.is_suspended()).map(|it| it.description.as_str()).collect();
    if mounts.is_empty() {
        return Ok(());
    }
    bail!("volume '{name}' is mounted: {}; unmount it first, or use --force", mounts.join(", "))
}

pub(crate) fn json_of(volume: &Volume) -> Value {
    let metanode =
        |m: &holdfast_proto::control::Endpoint| json!({ "node": m.node, "address": m.address, "alive": m.alive });
    let object = json!({
        "id": volume.volume,
        "incarnation": volume.incarnation,
        "name": volume.name,
        "state": state_name(volume),
        "code": format!("{}+{}", volume.data_shards, volume.parity_shards),
        "quota_bytes": if volume.quota_bytes == 0 { Value::Null } else { volume.quota_bytes.into() },
        "failure_domain": domain_name(volume),
        "survives": crate::common::survival::json_of_volume(volume),
        "asyncdirs": volume.async_dirs,
        "used_bytes": volume.used_bytes,
        "available_bytes": volume.available_bytes,
        "inodes": volume.inodes_count,
        "export_holds": volume.holds_count,
        "retained_bytes": volume.retained_bytes,
        "block_groups": volume.groups_count,
        "created_ns": volume.created_ns,
        "leader_node": if volume.leader_node == 0 { Value::Null } else { volume.leader_node.into() },
        "metanodes": volume.metanodes.iter().map(metanode).collect::<Vec<_>>(),
        "cluster": volume.cluster,
        "open_slots": volume.open_slots,
        "open_bytes": volume.open_bytes,
        "rebuilt_bytes_per_s": volume.rebuilt_bytes_per_s,
        "bare_groups": volume.bare_groups,
        "unreadable_groups": volume.unreadable_groups,
        "crowded_groups": volume.crowded_groups,
        "crowded_replicas": volume.crowded_replicas,
        "chunks": crate::volumes::volume::chunks::json_of(&volume.chunks),
        "damaged_chunks": crate::volumes::volume::chunks::json_of(&volume.damaged),
        "held_back": Some(&volume.held_back).filter(|reason| !reason.is_empty()),
        "asleep": volume.asleep,
        "feature_level": volume.feature_level,
    });
    storage::with_fields(volume, object)
}

fn quota_of(volume: &Volume) -> String {
    if volume.quota_bytes == 0 { "none".to_owned() } else { show_size(volume.quota_bytes) }
}

fn holds_of(volume: &Volume) -> String {
    match volume.holds_count {
        0 => "none".to_owned(),
        count => format!("{count}, retaining {} (see 'holdfast volume holds')", show_size(volume.retained_bytes)),
    }
}

fn print_list(volumes: &[Volume], json: bool) -> Result<()> {
    let row = |v: &Volume| {
        row![
            v.name,
            state_name(v),
            format!("{}+{}", v.data_shards, v.parity_shards),
            show_size(v.used_bytes),
            show_size(v.available_bytes),
            quota_of(v),
            v.inodes_count,
            cell(survival::summary(v))
        ]
    };
    let head = ["NAME", "STATE", "CODE", "USED", "AVAILABLE", "QUOTA", "INODES", "FAULT TOLERANCE"];
    let text = listing_or(head, volumes.iter().map(row), "no volumes; create one with: holdfast volume create NAME");
    print_all(json, volumes, json_of, text)
}

fn print_volume(volume: &Volume, summary: Option<Summary>, json: bool) -> Result<()> {
    let facts = policy::facts(summary);
    let mut value = json_of(volume);
    facts.iter().for_each(|fact| value[fact.key] = fact.value.clone());
    let metanodes = volume.metanodes.iter().map(|m| {
        let role = if m.node == volume.leader_node { ", leader" } else { "" };
        let dead = if m.alive { "" } else { ", offline" };
        format!("{} (node {}{role}{dead})", m.address, m.node)
    });
    let settings = [
        row!["name", volume.name],
        row!["state", state_name(volume)],
        row!["code", format!("{}+{}", volume.data_shards, volume.parity_shards)],
        row!["failure domain", domain_name(volume).unwrap_or_else(|| "host".to_owned())],
        row!["survives", survival::details(volume).unwrap_or_else(|| "unknown".to_owned())],
        row!["asyncdirs", if volume.async_dirs { "on" } else { "off" }],
    ];
    let usage = [
        row!["used", show_size(volume.used_bytes)],
        row!["available", show_size(volume.available_bytes)],
        row!["quota", quota_of(volume)],
        row!["inodes", volume.inodes_count],
        row!["export holds", holds_of(volume)],
        row!["block groups", volume.groups_count],
        row!["metanodes", metanodes.collect::<Vec<_>>().join(", ")],
        row!["cluster", volume.cluster],
    ];
    let rows = [
        &settings[..],
        &Vec::from_iter(facts.into_iter().map(|fact| row![fact.label, fact.text])),
        &storage::lines(volume),
        &usage,
    ]
    .concat();
    let classes = if volume.storage.is_some() { class::text_of(volume) } else { String::new() };
    print(json, value, format!("{}\n{classes}", table(&rows)))
}
