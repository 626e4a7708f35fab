//! `holdfast backup restore` and `verify`.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use holdfast_admin::text::counted;
use holdfast_backup::archive::Start;
use holdfast_backup::{Progress, Restore, Restored};
use holdfast_client::{NewNode, Owner};
use holdfast_common::InodeId;
use holdfast_mirror::bucket::is_versioned;
use holdfast_process::units::parse_bandwidth;
use holdfast_proto::snapshots::tag_of;
use serde_json::{Value, json};

use super::input::InputArgs;
use super::report::{paced, summary, watch, with_totals};
use crate::common::admin::{AdminArgs, cell, connect, print};
use crate::common::job;
use crate::common::location::PlaceArg;
use crate::common::output::{listing, show_path, show_time_ns};
use crate::common::place::{Place, Sessions};

const RESTORE_HELP: &str = "\
A full backup needs an empty volume, or an empty or new directory. Incremental backups follow in
order, in the same command or in later ones. If the command is interrupted, run it again.

With --lost, a file that may have changed since the backup stays as it is, and gets the backup's
version beside it, as NAME.restored.

Examples:
  holdfast backup restore restored monday.tar tuesday.tar
  holdfast backup restore demo/recovered /backup/monday.tar.* --no-settings --no-locks
  holdfast backup restore demo/recovered monday.tar tuesday.tar --path projects/report
  holdfast backup restore photos --from https://s3.example.com/bucket/holdfast --key-file store.key --backup-key backup.key
  holdfast backup restore demo/recovered --from vault --backup photos@42 --path projects/report
  holdfast backup restore photos --lost
  restic dump latest /monday.tar | holdfast backup restore restored";

#[derive(clap::Args, Debug)]
#[command(after_help = RESTORE_HELP)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    at: PlaceArg,
    /// Restore only this file or S3 key, or the contents of this directory, with their older versions; without settings
    #[arg(long = "path", value_name = "PATH")]
    only: Option<PathBuf>,
    /// Leave the quotas, schedules and volume settings of the target as they are
    #[arg(long)]
    no_settings: bool,
    /// Do not enforce Object Lock yet: for a trial, or if more archives will follow; see 'backup lock'
    #[arg(long)]
    no_locks: bool,
    /// Most file data to transfer per second, such as 50M
    #[arg(long, value_name = "SIZE", value_parser = parse_bandwidth)]
    rate: Option<u64>,
    /// Undo changes since the last complete restore, after saving them in a snapshot
    #[arg(long)]
    force: bool,
    /// Restore the backup of an encrypted volume into one that is not encrypted
    #[arg(long)]
    allow_unencrypted: bool,
    /// Restore only the files whose data is lost, in place [default source: the volume's scheduled backups]
    #[arg(long, conflicts_with_all = ["only", "force", "no_settings", "no_locks"])]
    lost: bool,
    /// With --lost, also read all shards to find them, as fsck does
    #[arg(long, requires = "lost")]
    verify_data: bool,
    #[command(flatten)]
    input: InputArgs,
}

/// A name from an archive, without control characters.
fn printable(text: &str) -> String {
    show_path(Path::new(text))
}

fn json_of(start: &Start) -> Value {
    let since = start.base.map(|_| &start.base_name);
    json!({ "source": start.source, "snapshot": start.name, "since": since, "created_ns": start.identity.created_ns })
}

