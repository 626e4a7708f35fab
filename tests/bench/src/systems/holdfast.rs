//! A fresh Holdfast cluster: `holdfast up` in a directory of its own.

use std::collections::HashMap;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::Duration;

use anyhow::Context;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use serde::Deserialize;

use crate::command::{run, utf8};
use crate::host::{MOUNT_TIMEOUT, WorkDirectory, is_mounted, tail, unmount, wait_for};
use crate::workloads::System;

/// Longest wait for `up` to be ready. Its own deadline, which grows with the stored metadata, comes first.
const START_TIMEOUT: Duration = Duration::from_secs(900);
/// Longest wait for a stop after a signal; `up` promises 20 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(25);

/// A running cluster. Dropped, it is stopped, by force if need be.
pub(crate) struct Holdfast {
    binary: PathBuf,
    ready: Ready,
    processes: Processes,
    up: Child,
    /// The client of the last remount; before the first, `up` itself is the client.
    client: Option<Child>,
    /// The client of the second mount.
    second: Option<Child>,
    /// For remounts.
    mount_arguments: Vec<String>,
    pub(crate) mount_environment: Environment,
    /// Process groups that the hang breaker ends: those of `up` and of the current clients.
    groups: Arc<Mutex<Vec<Pid>>>,
    log: PathBuf,
    // Last, so that it is removed when all else is gone.
    work: WorkDirectory,
}

/// The line that `up --json` prints.
#[derive(Debug, Deserialize)]
struct Ready {
    volmgr: String,
    volume: String,
    mount: PathBuf,
    credential: Option<PathBuf>,
    #[serde(default)]
    processes: Vec<Process>,
}

/// A role of its own process, in that line and in one that says it was started again.
#[derive(Debug, Deserialize)]
struct Process {
    role: String,
    index: u64,
    pid: u32,
    address: String,
}

