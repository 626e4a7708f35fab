//! `holdfast task ...`, and the drains that `node drain` and `disk drain` start.

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use holdfast_admin::tasks::{
    self, BALANCE, REBUILD, kind_of, moved, name_of, progress, sentence, source_of, state_names,
};
use holdfast_admin::text::{show_ms, show_size};
use holdfast_admin::{Admin, Event};
use holdfast_proto::control::{CancelTaskRequest, DrainRequest, SetHealingRequest, Task, TaskState};
use serde_json::{Value, json};

use crate::common::admin::{self, Administer, cell, print, print_all};
use crate::common::output::{listing_or, row};
use crate::common::progress::{Pace, Progress, bar};

#[derive(Args, Debug)]
pub(crate) struct DrainArgs {
    /// Wait until the drain completes
    #[arg(long)]
    pub(crate) wait: bool,
}

pub(crate) const DRAIN_HELP: &str = "\
It stays in service until all its data has moved. Once 'holdfast status' shows it as drained, it can
be switched off, and a datanode can be removed with 'holdfast node remove'. 'holdfast task cancel'
returns it to service, during or after the drain.";

const TASK_EXAMPLES: &str = "\
Examples:
  holdfast task list
  holdfast task show 3 --wait
  holdfast task show rebuild --wait
  holdfast task cancel 3          # the disks return to service; moved data is not moved back
  holdfast task cancel balance    # until 'holdfast cluster set --balance on'";

fn parse_task(text: &str) -> Result<u64, &'static str> {
    let number = text.parse().ok().filter(|number| ![BALANCE, REBUILD].contains(number));
    match text {
        "balance" => Ok(BALANCE),
        "rebuild" => Ok(REBUILD),
        _ => number.ok_or("expected a task ID, 'balance' or 'rebuild'"),
    }
}

#[derive(Debug, Subcommand)]
#[command(after_help = TASK_EXAMPLES)]
pub(crate) enum TaskCommand {
    /// List drains, rebuilds and rebalances, with their progress and time remaining
    List,
    /// Show a task
    Show {
        /// Task ID, 'balance' or 'rebuild'
        #[arg(value_name = "TASK", value_parser = parse_task)]
        task: u64,
        /// Wait until the task ends
        #[arg(long)]
        wait: bool,
    },
    /// Limit the share of a disk's time that background tasks use under client load
    #[command(after_help = RATE_HELP)]
    Rate {
        /// 1 to 100 [initially: 25]
        percent: u32,
    },
    /// Cancel a running or completed drain, or stop rebalancing
    Cancel {
        /// Task ID or 'balance'
        #[arg(value_name = "TASK", value_parser = parse_task)]
        task: u64,
    },
}

const RATE_HELP: &str = "\
The limit does not apply to an idle datanode, or to the rebuild of data that has no redundancy left.

Examples:
  holdfast task rate 80    # favor background tasks
  holdfast task rate 25";

pub(crate) async fn run(args: Administer<TaskCommand>) -> Result<()> {
    let (admin, json) = (args.admin.connect().await?, args.admin.json);
    match args.command {
        TaskCommand::List => {
            let tasks = tasks::list(&admin).await?;
            print_all(json, &tasks, json_of, table_of(&tasks))
        }
        TaskCommand::Show { task, wait: true } => Ok(tasks::wait(&admin, task, &mut observer(json)).await?),
        TaskCommand::Show { task, wait: false } => show(&tasks::find(&admin, task).await?, json),
        TaskCommand::Rate { percent } => {
            let request = SetHealingRequest { share_percent: Some(percent), ..SetHealingRequest::default() };
            let percent = admin.set_healing(request).await?.share_percent;
            let text = format!("rebuilds, drains and rebalancing use {percent}% of a disk's time under client load");
            print(json, json!({ "share_percent": percent }), text)
        }
        TaskCommand::Cancel { task: REBUILD } => bail!("a rebuild cannot be cancelled; use 'holdfast pause-healing'"),
        TaskCommand::Cancel { task: BALANCE } => {
            let request = SetHealingRequest { balance_off: Some(true), ..SetHealingRequest::default() };
            admin.set_healing(request).await?;
            show(&tasks::find(&admin, BALANCE).await?, json)
        }
        TaskCommand::Cancel { task } => show(&admin.cancel_task(CancelTaskRequest { task }).await?, json),
    }
}

