//! `holdfast replication`: creates, promotes and deletes replicas.

mod list;
mod source;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use holdfast_client::FileSystem;
use holdfast_control::{ShortForm, VolumeAddress};
use holdfast_host::config::{SenderConfig, parse_volume};
use holdfast_host::replication::{End, Round, Sender, choose, destination_of};
use holdfast_mirror::replication::{self, Promotion, Setup};
use holdfast_mirror::{Error, policy};
use holdfast_proto::volume::{Freshness, Replication};
use holdfast_security::now_s;
use serde_json::json;

use crate::common::admin::{Administer, print, volmgr_address};
use crate::common::location::{Access, Location, host_and_volume};
use crate::common::output::{parse_duration, parse_quota, show_size, show_time_ns};
use crate::common::place::{Sessions, with_sessions};
use crate::common::progress::{Progress, waiting_for_mounts};
use crate::common::{confirm, job};

const VOLUME: &str = "[HOST[:PORT],.../]VOLUME";

const REPLICATION_HELP: &str = "\
A replica is a read-only volume that always shows one complete snapshot of its source.

Examples:
  holdfast replication create photos site-b/photos --every 5min --rate 50M
  holdfast replication run photos
  holdfast replication list
  holdfast replication promote site-b:/photos";

const CREATE_HELP: &str = "\
The destination must exist. It must be empty, or have a snapshot in common with the source, as after
a promotion; it is then rolled back to that snapshot. Data is sent by 'holdfast replication run'.
Repeat the command to change settings or the destination's address.";

const RUN_HELP: &str = "\
Failed rounds are retried, and continue where they stopped. Run it at the destination's site, so that
no parity crosses the link. 'holdfast serve' runs it for each [[replication]] section.";

const PROMOTE_HELP: &str = "\
It is refused while the source answers, is writable, and has changes that were not sent.
The source's quotas, schedules and trash settings take effect, except where the replica has its own.
Mounts of the replica become writable. Repeat the command if it is interrupted.";

#[derive(Debug, Subcommand)]
#[command(after_help = REPLICATION_HELP)]
pub(crate) enum ReplicationCommand {
    /// Make another volume a replica of this one, or change the settings
    #[command(after_help = CREATE_HELP)]
    Create(NewReplication),
    /// Send changes in the foreground until SIGINT or SIGTERM
    #[command(after_help = RUN_HELP)]
    Run {
        /// Source volume
        #[arg(value_name = VOLUME, value_parser = volumes())]
        source: Location,
        #[command(flatten)]
        config: SenderConfig,
        /// Exit when the replica is up to date, or at the first failure
        #[arg(long)]
        once: bool,
    },
    /// List replications with their lag and last error
    List {
        /// Source or replica [default: all volumes of the cluster]
        #[arg(value_name = VOLUME, value_parser = volumes())]
        volume: Option<Location>,
    },
    /// Make a replica writable; its source need not be reachable
    #[command(after_help = PROMOTE_HELP)]
    Promote(PromoteArgs),
    /// Stop replicating a volume; the replica keeps its data
    #[command(alias = "remove")]
    Delete {
        /// Source volume
        #[arg(value_name = VOLUME, value_parser = volumes())]
        source: Location,
        /// Destination as 'holdfast replication list' shows it; needed if the volume has several
        destination: Option<String>,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Args, Debug)]
pub(crate) struct NewReplication {
    /// Source volume, as [HOST[:PORT],.../]VOLUME, [HOST]:/VOLUME or its mount point
    #[arg(value_parser = volumes())]
    pub(crate) source: Location,
    /// Destination volume, in the same form
    #[arg(value_parser = volumes())]
    pub(crate) destination: Location,
    /// Time between rounds [default: 1min]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) every: Option<Duration>,
    /// Limit of file data per second, such as 50M, or 'none' [default: none]
    #[arg(long, value_name = "SIZE", value_parser = parse_quota)]
    pub(crate) rate: Option<u64>,
    /// Lag above which 'holdfast status' warns [default: twice the interval plus 15min]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) max_lag: Option<Duration>,
    /// Admin credential for the destination's cluster, if it is secure
    #[arg(long, value_name = "FILE")]
    pub(crate) destination_credential: Option<String>,
    /// Replicate an encrypted volume even if the destination is not encrypted
    #[arg(long)]
    pub(crate) allow_unencrypted: bool,
    /// Do not ask for confirmation before a rollback of the destination
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Args, Debug)]
pub(crate) struct PromoteArgs {
    /// Replica
    #[arg(value_name = VOLUME, value_parser = volumes())]
    pub(crate) volume: Location,
    /// Admin credential for the source's cluster, if it is secure
    #[arg(long, value_name = "FILE")]
    pub(crate) source_credential: Option<String>,
    /// Promote even if the source is writable and has unsent changes
    #[arg(long)]
    pub(crate) force: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
}