pub(super) async fn verify(input: InputArgs, admin: &AdminArgs) -> Result<()> {
    let (done, mut verified, json) = (Progress::default(), Vec::<Start>::new(), admin.json);
    let mut archives = input.find(admin, None).await?.open(None, &done).await?;
    let work = async {
        while let Some(start) = archives.upcoming() {
            // The reader checks each later archive against its predecessor.
            if let Some(first) = verified.first().filter(|it| it.base == Some(start.identity)) {
                return Err(anyhow::Error::from(first.out_of_order()));
            }
            archives.verify().await?;
            verified.push(*start);
        }
        anyhow::Ok(())
    };
    watch(&done, json, Box::pin(work)).await?;
    if let Some(first) = verified.first().filter(|it| it.base.is_some()) {
        let (name, base) = (printable(&first.name), printable(&first.base_name));
        eprintln!("holdfast: warning: the backup of '{name}' is incremental; a restore also needs that of '{base}'");
    }
    let rows = verified.iter().map(|it| {
        let since = cell(it.base.map(|_| printable(&it.base_name)));
        vec![printable(&it.source), printable(&it.name), since, show_time_ns(it.identity.created_ns)]
    });
    let table = listing(["SOURCE", "SNAPSHOT", "SINCE", "CREATED"], rows);
    let text =
        format!("{}\nverified {}: {}", table.trim_end(), counted(verified.len() as u64, "archive"), summary(&done));
    print(json, with_totals(json!({ "archives": Value::from_iter(verified.iter().map(json_of)) }), &done), text)
}

pub(super) async fn run(sessions: &Sessions, args: RestoreArgs, options: &AdminArgs) -> Result<()> {
    let (done, job, json) = (paced(args.rate), job::unlimited(), options.json);
    if args.lost {
        let place = sessions.locate_for_job(&args.at.path).await?;
        return Box::pin(super::lost::restore(&place, &args.input, args.verify_data, &done, json)).await;
    }
    let input = match args.input.is_stored() {
        true => args.input.find_for(&sessions.locate(&args.at.path).await?).await?,
        false => args.input.find(options, None).await?,
    };
    sessions.defer_changes();
    let selection = match &args.only {
        Some(path) => {
            let place = sessions.locate(&args.at.path).await?;
            let has_versions = place.name().is_empty() || is_versioned(&place.fs, InodeId::ROOT).await?;
            Some(input.select(path, has_versions, json).await?)
        }
        None => None,
    };
    let archives = input.open(selection, &done).await?;
    let first = archives.upcoming().context("the input has no archive")?;
    let place = sessions.locate_for_job(&args.at.path).await?;
    ensure!(
        args.allow_unencrypted || !first.storage.is_encrypted || place.fs.refresh_storage().await?.is_encrypted,
        "the backup is of an encrypted volume, but '{}' is not encrypted; create one with --encrypt, or add --allow-unencrypted",
        place.volume
    );
    let admin = if args.no_settings || args.only.is_some() { None } else { Some(connect(&place.volmgr).await?) };
    let settings = admin.as_ref().map(|admin| (admin, place.volume.as_str()));
    let restore = Restore {
        fs: &place.fs,
        top: top(&place, &first).await?,
        settings,
        force: args.force,
        enforces_locks: !args.no_locks,
        is_final: args.only.is_some(),
        job: &job,
    };
    let Restored { last, applied_count, mut warnings, locks, is_locked } =
        watch(&done, json, restore.run(archives)).await.with_context(|| format!("cannot restore {place}"))?;
    if !place.name().is_empty() && last.settings.policy.is_none() {
        crate::common::objects::warn_of_overlong_keys(&place).await?;
    }
    warnings.extend(super::lock::remark(&place, locks, is_locked));
    for warning in &warnings {
        eprintln!("holdfast: warning: {warning}");
    }
    let mut value = with_totals(json_of(&last), &done);
    value["applied"] = applied_count.into();
    value["warnings"] = warnings.into();
    let what = format!("snapshot '{}' of {}", printable(&last.name), printable(&last.source));
    print(json, value, format!("restored {what} to {place}: {}", summary(&done)))
}

/// The target directory, which is created for a full backup.
async fn top(place: &Place, first: &Start) -> Result<InodeId> {
    if place.found.is_none() && first.base.is_none() {
        let (parent, name) = place.parent().await?;
        let made = place.fs.create_node(parent, name, NewNode::Directory, 0_u32, Owner { uid: 0, gid: 0 }).await;
        return Ok(made.with_context(|| format!("cannot create {place}"))?.inode);
    }
    let directory = place.directory()?;
    ensure!(tag_of(directory) == 0, "{place} is in a snapshot or a replica");
    Ok(directory)
}
