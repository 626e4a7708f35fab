//! `holdfast status`: how the cluster is, for people and programs, once or again and again.

mod health;
mod measures;
mod problems;
mod screen;
mod setup;

use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use holdfast_control::Volmgrs;
use holdfast_proto::control::{Cluster, Task, TaskState, Volume};
use tokio::time::Instant;

pub(crate) use self::health::state_of as disk_state;
pub(crate) use self::measures::measure;
pub(crate) use self::problems::silence_of;
use self::problems::{Grade, Problem, problems_of};
pub(crate) use self::screen::{disks_of_all as disks_text, json_of_disks, json_of_node, nodes_of as nodes_text};
use crate::admin::survey::survey;
use crate::admin::{Admin, cluster_of, connect, volumes_of};
use crate::args::{StatusArgs, volmgr_address};
use crate::signals::Signals;
use crate::tasks;

/// Pause between two looks of `--watch`.
const WATCH_PAUSE: Duration = Duration::from_secs(2);
/// Longest time of a look of `--watch`: what it shows must not be old.
const WATCH_LOOK_MAX: Duration = Duration::from_secs(3);

/// Longest wait for a volume's leader to be elected, or reported to a volume manager that was just started: no news for anybody.
const LEADER_WAIT: Duration = Duration::from_secs(3);
/// Pause between two looks meanwhile.
const LEADER_PAUSE: Duration = Duration::from_millis(200);
/// Longest wait for listed addresses that the cluster does not know.
const SURVEY_LIMIT: Duration = Duration::from_secs(1);

/// A cluster at one moment, judged.
struct Status {
    cluster: Cluster,
    volumes: Vec<Volume>,
    /// Those that run.
    tasks: Vec<Task>,
    /// The worst first.
    problems: Vec<Problem>,
}

impl Status {
    fn new(cluster: Cluster, volumes: Vec<Volume>, mut tasks: Vec<Task>) -> Self {
        tasks.retain(|task| task.state() == TaskState::Running);
        let problems = problems_of(&cluster, &volumes, &tasks);
        let of_setup: Vec<Problem> = setup::of_cluster(&cluster).collect();
        Self { cluster, volumes, tasks, problems }.with(of_setup)
    }

    fn with(mut self, problems: Vec<Problem>) -> Self {
        self.problems.extend(problems);
        self.problems.sort_by_key(|problem| std::cmp::Reverse(problem.grade));
        self
    }

    /// Adds the problems of the list of volume managers that the command was given.
    async fn with_list(self, list: &str) -> Self {
        let problems = setup::of_list(&self.cluster, &survey(list, &self.cluster, SURVEY_LIMIT).await);
        self.with(problems)
    }

    async fn ask(admin: &mut Admin) -> Result<Self> {
        Ok(Self::new(cluster_of(admin).await?, volumes_of(admin).await?, tasks::list(admin).await?))
    }

    /// Asks again while a leader is likely to be there soon.
    async fn ask_patiently(admin: &mut Admin) -> Result<Self> {
        let deadline = Instant::now() + LEADER_WAIT;
        loop {
            let status = Self::ask(admin).await?;
            if !problems::is_electing(&status.cluster, &status.volumes) || Instant::now() >= deadline {
                return Ok(status);
            }
            tokio::time::sleep(LEADER_PAUSE).await;
        }
    }

    fn grade(&self) -> Grade {
        self.problems.first().map_or(Grade::Note, |problem| problem.grade)
    }

    fn text(&self, json: bool) -> String {
        if json { format!("{}\n", screen::json_of(self)) } else { screen::text_of(self) }
    }
}

/// Runs the command; its exit code says how the cluster is.
pub(crate) async fn run(args: StatusArgs) -> Result<ExitCode> {
    let address = volmgr_address(args.admin.volmgr);
    if args.watch {
        address.parse::<Volmgrs>()?;
        let mut signals = Signals::listen()?;
        return tokio::select! {
            failed = watch(&address, args.admin.json) => failed,
            () = signals.next() => Ok(ExitCode::SUCCESS),
        };
    }
    let mut admin = connect(&address).await?;
    let status = Status::ask_patiently(&mut admin).await?.with_list(&address).await;
    print!("{}", status.text(args.admin.json));
    Ok(ExitCode::from(status.grade().exit_code()))
}

/// Looks until nobody can see it any more. A volume manager that does not answer is one of the things to be seen.
async fn watch(address: &str, json: bool) -> Result<ExitCode> {
    let on_terminal = std::io::stdout().is_terminal() && !json;
    loop {
        let look = async { Status::ask(&mut connect(address).await?).await };
        let looked = tokio::time::timeout(WATCH_LOOK_MAX, look).await;
        let text =
            match looked.unwrap_or_else(|_| Err(anyhow!("nothing was heard within {} s", WATCH_LOOK_MAX.as_secs()))) {
                Ok(status) => status.with_list(address).await.text(json),
                Err(error) if json => format!("{}\n", serde_json::json!({ "error": format!("{error:#}") })),
                Err(error) => format!("The volume manager does not answer: {error:#}\n"),
            };
        let text = if on_terminal { over_the_last(&text) } else { text };
        let mut output = std::io::stdout().lock();
        output.write_all(text.as_bytes()).and_then(|()| output.flush()).context("cannot show it")?;
        drop(output);
        tokio::time::sleep(WATCH_PAUSE).await;
    }
}

/// The text from the terminal's upper left corner on, in place of what stood there.
fn over_the_last(text: &str) -> String {
    format!("\x1b[H{}\x1b[J", text.replace('\n', "\x1b[K\n"))
}

#[cfg(test)]
mod tests;
