//! Starts mounts outside the node plugin's container, so that they outlive it.
//!
//! A restart of the mounter interrupts its mounts, so it decides nothing, and runs the binary that the plugin has put in its directory.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::{Child, ChildStderr, Command};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Request;
use tonic::codegen::Service as _;
use tonic::transport::Endpoint;

use crate::error::{Error, Result};
use crate::operations::Operations;
use crate::server::{self, Reply};
use crate::wire::mounter_client::MounterClient;
use crate::wire::mounter_server::{Mounter, MounterServer};
use crate::wire::{MountRequest, Mounted};

/// The mounter's socket in its directory.
pub const SOCKET: &str = "mounter.sock";
/// The node plugin's binary in the same directory.
pub(crate) const PROGRAM: &str = "holdfast";
/// The kubelet waits for two minutes.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(90);
const CALL_TIMEOUT: Duration = Duration::from_secs(110);

/// Serves until `stop` completes. Then it tells all mounts to flush and exit, and waits for them.
pub async fn serve(listener: UnixListener, directory: &Path, stop: impl Future<Output = ()>) {
    let stopping = watch::Sender::new(false);
    let service = Service { program: directory.join(PROGRAM), operations: Arc::default(), stopping: stopping.clone() };
    let service = MounterServer::new(service);
    tokio::select! {
        () = server::serve(listener, move |request| service.clone().call(request)) => {}
        () = stop => {}
    }
    stopping.send_replace(true);
    stopping.closed().await;
}

pub(crate) async fn is_running(directory: &Path) -> bool {
    UnixStream::connect(directory.join(SOCKET)).await.is_ok()
}

/// Asks the mounter in this directory for a mount.
pub(crate) async fn call(directory: &Path, request: MountRequest) -> Result<()> {
    let socket = directory.join(SOCKET);
    let calling = async {
        let channel = async { Endpoint::from_shared(format!("unix:{}", socket.display()))?.connect().await }.await;
        let mounted = MounterClient::new(channel.map_err(|_| Error::NoMounter(socket))?).mount(request).await;
        mounted.map(drop).map_err(|status| match status.code() {
            tonic::Code::Internal => Error::Program(status.message().to_owned()),
            _ => Error::TimedOut("the new mount"),
        })
    };
    timeout(CALL_TIMEOUT, calling.boxed()).await.map_err(|_| Error::TimedOut("the mounter"))?
}

struct Service {
    program: PathBuf,
    operations: Arc<Operations>,
    /// Each mount has a receiver until it has exited.
    stopping: watch::Sender<bool>,
}

#[tonic::async_trait]
impl Mounter for Service {
    async fn mount(&self, request: Request<MountRequest>) -> Reply<Mounted> {
        let target = request.get_ref().target.clone();
        let starting = start(self.program.clone(), request.into_inner(), self.stopping.subscribe());
        self.operations.run(&target, starting.boxed()).await
    }
}

async fn start(program: PathBuf, request: MountRequest, stopping: watch::Receiver<bool>) -> Result<Mounted> {
    let MountRequest { source, target, options } = request;
    let mut command = Command::new(&program);
    command.args(["mount", "--foreground", "--json", &format!("-o={}", options.join(",")), "--", &source, &target]);
    // In its own group it gets no second signal from a terminal, which would abort its flush.
    command.process_group(0).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(Error::at(program))?;
    let log = tokio::spawn(forward_log(child.stderr.take().expect("it is piped"), source));
    // A mount prints nothing until it is ready.
    let ready = timeout(MOUNT_TIMEOUT, child.stdout.as_mut().expect("it is piped").read_u8()).await;
    if ready.is_err() {
        terminate(&child);
    }
    tokio::spawn(supervise(child, target, stopping));
    match ready.map_err(|_| Error::TimedOut("the cluster"))? {
        Ok(_) => Ok(Mounted {}),
        Err(_) => Err(Error::Program(log.await.ok().flatten().unwrap_or_else(|| "the mount process died".to_owned()))),
    }
}

/// Returns the last line.
async fn forward_log(log: ChildStderr, source: String) -> Option<String> {
    let (mut lines, mut last) = (BufReader::new(log).split(b'\n'), None);
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = last.insert(String::from_utf8_lossy(&line).into_owned());
        // It already has its time and level.
        let _ = writeln!(std::io::stderr(), "{line} mount={source}");
    }
    last
}

async fn supervise(mut child: Child, target: String, mut stopping: watch::Receiver<bool>) {
    tokio::select! {
        _ = child.wait() => {}
        _ = stopping.wait_for(|is_stopping| *is_stopping) => terminate(&child),
    }
    if let Ok(status) = child.wait().await
        && !status.success()
    {
        tracing::warn!(path = target, %status, "a mount process failed");
    }
}

fn terminate(child: &Child) {
    if let Some(pid) = child.id() {
        // It may have exited, but keeps its ID until it is reaped.
        let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM);
    }
}
