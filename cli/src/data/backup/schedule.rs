//! `holdfast backup schedule`. A job beside the leading volume manager makes the backups.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdfast_admin::Table;
use holdfast_admin::health::Status;
use holdfast_backup::scheduled::{Keys, delete_snapshots};
use holdfast_client::Error;
use holdfast_proto::Origin;
use holdfast_proto::backup::{Backups, Schedule};
use holdfast_proto::meta::Code;
use holdfast_proto::volume::{Mode, Policy};
use holdfast_security::now_s;
use serde_json::{Value, json};

use super::stored::read_keys;
use crate::common::admin::{AdminArgs, connect, print};
use crate::common::backups;
use crate::common::confirm;
use crate::common::location::{Access, Location, VOLUME_OR_ALL};
use crate::common::output::parse_duration;
use crate::common::place::{Place, with_place};

const SCHEDULE_HELP: &str = "\
The cluster backs up the whole volume to a store; see 'holdfast store add'. The first backup begins
at once. Options that are left out stay as they are, and without any the command shows the schedules.

Only the public half of --backup-key goes to the cluster. Keep the file elsewhere: nothing else
decrypts the backups.

Examples:
  holdfast backup schedule photos --store vault --backup-key backup.key
  holdfast backup schedule photos --at 02:00 --keep 90
  holdfast backup schedule photos --now
  holdfast backup schedule";

const DAY_S: u64 = 86_400;

#[derive(clap::Args, Debug)]
#[command(after_help = SCHEDULE_HELP)]
pub(crate) struct ScheduleArgs {
    #[arg(help = VOLUME_OR_ALL)]
    volume: Option<Location>,
    #[command(flatten)]
    changes: Option<Changes>,
    /// End the backups; those in the store stay
    #[arg(long, requires = "volume", conflicts_with = "Changes")]
    remove: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(clap::Args, Debug)]
#[group(requires = "volume")]
struct Changes {
    /// The store that gets the backups
    #[arg(long, value_name = "NAME")]
    store: Option<String>,
    /// Encrypt them for the age key in this file, which is created if it does not exist
    #[arg(long, value_name = "FILE")]
    backup_key: Option<PathBuf>,
    /// Do not encrypt them; not for an encrypted volume
    #[arg(long, conflicts_with = "backup_key")]
    allow_plaintext: bool,
    /// Time between backups [default: 1d]
    #[arg(long, value_name = "DURATION", value_parser = parse_interval)]
    every: Option<u64>,
    /// Time of a backup, in UTC [default: 00:00]
    #[arg(long, value_name = "HH:MM", value_parser = parse_time_of_day)]
    at: Option<u64>,
    /// Backups to keep; older ones stay while these need them [default: 30]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    keep: Option<u32>,
    /// Make one in this many backups full, and the others incremental [default: 30]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    full_every: Option<u32>,
    /// Time after which a backup is read back again [default: 30d]
    #[arg(long, value_name = "DURATION", value_parser = parse_interval)]
    check_every: Option<u64>,
    /// Begin a backup now
    #[arg(long)]
    now: bool,
    /// Begin a full backup now
    #[arg(long)]
    full: bool,
}

fn parse_interval(text: &str) -> Result<u64, &'static str> {
    let seconds = parse_duration(text).as_ref().map(Duration::as_secs).ok();
    seconds.filter(|it| (1..=3660 * DAY_S).contains(it)).ok_or("expected a duration from 1s to 10 years, such as 6h")
}

fn parse_time_of_day(text: &str) -> Result<u64, &'static str> {
    let parts = text.split_once(':').and_then(|(hour, minute)| Some((hour.parse().ok()?, minute.parse().ok()?)));
    let Some((hour @ 0..24_u64, minute @ 0..60_u64)) = parts else { return Err("expected a time from 00:00 to 23:59") };
    Ok(hour * 3600 + minute * 60)
}

