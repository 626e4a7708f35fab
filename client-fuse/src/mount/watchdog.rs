//! A shell that aborts the connection when this process is killed.
//!
//! A notification waits in the kernel for the lock of a page or directory, and no signal ends that. A request that holds the lock ends
//! when the device is closed, and that stays open as long as any thread lives. Without the shell, a mount that is killed at such a
//! moment would hang for ever, and so would its callers.
//!
//! Service managers signal a whole cgroup. The shell therefore ignores the signals that ask a process to stop, and moves to the root
//! cgroup if it is allowed to. It still ends with this process.

use super::control::open_abort_file;
use crate::mountinfo::{self, Device};
use nix::sys::signal::Signal;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;

/// Dropped, the shell ends without an abort.
#[derive(Debug)]
pub struct Watchdog {
    shell: Child,
    /// Keeps the thread that started the shell. The kernel tells a child of the death of that *thread*, also while others hang.
    _parent: mpsc::Sender<()>,
}

impl Watchdog {
    /// Guards the mount with this device number. A failure is logged: the mount works without it.
    #[must_use]
    pub fn start(device: Device) -> Option<Self> {
        Self::spawn(device)
            .inspect_err(
                |error| tracing::info!(%error, "no watchdog: if this mount is killed, it may need `umount -f`"),
            )
            .ok()
    }

    fn spawn(device: Device) -> io::Result<Self> {
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", "trap '' HUP INT TERM; trap : USR1; exec 2>/dev/null; read end; echo 1", "holdfast-watchdog"])
            .env_clear()
            .current_dir("/");
        command.stdin(Stdio::piped()).stdout(open_abort_file(device)?).stderr(Stdio::piped()).process_group(0);
        // SAFETY: prctl is async-signal-safe and touches no memory of ours.
        unsafe {
            command.pre_exec(|| Ok(nix::sys::prctl::set_pdeathsig(Signal::SIGUSR1)?));
        }
        let ((parent, dropped), (started, shell)) = (mpsc::channel(), mpsc::channel());
        std::thread::Builder::new().name("watchdog".into()).spawn(move || {
            if started.send(command.spawn()).is_ok() {
                dropped.iter().for_each(drop);
            }
        })?;
        let mut shell = shell.recv().map_err(io::Error::other)??;
        // It closes this pipe once its traps are set. An earlier signal would end it without an abort.
        let _ = shell.stderr.take().map(|mut pipe| io::copy(&mut pipe, &mut io::sink()));
        if let Err(error) = move_to_root_cgroup(shell.id()) {
            tracing::info!(%error, "the watchdog stays in this cgroup: if that is killed, the mount may need `umount -f`");
        }
        Ok(Self { shell, _parent: parent })
    }
}

/// Only in the cgroup v2 hierarchy, in which systemd tracks processes. Its root is the only other cgroup that may always have some.
fn move_to_root_cgroup(pid: u32) -> io::Result<()> {
    if std::fs::read_to_string("/proc/self/cgroup")?.lines().any(|line| line == "0::/") {
        return Ok(());
    }
    let is_hierarchy =
        |mount: &mountinfo::MountEntry| mount.kind == "cgroup2" && mount.point.starts_with("/sys/fs/cgroup");
    let root = mountinfo::read()?.into_iter().rfind(is_hierarchy).ok_or(io::ErrorKind::Unsupported)?.point;
    std::fs::write(root.join("cgroup.procs"), pid.to_string())
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // An error says that it is gone already.
        let _ = self.shell.kill().and_then(|()| self.shell.wait());
    }
}