fn volumes() -> impl clap::builder::TypedValueParser<Value = Location> {
    Location::parser(ShortForm::HostVolume, parse_volume)
}

const INTERVAL_DEFAULT_S: u64 = 60;

/// The default allowance for the duration of rounds, and for short outages.
const LAG_ALLOWANCE_S: u64 = 15 * 60;

pub(crate) async fn run(Administer { mut command, admin }: Administer<ReplicationCommand>) -> Result<()> {
    let (volmgr, json) = (volmgr_address(admin.volmgr), admin.json);
    if let ReplicationCommand::Run { source, config, .. } = &mut command {
        config.source = address(source, &volmgr, Access::Change).await?;
    }
    if let ReplicationCommand::Run { config: SenderConfig { destination: Some(text), .. }, .. }
    | ReplicationCommand::Delete { destination: Some(text), .. } = &mut command
    {
        *text = host_and_volume(text, &volmgr).await?;
    }
    if let ReplicationCommand::Run { config, once: false, .. } = command {
        // A closed standard output is no reason to stop.
        let sender = Sender::new(config, &volmgr, |round, json| drop(print_round(round, json)));
        return holdfast_host::service::run(&sender, json).await;
    }
    let end = async |at: Location| anyhow::Ok(End::new(address(&at, &volmgr, Access::Change).await?, &volmgr, None));
    with_sessions(Some(volmgr.clone()), async |sessions| match command {
        ReplicationCommand::Create(args) => Box::pin(create(sessions, &volmgr, args, json)).await,
        ReplicationCommand::Run { config, .. } => {
            let (sender, mut line) = (Sender::new(config, &volmgr, |_, _| ()), Progress::begin(json));
            let round = Box::pin(sender.round(sessions, move |job| line.show(|_| job::summary(job)))).await?;
            print_round(&round, json)
        }
        ReplicationCommand::List { volume } => Box::pin(list::run(sessions, &volmgr, volume, json)).await,
        ReplicationCommand::Promote(args) => {
            Box::pin(promote(sessions, &end(args.volume.clone()).await?, &args, json)).await
        }
        ReplicationCommand::Delete { source, destination, yes } => {
            delete(sessions, &end(source).await?, destination.as_deref(), yes, json).await
        }
    })
    .await
}

async fn address(at: &Location, volmgr: &str, access: Access) -> Result<VolumeAddress> {
    let source = at.volume(volmgr, access).await?;
    Ok(VolumeAddress { volmgr: Some(source.volmgr), volume: source.volume, ..VolumeAddress::default() })
}

fn print_round(Round { settings, job, synced_ns }: &Round, json: bool) -> Result<()> {
    let value = job::with_totals(json!({ "destination": settings.name, "synced_ns": synced_ns }), job);
    print(json, value, format!("{} has the data of {}: {}", settings.name, show_time_ns(*synced_ns), job::summary(job)))
}

async fn create(sessions: &Sessions, volmgr: &str, args: NewReplication, json: bool) -> Result<()> {
    ensure!(args.every.is_none_or(|it| !it.is_zero()), "--every must be at least 1s");
    let from = End::new(address(&args.source, volmgr, Access::Change).await?, volmgr, None);
    let to = from.destination(
        address(&args.destination, volmgr, Access::Change).await?,
        volmgr,
        args.destination_credential.as_deref(),
    );
    let (source, destination) = (from.open(sessions).await?, to.open(sessions).await?);
    let failed = || format!("cannot replicate {from} to {to}");
    let setup = Setup::plan(&source, &destination).await.with_context(failed)?;
    let exposes_data = source.storage().is_encrypted && !destination.storage().is_encrypted;
    ensure!(
        !exposes_data || args.allow_unencrypted || setup.existing.is_some(),
        "{from} is encrypted, and {to} is not; create the destination with --encrypt, or use --allow-unencrypted"
    );
    if let Some(time) = setup.rolls_back_to_ns().map(show_time_ns) {
        let warning = format!(
            "This makes {to} read-only and returns it to {time}. Its later changes are kept only in a snapshot named before-failback-*."
        );
        confirm::require(args.yes, warning).await?;
    }
    let adopted_bytes = Box::pin(setup.withdraw_quotas()).await.with_context(failed)?;
    Box::pin(to.replace_quota(adopted_bytes, 0)).await.with_context(failed)?;
    record_rename(&source, &to, &destination).await.with_context(failed)?;
    let settings = Replication { name: to.to_string(), ..settings(&args, setup.existing.clone()) };
    waiting_for_mounts(Box::pin(setup.create(&from.to_string(), settings))).await.with_context(failed)?;
    let text =
        format!("{to} is a replica of {from}; 'holdfast replication run' or a [[replication]] section sends the data");
    print(json, json!({ "source": from.to_string(), "destination": to.to_string() }), text)
}

