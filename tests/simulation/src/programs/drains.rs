//! An operator, who takes nodes out of use and back into it: by drains, done or not, and by maintenances.

use std::time::Duration;

use holdfast_proto::control::{Task, TaskState};

use super::{Ask, Desk};
use crate::machines::{DATANODES, METANODES};
use crate::packet::{Request, Response};

/// Pause between two looks at a task.
const LOOK_PAUSE: Duration = Duration::from_secs(1);
/// Looks after which the operator loses patience, at most: with a disk less than before a drain may have no end.
const LOOKS_MAX: u64 = 12;
/// Pause between two drains.
const REST_MS_MAX: u64 = 6_000;
/// Longer than the short grace period, and shorter than the time for a recovery.
const MAINTENANCE_MS_MAX: u64 = 40_000;

/// Runs until the programs are to stop. What is under way then goes on.
pub(crate) async fn work_on_drains(mut desk: Desk, ask: Ask) {
    while desk.goes_on() {
        let node = DATANODES[desk.random.index(DATANODES.len())];
        if let Ok(Response::Task(task)) = ask(Request::Drain(node)).await {
            await_end(&mut desk, &ask, task.task).await;
            if desk.goes_on() || desk.random.chance(50) {
                // It may have happened although nobody was told; then it goes on with the next one.
                let _ = ask(Request::CancelTask(task.task)).await;
            }
        }
        desk.pause(REST_MS_MAX).await;
    }
}

/// Runs until the programs are to stop. The last maintenances must then end by themselves, or the cluster would not recover.
pub(crate) async fn work_on_maintenances(mut desk: Desk, ask: Ask) {
    let nodes = [&DATANODES[..], &METANODES[..]].concat();
    while desk.goes_on() {
        let node = nodes[desk.random.index(nodes.len())];
        let duration_ms = if desk.random.chance(20) { 0 } else { desk.random.below(MAINTENANCE_MS_MAX) };
        if ask(Request::Maintain(node, duration_ms)).await.is_ok() && duration_ms > 0 {
            desk.truth().counts.maintenances += 1;
        }
        desk.pause(REST_MS_MAX).await;
    }
}

async fn await_end(desk: &mut Desk, ask: &Ask, id: u64) {
    for _ in 0..desk.random.below(LOOKS_MAX) {
        let is_done = |task: &Task| task.task == id && task.state() == TaskState::Done;
        if matches!(ask(Request::ListTasks).await, Ok(Response::Tasks(tasks)) if tasks.iter().any(is_done)) {
            return;
        }
        desk.runtime.sleep(LOOK_PAUSE).await;
    }
}