/// Variables of a process, with their values.
pub(crate) type Environment = Vec<(&'static str, PathBuf)>;

/// The newest process of each role and index.
type Processes = Arc<Mutex<HashMap<(String, u64), u32>>>;

impl Holdfast {
    /// Starts a cluster below `parent` and mounts it.
    pub(crate) fn start(binary: &Path, parent: &Path, up_arguments: &[String]) -> anyhow::Result<Self> {
        Self::start_in(binary, parent, up_arguments, |_| Vec::new())
    }

    /// The same, with variables of the environment that follow from its [directory](Self::work).
    pub(crate) fn start_in(
        binary: &Path,
        parent: &Path,
        up_arguments: &[String],
        environment: impl FnOnce(&Path) -> Environment,
    ) -> anyhow::Result<Self> {
        let binary = std::fs::canonicalize(binary).with_context(|| format!("no binary {}", binary.display()))?;
        let work = WorkDirectory::new(parent, "holdfast")?;
        let (data, mount) = (work.path().join("data"), work.subdirectory("mount")?);
        let log = work.path().join("log");
        let mut command = Command::new(&binary);
        command.arg("up").arg("--json");
        if !up_arguments.iter().any(|argument| argument.starts_with("--listen")) {
            command.arg("--listen=127.0.0.1:0");
        }
        // The other systems run without TLS too. Earlier releases do so by default.
        let is_secure = up_arguments.iter().any(|argument| argument == "--secure" || argument == "--encrypt");
        let help = Command::new(&binary).args(["up", "--help"]).output()?.stdout;
        if !is_secure && String::from_utf8_lossy(&help).split_whitespace().any(|word| word == "--open") {
            command.arg("--open");
        }
        command.arg("--dir").arg(data).arg("--mount").arg(&mount).args(up_arguments).envs(environment(work.path()));
        let mut up = spawn(command, &log, Stdio::piped())?;
        let processes = Processes::default();
        let ready = match wait_until_ready(&mut up, &processes) {
            Ok(ready) => ready,
            Err(error) => {
                stop(&mut up);
                if is_mounted(&mount) {
                    detach(&mount);
                }
                return Err(error.context(tail(&log)));
            }
        };
        let has_asyncdirs = up_arguments.iter().any(|argument| argument == "--asyncdirs");
        let groups = Arc::new(Mutex::new(vec![pid(&up)?]));
        Ok(Self {
            binary,
            ready,
            processes,
            up,
            client: None,
            second: None,
            mount_arguments: Vec::from_iter(has_asyncdirs.then(|| "-oasyncdirs".to_owned())),
            mount_environment: Vec::new(),
            groups,
            log,
            work,
        })
    }

    pub(crate) fn mount(&self) -> &Path {
        &self.ready.mount
    }

    /// Replaces the mount with one of this volume, with further arguments of `holdfast mount`.
    pub(crate) fn switch_to(&mut self, volume: &str, arguments: &[String]) -> anyhow::Result<()> {
        (self.ready.volume, self.mount_arguments) = (volume.to_owned(), arguments.to_vec());
        self.forget()
    }

    /// The process of a role as of `up`'s last word; none if all roles share one process.
    pub(crate) fn process(&self, role: &str, index: u64) -> Option<u32> {
        let processes = self.processes.lock().unwrap_or_else(PoisonError::into_inner);
        processes.get(&(role.to_owned(), index)).copied()
    }

    /// Address of a role of its own process, which it keeps.
    pub(crate) fn address(&self, role: &str, index: u64) -> Option<&str> {
        let process = self.ready.processes.iter().find(|process| process.role == role && process.index == index);
        process.map(|process| process.address.as_str())
    }

    /// Directory of a datanode.
    pub(crate) fn datanode_directory(&self, index: u64) -> PathBuf {
        Self::datanode_in(self.work(), index)
    }

    /// The same of a cluster that is not started yet.
    pub(crate) fn datanode_in(work: &Path, index: u64) -> PathBuf {
        work.join("data").join(format!("data-{}", index + 1))
    }

    /// Directory that holds everything of it.
    pub(crate) fn work(&self) -> &Path {
        self.work.path()
    }

    /// Signals a role that has its own process.
    pub(crate) fn signal(&self, role: &str, index: u64, signal: Signal) -> anyhow::Result<()> {
        let pid = self.process(role, index).with_context(|| format!("there is no {role} {index}"))?;
        Ok(kill(Pid::from_raw(i32::try_from(pid)?), signal)?)
    }

    /// Kills a datanode and takes its directory away, as a fire does.
    pub(crate) fn lose_datanode(&self, index: u64) -> anyhow::Result<()> {
        self.signal("datanode", index, Signal::SIGKILL)?;
        // `up` starts it again after a second, and must not find half of it.
        let lost = self.work.path().join(format!("lost-{index}"));
        std::fs::rename(self.datanode_directory(index), &lost)?;
        Ok(std::fs::remove_dir_all(lost)?)
    }

    /// Answer of a `holdfast` command to this cluster. An exit code that judges the cluster is no error.
    pub(crate) fn ask(&self, arguments: &[&str]) -> anyhow::Result<serde_json::Value> {
        let mut command = self.command();
        command.args(arguments).arg("--json").env("HOLDFAST_VOLMGR", &self.ready.volmgr).stdin(Stdio::null());
        let output = command.output().with_context(|| format!("cannot run {}", self.binary.display()))?;
        serde_json::from_slice(&output.stdout).with_context(|| {
            format!("holdfast {} failed: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim())
        })
    }

    /// All that its processes have logged.
    pub(crate) fn log(&self) -> anyhow::Result<String> {
        Ok(std::fs::read_to_string(&self.log)?)
    }

    /// Address of the volume manager.
    pub(crate) fn volmgr(&self) -> &str {
        &self.ready.volmgr
    }

    /// Stops it in the orderly way and says if that did not work.
    pub(crate) fn stop(mut self) -> anyhow::Result<()> {
        let point = self.second_point();
        if let Some(second) = &mut self.second {
            unmount(&point)?;
            wait_for("stopping the second client", STOP_TIMEOUT, || Ok(second.try_wait()?.is_some()))?;
        }
        if self.client.is_some() {
            self.unmount_client()?;
        }
        killpg(pid(&self.up)?, Signal::SIGINT)?;
        let up = &mut self.up;
        wait_for("stopping holdfast", STOP_TIMEOUT, || Ok(up.try_wait()?.is_some()))
            .with_context(|| tail(&self.log))?;
        let status = self.up.wait()?;
        anyhow::ensure!(status.success(), "holdfast up ended with {status}; {}", tail(&self.log));
        Ok(())
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.binary);
        command.envs(self.ready.credential.iter().map(|file| ("HOLDFAST_CREDENTIAL", file)));
        command
    }

    fn second_point(&self) -> PathBuf {
        self.work().join("second")
    }

    /// Mounts the volume with a client process of its own.
    fn start_client(&self, point: &Path) -> anyhow::Result<Child> {
        let mut command = self.command();
        command.arg("mount").arg(format!("{}/{}", self.ready.volmgr, self.ready.volume)).arg(point).arg("--foreground");
        command.args(&self.mount_arguments).envs(self.mount_environment.clone());
        let mut client = spawn(command, &self.log, Stdio::null())?;
        let mounted = wait_for("mounting", MOUNT_TIMEOUT, || match client.try_wait()? {
            Some(status) => anyhow::bail!("holdfast mount ended with {status}"),
            None => Ok(is_mounted(point)),
        });
        mounted.inspect_err(|_| stop(&mut client)).with_context(|| tail(&self.log))?;
        self.groups.lock().unwrap_or_else(PoisonError::into_inner).push(pid(&client)?);
        Ok(client)
    }

    /// Unmounts, and waits for the client's process to have flushed and gone.
    fn unmount_client(&mut self) -> anyhow::Result<()> {
        unmount(&self.ready.mount)?;
        if let Some(mut client) = self.client.take() {
            let ended = wait_for("stopping the client", STOP_TIMEOUT, || Ok(client.try_wait()?.is_some()));
            // Its number may become another process's.
            let ended_group = pid(&client)?;
            self.groups.lock().unwrap_or_else(PoisonError::into_inner).retain(|group| *group != ended_group);
            if ended.is_err() {
                stop(&mut client);
            }
            ended.with_context(|| tail(&self.log))?;
        }
        Ok(())
    }
}

impl System for Holdfast {
    fn name(&self) -> &str {
        "holdfast"
    }

    fn cold_by(&self) -> &'static str {
        "remount, kernel caches dropped"
    }

    fn hang_breaker(&self) -> Box<dyn Fn() + Send> {
        let groups = Arc::clone(&self.groups);
        Box::new(move || {
            for group in groups.lock().unwrap_or_else(PoisonError::into_inner).iter() {
                let _ = killpg(*group, Signal::SIGKILL);
            }
        })
    }

    fn forget(&mut self) -> anyhow::Result<()> {
        self.unmount_client()?;
        self.client = Some(self.start_client(&self.ready.mount)?);
        Ok(())
    }

    fn program(&self) -> Option<&Path> {
        Some(&self.binary)
    }

    fn flush(&self) -> anyhow::Result<()> {
        run(utf8(&self.binary)?, &["sync", utf8(&self.ready.mount)?]).map(drop)
    }

    fn second_mount(&mut self) -> anyhow::Result<PathBuf> {
        let point = self.second_point();
        if self.second.is_none() {
            std::fs::create_dir_all(&point)?;
            self.second = Some(self.start_client(&point)?);
        }
        Ok(point)
    }

    fn client_process(&self) -> anyhow::Result<u32> {
        let started = self.client.as_ref().map(Child::id).context("the mount has no process of its own")?;
        // Earlier releases, which a comparison runs, serve in the started process.
        Ok(holdfast_tests::processes::worker_of(started).unwrap_or(started))
    }
}

