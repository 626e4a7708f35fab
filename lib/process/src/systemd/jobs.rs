//! Reads from systemd's job queue whether the host is shutting down, and which units are still stopping.

use std::time::Duration;

use tokio::process::Command;
use tokio::time::{sleep, timeout};

use super::{MOUNT_PREFIX, SERVICE, is_booted};

const LIST_TIMEOUT: Duration = Duration::from_secs(5);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The output of `systemctl list-jobs`: number, unit, type and state.
#[derive(Default)]
pub struct Jobs(String);

impl Jobs {
    /// Empty if systemd cannot be asked.
    pub async fn list() -> Self {
        if !is_booted() {
            return Self::default();
        }
        let mut command = Command::new("systemctl");
        command.args(["list-jobs", "--no-legend", "--full"]).env_remove("NOTIFY_SOCKET").kill_on_drop(true);
        match timeout(LIST_TIMEOUT, command.output()).await {
            Ok(Ok(output)) => Self(String::from_utf8_lossy(&output.stdout).into_owned()),
            _ => Self::default(),
        }
    }

    fn units(&self, kind: &str, state: &str) -> impl Iterator<Item = &str> {
        self.0.lines().filter_map(move |line| {
            let mut words = line.split_whitespace();
            words.nth(1).filter(|_| words.eq([kind, state]))
        })
    }

    /// Whether the host is shutting down.
    pub fn is_shutdown(&self) -> bool {
        self.units("start", "waiting").any(|unit| unit == "shutdown.target")
    }

    /// Without the servers, which may be waiting for the caller. A queued job waits either for a running one or for the caller.
    fn stopping(&self) -> impl Iterator<Item = &str> {
        self.units("stop", "running").filter(|unit| *unit != SERVICE)
    }

    /// Whether units that may use a mount are still stopping.
    pub fn has_programs(&self) -> bool {
        self.stopping().any(|unit| !unit.starts_with(MOUNT_PREFIX))
    }
}

/// While a client expects its servers to stop or cannot reach them, tells it if its own host is shutting down too, and whether units are still stopping.
pub async fn report_shutdown(may_be_cut_off: impl Fn() -> bool, note_shutdown: impl Fn(bool)) {
    // The queue can look idle between two jobs.
    let mut was_busy = true;
    while is_booted() {
        sleep(REPORT_INTERVAL).await;
        let jobs = if may_be_cut_off() { Jobs::list().await } else { continue };
        if jobs.is_shutdown() {
            let is_busy = jobs.stopping().next().is_some();
            note_shutdown(std::mem::replace(&mut was_busy, is_busy) || is_busy);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_running_stops_of_other_units_delay_a_mount() {
        let own = "90  shutdown.target  start waiting\n7 network.target stop waiting\n8 holdfast.service stop running\n\
                   9 holdfast-mount-12.service stop running\n";
        let seen = |text: String| (Jobs(text.clone()).is_shutdown(), Jobs(text).has_programs());
        assert_eq!(seen(own.into()), (true, false));
        assert_eq!(seen(format!("{own}10 session-3.scope stop running\n")), (true, true));
        assert_eq!(seen("No jobs running.\n\n".into()), (false, false));
    }
}
