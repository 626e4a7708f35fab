//! `holdfast task ...`, and the drains that `node drain` and `disk drain` begin: what they do, how far they are, when they will be over.

mod standing;

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use holdfast_proto::control::{CancelTaskRequest, DrainRequest, ListTasksRequest, SetHealingRequest, Task, TaskState};
use serde_json::{Value, json};

use crate::admin::{Admin, Looks, cluster_of, connect, refused, volumes_of};
use crate::args::{AdminArgs, BALANCE, DrainArgs, REBUILD, TaskArgs, TaskCommand, volmgr_address};
use crate::output::{listing, show_duration, show_size};
use crate::progress::{Pace, Progress, bar};
use standing::standing;

/// Time after which a balance or rebuild that has nothing to do is believed: moves are planned every two seconds, and a silence is noticed after
/// three.
const CALM: Duration = Duration::from_secs(6);

/// Runs `holdfast task ...`.
pub(crate) async fn run(args: TaskArgs) -> Result<()> {
    let mut admin = connect(&volmgr_address(args.admin.volmgr)).await?;
    let json = args.admin.json;
    match args.command {
        TaskCommand::List => {
            let mut tasks = list(&mut admin).await?;
            let is_news = |task: &Task| match task.task {
                REBUILD => task.state() == TaskState::Running,
                _ => task.places_count > 0 || task.state() == TaskState::Cancelled,
            };
            for id in [REBUILD, BALANCE] {
                tasks.extend(Some(find(&mut admin, id).await?).filter(is_news));
            }
            let none = "no tasks; 'holdfast node drain' begins one\n";
            let text = || if tasks.is_empty() { none.to_owned() } else { table_of(&tasks) };
            print!("{}", if json { format!("{}\n", tasks.iter().map(json_of).collect::<Value>()) } else { text() });
        }
        TaskCommand::Show { task, wait: true } => wait(&mut admin, task, json).await?,
        TaskCommand::Show { task, wait: false } => print_task(&find(&mut admin, task).await?, json),
        TaskCommand::Rate { percent } => {
            let request = SetHealingRequest { share_percent: Some(percent), ..SetHealingRequest::default() };
            let healing = admin.set_healing(request).await.map_err(|status| refused(&status))?.into_inner();
            let percent = healing.share_percent;
            if json {
                println!("{}", json!({ "share_percent": percent }));
            } else {
                println!(
                    "healing, drains and balance take {percent}% of a datanode's time while clients are busy there"
                );
            }
        }
        TaskCommand::Cancel { task: REBUILD } => {
            bail!("a rebuild cannot be cancelled; 'holdfast pause-healing' holds it until 'holdfast resume-healing'")
        }
        TaskCommand::Cancel { task: BALANCE } => {
            let request = SetHealingRequest { balance_off: Some(true), ..SetHealingRequest::default() };
            let healing = admin.set_healing(request).await.map_err(|status| refused(&status))?.into_inner();
            if !healing.balance_off {
                bail!(
                    "this volume manager is too old to cancel the balance; 'holdfast pause-healing' stops all that moves"
                );
            }
            print_task(&find(&mut admin, BALANCE).await?, json);
        }
        TaskCommand::Cancel { task } => {
            let request = CancelTaskRequest { task };
            let task = admin.cancel_task(request).await.map_err(|status| refused(&status))?.into_inner();
            print_task(&task, json);
        }
    }
    Ok(())
}

/// Begins to empty disks.
pub(crate) async fn drain(args: AdminArgs, request: DrainRequest, drain: DrainArgs) -> Result<()> {
    let mut admin = connect(&volmgr_address(args.volmgr)).await?;
    let task = admin.drain(request).await.map_err(|status| refused(&status))?.into_inner();
    if drain.wait {
        return wait(&mut admin, task.task, args.json).await;
    }
    print_task(&task, args.json);
    if !args.json && task.state() == TaskState::Running {
        println!(
            "'holdfast task show {} --wait' shows how far it is, 'task cancel {}' takes it back",
            task.task, task.task
        );
    }
    Ok(())
}