/// A new replication replaces one to the same address. If that one's replica was only renamed, it is kept under its new address.
async fn record_rename(source: &FileSystem, to: &End, destination: &FileSystem) -> Result<()> {
    let (address, (cluster, volume)) = (to.to_string(), destination.identity());
    let former = policy(source).await?.replications.into_iter().find(|it| it.name == address);
    let other = former.as_ref().and_then(destination_of).filter(|it| it.0 == cluster.to_string() && it.1 != volume.0);
    if let Some(name) = to.name_of(other.map(|(_, id)| id)).await {
        let renaming = source.change_policy::<Error>(|policy| {
            for replication in policy.replications.iter_mut().filter(|it| it.name == address) {
                replication.name = format!("{}/{name}", to.volmgr);
            }
            Ok(())
        });
        renaming.await?;
    }
    Ok(())
}

/// Options that are not given keep their values. A default limit of the lag follows the interval.
fn settings(args: &NewReplication, existing: Option<Replication>) -> Replication {
    let old = existing.unwrap_or_else(|| Replication { interval_s: INTERVAL_DEFAULT_S, ..Replication::default() });
    let default_lag_s = |interval_s: u64| interval_s.saturating_mul(2).saturating_add(LAG_ALLOWANCE_S);
    let interval_s = args.every.map_or(old.interval_s, |it| it.as_secs());
    let chosen_s = old.freshness.map(|it| it.max_lag_s).filter(|it| *it != default_lag_s(old.interval_s));
    let max_lag_s = args.max_lag.map(|it| it.as_secs()).or(chosen_s).unwrap_or(default_lag_s(interval_s));
    let freshness = Some(Freshness { created_ns: now_s().saturating_mul(1_000_000_000), synced_ns: 0, max_lag_s });
    Replication { interval_s, bytes_per_s: args.rate.unwrap_or(old.bytes_per_s), freshness, ..old }
}

async fn promote(sessions: &Sessions, end: &End, args: &PromoteArgs, json: bool) -> Result<()> {
    let (fs, job, failed) = (end.open(sessions).await?, job::unlimited(), || format!("cannot promote {end}"));
    let replica = policy(&fs).await?.incoming().cloned().ok_or(Error::NotReplica).with_context(failed)?;
    if !args.force && !replica.is_promoting {
        let checking = source::check(sessions, (end, &fs), &replica.source, args.source_credential.as_deref());
        Box::pin(checking).await.with_context(failed)?;
    }
    let content = |synced_ns| match synced_ns {
        0 => "is empty, because no round has finished".to_owned(),
        _ => format!("has the data of {}", show_time_ns(synced_ns)),
    };
    let (source, known) = (&replica.source, content(replica.freshness.unwrap_or_default().synced_ns));
    confirm::require(
        args.yes,
        format!("This ends replication from {source} and discards any unfinished round. {end} {known}."),
    )
    .await?;
    let mut promotion = job::watch(&job, json, Box::pin(Promotion::prepare(&job, &fs))).await.with_context(failed)?;
    if let Err(error) = Box::pin(end.replace_quota(0, promotion.quota_bytes)).await {
        promotion
            .notes
            .push(format!("cannot apply the volume's quota of {}: {error:#}", show_size(promotion.quota_bytes)));
    }
    let synced_ns = Box::pin(promotion.finish()).await.with_context(failed)?;
    let notes = promotion.notes;
    notes.iter().filter(|_| !json).for_each(|note| eprintln!("holdfast: warning: {note}"));
    let value = json!({ "promoted": end.volume, "synced_ns": (synced_ns != 0).then_some(synced_ns), "notes": notes });
    print(json, value, format!("{end} is writable and {}", content(synced_ns)))
}

async fn delete(sessions: &Sessions, end: &End, destination: Option<&str>, yes: bool, json: bool) -> Result<()> {
    let fs = end.open(sessions).await?;
    let Replication { name, destination_id, .. } = choose(end, policy(&fs).await?, destination)?;
    let warning = format!(
        "This deletes the snapshots that {end} has in common with {name}. Replicating again, or failing back, then needs a full copy."
    );
    confirm::require(yes, warning).await?;
    replication::delete(&fs, &destination_id).await?;
    print(
        json,
        json!({ "deleted": name }),
        format!("deleted the replication; {name} keeps its data, and is read-only until it is promoted"),
    )
}
