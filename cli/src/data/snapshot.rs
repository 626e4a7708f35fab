//! `holdfast snapshot`: creates, lists and deletes snapshots.

mod delete;
mod diff;
mod holds;
mod rollback;
mod schedule;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use holdfast_admin::Table;
use holdfast_mirror::{path_of_snapshot, snapshots};
use holdfast_proto::meta::SessionKind;
use holdfast_proto::snapshots::timestamp;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Snapshot, SnapshotHold};
use holdfast_security::now_s;
use serde_json::{Value, json};

use crate::common::admin::{Administer, cell, connect, print};
use crate::common::lists::{self, List};
use crate::common::location::{Location, PATH_OR_ALL, PlaceArg};
use crate::common::output::{listing_or, parse_duration, row, show_size, show_time_ns, with_path};
use crate::common::own::{OwnPlace, suggest_mine};
use crate::common::place::{Place, with_place, with_sessions};
use crate::common::progress::waiting_for_mounts;
use crate::common::version::{Named, SNAPSHOT};

const SNAPSHOT_HELP: &str = "\
A snapshot is a read-only view of a volume or directory at one moment, at PATH/.snapshots/NAME.
It uses space only for data that is overwritten or deleted later.

Examples:
  holdfast snapshot create /mnt/demo/project before-upgrade
  holdfast snapshot list
  holdfast snapshot schedule demo hourly --every 1h --keep 24
  holdfast snapshot delete demo/project before-upgrade";

const LIST_HELP: &str = "\
HELD is the data that was overwritten or deleted while the snapshot was the latest one of that data.
'holdfast snapshot delete --dry-run' shows the part that no other snapshot or copy keeps.
HOLDS names what keeps the snapshot from being deleted; see 'holdfast snapshot hold'.";

const HOLD_HELP: &str = "\
Schedules skip a held snapshot, and 'snapshot delete' needs --force. Commands that read a snapshot
hold it while they run. An interrupted rollback keeps its hold, which has the tag 'rollback'.

Examples:
  holdfast snapshot hold demo daily-20260301-000000 --tag audit
  holdfast snapshot release demo daily-20260301-000000 --tag audit";

const DIFF_HELP: &str = "\
Each line starts with + (added), - (removed), M (modified) or R (replaced by another file).
A renamed file is removed and added; --json shows the inode numbers.
S3 objects appear under their keys; older versions only if both snapshots are of the volume.

Examples:
  holdfast snapshot diff demo/project monday
  holdfast snapshot diff demo/project monday tuesday";

const ROLLBACK_HELP: &str = "\
The present state is first saved as a snapshot named before-rollback-*, and all other snapshots stay.
Stop the programs that use the directory. If the command is interrupted, run it again.
Only PATH is changed. In a directory of a versioned bucket, replaced objects stay as older versions.
If the result would exceed a quota, the free space or the metanode's memory, nothing is changed.

Examples:
  holdfast snapshot rollback demo/project before-upgrade
  holdfast snapshot rollback demo/.snapshots/daily-20260301-000000/home/ann";

const SCHEDULE_HELP: &str = "\
The cluster takes one snapshot in each period, named NAME-YYYYMMDD-HHMMSS in UTC, and deletes the
schedule's oldest ones. Without a name, lists the schedules of PATH and the directories below it.

Examples:
  holdfast snapshot schedule demo daily --every 1d --keep 30
  holdfast snapshot schedule demo
  holdfast snapshot schedule demo daily --remove";

