//! `holdfast dedupe`: runs, schedules and their status.

mod report;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Subcommand;
use holdfast_client::FileSystem;
use holdfast_host::dedupe::{Runner, open, states};
use holdfast_proto::dedupe::Schedule;
use holdfast_proto::dedupe::change::Step;
use holdfast_proto::meta::Code;
use holdfast_volume::unless;

use crate::common::admin::{Administer, print, volmgr_address};
use crate::common::lists::suggest_volume;
use crate::common::location::{Access, Location, VOLUME};
use crate::common::output::{parse_duration, parse_quota};
use crate::common::place::with_sessions;
use crate::common::progress::{Progress, bar};
use crate::identity::MountIdentity;

/// Longer than the lease of a session.
const DEAD_RUN_WAIT: Duration = Duration::from_secs(30);

const DEDUPE_HELP: &str = "\
Equal blocks of 64 KiB and equal small files come to share one copy, in snapshots too. Their bytes
are compared first. The volume stays in use, and no file changes its content or times.

Examples:
  holdfast dedupe run images --dry-run
  holdfast dedupe run images --rate 200M
  holdfast dedupe schedule images --every 7d --rate 50M
  holdfast dedupe status";

const RUN_HELP: &str = "\
It keeps its hashes in $HOLDFAST_DEDUPE_DIR or ~/.cache/holdfast/dedupe, so the next run reads
only new data, also after an interruption. Large volumes need temporary files in $TMPDIR or
/var/tmp. The space returns in the background.";

const SCHEDULE_HELP: &str = "One of the volume managers executes the runs.";

#[derive(Debug, Subcommand)]
#[command(after_help = DEDUPE_HELP)]
pub(crate) enum DedupeCommand {
    /// Deduplicate a volume now, in the foreground
    #[command(after_help = RUN_HELP)]
    Run {
        #[arg(help = VOLUME)]
        volume: Location,
        /// Only report how much would be saved
        #[arg(long)]
        dry_run: bool,
        /// Limit of data read per second, such as 50M, or 'none'
        #[arg(long, value_name = "SIZE", value_parser = parse_quota, default_value = "none")]
        rate: u64,
    },
    /// Deduplicate a volume regularly, in the background
    #[command(after_help = SCHEDULE_HELP)]
    Schedule {
        #[arg(help = VOLUME)]
        volume: Location,
        /// Pause between runs, such as 7d
        #[arg(long, value_name = "DURATION", value_parser = parse_duration, required_unless_present = "off")]
        every: Option<Duration>,
        /// Limit of data read per second, or 'none'
        #[arg(long, value_name = "SIZE", value_parser = parse_quota, default_value = "100M")]
        rate: u64,
        /// Remove the schedule, and stop its current run
        #[arg(long, aliases = ["none", "remove", "delete"], conflicts_with_all = ["every", "rate"])]
        off: bool,
    },
    /// Show schedules, progress and the latest results
    Status {
        /// Volume [default: all volumes that have a run or a schedule]
        volume: Option<Location>,
    },
}

pub(crate) async fn run(Administer { command, admin }: Administer<DedupeCommand>) -> Result<()> {
    let (volmgr, json) = (volmgr_address(admin.volmgr.clone()), admin.json);
    with_sessions(admin.volmgr.clone(), async |sessions| {
        let open = async |at: Location, access| {
            let source = at.volume(&volmgr, access).await?;
            let fs = open(sessions, &source.volmgr, &source.volume, &MountIdentity::of_command(&source.volume)).await?;
            anyhow::Ok((source.volume, fs))
        };
        match command {
            DedupeCommand::Run { volume, dry_run, rate } => {
                let (volume, fs) = open(volume, Access::Change).await?;
                let failed = || format!("cannot deduplicate volume '{volume}'");
                if !dry_run {
                    Box::pin(begin(&fs)).await.with_context(failed)?;
                }
                let runner = Runner { fs: &fs, is_dry_run: dry_run, bytes_per_s: rate, home: None };
                let mut line = Progress::begin(json);
                let run = runner.run(move |now| {
                    // The total is 0 until the listing ends.
                    let done = now.done_blocks.min(now.total_blocks);
                    line.show(|_| format!("{} {}", bar(done, now.total_blocks), report::activity(now)))
                });
                report::print_result(json, &volume, dry_run, &run.await.with_context(failed)?)
            }
            DedupeCommand::Schedule { volume, every, rate, off } => {
                let interval_s = every.unwrap_or_default().as_secs();
                ensure!(off || interval_s > 0, "--every must be at least 1s; --off removes the schedule");
                let (volume, fs) = open(volume, Access::Change).await?;
                fs.manage(Step::Schedule(Schedule { interval_s, bytes_per_s: rate }).into()).await?;
                show(json, volume, &fs).await
            }
            DedupeCommand::Status { volume: Some(volume) } => {
                let (volume, fs) = open(volume, Access::Inspect).await?;
                show(json, volume, &fs).await
            }
            DedupeCommand::Status { volume: None } => {
                let states = states(&admin.connect().await?).await.map_err(suggest_volume)?;
                print(json, Vec::from_iter(states.iter().map(report::json_of)), report::text_of(&states))
            }
        }
    })
    .await
}

async fn begin(fs: &FileSystem) -> Result<()> {
    if unless(Code::Exists, fs.manage(Step::Begin(false).into()).await)?.is_none() {
        // The barrier waits until the session of a killed run is suspended, and listing the sessions ends it.
        let _ = tokio::time::timeout(DEAD_RUN_WAIT, fs.flush_all_mounts()).await;
        fs.sessions().await?;
        fs.manage(Step::Begin(false).into()).await?;
    }
    Ok(())
}

async fn show(json: bool, volume: String, fs: &FileSystem) -> Result<()> {
    let state = (volume, fs.summary().await?.dedupe.unwrap_or_default());
    print(json, report::json_of(&state), report::text_of(&[state]))
}
