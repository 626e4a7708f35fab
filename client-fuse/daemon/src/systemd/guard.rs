//! A mount's guard: a unit without a process, which is stopped before the mount. At shutdown its stop lasts until the other programs
//! have stopped, because few units declare which mounts they use.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use holdfast_process::systemd::{Jobs, MOUNT_PREFIX};

/// It is fixed, because it and [`IDLE_POLLS`] give the time for which the queue must be idle.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The queue can look idle between two jobs.
const IDLE_POLLS: u32 = 3;

/// The guard's unit name.
pub fn name(id: impl std::fmt::Display) -> String {
    format!("{MOUNT_PREFIX}{id}.service")
}

/// The `[Unit]` section of the guard of a mount unit or scope.
pub fn unit_settings(unit: &str) -> [String; 4] {
    [
        "Description=Keep a Holdfast mount until programs have stopped".to_owned(),
        "CollectMode=inactive-or-failed".to_owned(),
        format!("BindsTo={unit}"),
        format!("After={unit}"),
    ]
}

/// The `[Service]` section.
pub fn service_settings(program: &Path) -> [String; 4] {
    let program = program.to_string_lossy().replace('\\', r"\\").replace('"', "\\\"");
    [
        "Type=oneshot".to_owned(),
        "RemainAfterExit=yes".to_owned(),
        "TimeoutStopSec=15min".to_owned(),
        format!("ExecStop=\"{program}\" install --systemd-guard"),
    ]
}

/// The stop command. Outside a shutdown it returns at once.
pub async fn wait_for_programs() -> Result<()> {
    let mut idle_count = 0;
    loop {
        let jobs = Jobs::list().await;
        idle_count = if jobs.has_programs() { 0 } else { idle_count + 1 };
        if !jobs.is_shutdown() || idle_count == IDLE_POLLS {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
