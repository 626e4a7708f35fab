//! An operator, who has datanodes emptied, and takes them back into use, done or not.

use std::time::Duration;

use holdfast_proto::control::{Task, TaskState};

use super::{Ask, Desk};
use crate::machines::DATANODES;
use crate::packet::{Request, Response};

/// Pause between two looks at a task.
const LOOK_PAUSE: Duration = Duration::from_secs(1);
/// Looks after which the operator loses patience, at most: with a disk less than before a drain may have no end.
const LOOKS_MAX: u64 = 12;
/// Pause between two drains.
const REST_MS_MAX: u64 = 6_000;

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

async fn await_end(desk: &mut Desk, ask: &Ask, id: u64) {
    for _ in 0..desk.random.below(LOOKS_MAX) {
        let is_done = |task: &Task| task.task == id && task.state() == TaskState::Done;
        if matches!(ask(Request::ListTasks).await, Ok(Response::Tasks(tasks)) if tasks.iter().any(is_done)) {
            return;
        }
        desk.runtime.sleep(LOOK_PAUSE).await;
    }
}