/// Starts a drain.
pub(crate) async fn drain(admin: &Admin, request: DrainRequest, wait: bool, json: bool) -> Result<()> {
    let task = admin.drain(request).await?;
    if wait {
        return Ok(tasks::wait(admin, task.task, &mut observer(json)).await?);
    }
    show(&task, json)?;
    if !json && task.state() == TaskState::Running {
        println!(
            "follow it with 'holdfast task show {0} --wait', or stop it with 'holdfast task cancel {0}'",
            task.task
        );
    }
    Ok(())
}

/// Like [`admin::observer`], and also shows a progress bar for the awaited task and prints its final state.
pub(crate) fn observer(json: bool) -> impl FnMut(Event<'_>) + Send {
    let (mut line, mut pace, mut others) = (Progress::begin(json), Pace::default(), admin::observer(json));
    move |event| match event {
        Event::TaskRunning(task) => line.show(|now| bar_of(&paced(pace.measure(now, task.bytes_left), task))),
        Event::TaskEnded(task) => {
            line = Progress::begin(json);
            println!("{}", if json { json_of(task).to_string() } else { sentence(task) });
        }
        other => others(other),
    }
}

/// A task with this rate, until the volume manager has measured one: that takes longer than a small drain.
fn paced(bytes_per_s: u64, task: Task) -> Task {
    let left_ms = task.bytes_left.saturating_mul(1000).checked_div(bytes_per_s);
    if task.bytes_per_s > 0 { task } else { Task { bytes_per_s, left_ms, ..task } }
}

fn show(task: &Task, json: bool) -> Result<()> {
    print(json, json_of(task), sentence(task))
}

fn bar_of(task: &Task) -> String {
    if task.places_count == 0 {
        sentence(task)
    } else {
        format!("{} {}", bar(moved(task), task.places_count), progress(task))
    }
}

pub(crate) fn table_of(tasks: &[Task]) -> String {
    let row = |task: &Task| {
        let runs = task.state() == TaskState::Running;
        let shown = |known: bool, text: String| cell((runs && known).then_some(text));
        row![
            name_of(task),
            state_names(task).0,
            source_of(task),
            match task.task {
                REBUILD => shown(task.places_left > 0, format!("{} left", task.places_left)),
                _ if runs => format!("{} of {}", moved(task), task.places_count),
                _ => task.places_count.to_string(),
            },
            shown(task.places_count > 0, show_size(task.bytes_left)),
            shown(task.bytes_per_s > 0, format!("{}/s", show_size(task.bytes_per_s))),
            cell(task.left_ms.filter(|_| runs).map(show_ms))
        ]
    };
    listing_or(["TASK", "STATE", "SOURCE", "SLOTS", "LEFT", "RATE", "ETA"], tasks.iter().map(row), "no tasks")
}

pub(crate) fn json_of(task: &Task) -> Value {
    json!({
        "id": Some(task.task).filter(|id| ![BALANCE, REBUILD].contains(id)),
        "kind": kind_of(task),
        "state": state_names(task).1,
        "disks": task.disks,
        "nodes": task.nodes,
        "places": task.places_count,
        "places_left": task.places_left,
        "bytes_left": task.bytes_left,
        "bytes_per_s": task.bytes_per_s,
        "left_ms": task.left_ms,
        "held_back": Some(&task.held_back).filter(|reason| !reason.is_empty()),
        "begun_ns": task.begun_ns,
        "ended_ns": Some(task.ended_ns).filter(|ns| *ns > 0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain() -> Task {
        let (disks, nodes) = (vec![7], vec![12]);
        Task { task: 3, disks, nodes, places_count: 8, places_left: 6, ..Task::default() }
    }

    #[test]
    fn the_bar_shows_the_slots_that_have_moved() {
        assert_eq!(bar_of(&drain()), "[######..................] 2 of 8 slots moved");
    }

    #[test]
    fn a_table_and_json_have_what_is_known() {
        let done = Task { state: TaskState::Done.into(), places_left: 0, ..drain() };
        let text = table_of(&[drain(), done]);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[1], "3     running  disk 7 of datanode 12  2 of 8  0 B   -     -");
        assert_eq!(lines[2], "3     done     disk 7 of datanode 12  8       -     -     -");
        assert_eq!((&json_of(&drain())["state"], &json_of(&drain())["left_ms"]), (&json!("running"), &Value::Null));
    }
}