/// A new key is durable before the cluster gets it.
fn recipient_in(path: &Path) -> Result<String> {
    if path.symlink_metadata().is_err() {
        let create = || {
            let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
            file.write_all(Keys::generate().as_bytes())?;
            file.sync_all()?;
            holdfast_storage::sync_parent(&std::path::absolute(path)?)
        };
        create().with_context(|| format!("cannot create {}", path.display()))?;
        eprintln!(
            "holdfast: created a new key in {}; keep it outside the cluster, because no restore works without it",
            path.display()
        );
    }
    Ok(read_keys(path)?.recipient())
}

impl Changes {
    fn applied_to(&self, former: Option<Schedule>) -> Schedule {
        let first = || Schedule {
            period_s: DAY_S,
            keep_count: 30,
            chain_length: 30,
            check_period_s: 30 * DAY_S,
            created_s: now_s(),
            ..Schedule::default()
        };
        let former = former.unwrap_or_else(first);
        Schedule {
            store: self.store.clone().unwrap_or(former.store),
            period_s: self.every.unwrap_or(former.period_s),
            offset_s: self.at.unwrap_or(former.offset_s),
            keep_count: self.keep.unwrap_or(former.keep_count),
            chain_length: self.full_every.unwrap_or(former.chain_length),
            check_period_s: self.check_every.unwrap_or(former.check_period_s),
            recipient: if self.allow_plaintext { String::new() } else { former.recipient },
            created_s: former.created_s,
        }
    }

    /// Refuses what cannot work, or would expose data.
    async fn checked(&self, place: &Place, policy: &Policy, yes: bool) -> Result<Schedule> {
        let mut schedule = self.applied_to(policy.backups.as_ref().and_then(|it| it.schedule.clone()));
        let (volume, store) = (&place.volume, &schedule.store);
        ensure!(policy.mode() != Mode::Replica, "volume '{volume}' is a replica; schedule the backups at its source");
        ensure!(!store.is_empty(), "volume '{volume}' has no schedule yet; give --store");
        let stores = connect(&place.volmgr).await?.cluster().await?.stores;
        ensure!(
            stores.iter().any(|it| it.name == *store),
            "there is no store '{store}'; see 'holdfast store add --help'"
        );
        let former =
            policy.backups.iter().flat_map(|it| &it.schedule).map(|it| &it.recipient).find(|it| !it.is_empty());
        if let Some((path, former)) = self.backup_key.as_deref().zip(former)
            && (!path.exists() || read_keys(path)?.recipient() != *former)
        {
            let what = if path.exists() { "the key" } else { "a new key" };
            let effect = format!("This replaces the key of the backups with {what} in {}.", path.display());
            confirm::require(yes, format!("{effect} The present key will not decrypt later backups.")).await?;
        }
        schedule.recipient = self.backup_key.as_deref().map_or(Ok(schedule.recipient), recipient_in)?;
        if schedule.recipient.is_empty() {
            ensure!(
                !place.fs.refresh_storage().await?.is_encrypted,
                "volume '{volume}' is encrypted, so its backups need --backup-key FILE"
            );
            ensure!(
                self.allow_plaintext || self.store.is_none(),
                "whoever can read the bucket could read the backups; give --backup-key FILE, or --allow-plaintext"
            );
        }
        Ok(schedule)
    }
}

/// A running job stops if the schedule changes, and the next one continues what it can.
fn with_schedule(former: Backups, schedule: &Schedule, is_requested: bool) -> Backups {
    let is_requested = is_requested || former.is_requested;
    match &former.schedule {
        Some(it) if it == schedule => Backups { is_requested, ..former },
        Some(it) if it.store == schedule.store => {
            let inventory = former.inventory.map(|it| holdfast_proto::backup::Inventory { check_due_s: Some(0), ..it });
            Backups { schedule: Some(schedule.clone()), is_requested, attempt: 0, inventory, ..former }
        }
        _ => Backups { schedule: Some(Schedule { created_s: now_s(), ..schedule.clone() }), ..Backups::default() },
    }
}

