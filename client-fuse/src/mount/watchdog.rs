//! A shell that aborts the connection when this process is killed.
//!
//! A notification waits in the kernel for the lock of a page or directory, and no signal ends that. A request that holds the lock ends
//! when the device is closed, and that stays open as long as any thread lives. Without the shell, a mount that is killed at such a
//! moment would hang for ever, and so would its callers.

use super::control::open_abort_file;
use super::mountinfo::Device;
use nix::sys::signal::Signal;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;

/// Dropped, the shell ends without an abort.
#[derive(Debug)]
pub(super) struct Watchdog {
    shell: Child,
    /// Keeps the thread that started the shell. The kernel tells a child of the death of that *thread*, also while others hang.
    _parent: mpsc::Sender<()>,
}

impl Watchdog {
    pub(super) fn start(device: Device) -> io::Result<Self> {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "trap : USR1; read end; echo 1", "holdfast-watchdog"]).env_clear().current_dir("/");
        command.stdin(Stdio::piped()).stdout(open_abort_file(device)?).stderr(Stdio::null()).process_group(0);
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
        Ok(Self { shell: shell.recv().map_err(io::Error::other)??, _parent: parent })
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // An error says that it is gone already.
        let _ = self.shell.kill().and_then(|()| self.shell.wait());
    }
}