/// All drains. A volume manager that is older than they are has none.
pub(crate) async fn list(admin: &mut Admin) -> Result<Vec<Task>> {
    match admin.list_tasks(ListTasksRequest {}).await {
        Ok(answer) => Ok(answer.into_inner().tasks),
        Err(status) if status.code() == tonic::Code::Unimplemented => Ok(Vec::new()),
        Err(status) => Err(refused(&status)),
    }
}

/// An error says that the volume manager gave no answer.
async fn look_for(admin: &mut Admin, id: u64) -> Result<Option<Task>> {
    if let Some(task_of) = standing(id) {
        return Ok(Some(task_of(cluster_of(admin).await?, &volumes_of(admin).await?)));
    }
    Ok(list(admin).await?.into_iter().find(|task| task.task == id))
}

fn unknown(id: u64) -> anyhow::Error {
    anyhow!("no task {id}; 'holdfast task list' shows those that there are")
}

async fn find(admin: &mut Admin, id: u64) -> Result<Task> {
    look_for(admin, id).await?.ok_or_else(|| unknown(id))
}

/// Waits for a task's end, with a bar on a terminal. It goes on while the volume manager is started anew.
async fn wait(admin: &mut Admin, id: u64, json: bool) -> Result<()> {
    let (mut line, mut pace, mut looks) = (Progress::begin(json), Pace::default(), Looks::default());
    let (mut ran, mut most_places) = (Instant::now(), 0);
    let task = loop {
        let task = looks.next(async || look_for(admin, id).await).await?.ok_or_else(|| unknown(id))?;
        match task.state() {
            TaskState::Running => {
                ran = Instant::now();
                // The cluster keeps no total of a rebuild: the most parts seen stand for it.
                most_places = task.places_left.max(most_places);
                let task = if id == REBUILD { Task { places_count: most_places, ..task } } else { task };
                line.show(|now| bar_of(&paced(pace.measure(now, task.bytes_left), task)));
            }
            TaskState::Done if standing(id).is_some() && ran.elapsed() < CALM => {}
            _ => break task,
        }
    };
    drop(line);
    print_task(&task, json);
    if task.state() == TaskState::Cancelled {
        bail!("task {} was cancelled", name_of(&task));
    }
    Ok(())
}

/// A task with this pace, until the volume manager has measured one: that takes longer than a small drain.
fn paced(bytes_per_s: u64, task: Task) -> Task {
    let left_ms = task.bytes_left.saturating_mul(1000).checked_div(bytes_per_s);
    if task.bytes_per_s > 0 { task } else { Task { bytes_per_s, left_ms, ..task } }
}

fn name_of(task: &Task) -> String {
    if standing(task.task).is_some() { kind_of(task).to_owned() } else { task.task.to_string() }
}

fn kind_of(task: &Task) -> &'static str {
    match task.task {
        BALANCE => "balance",
        REBUILD => "rebuild",
        _ => "drain",
    }
}

fn print_task(task: &Task, json: bool) {
    println!("{}", if json { json_of(task).to_string() } else { sentence(task) });
}

fn numbers(name: &str, ids: &[u64]) -> String {
    let plural = if ids.len() == 1 { "" } else { "s" };
    let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
    format!("{name}{plural} {}", ids.join(", "))
}

fn what(task: &Task) -> String {
    match task.task {
        BALANCE => "the fuller disks, in part".to_owned(),
        REBUILD => "disks that are gone".to_owned(),
        _ => format!("{} of {}", numbers("disk", &task.disks), numbers("datanode", &task.nodes)),
    }
}

pub(crate) fn sentence(task: &Task) -> String {
    let (id, what) = (task.task, what(task));
    let (verb, them) = if task.disks.len() == 1 { ("is", "it") } else { ("are", "them") };
    match task.state() {
        TaskState::Running if standing(id).is_some() && task.places_count == 0 => {
            format!("{}: held back: {}", kind_of(task), task.held_back)
        }
        TaskState::Running if id == REBUILD => format!("rebuild: {}", progress(task)),
        TaskState::Done if id == REBUILD => "rebuild: no data depends on a disk that is gone".to_owned(),
        TaskState::Running if id == BALANCE => format!("balance: data is moving to emptier disks, {}", progress(task)),
        TaskState::Done if id == BALANCE => "balance: no data is moving for it now".to_owned(),
        TaskState::Cancelled if id == BALANCE => {
            "the balance is cancelled; what has moved stays where it is, and 'holdfast cluster set --balance on' goes on".to_owned()
        }
        TaskState::Running => format!("task {id}: {what} {verb} being emptied, {}", progress(task)),
        TaskState::Done => format!("task {id}: {what} {verb} drained, nothing depends on {them} any more"),
        TaskState::Cancelled => format!("task {id} is cancelled: {what} {verb} in use"),
    }
}