async fn set_backups(place: &Place, change: impl Fn(Backups) -> Backups) -> Result<()> {
    let changing = place.fs.change_policy(|policy| {
        policy.backups = Some(Box::new(change(*policy.backups.take().unwrap_or_default())));
        Ok::<_, Error>(())
    });
    match changing.await {
        Err(Error::Refused { code: Code::NotSupported, .. }) => {
            anyhow::bail!("volume '{}' does not support scheduled backups yet; finish the upgrade", place.volume)
        }
        outcome => Ok(outcome.map(drop)?),
    }
}

async fn change(place: &Place, args: &ScheduleArgs, json: bool) -> Result<()> {
    let (volume, policy) = (&place.volume, holdfast_mirror::policy(&place.fs).await?);
    ensure!(place.name().is_empty(), "only a whole volume can have a schedule of backups");
    let Some(changes) = &args.changes else {
        ensure!(policy.backups.is_some(), "volume '{volume}' has no schedule of backups");
        set_backups(place, |_| Backups::default()).await?;
        delete_snapshots(&place.fs, |_| false).await?;
        return print(
            json,
            json!({ "removed": volume }),
            format!("volume '{volume}' is no longer backed up; its backups stay in the store"),
        );
    };
    let schedule = changes.checked(place, &policy, args.yes).await?;
    let kept_count = policy.backups.and_then(|it| it.inventory).map_or(0, |it| it.restorable_count);
    if let Some(keep) = changes.keep.filter(|it| u64::from(*it) < kept_count) {
        confirm::require(args.yes, format!("This deletes up to {} backups.", kept_count - u64::from(keep))).await?;
    }
    if changes.full {
        // An incremental backup needs the snapshot of the one before it.
        delete_snapshots(&place.fs, |_| false).await?;
        let is_held = holdfast_mirror::snapshots(&place.fs).await?.iter().any(|it| it.origin() == Origin::Backup);
        ensure!(!is_held, "the snapshot of a backup is in use; see 'holdfast snapshot list {volume}', and try again");
    }
    set_backups(place, |former| with_schedule(former, &schedule, changes.now || changes.full)).await?;
    // Metanodes of an earlier release drop the field.
    let backups =
        holdfast_mirror::policy(&place.fs).await?.backups.context("the schedule was not stored; finish the upgrade")?;
    print(json, backups::json_of(volume, &backups, now_s()), backups::table([(volume.as_str(), &*backups)], now_s()))
}

async fn list(args: &AdminArgs, at: Option<&Location>) -> Result<()> {
    let (admin, only) = match at {
        Some(at) => at.connect(args, Access::Inspect).await.map(|(admin, name)| (admin, Some(name)))?,
        None => (args.connect().await?, None),
    };
    let mut status = Status::query(&admin).await?;
    if let Some(name) = &only {
        // The volume managers hear of a change only with the next heartbeat.
        let mut volume = admin.volume(name).await?;
        if admin.may_administer() {
            volume.backups = Table::of(&admin, &volume)?.summary().await?.policy.and_then(|it| it.backups);
        }
        status.volumes = vec![volume];
    }
    let (all, now_s) = (Vec::from_iter(status.backups()), status.now_s());
    let failure = |volume: &str| {
        let own = status.duties.iter().map(|it| &it.report).filter(|it| it.duty == "backup" && it.volume == volume);
        own.filter(|it| it.failing_ms().is_some()).find_map(|it| Some(it.failure.as_ref()?.error.clone()))
    };
    let mut text =
        if all.is_empty() { "no backups are scheduled".to_owned() } else { backups::table(all.clone(), now_s) };
    let mut values = Vec::new();
    for (volume, backups) in all {
        text.extend(failure(volume).map(|error| format!("volume '{volume}': the last attempt has failed: {error}\n")));
        values.push_mut(backups::json_of(volume, backups, now_s))["error"] = failure(volume).into();
    }
    print(args.json, Value::from(values), text)
}

pub(super) async fn run(admin: &AdminArgs, args: &ScheduleArgs) -> Result<()> {
    match args.volume.as_ref().filter(|_| args.remove || args.changes.is_some()) {
        Some(at) => with_place(admin, at, async |place| Box::pin(change(place, args, admin.json)).await).await,
        None => Box::pin(list(admin, args.volume.as_ref())).await,
    }
}
