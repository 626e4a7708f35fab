//! `holdfast status`: cluster health, once or continuously.

mod duties;
mod screen;
#[cfg(test)]
mod tests;

use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use holdfast_admin::health::{Grade, Status};
use holdfast_control::Volmgrs;
use serde_json::json;

use crate::common::admin::{AdminArgs, connect, volmgr_address};
use crate::signals::Signals;

const STATUS_HELP: &str = "\
Prints a summary, then each problem with its remedy, then the nodes and volumes.

CODE is the erasure code K+M: each chunk of a file is stored as K+M shards on different disks, and any
M of them may be lost. FAULT TOLERANCE is how many more hosts, or else disks, the volume can lose now,
counting its data and its metadata, followed by any lower figure for writes or for new mounts. The
last table counts chunks by their number of missing shards.

Exit status:
  0  healthy
  1  no volume manager responds
  3  degraded or in need of attention; all data still has redundancy
  4  data is at risk or unavailable, or writes are impossible

Examples:
  holdfast status --watch
  holdfast status --duties
  holdfast status --json | jq -r '.problems[].text'
  holdfast status >/tmp/status || mail -s 'Cluster health' root </tmp/status";

#[derive(Args, Debug)]
#[command(after_help = STATUS_HELP)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
    /// Refresh every 2 seconds until interrupted
    #[arg(long)]
    pub(crate) watch: bool,
    /// Also list background duties, with their last success and last error
    #[arg(long)]
    pub(crate) duties: bool,
}

const WATCH_PAUSE: Duration = Duration::from_secs(2);

/// Longest query of `--watch`, which must not show stale data.
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn run(args: StatusArgs) -> Result<ExitCode> {
    let address = volmgr_address(args.admin.volmgr);
    if args.watch {
        address.parse::<Volmgrs>()?;
        let mut signals = Signals::listen()?;
        return tokio::select! {
            failed = watch(&address, args.admin.json, args.duties) => failed,
            () = signals.next() => Ok(ExitCode::SUCCESS),
        };
    }
    let admin = connect(&address).await?;
    let status = Status::query_settled(&admin).await?.with_list(&admin).await;
    print!("{}", render_with(&status, args.admin.json, args.duties));
    Ok(exit_code(status.grade()).into())
}

/// The exit code of `status` and `fsck`.
pub(crate) fn exit_code(grade: Grade) -> u8 {
    match grade {
        Grade::Note => 0,
        Grade::Degraded => 3,
        Grade::AtRisk | Grade::Unavailable => 4,
    }
}

fn render(status: &Status, json: bool) -> String {
    if json { format!("{}\n", screen::json_of(status)) } else { screen::text_of(status) }
}

/// The JSON always has the duties.
fn render_with(status: &Status, json: bool, has_duties: bool) -> String {
    let text = render(status, json);
    if has_duties && !json { format!("{text}\n{}", duties::text_of(status)) } else { text }
}

/// Runs until the output is closed. An unreachable volume manager is shown, and does not end it.
async fn watch(address: &str, json: bool, has_duties: bool) -> Result<ExitCode> {
    let on_terminal = std::io::stdout().is_terminal() && !json;
    loop {
        let query = async {
            let admin = connect(address).await?;
            anyhow::Ok((Status::query(&admin).await?, admin))
        };
        let queried = tokio::time::timeout(WATCH_TIMEOUT, query).await;
        let text = match queried.with_context(|| format!("no response within {} s", WATCH_TIMEOUT.as_secs())).flatten()
        {
            Ok((status, admin)) => render_with(&status.with_list(&admin).await, json, has_duties),
            Err(error) if json => format!("{}\n", json!({ "error": error.to_string() })),
            Err(error) => format!("UNKNOWN: cannot query the volume manager: {error}\n"),
        };
        let text = if on_terminal { redrawn(&text) } else { text };
        if !crate::stdio::write(text)? {
            return Ok(ExitCode::SUCCESS);
        }
        tokio::time::sleep(WATCH_PAUSE).await;
    }
}

/// The text with escape sequences that make it replace the terminal's contents.
fn redrawn(text: &str) -> String {
    format!("\x1b[H{}\x1b[J", text.replace('\n', "\x1b[K\n"))
}
