//! `holdfast trash`: lists and purges deleted names.

mod restore;
mod rules;
mod scope;

use std::collections::BTreeMap;

use anyhow::Result;
use clap::{Args, Subcommand};
use holdfast_admin::text::counted;
use holdfast_proto::volume::Purge;
use holdfast_proto::volume::manage::Change;
use holdfast_volume::as_path;
use holdfast_volume::feed::with_key;
use holdfast_volume::trash::{Entry, Store, entries};
use serde_json::{Value, json};

use self::scope::{Scope, locate};
use crate::common::admin::{Administer, cell, print};
use crate::common::confirm;
use crate::common::lists::{self, List};
use crate::common::location::{Location, PATH_OR_ALL, PlaceArg};
use crate::common::objects::shown;
use crate::common::output::{listing, row, show_actor, show_path, show_size, show_time_ns};
use crate::common::own::{OwnPlace, suggest_mine};
use crate::common::place::{Place, with_sessions};
use crate::common::progress::{Progress, bar};
use crate::common::values::parse_time_ns;

const TRASH_HELP: &str = "\
While a volume's trash is on, it keeps every deleted or replaced name under its former path.
Any user can list and restore their own files, by a path on their mount.
A TIME is an age, such as 2h, or a date or time in UTC, such as 2026-03-01 or 2026-03-01T12:00:00Z.

Examples:
  holdfast volume set demo --trash 7d
  holdfast trash list demo --since 1h
  holdfast trash list --mine
  holdfast trash restore /mnt/demo/project
  holdfast trash empty demo --before 1d";

const RESTORE_HELP: &str = "\
By default, this undoes the last deletion at or below PATH, such as one 'rm -rf', and leaves entries
that were deleted earlier. It never overwrites. If it is interrupted, run it again.

Journals, lock files and scratch files that programs deleted themselves stay in the trash, unless PATH
names one.

Examples:
  holdfast trash restore demo/project
  holdfast trash restore demo/project --since 2h --dry-run
  holdfast trash restore demo/notes.txt --id 17 --to demo/notes.old";

