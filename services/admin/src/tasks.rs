//! Background tasks: drains, the rebuild and the rebalance.

mod standing;

use std::time::{Duration, Instant};

use holdfast_proto::control::{Cluster, Task, TaskState, Volume};

pub use self::standing::{BALANCE, REBUILD};
use self::standing::{balance_of, rebuild_of, standing};
use crate::client::{Admin, Poller};
use crate::error::{Error, Result};
use crate::event::{Event, Observer};
use crate::text::{show_ms, show_size};

/// How long a rebalance or rebuild must be idle to count as finished: moves are planned every two seconds, and an offline node is
/// noticed after three.
const IDLE_MIN: Duration = Duration::from_secs(6);

/// All drains, followed by the rebuild and the rebalance unless they are idle.
pub async fn list(admin: &Admin) -> Result<Vec<Task>> {
    Ok(with_standing(admin.drains().await?, &admin.cluster().await?, &admin.volumes().await?))
}

/// Appends the rebuild and the rebalance to a list of drains, unless they are idle.
pub fn with_standing(mut tasks: Vec<Task>, cluster: &Cluster, volumes: &[Volume]) -> Vec<Task> {
    let (rebuild, balance) = (rebuild_of(cluster.clone(), volumes), balance_of(cluster.clone(), volumes));
    tasks.extend(Some(rebuild).filter(|task| task.state() == TaskState::Running));
    tasks.extend(Some(balance).filter(|task| task.places_count > 0 || task.state() == TaskState::Cancelled));
    tasks
}

/// The task with this ID.
pub async fn find(admin: &Admin, id: u64) -> Result<Task> {
    query(admin, id).await?.ok_or(Error::NoSuchTask(id))
}

async fn query(admin: &Admin, id: u64) -> Result<Option<Task>> {
    match standing(id) {
        Some(task_of) => Ok(Some(task_of(admin.cluster().await?, &admin.volumes().await?))),
        None => Ok(admin.drains().await?.into_iter().find(|task| task.task == id)),
    }
}

/// Waits until a task has finished, across restarts of the volume manager. Fails if it is cancelled.
pub async fn wait(admin: &Admin, id: u64, observer: Observer<'_>) -> Result<()> {
    let (mut poller, mut ran, mut most_places) = (Poller::default(), Instant::now(), 0);
    let task = loop {
        let task = poller.next(|| query(admin, id)).await?.ok_or(Error::NoSuchTask(id))?;
        match task.state() {
            TaskState::Running => {
                ran = Instant::now();
                // The cluster keeps no total for a rebuild, so the largest backlog seen stands in for it.
                most_places = task.places_left.max(most_places);
                let places_count = if id == REBUILD { most_places } else { task.places_count };
                observer(Event::TaskRunning(Task { places_count, ..task }));
            }
            TaskState::Done if standing(id).is_some() && ran.elapsed() < IDLE_MIN => {}
            _ => break task,
        }
    };
    observer(Event::TaskEnded(&task));
    if task.state() == TaskState::Cancelled { Err(Error::TaskCancelled(name_of(&task))) } else { Ok(()) }
}

/// The name that commands accept: "balance", "rebuild" or a drain's ID.
pub fn name_of(task: &Task) -> String {
    if standing(task.task).is_some() { kind_of(task).to_owned() } else { task.task.to_string() }
}

/// The kind, as released in JSON.
pub fn kind_of(task: &Task) -> &'static str {
    match task.task {
        BALANCE => "balance",
        REBUILD => "rebuild",
        _ => "drain",
    }
}

/// The state in text, and as released in JSON.
pub fn state_names(task: &Task) -> (&'static str, &'static str) {
    match task.state() {
        TaskState::Running if task.held_back.is_empty() => ("running", "running"),
        TaskState::Running => ("blocked", "held_back"),
        TaskState::Done => ("done", "done"),
        TaskState::Cancelled => ("cancelled", "cancelled"),
    }
}

/// The disks whose data the task moves.
pub fn source_of(task: &Task) -> String {
    let named = |name: &str, ids: &[u64]| {
        let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
        format!("{name}{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
    };
    match task.task {
        BALANCE => "fullest disks".to_owned(),
        REBUILD => "lost disks".to_owned(),
        _ => format!("{} of {}", named("disk", &task.disks), named("datanode", &task.nodes)),
    }
}

/// The state of a task in one line.
pub fn sentence(task: &Task) -> String {
    let (id, source) = (task.task, source_of(task));
    match (id, task.state()) {
        (BALANCE | REBUILD, TaskState::Running) if task.places_count == 0 => {
            format!("{}: blocked: {}", kind_of(task), task.held_back)
        }
        (BALANCE | REBUILD, TaskState::Running) => format!("{}: {}", kind_of(task), progress(task)),
        (REBUILD, TaskState::Done) => "rebuild: idle; no data depends on a lost disk".to_owned(),
        (BALANCE, TaskState::Done) => "balance: idle".to_owned(),
        (BALANCE, TaskState::Cancelled) => {
            "balance: cancelled; moved data stays in place; resume with 'holdfast cluster set --balance on'".to_owned()
        }
        (_, TaskState::Running) => format!("task {id}: draining {source}, {}", progress(task)),
        (_, TaskState::Done) => format!("task {id}: drained {source}; safe to remove"),
        (_, TaskState::Cancelled) => format!("task {id}: cancelled; {source} back in service"),
    }
}

/// Block group slots that have been moved.
pub fn moved(task: &Task) -> u64 {
    task.places_count.saturating_sub(task.places_left)
}

/// Progress, rate and remaining time, as far as they are known.
pub fn progress(task: &Task) -> String {
    let mut parts = vec![match task.task {
        REBUILD => format!("{} slots to rebuild", task.places_left),
        _ => format!("{} of {} slots moved", moved(task), task.places_count),
    }];
    parts.extend((task.bytes_left > 0).then(|| format!("about {} left", show_size(task.bytes_left))));
    if task.bytes_per_s > 0 {
        parts.push(format!("{}/s", show_size(task.bytes_per_s)));
        parts.extend(task.left_ms.map(|ms| format!("ETA {}", show_ms(ms))));
    }
    parts.extend((!task.held_back.is_empty()).then(|| format!("blocked: {}", task.held_back)));
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drain_is_described_with_its_progress_and_remaining_time() {
        let drain =
            || Task { task: 3, disks: vec![7], nodes: vec![12], places_count: 8, places_left: 6, ..Task::default() };
        let begun = "task 3: draining disk 7 of datanode 12, 2 of 8 slots moved";
        assert_eq!(sentence(&drain()), begun);
        let measured = Task { bytes_left: 6 << 30, bytes_per_s: 50 << 20, left_ms: Some(123_000), ..drain() };
        assert_eq!(sentence(&measured), format!("{begun}, about 6.0 GiB left, 50 MiB/s, ETA 2 min 3 s"));
        let stuck = Task { held_back: "one more disk is needed".into(), ..drain() };
        assert_eq!(sentence(&stuck), format!("{begun}, blocked: one more disk is needed"));
        let done = Task { state: TaskState::Done.into(), disks: vec![7, 8], ..drain() };
        assert_eq!(sentence(&done), "task 3: drained disks 7, 8 of datanode 12; safe to remove");
    }
}
