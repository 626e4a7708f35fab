//! Deaths of a cluster's roles, and the processes that `up` starts in their place.

use super::ready::parse_process;
use super::{Cluster, KILL_LIMIT, Process};
use crate::forgetful::power;
use crate::processes::{self, ProcessId};
use crate::wait;
use nix::sys::signal::Signal;
use serde_json::Value;
use std::time::Duration;

impl Cluster {
    /// kill -9 of everything at once: `up`, every role, the mount. The mount stays behind, dead.
    ///
    /// # Panics
    /// If something does not die.
    #[track_caller]
    pub fn kill_everything(&mut self) {
        let up = self.up_pid();
        let roles = processes::tagged(&self.tag()).into_iter().filter(|pid| *pid != up);
        let pids: Vec<ProcessId> = std::iter::once(up).chain(roles).collect();
        let mut child = self.up.take().expect("the cluster is up");
        for pid in &pids {
            processes::signal(*pid, Signal::SIGKILL);
        }
        // `up` might have restarted a role between the list and its own death.
        let gone = wait::until(KILL_LIMIT, || {
            child.try_wait().ok().flatten()?;
            let left = processes::tagged(&self.tag());
            for pid in &left {
                processes::signal(*pid, Signal::SIGKILL);
            }
            (left.is_empty() && pids.iter().copied().all(processes::has_ended)).then_some(())
        });
        assert!(
            gone.is_some(),
            "killed processes are still there: some of {pids:?}, or {:?}",
            processes::tagged(&self.tag())
        );
        self.ready = None;
    }

    /// A power failure: kill -9 of everything at once, and the disks lose what no sync covered. Only of a cluster that was
    /// [forgetful](Self::set_forgetful) from the start.
    ///
    /// # Panics
    /// If something does not die, or the disks cannot be put back.
    #[track_caller]
    pub fn fail_power(&mut self, loss: power::Loss) -> power::Taken {
        assert!(self.forgetful, "this cluster's disks remember everything");
        self.kill_everything();
        power::fail(&self.data, &self.journal(), loss)
    }

    /// The process of a role now, which is another than at the start if it was killed since.
    ///
    /// # Panics
    /// If there is no such role.
    #[track_caller]
    #[must_use]
    pub fn pid(&self, role: &str, index: u64) -> Option<ProcessId> {
        let is_it = |process: &&Process| process.role == role && process.index == index;
        let restarted = self.restarted();
        let last = restarted.iter().rev().find(is_it).or_else(|| self.ready().processes.iter().find(is_it));
        let last = last.unwrap_or_else(|| panic!("the cluster has no {role} {index}: {:?}", self.ready()));
        Some(last.pid).filter(|pid| processes::is_alive(*pid))
    }

    /// The roles that `up` has started again since it is up, in order.
    fn restarted(&self) -> Vec<Process> {
        let text = std::fs::read_to_string(self.out()).unwrap_or_default();
        let events = text.lines().filter_map(|line| serde_json::from_str(line).ok());
        events.filter(|event: &Value| event["event"] == "restarted").filter_map(|event| parse_process(&event)).collect()
    }

    /// kill -9 of one role.
    ///
    /// # Panics
    /// If it does not run.
    #[track_caller]
    pub fn kill(&self, role: &str, index: u64) -> ProcessId {
        let pid = self.pid(role, index).unwrap_or_else(|| panic!("{role} {index} does not run\n{}", self.said()));
        processes::signal(pid, Signal::SIGKILL);
        pid
    }

    /// kill -9 of one role, and the loss of its directory.
    ///
    /// # Panics
    /// If it does not run, or the directory stays.
    #[track_caller]
    pub fn destroy(&self, role: &str, index: u64) {
        self.kill(role, index);
        // Its last call, or the next start by `up`, may still make a file there.
        let is_removed = || std::fs::remove_dir_all(self.role_directory(role, index)).is_ok();
        wait::for_state(&format!("the directory of {role} {index} is removed"), KILL_LIMIT, is_removed);
    }

    /// Waits until a killed role runs again, as another process.
    ///
    /// # Panics
    /// If it does not within `limit`.
    #[track_caller]
    pub fn wait_for_another(&self, role: &str, index: u64, killed: ProcessId, limit: Duration) {
        wait::for_state(&format!("{role} {index} runs again"), limit, || {
            self.pid(role, index).is_some_and(|pid| pid != killed)
        });
    }
}