#[derive(Debug, Subcommand)]
#[command(after_help = TRASH_HELP)]
pub(crate) enum TrashCommand {
    /// List what was deleted at or below a path, oldest first
    List {
        #[arg(help = PATH_OR_ALL)]
        path: Option<Location>,
        /// Only what was deleted since this time or age
        #[arg(long = "since", value_name = "TIME", value_parser = parse_time_ns)]
        since_ns: Option<i64>,
        /// Only your own files, through the mount; the default on a secure cluster without a credential
        #[arg(long)]
        mine: bool,
    },
    /// Restore a deleted file or tree
    #[command(after_help = RESTORE_HELP)]
    Restore(RestoreArgs),
    /// Move unused files to the trash automatically: set, list or remove purge rules
    #[command(after_help = rules::RULE_HELP)]
    Rule(rules::RuleArgs),
    /// Permanently delete the entries at or below a path
    Empty {
        #[command(flatten)]
        at: PlaceArg,
        /// Only what was deleted before this time or age
        #[arg(long = "before", value_name = "TIME", value_parser = parse_time_ns)]
        before_ns: Option<i64>,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    pub(crate) at: PlaceArg,
    /// Restore under this path of the same volume
    #[arg(long, value_name = "PATH")]
    pub(crate) to: Option<Location>,
    /// Restore what was deleted since this time or age, except temporary files
    #[arg(long = "since", value_name = "TIME", value_parser = parse_time_ns)]
    pub(crate) since_ns: Option<i64>,
    /// Restore everything, however long ago it was deleted, except temporary files; with --to, except old journals
    #[arg(long, conflicts_with = "since_ns")]
    pub(crate) all: bool,
    /// Undo the deletion that ended with this entry; see 'holdfast trash list'
    #[arg(long)]
    pub(crate) id: Option<u64>,
    /// Only your own files, through the mount; the default on a secure cluster without a credential
    #[arg(long)]
    pub(crate) mine: bool,
    /// Only list the selected entries
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask before restoring into an existing directory
    #[arg(long)]
    pub(crate) yes: bool,
}

pub(crate) async fn run(Administer { command, admin }: Administer<TrashCommand>) -> Result<()> {
    let json = admin.json;
    match &command {
        TrashCommand::List { path, since_ns, mine } => match OwnPlace::wanted(&admin, path.as_ref(), *mine).await? {
            Some(own) => {
                let (value, text) = list_since(&Scope::of_user(&own), *since_ns, json).await?;
                print(json, value, text)
            }
            None => {
                let list = async |at: &Location| {
                    with_sessions(admin.volmgr.clone(), async |sessions| {
                        list_since(&Scope::of_volume(&locate(sessions, at).await?), *since_ns, json).await
                    })
                    .await
                };
                lists::of(&admin, path.as_ref(), list).await.map_err(suggest_mine)
            }
        },
        TrashCommand::Restore(args) => match OwnPlace::wanted(&admin, Some(&args.at.path), args.mine).await? {
            Some(own) => Box::pin(restore::as_user(&own, args, json)).await,
            None => with_sessions(admin.volmgr.clone(), async |sessions| {
                restore::as_administrator(sessions, args, json).await
            })
            .await
            .map_err(suggest_mine),
        },
        TrashCommand::Rule(args) => Box::pin(rules::run(&admin, args)).await,
        TrashCommand::Empty { at, before_ns, yes } => {
            with_sessions(admin.volmgr.clone(), async |sessions| {
                empty(&locate(sessions, &at.path).await?, before_ns.unwrap_or(i64::MAX), *yes, json).await
            })
            .await
        }
    }
}

async fn list_since(scope: &Scope<'_, impl Store>, since_ns: Option<i64>, json: bool) -> Result<List> {
    let found = entries(scope.store, |it| it.is_within(scope.path) && Some(it.removed_ns) >= since_ns).await?;
    if found.is_empty() {
        return Ok((json!([]), scope.nothing().await?));
    }
    let (value, text) = list(scope, found.iter(), json);
    let count = found.iter().filter(|it| shown(&it.role(), &it.path).is_some()).count();
    let total = format!("{}, {}", counted(count as u64, "item"), show_size(total_bytes(&found)));
    Ok((value, format!("{}\n{total}", text.trim_end())))
}

/// Counts a file with several entries once.
fn total_bytes(entries: &[Entry]) -> u64 {
    BTreeMap::from_iter(entries.iter().map(|it| (it.inode, it.size_bytes))).into_values().fold(0, u64::saturating_add)
}

/// Builds only the wanted form, because a trash can have millions of entries.
fn list<'a>(scope: &Scope<'_, impl Store>, entries: impl Iterator<Item = &'a Entry>, json: bool) -> List {
    let value = |entry: &Entry| {
        let Entry { id, removed_ns, inode, path, is_directory, uid, size_bytes, remover, was_replaced, .. } = entry;
        let value = json!({
            "id": id, "deleted_ns": removed_ns, "inode": inode.0, "is_directory": is_directory, "uid": uid, "size_bytes": size_bytes,
            "program": remover.as_ref().map(|it| String::from_utf8_lossy(&it.program)),
            "pid": remover.as_ref().map(|it| it.pid), "replaced": was_replaced,
            "actor": entry.actor.as_deref().map(holdfast_volume::feed::actor_json),
        });
        with_key(scope.with_path(value, path), &entry.role())
    };
    let row = |it: &Entry| {
        let (size, slash) = if it.is_directory { (None, "/") } else { (Some(show_size(it.size_bytes)), "") };
        let role = it.role();
        let (name, suffix) = shown(&role, &it.path)?;
        let by = match it.program() {
            _ if it.was_replaced => "(rename)".to_owned(),
            _ if it.is_by_gateway => "(s3)".to_owned(),
            program => cell(program.map(|name| show_path(as_path(name)))),
        };
        Some(row![
            it.id,
            show_time_ns(it.removed_ns),
            it.uid,
            cell(size),
            by,
            cell(it.actor.as_deref().map(show_actor)),
            scope.show(name) + slash + suffix
        ])
    };
    if json {
        (entries.map(value).collect(), String::new())
    } else {
        (Value::Null, listing(["ID", "DELETED", "UID", "SIZE", "BY", "ACTOR", "PATH"], entries.filter_map(row)))
    }
}

async fn empty(place: &Place, before_ns: i64, yes: bool, json: bool) -> Result<()> {
    let found = entries(&place.fs, |it| it.is_within(&place.path) && it.removed_ns < before_ns).await?;
    let (count, size_bytes) = (found.len() as u64, total_bytes(&found));
    let what = format!("{} ({}) from the trash of {place}", counted(count, "item"), show_size(size_bytes));
    confirm::require(yes || count == 0, format!("This permanently deletes {what}.")).await?;
    let mut line = Progress::begin(json);
    for (done, batch) in (0..).step_by(Purge::IDS_MAX).zip(found.chunks(Purge::IDS_MAX)) {
        line.show(|_| format!("deleting {}", bar(done, count)));
        place.fs.manage(Change::Purge(Purge { ids: batch.iter().map(|it| it.id).collect() })).await?;
    }
    drop(line);
    print(json, json!({ "deleted": count, "size_bytes": size_bytes }), format!("deleted {what}"))
}
