//! Another distributed file system on this host.
//!
//! Everything of it lives in network, mount and process namespaces of its own, of which this program is process 1: when
//! it ends, in whichever way, the kernel ends the daemons and drops mounts, addresses and the bridge. What remains is a
//! work directory, which the outer process removes.

mod ceph;
mod gluster;
mod moose;
pub(crate) mod seaweed;

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use holdfast_tests::processes::open_files;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::command::utf8;
use crate::figures::Report;
use crate::host::{WorkDirectory, is_mounted, unmount};
use crate::network::{self, ADDRESS};
use crate::workloads::{self, Options, System};

/// Longest wait for each kind of daemon to come up.
const START_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum Peer {
    /// CephFS through ceph-fuse, with the code 4+2.
    Ceph,
    /// GlusterFS, disperse 6 redundancy 2.
    Gluster,
    /// MooseFS, three copies. It never syncs.
    Moose,
    /// SeaweedFS, three copies. It is installed with micromamba.
    Seaweed,
}

/// The way to run a peer.
struct Recipe {
    name: &'static str,
    /// Installs its programs if they are missing.
    install: fn() -> anyhow::Result<()>,
    /// Starts the servers, with their data below a directory.
    start: fn(&Path) -> anyhow::Result<()>,
    mount: fn(&str) -> anyhow::Result<()>,
}

impl Peer {
    fn recipe(self) -> &'static Recipe {
        match self {
            Self::Ceph => &ceph::RECIPE,
            Self::Gluster => &gluster::RECIPE,
            Self::Moose => &moose::RECIPE,
            Self::Seaweed => &seaweed::RECIPE,
        }
    }

    /// Its name in reports.
    pub(crate) fn name(self) -> &'static str {
        self.recipe().name
    }

    /// Starts it below `parent`, runs the workloads, and removes it.
    pub(crate) fn run_in_namespaces(
        self,
        parent: &Path,
        delay: Option<Duration>,
        options: &Options,
    ) -> anyhow::Result<Report> {
        let Recipe { name, install, .. } = self.recipe();
        install()?;
        let work = WorkDirectory::new(parent, name)?;
        let command = ["inside-peer", name, utf8(work.path())?].map(str::to_owned);
        let delay = delay.map(network::delay_argument);
        in_namespaces(name, &[&command[..], delay.as_slice(), &options.arguments()].concat())
    }

    /// Runs as process 1 of the namespaces, and prints the report as JSON.
    pub(crate) fn run_inside(self, work: &Path, delay: Option<Duration>, options: &Options) -> anyhow::Result<()> {
        network::configure_servers()?;
        (self.recipe().start)(work)?;
        let round_trip_ms = delay.map(network::move_to_client).transpose()?;
        let point = work.join("mount");
        std::fs::create_dir(&point)?;
        let mut client = Client { recipe: self.recipe(), point: point.clone() };
        client.mount()?;
        let report = Report { round_trip_ms, ..workloads::run(&point, options, &mut client)? };
        println!("{}", serde_json::to_string(&report)?);
        unmount(&point)
    }
}

/// Runs this program as process 1 of new namespaces, and parses the JSON that it prints.
pub(crate) fn in_namespaces<T: serde::de::DeserializeOwned>(name: &str, arguments: &[String]) -> anyhow::Result<T> {
    let mut command = Command::new("unshare");
    command.args(["--mount", "--net", "--pid", "--fork", "--kill-child=SIGKILL", "--mount-proc", "--"]);
    command.arg(std::env::current_exe()?).args(arguments);
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    // SAFETY: prctl is async-signal-safe and touches no memory of ours.
    unsafe {
        command.pre_exec(|| Ok(nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?));
    }
    let output = command.spawn().context("cannot run unshare")?.wait_with_output()?;
    anyhow::ensure!(output.status.success(), "the run of {name} ended with {}", output.status);
    serde_json::from_slice(&output.stdout).with_context(|| format!("the report of {name} does not parse"))
}

struct Client {
    recipe: &'static Recipe,
    point: PathBuf,
}

impl Client {
    fn mount(&self) -> anyhow::Result<()> {
        (self.recipe.mount)(utf8(&self.point)?)
    }
}

impl System for Client {
    fn name(&self) -> &str {
        self.recipe.name
    }

    fn cold_by(&self) -> &'static str {
        "remount, kernel caches dropped"
    }

    fn forget(&mut self) -> anyhow::Result<()> {
        unmount(&self.point)?;
        self.mount()
    }

    fn second_mount(&mut self) -> anyhow::Result<PathBuf> {
        let point = self.point.with_file_name("second");
        if !is_mounted(&point) {
            std::fs::create_dir_all(&point)?;
            (self.recipe.mount)(utf8(&point)?)?;
        }
        Ok(point)
    }

    /// The newest process of the namespace that has the FUSE device open. The client before it may still be ending.
    fn client_process(&self) -> anyhow::Result<u32> {
        let all = std::fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        let clients = all.filter(|pid| open_files(*pid).iter().any(|file| file == Path::new("/dev/fuse")));
        clients.max().context("no process has /dev/fuse open")
    }

    fn hang_breaker(&self) -> Box<dyn Fn() + Send> {
        // From process 1, this is every other process of its namespace and none outside.
        Box::new(|| {
            let _ = kill(Pid::from_raw(-1), Signal::SIGKILL);
        })
    }
}
