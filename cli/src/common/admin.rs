//! Shared parts of the administrative commands: the connection, the choice of text or JSON, and the display of progress.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_admin::cluster::volmgr_list;
use holdfast_admin::text::{show_duration, show_size};
use holdfast_admin::{Admin, Event};
use holdfast_host::config::{self, VOLMGR_DEFAULT};
use serde_json::Value;

use super::progress::Progress;
use crate::{identity, stdio};

/// The volume managers: from `--volmgr`, the environment, the configuration file or the default, in that order.
pub(crate) fn volmgr_address(told: Option<String>) -> String {
    told.or_else(config::volmgrs_of_environment)
        .or_else(config::volmgrs_of_host)
        .or_else(holdfast_process::identity::volmgr_of_login)
        .unwrap_or_else(|| VOLMGR_DEFAULT.to_owned())
}

/// Options of every command that queries the cluster.
#[derive(clap::Args, Debug)]
pub(crate) struct AdminArgs {
    /// Volume managers [default: $HOLDFAST_VOLMGR, the configuration file, or 127.0.0.1:7400]
    #[arg(long, global = true, value_name = "HOST[:PORT],...")]
    pub(crate) volmgr: Option<String>,
    /// Print JSON
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

/// A group of commands that query the cluster.
#[derive(clap::Args, Debug)]
pub(crate) struct Administer<C: clap::Subcommand> {
    #[command(subcommand)]
    pub(crate) command: C,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

impl AdminArgs {
    pub(crate) fn volmgr(&self) -> String {
        volmgr_address(self.volmgr.clone())
    }

    pub(crate) async fn connect(&self) -> Result<Admin> {
        connect(&self.volmgr()).await
    }
}

/// Connects with the command's credential.
pub(crate) async fn connect(volmgrs: &str) -> Result<Admin> {
    Ok(Admin::connect(volmgrs, &identity::of_command()?).await?)
}

/// Prints a result as JSON or as text, ending with one newline.
pub(crate) fn print(json: bool, value: impl Into<Value>, text: impl AsRef<str>) -> Result<()> {
    write_result(json, value, text).map(drop)
}

/// Prints a list as a JSON array or as text.
pub(crate) fn print_all<T>(json: bool, all: &[T], value: impl Fn(&T) -> Value, text: impl AsRef<str>) -> Result<()> {
    print(json, all.iter().map(value).collect::<Value>(), text)
}

/// Prints a result that cannot be shown again, such as a secret: a closed pipe is an error.
pub(crate) fn print_only_copy(json: bool, value: impl Into<Value>, text: impl AsRef<str>) -> Result<()> {
    ensure!(write_result(json, value, text)?, "cannot write to standard output: the pipe is closed");
    Ok(())
}

fn write_result(json: bool, value: impl Into<Value>, text: impl AsRef<str>) -> Result<bool> {
    let text = if json { &value.into().to_string() } else { text.as_ref().trim_end_matches('\n') };
    stdio::write(format!("{text}\n"))
}

/// A table cell, "-" if there is no value.
pub(crate) fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// A table cell, "-" for zero.
pub(crate) fn nonzero(value: u64) -> String {
    cell(std::num::NonZero::new(value))
}

/// Shows an operation's progress on a terminal until it is dropped, and its warnings on standard error.
pub(crate) fn observer(json: bool) -> impl FnMut(Event<'_>) + Send {
    let mut line = Progress::begin(json);
    move |event| {
        let notice = match event {
            Event::Scanning(job) if job.written_bytes > 0 => {
                return line.show(|_| format!("prepared {} of metadata", show_size(job.written_bytes)));
            }
            Event::Scanning(job) => {
                let (done, all, records) = (job.passed_steps, job.steps_count, job.records_count);
                return line.show(|_| format!("checking metadata: {done} of {all} steps, {records} records read"));
            }
            Event::Checked(done, all, took) => return line.show(|_| checked(done, all, took)),
            Event::Downloaded(done, all) => {
                return line.show(|_| format!("read {} of {} of metadata", show_size(done), show_size(all)));
            }
            Event::Imported(bytes) => return line.show(|_| format!("imported {}", show_size(bytes))),
            Event::Frozen(_) | Event::TaskRunning(_) | Event::TaskEnded(_) => return,
            Event::Warning(text) => format!("holdfast: warning: {text}"),
            Event::VolmgrRemoved(cluster) => format!(
                "the volume managers are now {}. Running nodes and mounts follow automatically; update 'volmgrs' in each host's configuration, $HOLDFAST_VOLMGR and fstab",
                volmgr_list(cluster)
            ),
        };
        // Replacing the line erases it.
        line = Progress::begin(json);
        eprintln!("{notice}");
    }
}

fn checked(done: u64, all: u64, took: Duration) -> String {
    let per_s = u64::try_from(u128::from(done) * 1000 / took.as_millis().max(1)).unwrap_or(u64::MAX);
    let left = Duration::from_secs(all.saturating_sub(done) / per_s.max(1));
    format!("checked {done} of {all} chunks, {per_s}/s, ETA {}", show_duration(left))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_of_a_check_includes_the_remaining_time() {
        assert_eq!(checked(100, 700, Duration::from_secs(2)), "checked 100 of 700 chunks, 50/s, ETA 12 s");
        assert_eq!(checked(0, 700, Duration::ZERO), "checked 0 of 700 chunks, 0/s, ETA 11 min 40 s");
    }
}