fn moved(task: &Task) -> u64 {
    task.places_count.saturating_sub(task.places_left)
}

/// How far it is, how fast, and how long it will take, as far as that is known.
pub(crate) fn progress(task: &Task) -> String {
    let mut parts = vec![match task.task {
        REBUILD => format!("{} parts to go", task.places_left),
        _ => format!("{} of {} parts moved", moved(task), task.places_count),
    }];
    if task.bytes_left > 0 {
        parts.push(format!("about {} left", show_size(task.bytes_left)));
    }
    if task.bytes_per_s > 0 {
        parts.push(format!("{}/s", show_size(task.bytes_per_s)));
        parts.extend(task.left_ms.map(|ms| format!("{} more", show_duration(Duration::from_millis(ms)))));
    }
    if !task.held_back.is_empty() {
        parts.push(format!("held back: {}", task.held_back));
    }
    parts.join(", ")
}

fn bar_of(task: &Task) -> String {
    if task.places_count == 0 {
        return sentence(task);
    }
    format!("{} {}", bar(moved(task), task.places_count), progress(task))
}

/// Tasks as a table; ended ones have nothing left.
pub(crate) fn table_of(tasks: &[Task]) -> String {
    let row = |task: &Task| {
        let runs = task.state() == TaskState::Running;
        let shown = |known: bool, text: String| if runs && known { text } else { "-".to_owned() };
        vec![
            name_of(task),
            state_name(task).to_owned(),
            what(task),
            match task.task {
                REBUILD => shown(task.places_left > 0, format!("{} to go", task.places_left)),
                _ if runs => format!("{} of {}", moved(task), task.places_count),
                _ => task.places_count.to_string(),
            },
            shown(task.places_count > 0, show_size(task.bytes_left)),
            shown(task.bytes_per_s > 0, format!("{}/s", show_size(task.bytes_per_s))),
            shown(task.left_ms.is_some(), show_duration(Duration::from_millis(task.left_ms.unwrap_or(0)))),
        ]
    };
    listing(["TASK", "STATE", "EMPTIES", "PARTS", "LEFT", "PACE", "TIME LEFT"], tasks.iter().map(row))
}

fn state_name(task: &Task) -> &'static str {
    match task.state() {
        TaskState::Running if task.held_back.is_empty() => "running",
        TaskState::Running => "held back",
        TaskState::Done => "done",
        TaskState::Cancelled => "cancelled",
    }
}

pub(crate) fn json_of(task: &Task) -> Value {
    json!({
        "id": Some(task.task).filter(|id| standing(*id).is_none()),
        "kind": kind_of(task),
        "state": state_name(task).replace(' ', "_"),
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
    fn a_sentence_says_how_far_a_drain_is_and_when_it_will_be_over() {
        let begun = "task 3: disk 7 of datanode 12 is being emptied, 2 of 8 parts moved";
        assert_eq!(sentence(&drain()), begun);
        let measured = Task { bytes_left: 6 << 30, bytes_per_s: 50 << 20, left_ms: Some(123_000), ..drain() };
        assert_eq!(sentence(&measured), format!("{begun}, about 6.0 GiB left, 50 MiB/s, 2 min 3 s more"));
        let stuck = Task { held_back: "one more disk is needed".into(), ..drain() };
        assert_eq!(sentence(&stuck), format!("{begun}, held back: one more disk is needed"));
        let done = Task { state: TaskState::Done.into(), disks: vec![7, 8], ..drain() };
        assert_eq!(sentence(&done), "task 3: disks 7, 8 of datanode 12 are drained, nothing depends on them any more");
        assert_eq!(bar_of(&drain()), "[######..................] 2 of 8 parts moved");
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