#[derive(Debug, Subcommand)]
#[command(after_help = SNAPSHOT_HELP)]
pub(crate) enum SnapshotCommand {
    /// Take a snapshot, including the pending writes of all mounts
    Create {
        #[command(flatten)]
        at: PlaceArg,
        /// Snapshot name [default: the time in UTC, as YYYYMMDD-HHMMSS]
        #[arg(value_parser = parse_name)]
        name: Option<String>,
    },
    /// List the snapshots of a directory and the directories below it
    #[command(after_help = LIST_HELP)]
    List {
        #[arg(help = PATH_OR_ALL)]
        path: Option<Location>,
        /// Only those in the .snapshots of that directory, through the mount; the default on a secure cluster without a credential
        #[arg(long)]
        mine: bool,
    },
    /// Delete snapshots of a directory
    #[command(alias = "remove")]
    Delete(DeleteArgs),
    /// Keep a snapshot from being deleted
    #[command(after_help = HOLD_HELP)]
    Hold(HoldArgs),
    /// Release a hold on a snapshot
    #[command(after_help = HOLD_HELP)]
    Release(HoldArgs),
    /// List the paths that have changed since a snapshot
    #[command(after_help = DIFF_HELP)]
    Diff {
        #[command(flatten)]
        at: PlaceArg,
        #[arg(help = SNAPSHOT)]
        from: Option<String>,
        /// Snapshot to compare it with [default: the present state]
        to: Option<String>,
    },
    /// Return a directory to the state of a snapshot
    #[command(after_help = ROLLBACK_HELP)]
    Rollback {
        #[command(flatten)]
        at: PlaceArg,
        #[arg(help = SNAPSHOT)]
        name: Option<String>,
        /// Also restore the S3 bucket's policy, versioning, CORS and lifecycle rules, notifications and tags
        #[arg(long)]
        bucket_settings: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Set, list or remove snapshot schedules
    #[command(after_help = SCHEDULE_HELP)]
    Schedule(ScheduleArgs),
}

#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    #[command(flatten)]
    at: PlaceArg,
    /// Snapshot names; omit them if PATH ends with .snapshots/NAME
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Only show how much data the deletion of all of them would free
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Proceed even if a snapshot is held, or replication uses it
    #[arg(long)]
    force: bool,
}

#[derive(Args, Debug)]
pub(crate) struct HoldArgs {
    #[command(flatten)]
    at: PlaceArg,
    #[arg(help = SNAPSHOT)]
    name: Option<String>,
    /// Name of the hold
    #[arg(long, default_value = "keep", value_parser = parse_name)]
    tag: String,
}

#[derive(Args, Debug)]
pub(crate) struct ScheduleArgs {
    #[arg(help = PATH_OR_ALL)]
    pub(crate) path: Option<Location>,
    /// Schedule name
    #[arg(value_parser = parse_name, requires = "action")]
    pub(crate) name: Option<String>,
    /// Period, such as 15min, 1h or 1d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, group = "action", requires_all = ["name", "keep"])]
    pub(crate) every: Option<Duration>,
    /// Number of snapshots to keep
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..), requires = "every")]
    pub(crate) keep: Option<u32>,
    /// Remove the schedule, and keep its snapshots
    #[arg(long, aliases = ["off", "none", "delete"], group = "action", requires = "name", conflicts_with = "keep")]
    pub(crate) remove: bool,
    /// Do not ask for confirmation if a lower count deletes snapshots
    #[arg(long)]
    pub(crate) yes: bool,
}

fn parse_name(text: &str) -> Result<String, &'static str> {
    holdfast_proto::snapshots::check_name(text).map(str::to_owned)
}

pub(crate) async fn run(Administer { command, admin }: Administer<SnapshotCommand>) -> Result<()> {
    let json = admin.json;
    match &command {
        SnapshotCommand::List { path, mine } => match OwnPlace::wanted(&admin, path.as_ref(), *mine).await? {
            Some(own) => list_own(&own, json).await,
            None => lists::of_place(&admin, path.as_ref(), list).await.map_err(suggest_mine),
        },
        SnapshotCommand::Create { at, name } => {
            with_place(&admin, &at.path, async |place| create(place, name.clone(), json).await).await
        }
        SnapshotCommand::Delete(args) => {
            let named = Named::of(&args.at.path, args.names.first().map(String::as_str))?;
            with_sessions(admin.volmgr.clone(), async |sessions| {
                Box::pin(delete::run(sessions, &named, args, json)).await
            })
            .await
        }
        SnapshotCommand::Hold(args) | SnapshotCommand::Release(args) => {
            let named = Named::of(&args.at.path, args.name.as_deref())?;
            with_sessions(admin.volmgr.clone(), async |sessions| {
                let place = sessions.locate(&named.at).await?;
                let found = named.find(sessions, &place).await?;
                match command {
                    SnapshotCommand::Hold(_) => holds::hold(&place, &found, &args.tag, json).await,
                    _ => holds::release(&place, &found, &args.tag, json).await,
                }
            })
            .await
        }
        SnapshotCommand::Diff { at, from, to } => {
            let is_in_path = to.is_none() && at.path.split_snapshot().is_some();
            let (from, to) = if is_in_path { (&None, from) } else { (from, to) };
            let from = Named::of(&at.path, from.as_deref())?;
            with_sessions(admin.volmgr.clone(), async |sessions| {
                Box::pin(diff::run(sessions, &from, to.as_deref(), json)).await
            })
            .await
        }
        SnapshotCommand::Rollback { at, name, bucket_settings, yes } => {
            let named = Named::of(&at.path, name.as_deref())?;
            with_sessions(admin.volmgr.clone(), async |sessions| {
                Box::pin(rollback::run(sessions, &named, *bucket_settings, *yes, json)).await
            })
            .await
        }
        SnapshotCommand::Schedule(args) => schedule::run(&admin, args).await,
    }
}

