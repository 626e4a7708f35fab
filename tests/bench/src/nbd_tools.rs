//! An NBD server on a Unix socket, and fio as its client.

use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::command::{run, utf8};
use crate::host::{MOUNT_TIMEOUT, wait_for};

/// Stopped when it is dropped.
pub(crate) struct Server(Child);

impl Server {
    /// Runs a command with `--socket`, and waits until it listens.
    pub(crate) fn start(title: &str, mut command: Command, socket: &Path) -> Result<Self> {
        let server = Self(command.arg("--socket").arg(socket).stdout(Stdio::null()).spawn()?);
        wait_for(title, MOUNT_TIMEOUT, || Ok(UnixStream::connect(socket).is_ok()))?;
        Ok(server)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM);
        let _ = self.0.wait();
    }
}

pub(crate) fn uri(socket: &Path) -> Result<String> {
    Ok(format!("nbd+unix:///?socket={}", utf8(socket)?))
}

/// Runs one job, given as options separated by spaces, and returns its part of fio's report.
pub(crate) fn fio(socket: &Path, job: &str) -> Result<serde_json::Value> {
    let line = format!("--name=job --ioengine=nbd --uri={} --output-format=json {job}", uri(socket)?);
    let output = run("fio", &line.split(' ').collect::<Vec<_>>())?;
    let mut report: serde_json::Value =
        serde_json::from_str(&output[output.find('{').context("fio printed no JSON")?..])?;
    ensure!(report["jobs"][0]["error"] == 0, "fio failed: {output}");
    Ok(report["jobs"][0].take())
}
