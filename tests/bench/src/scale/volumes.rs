//! Generated idle volumes on real volume managers. Their metanodes and datanodes exist only as heartbeats.

mod generated;
mod nodes;

use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use holdfast_admin::Admin;
use holdfast_proto::control::{ChangeVolmgrsRequest, Cluster, Role, VolmgrPart};
use tokio::runtime::Runtime;

use super::report::{Context, Method, Row};
use crate::command::Process;
use crate::host::{processor_time, tail, wait_for};
use crate::idle::resident_kib;
use crate::interrupt;
use nodes::Nodes;

/// With this many volumes the pages of heartbeats are full, so that their buffers count for the baseline.
const BASELINE: u64 = 3_000;
const TIMEOUT: Duration = Duration::from_secs(1800);

/// Three volume managers, of which the first begins with the volumes.
struct Trio<'a> {
    context: &'a Context,
    directory: PathBuf,
    addresses: Vec<String>,
    processes: Vec<Process>,
    nodes: Nodes,
    runtime: Runtime,
}

/// Seconds until a new leader answers, and until all tables have reported to it.
struct Takeover(f64, f64);

impl<'a> Trio<'a> {
    fn start(context: &'a Context, count: u64) -> Result<(Self, Takeover)> {
        let directory = context.dir.join(count.to_string());
        let site = generated::format(context, &directory.join("0"), count)?;
        let ports = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0"));
        let addresses =
            ports.into_iter().map(|port| Ok(port?.local_addr()?.to_string())).collect::<Result<Vec<_>>>()?;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        let nodes = Nodes::start(&runtime, &site, &addresses.join(",").parse()?, count);
        let mut trio = Self { context, directory, addresses, processes: Vec::new(), nodes, runtime };
        trio.serve(&trio.directory.join("0"))?;
        let takeover = trio.await_leader_after(0)?;
        Ok((trio, takeover))
    }

    fn serve(&mut self, home: &Path) -> Result<()> {
        let mut command = Command::new(&self.context.binary);
        command.args([
            "volmgr",
            "serve",
            "--listen",
            &self.addresses[self.processes.len()],
            "--volmgr",
            &self.addresses[0],
        ]);
        command.arg("--dir").arg(home).stdout(Stdio::null()).stderr(File::create(home.with_extension("log"))?);
        self.processes.push(Process(command.spawn()?));
        Ok(())
    }

    fn await_leader_after(&self, term: u64) -> Result<Takeover> {
        let (began, log) = (Instant::now(), || tail(&self.directory.join("0.log")));
        wait_for("a leader", TIMEOUT, || interrupt::check().map(|()| self.nodes.answered_term() > term))
            .with_context(log)?;
        let answers_s = began.elapsed().as_secs_f64();
        wait_for("all reports", TIMEOUT, || interrupt::check().map(|()| self.nodes.reported_term() > term))
            .with_context(log)?;
        Ok(Takeover(answers_s, began.elapsed().as_secs_f64()))
    }

    /// The first one's resident memory in KiB, and its share of a core in percent.
    fn idle_cost(&self) -> Result<(u64, f64)> {
        let (pid, watch) = (self.processes[0].0.id(), Duration::from_secs(self.context.size(1, 30)));
        let before = processor_time(pid)?;
        std::thread::sleep(watch);
        Ok((resident_kib(pid)?, 100.0 * (processor_time(pid)? - before).div_duration_f64(watch)))
    }

    fn admin(&self) -> Result<Admin> {
        Ok(self.runtime.block_on(Admin::connect(&self.addresses.join(","), &Default::default()))?)
    }

    /// Adds the other two, and kills the leader.
    fn fail_over(&mut self) -> Result<Takeover> {
        for home in ["1", "2"].map(|name| self.directory.join(name)) {
            holdfast_volmgr::format_to_join(&home)?;
            self.serve(&home)?;
        }
        let ids = |cluster: &Cluster| {
            Vec::from_iter(cluster.nodes.iter().filter(|it| it.role() == Role::Volmgr).map(|it| it.node))
        };
        let admin = self.admin()?;
        let add = ids(&self.runtime.block_on(admin.await_cluster(TIMEOUT, |cluster| ids(cluster).len() == 3))?);
        let request = ChangeVolmgrsRequest { add, remove: Vec::new() };
        wait_for("three members", TIMEOUT, || {
            Ok(self.runtime.block_on(admin.change_volmgrs(request.clone())).is_ok())
        })?;
        let (term, cluster) = (self.nodes.answered_term(), self.runtime.block_on(admin.cluster())?);
        let leads =
            |address: &String| cluster.nodes.iter().any(|it| it.part() == VolmgrPart::Leader && it.address == *address);
        self.processes[self.addresses.iter().position(leads).context("there is no leader")?].0.kill()?;
        self.await_leader_after(term)
    }
}

pub(super) fn measure(context: &Context) -> Result<Vec<Row>> {
    let count = context.size(12_000, 1_000_000);
    let (base_kib, base_cpu) = Trio::start(context, BASELINE)?.0.idle_cost()?;
    let (mut trio, restart) = Trio::start(context, count)?;
    let (kib, cpu) = trio.idle_cost()?;
    let last = format!("volume-{}", generated::ids(count).end - 1);
    ensure!(trio.runtime.block_on(trio.admin()?.volume(&last))?.asleep, "{last} is not idle");
    if context.small {
        let listed = trio.runtime.block_on(trio.admin()?.volumes())?.iter().filter(|it| it.asleep).count();
        ensure!(listed as u64 == count, "{listed} of {count} volumes are listed as idle");
    }
    let failover = trio.fail_over()?;

    // Beside few volumes, the allocator's spare memory counts for much.
    let (bytes, bytes_max) = (kib.saturating_sub(base_kib) * 1024 / (count - BASELINE), context.size(4096, 2048));
    let row = |subject: &str, target: &str, measured: String, met| {
        Row::new(
            format!("Volume manager with {count} idle volumes: {subject}"),
            target,
            measured,
            Method::Measured,
            met,
        )
    };
    let timed = |subject, Takeover(answers_s, all_s)| {
        row(subject, "timed", format!("answers after {answers_s:.1} s; has all reports after {all_s:.1} s"), true)
    };
    Ok(vec![
        row("memory per volume", &format!("{bytes_max} B"), format!("{bytes} B"), bytes <= bytes_max),
        row(
            "share of a core",
            &format!("as with {BASELINE}"),
            format!("{cpu:.1}%, against {base_cpu:.1}%"),
            context.small || cpu <= 1.25 * base_cpu + 0.5,
        ),
        timed("restart", restart),
        timed("failover", failover),
    ])
}