async fn create(place: &Place, name: Option<String>, json: bool) -> Result<()> {
    let name = name.unwrap_or_else(|| timestamp(now_s()));
    let taken = waiting_for_mounts(place.fs.take_snapshot(place.directory()?, &name, "")).await;
    taken.with_context(|| format!("cannot create snapshot '{name}' of {place}"))?;
    // Not every credential can list the clients.
    for client in Box::pin(suspended_writers(place)).await.unwrap_or_default() {
        eprintln!("holdfast: warning: client {client} is silent; the snapshot lacks what it has not flushed");
    }
    let text = if place.warn_if_hidden(&place.path).await? {
        format!("created snapshot '{name}' of {place}")
    } else {
        format!("created {place}/.snapshots/{name}")
    };
    print(json, json_of(&place.snapshot(&name).await?, &place.path, &[]), text)
}

/// The suspended sessions that may have acknowledged writes only in their memory.
async fn suspended_writers(place: &Place) -> Result<Vec<String>> {
    let admin = connect(&place.volmgr).await?;
    let sessions = Table::of(&admin, &admin.volume(&place.volume).await?)?.sessions().await?;
    let buffers = |kind| !matches!(kind, SessionKind::Command | SessionKind::S3 | SessionKind::Blobs);
    Ok(sessions
        .into_iter()
        .filter(|it| it.suspended_ms.is_some() && buffers(it.kind()))
        .map(|it| it.description)
        .collect())
}

async fn list(place: &Place) -> Result<List> {
    let (all, mut paths) = (snapshots(&place.fs).await?, BTreeMap::new());
    for (directory, snapshot) in all.iter().map(|it| (it.directory, it)).collect::<BTreeMap<_, _>>() {
        let Some(path) = path_of_snapshot(&place.fs, snapshot).await?.filter(|it| it.starts_with(&place.path)) else {
            continue;
        };
        if !snapshot.is_detached() {
            place.warn_if_hidden(&path).await?;
        }
        paths.insert(directory, path);
    }
    if paths.is_empty() {
        place.directory()?;
    }
    let all_holds = holdfast_mirror::holds(&place.fs).await?;
    let shown = || all.iter().filter_map(|it| Some((it, paths.get(&it.directory)?)));
    let rows = shown().map(|(it, path)| {
        row![
            place.show(path) + if it.is_detached() { " (removed)" } else { "" },
            it.name,
            show_time_ns(it.created_ns),
            show_size(it.held_bytes),
            cell(origin_of(it)),
            cell(holds::show(&holds::on(&all_holds, it)))
        ]
    });
    let text =
        listing_or(["PATH", "NAME", "CREATED", "HELD", "ORIGIN", "HOLDS"], rows, &format!("{place} has no snapshots"));
    Ok((shown().map(|(it, path)| json_of(it, path, &all_holds)).collect(), text))
}

async fn list_own(own: &OwnPlace, json: bool) -> Result<()> {
    let pages = own.pages(Subject::OwnSnapshots(own.directory)).await.context("cannot list the snapshots")?;
    let all = Vec::from_iter(pages.into_iter().flat_map(|page| page.snapshots));
    let values = all.iter().map(|it| json!({ "id": it.id, "name": it.name, "created_ns": it.created_ns }));
    let rows = all.iter().map(|it| row![format!(".snapshots/{}", it.name.escape_debug()), show_time_ns(it.created_ns)]);
    print(json, values.collect::<Value>(), listing_or(["NAME", "CREATED"], rows, "no snapshot has this directory"))
}

fn origin_of(snapshot: &Snapshot) -> Option<&String> {
    Some(&snapshot.origin).filter(|origin| !origin.is_empty())
}

fn json_of(snapshot: &Snapshot, path: &Path, all_holds: &[SnapshotHold]) -> Value {
    let Snapshot { id, name, created_ns, held_bytes, .. } = snapshot;
    let mut value = json!({ "id": id, "name": name, "created_ns": created_ns, "held_bytes": held_bytes, "origin": origin_of(snapshot) });
    value["is_directory_removed"] = snapshot.is_detached().into();
    value["holds"] = holds::json_of(&holds::on(all_holds, snapshot));
    with_path(value, "path", path)
}