impl Drop for Holdfast {
    fn drop(&mut self) {
        self.client.iter_mut().chain(&mut self.second).for_each(stop);
        stop(&mut self.up);
        for point in [&self.ready.mount, &self.second_point()] {
            if is_mounted(point) {
                detach(point);
            }
        }
        let _ = &self.work;
    }
}

/// Starts a process in a group of its own that ends with this one.
fn spawn(mut command: Command, log: &Path, stdout: Stdio) -> anyhow::Result<Child> {
    let log = std::fs::OpenOptions::new().create(true).append(true).open(log)?;
    command.stdin(Stdio::null()).stdout(stdout).stderr(log).process_group(0);
    // SAFETY: prctl is async-signal-safe and touches no memory of ours.
    unsafe {
        command.pre_exec(|| Ok(nix::sys::prctl::set_pdeathsig(Signal::SIGTERM)?));
    }
    command.spawn().with_context(|| format!("cannot run {}", command.get_program().display()))
}

fn wait_until_ready(up: &mut Child, processes: &Processes) -> anyhow::Result<Ready> {
    let stdout = up.stdout.take().context("stdout is piped")?;
    let (sender, ready) = mpsc::channel();
    let processes = Arc::clone(processes);
    let note = move |started: &Process| {
        let mut processes = processes.lock().unwrap_or_else(PoisonError::into_inner);
        processes.insert((started.role.clone(), started.index), started.pid);
    };
    // Reads on after the first line: roles are started again, and `up` must never wait for a full pipe.
    std::thread::spawn(move || {
        for line in BufReader::new(stdout).lines().map_while(Result::ok) {
            if let Ok(ready) = serde_json::from_str::<Ready>(&line) {
                ready.processes.iter().for_each(&note);
                let _ = sender.send(ready);
            } else if let Ok(started) = serde_json::from_str::<Process>(&line) {
                note(&started);
            }
        }
    });
    ready.recv_timeout(START_TIMEOUT).map_err(|error| match error {
        mpsc::RecvTimeoutError::Timeout => anyhow::anyhow!("holdfast up was not ready within {START_TIMEOUT:?}"),
        mpsc::RecvTimeoutError::Disconnected => anyhow::anyhow!("holdfast up ended before it was ready"),
    })
}

fn pid(child: &Child) -> anyhow::Result<Pid> {
    Ok(Pid::from_raw(i32::try_from(child.id())?))
}

/// Ends a process and its group, whatever they do.
fn stop(child: &mut Child) {
    if matches!(child.try_wait(), Ok(Some(_))) {
        return;
    }
    if let Ok(group) = pid(child) {
        let _ = killpg(group, Signal::SIGKILL);
    }
    let _ = child.wait();
}

fn detach(mount: &Path) {
    if let Err(error) = nix::mount::umount2(mount, nix::mount::MntFlags::MNT_DETACH) {
        eprintln!("cannot detach {}: {error}", mount.display());
    }
}
