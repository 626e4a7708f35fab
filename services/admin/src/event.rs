//! Progress and warnings of long operations.

use std::time::Duration;

use holdfast_proto::control::{Cluster, Task};
use holdfast_proto::meta::JobProgress;

/// Receives the events of one operation.
pub type Observer<'a> = &'a mut (dyn FnMut(Event<'_>) + Send);

/// Something that happened during an operation.
#[derive(Debug)]
pub enum Event<'a> {
    /// A metanode is checking or copying a table.
    Scanning(JobProgress),
    /// The table that is being exported has only chunks below this ID.
    Frozen(u64),
    /// Chunks checked, chunks in total, and the time taken.
    Checked(u64, u64, Duration),
    /// Bytes of metadata downloaded, and in total.
    Downloaded(u64, u64),
    /// Bytes of metadata imported.
    Imported(u64),
    /// The awaited task is running.
    TaskRunning(Task),
    /// The awaited task has finished or was cancelled.
    TaskEnded(&'a Task),
    /// A volume manager was removed, so configured address lists are out of date.
    VolmgrRemoved(&'a Cluster),
    /// An optional step failed, and the operation continues.
    Warning(String),
}
